//! `cresset hub enrol finish`.

use std::path::{Path, PathBuf};

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{CommandError, Output, Table, files};
use cresset_cli::FileKind;
use cresset_control::renewal::IMPORT_WELCOME;
use cresset_control::roster::commands::upload_rosters;
use cresset_hub::lifecycle::enrol::finish::{WelcomePurpose, WelcomeReport, verify_and_store_rest_of_welcome};
use cresset_hub::lifecycle::renewal::desk_client::DeskClient;
use cresset_hub::lifecycle::renewal::request::build_certificate_request;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::state::roster_chain::ChainImport;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::RosterVersion;
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_token::KeyStore;

use super::request::load_required_consortium_id;
use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::{key_stores, storage};

const RUNNING: &str = "The running hub uses them, and passes the roster on.";
const STOPPED: &str = "Next: `cresset doctor`, then `systemctl enable --now cresset` or `cresset run`.";

#[derive(Debug, Args)]
pub(crate) struct EnrolFinishArguments {
    /// Packet or welcome file from the issuing CA.
    #[arg(required_unless_present = "desk")]
    welcome: Option<PathBuf>,
    /// Fetch the welcome bundle from the issuing service at this address.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "welcome")]
    desk: Option<String>,
}

/// Runs `cresset hub enrol finish`, the last step of joining a consortium. Installs the welcome bundle, which holds the
/// hub's certificate and the signed member list (roster). The bundle comes from a file, or is fetched from the
/// certificate authority's online service (the desk). Works whether or not the hub is running.
pub(super) fn finish_enrolment(config: &Config, arguments: &EnrolFinishArguments, output: Output) -> NodeCommandResult {
    let data_dir = DataDir::from_backend(&storage::open_for_reading(&config.hub)?, &config.hub);
    load_required_consortium_id(&data_dir)?;

    // A running hub would not notice a roster that is only written to its files, so try handing everything to it first.
    // If it answers at all, its success or error is final.
    let hub = ControlClient::new(&config.api.socket);
    let mut import = None;
    let take_old_rosters = |rosters| add_old_rosters(config, &hub, &mut import, rosters);

    // Fetching needs the hub's keys. Keep them, so that the key device is opened only once.
    let (bundle, keys) = match &arguments.welcome {
        Some(path) => (read_welcome_file(path, take_old_rosters)?, None),
        None => {
            let keys = key_stores::open(config)?;
            let address = arguments.desk.as_deref().unwrap_or_default();
            let bundle = download_welcome_bundle(config, &data_dir, &*keys, address, take_old_rosters)?;
            (bundle, Some(keys))
        }
    };

    let import = match import {
        Some(import) => import,
        None => match hub.upload(IMPORT_WELCOME, &(), bundle.clone()) {
            Err(ClientError::Unreachable { .. }) => begin_import(config)?,
            report => return Ok(output.print_success(&report?, |report| format_report(report, RUNNING))?),
        },
    };

    // The hub is not running, so write its files directly.
    let keys = match keys {
        Some(keys) => keys,
        None => key_stores::open(config)?,
    };
    let written = import.data_dir().clone();
    let roster = verify_and_store_rest_of_welcome(import, &*keys, &bundle, WelcomePurpose::Enrolment)?;
    let report = WelcomeReport::new(&written, &roster, system_clock()())?;
    Ok(output.print_success(&report, |report| format_report(report, STOPPED))?)
}

/// Hands a portion of a long chain to the running hub. Once that has proved unreachable, adds it to `import` instead.
fn add_old_rosters(
    config: &Config,
    hub: &ControlClient,
    import: &mut Option<ChainImport>,
    rosters: Vec<SignedRoster>,
) -> Result<(), NodeError> {
    let import = match import {
        Some(import) => import,
        None => match upload_rosters(hub, rosters.clone()) {
            Err(ClientError::Unreachable { .. }) => import.insert(begin_import(config)?),
            uploaded => return Ok(uploaded?),
        },
    };
    Ok(import.add(&rosters)?)
}

fn begin_import(config: &Config) -> Result<ChainImport, NodeError> {
    let data_dir = DataDir::from_backend(&storage::open_for_writing(&config.hub)?, &config.hub);
    Ok(ChainImport::new(&data_dir, system_clock()())?)
}

/// Reads a welcome bundle or a packet. The old rosters of a long chain go to `take_old_rosters`.
pub(crate) fn read_welcome_file(
    path: &Path,
    take_old_rosters: impl FnMut(Vec<SignedRoster>) -> Result<(), NodeError>,
) -> Result<Vec<u8>, NodeError> {
    let bytes = files::read_file_with_rosters(path, take_old_rosters)??;
    let wanted = FileKind::Welcome;
    let fits = Packet::has_header(&bytes) || wanted.matches_content(&bytes);
    match FileKind::detect(&bytes) {
        Some(found) if !fits => Err(CommandError::WrongFile { path: path.to_owned(), found, wanted }.into()),
        _ => Ok(bytes),
    }
}

/// Fetches the welcome bundle from the issuing service. The old rosters of a long chain go to `take_old_rosters`.
pub(crate) fn download_welcome_bundle(
    config: &Config,
    home: &DataDir,
    keys: &dyn KeyStore,
    address: &str,
    mut take_old_rosters: impl FnMut(Vec<SignedRoster>) -> Result<(), NodeError>,
) -> Result<Vec<u8>, NodeError> {
    let failed = |source| NodeError::Desk { address: address.to_owned(), source };
    let client = DeskClient::new(address, &config.hub.network).map_err(failed)?;
    let request = build_certificate_request(
        keys,
        home.load_consortium_id()?,
        home.load_manifest()?.value().hub,
        system_clock()(),
    )?;

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(NodeError::Runtime)?;
    let (bundle, omitted) = runtime.block_on(client.fetch_welcome(&request)).map_err(failed)?;
    for version in (0..omitted).map(RosterVersion) {
        take_old_rosters(runtime.block_on(client.fetch_rosters(version, &request)).map_err(failed)?)?;
    }
    Ok(bundle)
}

fn format_report(report: &WelcomeReport, next: &str) -> String {
    let mut table = Table::new(2);
    table.add_row(["consortium", &report.consortium]);
    table.add_row([
        "roster",
        &format!("version {}, until {}", report.roster_version, format_utc_time(report.roster_expires)),
    ]);
    table.add_row(["hubs", &format!("{} active", report.hubs)]);
    table.add_row(["recovery", &format!("the roster lists the key {}", report.recovery_key_fingerprint)]);
    report.warnings.iter().for_each(|warning| table.add_row(["warning", warning]));
    format!("Enrolled: roster, keys and certificate fit together.\n{}\n{next}\n", table.render())
}
