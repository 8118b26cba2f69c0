//! `cresset hub recover`: rebuilds a lost data directory from the recovery file, the token and the other hubs.

pub(super) mod token_check;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use cresset_api::{ExitCode, Output, Table, files};
use cresset_control::socket;
use cresset_crypto::EncryptionKeyPair;
use cresset_hub::lifecycle::current_log;
use cresset_hub::lifecycle::enrol::finish::{
    WelcomePurpose, verify_and_store_rest_of_welcome, verify_and_store_welcome,
};
use cresset_hub::lifecycle::enrol::{EnrolError, recovery};
use cresset_hub::lifecycle::new_token::{self, NewTokenError, move_to_new_token};
use cresset_hub::lifecycle::recover::{self, HubRecoveryReport, RecoveredOpenings};
use cresset_hub::lifecycle::renewal::recovery_key::RecoverySupplement;
use cresset_hub::lifecycle::renewal::request::build_certificate_request;
use cresset_hub::log::status::RecoveredEnvelopeCounts;
use cresset_hub::startup::discover_and_record_current_log;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::{DataDir, DataDirError};
use cresset_hub::state::escrow::{EscrowError, EscrowedKeys};
use cresset_hub::state::journal::horizon::record_horizon;
use cresset_hub::state::roster_chain::ChainImport;
use cresset_hub::state::shared_keys::StandbyKeySync;
use cresset_hub::state::software_keys::KeySnapshot;
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::KeyPeriod;
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::log::manifest::LogManifest;
use cresset_token::KeyStore;
use data_encoding::HEXLOWER;
use serde::Serialize;

use super::enrol::{download_welcome_bundle, read_welcome_file};
use super::error::{NodeCommandResult, NodeError};
use crate::config::Config;
use crate::startup::{Node, StartError};
use crate::{key_stores, storage};

/// How long blocking tasks may take to finish at shutdown.
const THREADS_DEADLINE: Duration = Duration::from_secs(5);

#[derive(Debug, Args)]
pub(crate) struct RecoverArguments {
    /// The recovery file, from `--recovery-key-out`. If the key was replaced since the backup, repeat this for each file.
    #[arg(long, value_name = "FILE", required = true)]
    pub(crate) recovery_key: Vec<PathBuf>,
    /// Only write a request: for a new welcome file if yours is too old, or with --new-token for new keys.
    #[arg(long, value_name = "FILE")]
    pub(crate) request: Option<PathBuf>,
    /// The hub's token is lost: move to the empty one in the configuration. Needs a backup or a disk with escrow.
    #[arg(long, requires = "request", conflicts_with_all = ["welcome", "desk"])]
    pub(crate) new_token: bool,
    /// Where to write the encrypted copy of the new keys. Keep it with the recovery file.
    #[arg(long, value_name = "FILE", requires = "new_token")]
    recovery_out: Option<PathBuf>,
    /// A file from `cresset hub renew --recovery-out`; repeat for each renewal.
    #[arg(long, value_name = "FILE")]
    supplement: Vec<PathBuf>,
    /// Welcome file from the officers. Needed if the roster and certificates are lost, or older than the keys.
    #[arg(long, value_name = "FILE")]
    pub(crate) welcome: Option<PathBuf>,
    /// Fetch the welcome bundle from the issuing service at this address.
    #[arg(long, value_name = "HOST:PORT", conflicts_with = "welcome")]
    pub(crate) desk: Option<String>,
}

/// Runs `cresset hub recover`, which rebuilds a hub after the loss of its disk. It draws on the recovery file that the
/// operator kept offline, the key device (token), and the copies that other hubs hold. Exits with `Pending` if
/// something is still missing.
pub(crate) fn recover_hub_or_request_welcome(
    config: &Config,
    arguments: &RecoverArguments,
    output: Output,
) -> NodeCommandResult {
    let data_dir = DataDir::from_backend(&storage::open_for_reading(&config.hub).unwrap_or_default(), &config.hub);
    let recovery = RecoveryKeys::read(&data_dir, &arguments.recovery_key, &arguments.supplement)?;
    if arguments.new_token
        && let Some(path) = &arguments.request
    {
        return request_new_keys(config, &recovery, path, arguments.recovery_out.as_deref(), output);
    }

    // The key store makes its directory, often `keys/software`, but not the parents.
    data_dir.create_directories()?;
    // A new token cannot use the software keys of the lost one.
    let is_token_new = data_dir.is_token_recovery_pending()?;
    if !is_token_new {
        recovery.restore_software_keys(&data_dir)?;
    }
    let keys = key_stores::open(config)?;
    token_check::require_own_token(&data_dir, &*keys)?;
    drop(data_dir);

    // Connecting also needs the welcome file, with the hub's certificate and the member list. With `--request`,
    // only write a request for a new one.
    if let Some(path) = &arguments.request {
        return request_welcome(&*keys, &recovery, path, output);
    }

    // Hold the control socket, so that no daemon starts during the recovery.
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(NodeError::Runtime)?;
    let control_socket = runtime.block_on(async { socket::bind_socket(&config.api.socket) })?;

    // Look for the journal of operators' actions now, before the recovery starts the hub and writes files.
    record_horizon(&config.hub.fence_dir(), None)?;
    restore_files(config, &*keys, &recovery, arguments)?;
    let report = runtime.block_on(recover_from_peers(config, keys, &recovery))?;
    drop(control_socket);
    runtime.shutdown_timeout(THREADS_DEADLINE);

    output.print(&report, format_report);

    // Openings are the records behind the log's entries, and envelopes the encrypted objects that the hub sent.
    let is_complete = report.openings.missing.is_empty() && report.envelopes.missing == 0;
    Ok(if is_complete { ExitCode::Ok } else { ExitCode::Pending })
}

/// Restores missing files from the recovery and welcome files. Only a valid welcome file overwrites existing ones.
fn restore_files(
    config: &Config,
    keys: &dyn KeyStore,
    recovery: &RecoveryKeys,
    arguments: &RecoverArguments,
) -> Result<(), NodeError> {
    let backend = storage::open_for_writing(&config.hub)?;
    let data_dir = DataDir::from_backend(&backend, &config.hub);
    data_dir.set_consortium(&recovery.manifest.value().consortium)?;
    if matches!(data_dir.load_manifest(), Err(DataDirError::Missing { .. })) {
        data_dir.set_manifest(&recovery.manifest)?;
    }

    // This marker shows that an empty database was lost, and is not new. Write it first: a daemon that found the other files
    // without it would start the log from scratch.
    data_dir.mark_log_generation_signed(&data_dir.load_manifest()?.value().origin)?;
    recovery.restore_encryption_keys(&data_dir, keys)?;

    let is_token_new = data_dir.is_token_recovery_pending()?;
    let mut import = None;
    let take_old_rosters = |rosters: Vec<_>| Ok(begin_or_continue_import(&mut import, &data_dir)?.add(&rosters)?);
    let welcome = match (&arguments.welcome, &arguments.desk) {
        (Some(path), _) if is_token_new => Some(read_welcome_file(path, take_old_rosters)?),
        (Some(path), _) => Some(files::read_file_with_rosters(path, take_old_rosters)??),
        (None, Some(address)) => Some(download_welcome_bundle(config, &data_dir, keys, address, take_old_rosters)?),
        (None, None) => None,
    };
    let store_welcome = |welcome: &[u8]| match import {
        Some(import) => verify_and_store_rest_of_welcome(import, keys, welcome, WelcomePurpose::Recovery).map(drop),
        None => {
            verify_and_store_welcome(&data_dir, keys, welcome, system_clock()(), WelcomePurpose::Recovery).map(drop)
        }
    };
    if !is_token_new {
        return install_welcome_bundle(&data_dir, welcome.as_deref(), store_welcome);
    }

    store_welcome(&welcome.ok_or(NewTokenError::WelcomeMissing)?)?;
    let store = storage::open_store(&config.hub, &backend)?;
    Ok(new_token::finish_move(&data_dir, &store, keys)?)
}

fn begin_or_continue_import<'a>(
    import: &'a mut Option<ChainImport>,
    data_dir: &DataDir,
) -> Result<&'a mut ChainImport, DataDirError> {
    match import {
        Some(import) => Ok(import),
        None => Ok(import.insert(ChainImport::new(data_dir, system_clock()())?)),
    }
}

/// Installs the roster and certificate of a welcome bundle. It is optional if the disk still has a certificate.
fn install_welcome_bundle(
    data_dir: &DataDir,
    welcome: Option<&[u8]>,
    store_welcome: impl FnOnce(&[u8]) -> Result<(), EnrolError>,
) -> Result<(), NodeError> {
    let needs_welcome = matches!(data_dir.load_certificates(), Err(DataDirError::Missing { .. }));
    let Some(welcome) = welcome else {
        return if needs_welcome { Err(NodeError::WelcomeMissing) } else { Ok(()) };
    };

    // Roster and certificate of a backup may be older than the keys on the token.
    match store_welcome(welcome) {
        Err(error) if needs_welcome => return Err(error.into()),
        Err(error) => eprintln!("the welcome bundle is not used, the certificate on this disk stays: {error}"),
        Ok(()) => {}
    }
    Ok(())
}

/// Runs the hub just long enough to fetch its own log back from the other hubs, which all keep a copy. Returns what was
/// recovered. A hub may have had several logs in succession, so this starts again if it turns out to be fetching an outdated one.
async fn recover_from_peers(
    config: &Config,
    keys: Arc<dyn KeyStore>,
    recovery: &RecoveryKeys,
) -> Result<HubRecoveryReport, NodeError> {
    loop {
        let backend = storage::open_for_writing(&config.hub)?;
        // The recovery files may hold newer keys than the copy that the database keeps for standby processes,
        // so discard that copy.
        StandbyKeySync::restore_and_delete_snapshot(&backend, &config.hub)?;

        eprintln!("asking other hubs which log this hub writes now; if none answers, -v shows why");
        discover_and_record_current_log(&config.hub, &backend, keys.clone()).await.map_err(StartError::Hub)?;

        let node = Node::start(config, backend, keys.clone()).await?;
        let recovered = tokio::select! {
            recovered = recover::recover_hub(&node.services.lifecycle, &recovery.pairs, |progress| eprintln!("{progress}")) => Some(recovered),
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
    format!(
        "{}\nNext: `systemctl start cresset` or `cresset run`, and then `cresset hub backup`.\nObjects of other hubs are fetched again automatically.\n",
        table.render()
    )
}

/// The content of all recovery files and supplements of one hub.
struct RecoveryKeys {
    /// The recovery key of each file.
    pairs: Vec<EncryptionKeyPair>,
    /// The manifest of one of the hub's logs.
    manifest: Canonical<LogManifest>,
    encryption_keys: Vec<(KeyPeriod, EncryptionKeyPair)>,
    snapshots: Vec<KeySnapshot>,
}

impl RecoveryKeys {
    /// Reads the files, and refuses any of another hub than the one in `data_dir`. Writes nothing.
    fn read(data_dir: &DataDir, paths: &[PathBuf], supplements: &[PathBuf]) -> Result<Self, NodeError> {
        let mut own_manifest = match data_dir.load_manifest() {
            Err(DataDirError::Missing { .. }) => None,
            manifest => Some(manifest?),
        };

        let mut pairs = Vec::new();
        let mut encryption_keys = Vec::new();
        let mut snapshots = Vec::new();
        for path in paths {
            let file = recovery::read(path).map_err(NodeError::UnreadableRecoveryFile)?;
            let manifest = file.manifest.ok_or_else(|| NodeError::RecoveryFile(path.clone()))?;
            let log = manifest.value();
            if own_manifest.get_or_insert_with(|| manifest.clone()).value().hub != log.hub {
                let found = format!("{} ({})", log.origin.domain(), log.hub);
                return Err(NodeError::ForeignRecoveryFile { path: path.clone(), found });
            }

            pairs.push(file.pair);
            encryption_keys.extend(file.encryption_keys);
            snapshots.extend(file.software_keys);
        }

        let manifest = own_manifest.ok_or(NodeError::NotEnrolled)?;
        let mut keys = Self { pairs, manifest, encryption_keys, snapshots };
        supplements.iter().try_for_each(|path| keys.add_supplement(path))?;
        Ok(keys)
    }

    fn add_supplement(&mut self, path: &Path) -> Result<(), NodeError> {
        let bytes = files::read_file_or_stdin(path, STATEMENT_BYTES_MAX)?;
        let supplement = RecoverySupplement::from_bytes(&bytes).map_err(EnrolError::from)?;
        let keys = self.pairs.iter().find_map(|pair| supplement.decrypt_keys(pair).ok());

        self.encryption_keys.extend(keys.ok_or_else(|| NodeError::ForeignSupplement(path.to_owned()))?);
        self.snapshots.extend(supplement.software_keys);
        Ok(())
    }

    /// Opens the hub's escrow with whichever recovery key it is sealed to.
    fn open_escrow(&self, data_dir: &DataDir) -> Result<EscrowedKeys, EscrowError> {
        let mut last_error = EscrowError::Missing;
        for pair in &self.pairs {
            match EscrowedKeys::open(data_dir.keys_folder(), pair) {
                Err(error @ EscrowError::OtherRecoveryKey { .. }) => last_error = error,
                opened => return opened,
            }
        }
        Err(last_error)
    }

    /// Restores the wrapped ML-DSA keys of a token without ML-DSA, unless the disk has newer ones.
    fn restore_software_keys(&self, data_dir: &DataDir) -> Result<(), DataDirError> {
        // Use only the newest snapshot: it is complete, and older ones would restore keys that were destroyed since.
        if let Some(newest) = self.snapshots.iter().max_by_key(|snapshot| snapshot.taken) {
            data_dir.software_keys().restore(newest)?;
        }
        Ok(())
    }

    /// Stores those encryption keys that the data directory lacks.
    fn restore_encryption_keys(&self, data_dir: &DataDir, keys: &dyn KeyStore) -> Result<(), DataDirError> {
        let stored_keys = data_dir.unwrap_encryption_keys(keys)?;
        for (period, pair) in &self.encryption_keys {
            if stored_keys.iter().all(|(stored_period, _)| stored_period != period) {
                data_dir.add_encryption_key(keys, *period, pair)?;
            }
        }
        Ok(())
    }
}

#[derive(Serialize)]
struct RequestReport {
    request: String,
    digest: String,
}

/// Writes the request for a welcome bundle with a new certificate.
fn request_welcome(keys: &dyn KeyStore, recovery: &RecoveryKeys, path: &Path, output: Output) -> NodeCommandResult {
    files::refuse_overwriting_recovery_file(path)?;

    let log = recovery.manifest.value();
    let request = build_certificate_request(keys, log.consortium, log.hub, system_clock()())?;
    files::write(path, &request.to_bytes())?;

    let report = RequestReport { request: path.display().to_string(), digest: HEXLOWER.encode(&request.digest()) };
    Ok(output.print_success(&report, |report| {
        format!(
            "{} written, digest {}.\nNext: the officers run `cresset-pki issue --request FILE --welcome WELCOME`; then `cresset hub recover` with \
             --welcome.\n",
            report.request, report.digest
        )
    })?)
}

/// Moves the hub to an empty token, and writes the request to list that token's keys.
fn request_new_keys(
    config: &Config,
    recovery: &RecoveryKeys,
    path: &Path,
    supplement: Option<&Path>,
    output: Output,
) -> NodeCommandResult {
    files::refuse_overwriting_recovery_file(path)?;
    supplement.map(files::refuse_overwriting_recovery_file).transpose()?;

    if config.hub.former_keys.is_some() {
        return Err(NewTokenError::FormerKeys.into());
    }
    let backend = storage::open_for_writing(&config.hub)?;
    let data_dir = DataDir::from_backend(&backend, &config.hub);
    if matches!(data_dir.load_manifest(), Err(DataDirError::Missing { .. })) {
        return Err(NewTokenError::NoData.into());
    }
    let escrow = recovery.open_escrow(&data_dir)?;

    // The open store keeps a daemon from starting meanwhile.
    let store = storage::open_store(&config.hub, &backend)?;
    let keys = key_stores::open(config)?;
    let prepared = move_to_new_token(&config.hub, &backend, &store, &keys, escrow, system_clock()())?;

    if let Some(supplement) = supplement {
        files::write(supplement, &prepared.supplement.to_bytes())?;
    }
    files::write(path, &prepared.request.to_bytes())?;

    let report = RequestReport {
        request: path.display().to_string(),
        digest: HEXLOWER.encode(&prepared.request.body().digest()),
    };
    Ok(output.print_success(&report, |report| format_recovery_request(report, supplement))?)
}

fn format_recovery_request(report: &RequestReport, supplement: Option<&Path>) -> String {
    let mut table = Table::new(2);
    table.add_row(["request", &report.request]);
    table.add_row(["digest", &report.digest]);
    if let Some(path) = supplement {
        table.add_row(["for recovery", &format!("{}: keep it with the recovery file", path.display())]);
    }

    format!(
        "The new token now opens this hub's data. Its signing keys wait for the officers.\n{}\nNext:\n  \
         1. Send the request to the officers within 14 days, and read the digest to each of them by telephone.\n  \
         2. They run `cresset-pki continue FILE`, and another hub imports their roster.\n  \
         3. Run `cresset hub recover --recovery-key FILE` with --welcome FILE or --desk HOST:PORT.\n",
        table.render()
    )
}
