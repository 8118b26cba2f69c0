//! `cresset-pki desk`: the issuing service, from which hubs get certificates, rosters and the revocation list.
//!
//! It speaks plain HTTP, because hubs need it most when their certificates have expired. Requests are signed with keys that the
//! roster lists, and each side verifies the rosters and certificates that it receives.

mod http;
mod service;

use std::net::SocketAddr;

use clap::Args;
use cresset_token::pin::CredentialSource;
use cresset_token::{KeyStoreError, PinSource};
use serde_json::json;

use self::service::{IssuingService, RosterStore};
use crate::ceremony::ROSTER_FILE;
use crate::error::{PkiError, Result};
use crate::issuing::AuthorityArguments;
use crate::keyholder::Keyholder;
use crate::membership::{self, ChainArguments};
use crate::report::CommandReport;

#[derive(Clone, Args)]
pub(crate) struct IssuingServiceArguments {
    #[command(flatten)]
    authority: AuthorityArguments,
    /// The chain is read again when its file changes.
    #[command(flatten)]
    chain: ChainArguments,
    /// Address and port to listen on.
    #[arg(long, value_name = "ADDRESS")]
    listen: SocketAddr,
    /// Read the token's PIN from this systemd credential, instead of the configured source.
    #[arg(long, value_name = "NAME")]
    pin_credential: Option<String>,
}

pub(crate) fn run_issuing_service(arguments: &IssuingServiceArguments) -> Result<CommandReport> {
    let read_pin = |name| PinSource::Credential(CredentialSource { name }).read("the issuing CA");
    let pin = arguments.pin_credential.clone().map(read_pin).transpose().map_err(KeyStoreError::from)?;
    let holder = Keyholder::open(&arguments.authority.issuing)?.with_pin(pin);
    let consortium = membership::parse_or_read_consortium_id(&arguments.chain.consortium)?;
    let rosters = RosterStore::open(&consortium, holder.directory.join(ROSTER_FILE), arguments.chain.roster.clone())?;
    let service = IssuingService::open(holder, arguments.authority.ceremony.clone(), rosters)?;
    let address = arguments.listen;
    let serving = tokio::runtime::Runtime::new().and_then(|runtime| runtime.block_on(http::serve(service, address)));
    serving.map_err(|source| PkiError::Serve { address, source })?;
    Ok(CommandReport::new(vec!["The issuing service has stopped.".to_owned()], json!({ "listen": address })))
}
