//! `cresset-pki connect`: saves the officer's account at a hub, after trying it.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::packet::Packet;
use reqwest::Url;
use serde_json::json;

use super::exchange::exchange_with_hub;
use super::settings::{self, HubAccount};
use crate::error::{PkiError, Result};
use crate::files;
use crate::report::CommandReport;

const KEY_BYTES_MAX: usize = 4 << 10;
const CA_BYTES_MAX: usize = 1 << 20;

#[derive(Debug, Args)]
pub(crate) struct ConnectArguments {
    /// Address of the hub's HTTPS API. Repeat the command to use several hubs.
    address: String,
    /// File with the key from `cresset account add --kind officer`.
    #[arg(long, value_name = "FILE", required_unless_present = "forget")]
    key_file: Option<PathBuf>,
    /// The hub's HTTPS certificate or its authority, in PEM. By default, the system's authorities are trusted.
    #[arg(long, value_name = "FILE")]
    ca: Option<PathBuf>,
    /// HTTP proxy through which to reach the hub.
    #[arg(long, value_name = "URL")]
    proxy: Option<String>,
    /// Stop using this hub.
    #[arg(long, conflicts_with_all = ["key_file", "ca", "proxy"])]
    forget: bool,
}

pub(crate) fn configure_hub_connection(
    arguments: &ConnectArguments,
    consortium: &ConsortiumId,
) -> Result<CommandReport> {
    let url = Url::parse(&arguments.address).ok().filter(|url| url.scheme() == "https" && url.username().is_empty());
    let url = url.ok_or_else(|| PkiError::bad_value("address (https://HOST:PORT)", &arguments.address))?;
    let address = url.as_str().trim_end_matches('/');

    let mut accounts = settings::read_hub_accounts()?;
    let line = if arguments.forget {
        accounts.remove(address).ok_or_else(|| PkiError::bad_value("address of a connected hub", address))?;
        format!("{address} is no longer used.")
    } else {
        let account = read_account(arguments)?;
        // Without a chain, the hub sends all its rosters, which shows whether it belongs to this consortium.
        exchange_with_hub(address, &account, consortium, None, &Packet::default())?;
        accounts.insert(address.to_owned(), account);
        format!("Connected to {address}. `cresset-pki status` and `cresset-pki continue` use it from now on.")
    };

    settings::write_hub_accounts(&accounts)?;
    Ok(CommandReport::new(vec![line], json!({ "hubs": Vec::from_iter(accounts.keys()) })))
}

fn read_account(arguments: &ConnectArguments) -> Result<HubAccount> {
    let key = read_text(arguments.key_file.as_deref().ok_or(PkiError::Needs("--key-file"))?, KEY_BYTES_MAX)?;
    if key.is_empty() || !key.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(PkiError::Needs("a --key-file that holds nothing but the account's key"));
    }
    let ca = arguments.ca.as_deref().map(|path| read_text(path, CA_BYTES_MAX)).transpose()?;
    Ok(HubAccount { key, ca, proxy: arguments.proxy.clone() })
}

fn read_text(path: &Path, bytes_max: usize) -> Result<String> {
    Ok(String::from_utf8_lossy(&files::read(path, bytes_max)?).trim_start_matches('\u{feff}').trim().to_owned())
}
