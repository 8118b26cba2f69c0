//! `cresset recover`: rebuilds a lost data directory from the recovery file, the token and the other hubs.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use cresset_api::{ExitCode, Output, Table, files};
use cresset_control::disk::backup::describe_lost_journal;
use cresset_control::socket;
use cresset_hub::lifecycle::current_log;
use cresset_hub::lifecycle::enrol::{EnrolError, finish, recovery};
use cresset_hub::lifecycle::recover::{self, HubRecoveryReport, RecoveredOpenings};
use cresset_hub::lifecycle::renewal::connection_keys::load_authentication_keys;
use cresset_hub::lifecycle::renewal::request::build_certificate_request;
use cresset_hub::lifecycle::renewal::supplement::RecoverySupplement;
use cresset_hub::log::status::RecoveredEnvelopeCounts;
use cresset_hub::startup::discover_and_record_current_log;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError, wrapping_key_name};
use cresset_hub::state::shared_keys::StandbyKeySync;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::membership::packet::PACKET_BYTES_MAX;
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::KeyStore;
use data_encoding::HEXLOWER;
use serde::Serialize;

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::startup::{Node, StartError};
use crate::{key_stores, storage};

/// How long blocking tasks may take to finish at shutdown.
const THREADS_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// The recovery file, from `cresset enrol request --recovery-key-out`.
    #[arg(long, value_name = "FILE")]
    pub(crate) recovery_key: PathBuf,
    /// Only write a request for a new welcome file. Use this if yours is too old.
    #[arg(long, value_name = "FILE")]
    pub(crate) request: Option<PathBuf>,
    /// A file from `cresset renew --recovery-out`; repeat for each renewal.
    #[arg(long, value_name = "FILE")]
    pub(crate) supplement: Vec<PathBuf>,
    /// Welcome file from the officers. Needed if the roster and certificates are lost, or older than the keys.
    #[arg(long, value_name = "FILE")]
    pub(crate) welcome: Option<PathBuf>,
}

/// Runs `cresset recover`, which rebuilds a hub after the loss of its disk. It draws on the recovery file that the
/// operator kept offline, the key device (token), and the copies that other hubs hold. Exits with `Pending` if
/// something is still missing.
pub(crate) fn recover_hub_or_request_welcome(
    config: &Config,
    arguments: &RecoverArguments,
    output: Output,
) -> NodeCommandResult {
    let file = load_and_restore_recovery_keys(&DataDir::new(&config.hub), arguments)?;

    // If the token cannot hold post-quantum (ML-DSA) keys, they were on the lost disk. Unless they have been
    // restored by now, this hub cannot authenticate to the others.
    let keys = key_stores::open(config)?;
    if keys.pq_custody() == PqCustody::Software && matches!(load_authentication_keys(&*keys).as_deref(), Ok([])) {
        return Err(NodeError::SoftwareKeysMissing);
    }

    // Connecting also needs the welcome file, with the hub's certificate and the member list. With `--request`,
    // only write a request for a new one.
    if let Some(path) = &arguments.request {
        return write_welcome_request(&*keys, &file, arguments, path, output);
    }

    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(NodeError::Runtime)?;

    // Look for the journal of operators' actions now, before the recovery starts the hub and writes files.
    let lost_journal = describe_lost_journal(&config.hub.fence_dir());
    let mut report = runtime.block_on(recover_from_peers(config, keys, &file, arguments))?;
    report.warnings.extend(lost_journal);
    runtime.shutdown_timeout(THREADS_DEADLINE);

    output.print(&report, format_report);

    // Openings are the records behind the log's entries, and envelopes the encrypted objects that the hub sent.
    let is_complete = report.openings.missing.is_empty() && report.envelopes.missing == 0;
    Ok(if is_complete { ExitCode::Ok } else { ExitCode::Pending })
}

/// Reads the recovery file with its supplements, and restores the software keys in them to the data directory.
fn load_and_restore_recovery_keys(
    data_dir: &DataDir,
    arguments: &RecoverArguments,
) -> Result<recovery::RecoveryFile, NodeError> {
    let mut file = recovery::read(&arguments.recovery_key).map_err(EnrolError::from)?;
    let mut snapshots = Vec::from_iter(file.software_keys.take());
    for path in &arguments.supplement {
        let bytes = files::read_file_or_stdin(path, STATEMENT_BYTES_MAX)?;
        let supplement = RecoverySupplement::from_bytes(&bytes).map_err(EnrolError::from)?;
        file.encryption_keys.extend(supplement.decrypt_keys(&file.pair).map_err(EnrolError::from)?);
        snapshots.extend(supplement.software_keys);
    }

    // The key store makes its directory, often `keys/software`, but not the parents.
    data_dir.create_directories()?;

    // Use only the newest snapshot: it is complete, and older ones would restore keys that were destroyed since.
    if let Some(newest) = snapshots.iter().max_by_key(|snapshot| snapshot.taken) {
        data_dir.software_keys().restore(newest)?;
    }
    Ok(file)
}

/// Asks the officers for a welcome bundle with a new certificate.
fn write_welcome_request(
    keys: &dyn KeyStore,
    file: &recovery::RecoveryFile,
    arguments: &RecoverArguments,
    path: &Path,
    output: Output,
) -> NodeCommandResult {
    let manifest = file.manifest.as_ref().ok_or_else(|| NodeError::RecoveryFile(arguments.recovery_key.clone()))?;
    let log = manifest.value();
    let request = build_certificate_request(keys, log.consortium, log.hub, system_clock()())?;
    files::write(path, &request.to_bytes())?;

    let report =
        WelcomeRequestReport { request: path.display().to_string(), digest: HEXLOWER.encode(&request.digest()) };
    output.print(&report, |report| {
        format!(
            "{} written, digest {}.\nNext: the officers run `cresset-pki issue --request FILE --welcome WELCOME`; then `cresset recover` with \
             --welcome.\n",
            report.request, report.digest
        )
    });
    Ok(ExitCode::Ok)
}

#[derive(Serialize)]
struct WelcomeRequestReport {
    request: String,
    digest: String,
}

/// Restores missing files from the recovery and welcome files. Only a valid welcome file overwrites existing ones.
fn restore_files(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    file: &recovery::RecoveryFile,
    arguments: &RecoverArguments,
) -> Result<(), NodeError> {
    let manifest = file.manifest.as_ref().ok_or_else(|| NodeError::RecoveryFile(arguments.recovery_key.clone()))?;
    data_dir.set_consortium(&manifest.value().consortium)?;
    if matches!(data_dir.load_manifest(), Err(DataDirError::Missing { .. })) {
        data_dir.set_manifest(manifest)?;
    }

    // This marker shows that an empty database was lost, and is not new. Write it first: a daemon that found the other files
    // without it would start the log from scratch.
    data_dir.mark_log_generation_signed(&data_dir.load_manifest()?.value().origin)?;

    restore_encryption_keys(data_dir, keys, file)?;
    install_welcome_bundle(data_dir, keys, arguments)
}

/// Stores those encryption keys of the recovery file that the data directory lacks.
fn restore_encryption_keys(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    file: &recovery::RecoveryFile,
) -> Result<(), NodeError> {
    let stored_keys = data_dir.unwrap_encryption_keys(keys, &wrapping_key_name()?)?;
    for (period, pair) in &file.encryption_keys {
        if stored_keys.iter().all(|(stored_period, _)| stored_period != period) {
            data_dir.add_encryption_key(keys, &wrapping_key_name()?, *period, pair)?;
        }
    }
    Ok(())
}

/// Installs the roster and certificate of `--welcome`. It is optional if the disk still has a certificate.
fn install_welcome_bundle(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    arguments: &RecoverArguments,
) -> Result<(), NodeError> {
    let needs_welcome = matches!(data_dir.load_certificates(), Err(DataDirError::Missing { .. }));
    let Some(welcome) = &arguments.welcome else {
        return if needs_welcome { Err(NodeError::WelcomeMissing) } else { Ok(()) };
    };

    // Roster and certificate of a backup may be older than the keys on the token.
    let welcome = files::read_file_or_stdin(welcome, PACKET_BYTES_MAX)?;
    match finish::verify_and_store_welcome(data_dir, keys, &welcome, system_clock()(), finish::WelcomePurpose::Recovery)
    {
        Err(error) if needs_welcome => return Err(error.into()),
        Err(error) => eprintln!("the welcome bundle is not used, the certificate on this disk stays: {error}"),
        Ok(_) => {}
    }
    Ok(())
}

/// Rebuilds a hub that lost its disk: restores its files from the recovery `file`, then runs it just long enough to
/// fetch its own log back from the other hubs, which all keep a copy. Returns what was recovered. A hub may have
/// had several logs in succession, so this starts again if it turns out to be fetching an outdated one.
async fn recover_from_peers(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    file: &recovery::RecoveryFile,
    arguments: &RecoverArguments,
) -> Result<HubRecoveryReport, NodeError> {
    // Hold the control socket, so that no daemon starts during the recovery.
    let _socket = socket::bind_socket(&config.api.socket)?;
    restore_files(
        &DataDir::from_backend(&storage::open_for_writing(&config.hub)?, &config.hub),
        &*keys,
        file,
        arguments,
    )?;

    loop {
        let backend = storage::open_for_writing(&config.hub)?;
        // The recovery files may hold newer keys than the copy that the database keeps for standby processes,
        // so discard that copy.
        StandbyKeySync::restore_and_delete_snapshot(&backend, &config.hub)?;

        eprintln!("asking other hubs which log this hub writes now");
        discover_and_record_current_log(&config.hub, &backend, keys.clone()).await.map_err(StartError::Hub)?;

        let node = Node::start(config, backend, keys.clone()).await?;
        let recovered = tokio::select! {
            recovered = recover::recover_hub(&node.services.lifecycle, &file.pair, |progress| eprintln!("{progress}")) => Some(recovered),
            // A newer member list names a later log: the hub that we asked first was out of date.
            () = current_log::wait_until_superseded(&node.services.lifecycle) => None,
        };

        // Stop the node in either case, before returning or trying again.
        node.stop().await;

        if let Some(recovered) = recovered {
            return Ok(recovered.map_err(|error| StartError::Hub(error.into()))?);
        }
    }
}

fn format_report(report: &HubRecoveryReport) -> String {
    let RecoveredOpenings { backups, private, held, missing } = &report.openings;
    let mut table = Table::new(0);
    table.add_row(["log", &format!("{}: {} leaves", report.origin, report.leaves)]);
    table.add_row(["private openings", &format!("{held} of {private}, from {backups} backups")]);
    if !missing.is_empty() {
        let ranges = missing.iter().map(|(first, last)| match first == last {
            true => first.to_string(),
            false => format!("{first} to {last}"),
        });
        let ranges = ranges.collect::<Vec<_>>().join(", ");
        table
            .add_row(["not recovered", &format!("openings of leaves {ranges}: made after the last backup, or erased")]);
    }
    let RecoveredEnvelopeCounts { back, missing } = report.envelopes;
    table.add_row(["published views", &format!("{back} recovered, {missing} that no connected hub keeps")]);
    report.warnings.iter().for_each(|warning| table.add_row(["warning", warning]));
    format!("{}\nNext: `cresset run`. Objects of other hubs are fetched again automatically.\n", table.render())
}
