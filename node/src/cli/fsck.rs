//! `cresset log fsck`: checks the store through the daemon if it is running, otherwise directly. A repair needs a stopped hub.

use std::time::Duration;

use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{ExitCode, Output};
use cresset_control::disk::types::{FsckResponse, FsckState};
use cresset_control::disk::{self, StoreCheckScope, build_fsck_response, build_repair_response};
use cresset_control::log::FsckArguments;
use cresset_crypto::Verifier;
use cresset_hub::activity::record_offline_action;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, wrapping_key_name};
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::sync::directory::LogDirectory;
use cresset_provenance::erasure::DataKeys;
use cresset_provenance::fsck::{FsckProgress, RepairOutcome, StorePart};
use cresset_provenance::unreadable::KeyAccess;
use cresset_provenance::{Store, StoreError, StoreOptions};
use indicatif::{ProgressBar, ProgressStyle};

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::{key_stores, storage};

const POLL: Duration = Duration::from_millis(300);

pub(crate) fn run_fsck_command(config: &Config, arguments: &FsckArguments, output: Output) -> NodeCommandResult {
    if arguments.repair {
        storage::require_embedded_backend(&config.hub, "a repair")?;
    }

    let client = ControlClient::new(&config.api.socket);
    let bar = new_progress_bar();
    let daemon = client.call(if arguments.repair { disk::FSCK_STATE } else { disk::START_FSCK }, &());
    let is_stopped = matches!(daemon, Err(ClientError::Unreachable { .. }));
    let report = match daemon {
        Ok(_) if arguments.repair => return Err(NodeError::DaemonRuns),
        Ok(state) => wait_for_daemon_fsck_report(&client, state, &bar)?,
        Err(ClientError::Unreachable { .. }) => check_or_repair_stopped_hub(config, arguments, &bar)?,
        Err(error) => return Err(error.into()),
    };
    bar.finish_and_clear();
    if arguments.repair {
        record_offline_action(&config.hub, ActionKind::OtherChange, "log fsck --repair".to_owned());
    }

    output.print(&report, disk::types::render_fsck);

    // This comes last, because the hub must be able to start before an import can repair an old roster.
    if is_stopped {
        let data_dir = DataDir::from_backend(&storage::open_for_reading(&config.hub)?, &config.hub);
        data_dir.verify_roster_archive(&data_dir.load_roster_chain(system_clock()(), &Verifier)?)?;
    }
    Ok(if has_unrepaired_findings(&report) { ExitCode::Integrity } else { ExitCode::Ok })
}

/// Whether a person has to act. After a repair, that is only for lost keys and for what needs a backup.
fn has_unrepaired_findings(report: &FsckResponse) -> bool {
    match &report.repair {
        Some(_) => {
            report.findings.iter().any(|finding| finding.backup_only || finding.concerns_undecryptable_objects())
        }
        None => !report.findings.is_empty(),
    }
}

fn wait_for_daemon_fsck_report(
    client: &ControlClient,
    mut state: FsckState,
    bar: &ProgressBar,
) -> Result<FsckResponse, NodeError> {
    while state.running {
        update_progress(bar, &state.part, state.done, state.total);
        std::thread::sleep(POLL);
        state = client.call(disk::FSCK_STATE, &())?;
    }
    state.report.ok_or(NodeError::Inspection(state.failure.unwrap_or_default()))
}

/// Opens the store of a stopped hub and checks it. An embedded store is also repaired if the arguments say so.
fn check_or_repair_stopped_hub(
    config: &Config,
    arguments: &FsckArguments,
    bar: &ProgressBar,
) -> Result<FsckResponse, NodeError> {
    super::owner::refuse_running_as_root(config)?;
    let backend = storage::open_for_writing(&config.hub)?;
    let data_dir = DataDir::from_backend(&backend, &config.hub);

    // The stored logs are checked against those that the roster lists.
    let chain = data_dir.load_roster_chain(system_clock()(), &Verifier)?;
    let roster = chain.effective();
    let directory = LogDirectory::from_roster(roster.consortium(), roster.body());
    let scope = StoreCheckScope { directory: &directory, own: LogManifest::log_id(&data_dir.load_manifest()?) };

    let progress = |progress: FsckProgress<'_>| update_progress(bar, progress.part, progress.done, progress.total);
    let path = config.hub.database_dir();

    // Only PostgreSQL has a lease.
    if let Some(lease) = backend.lease() {
        let store = Store::open_postgres(lease, &path)?;
        let keys =
            store.open_data_keys(&config.hub.data_keys_dir(), &*key_stores::open(config)?, &wrapping_key_name()?)?;
        store.attach_data_keys(keys);
        return Ok(build_fsck_response(&store, &scope.check_store(&store, &progress)?));
    }

    // An embedded store is checked even if its data keys cannot be opened. The report then says why.
    let (keys, not_decrypted) = try_open_data_keys(config)?;
    let report = if arguments.repair {
        let (store, mut repair) = scope.repair_store(&path, keys, &progress)?;
        let discarded =
            if arguments.discard_unreadable { discard_unreadable_items_and_findings(&store, &mut repair)? } else { 0 };
        build_repair_response(&store, &repair, discarded)
    } else {
        let store = Store::open(&path, &StoreOptions::default())?;
        store.attach_key_access(keys);
        build_fsck_response(&store, &scope.check_store(&store, &progress)?)
    };
    Ok(FsckResponse { not_decrypted, ..report })
}

/// Discards the objects and documents that cannot be read, and their findings in `repair`. Returns their number.
fn discard_unreadable_items_and_findings(store: &Store, repair: &mut RepairOutcome) -> Result<u64, NodeError> {
    let discarded = store.discard_unreadable()?;
    repair.left.findings.retain(|finding| !matches!(finding.part, StorePart::Objects | StorePart::Rows("document")));
    Ok(discarded.objects + discarded.documents)
}

/// Opens the data keys, or returns why they stay locked, so that a store can be checked even if the token is lost.
fn try_open_data_keys(config: &Config) -> Result<(KeyAccess, Option<String>), NodeError> {
    let dir = config.hub.data_keys_dir();
    let open = || DataKeys::open_existing(&dir, &*key_stores::open(config)?, &wrapping_key_name()?);
    match open() {
        Ok(Some(keys)) => Ok((KeyAccess::Open(Box::new(keys)), None)),
        Ok(None) => Ok((KeyAccess::Locked(dir), None)),
        // A wrong PIN must not go unnoticed: each try brings the token closer to locking.
        Err(StoreError::KeyStore(error)) if error.forbids_login() => Err(error.into()),
        Err(error) => Ok((KeyAccess::Locked(dir), Some(error.with_causes()))),
    }
}

/// The bar is drawn on stderr, and only at a terminal.
fn new_progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {pos}/{len} {wide_bar} {elapsed}");
    ProgressBar::new(0).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

fn update_progress(bar: &ProgressBar, part: &str, done: u64, total: Option<u64>) {
    if bar.message() != part {
        bar.set_message(part.to_owned());
    }
    bar.set_length(total.unwrap_or(done));
    bar.set_position(done);
}
