//! Continuous audit: verifies each bundle as it arrives against the watcher's state, which remembers every log
//! (`protocol-spec/10-audit.md`, 10.9).
//!
//! Only new leaves are read. Checks that relate records far apart, such as receipts and audiences, need a whole
//! [replay](crate::replay).

mod logs;
mod state;
mod status;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::limits::{CLOCK_SKEW_SECONDS_MAX, ROSTER_FRAME_BYTES_MAX};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::roster::SignedRoster;

use crate::bundle::Bundle;
use crate::evidence::chain_of_file;
use crate::formatting::format_rfc3339;
use crate::membership::find_log_entry;
use crate::signature::VerifiedBundleSignature;
use crate::source::TarBundle;
use logs::{
    FORK, IntakeError, IntakeResult, LogReader, NewFindings, ensure_valid, report_timeline_changes,
    wrap_as_invalid_intake_error,
};
use state::{FindingKind, Prerequisite, SeenFile, StoredTree, WatchFinding, WatchState};

pub use status::{WatchLimits, WatchStatus};

const STATE_FILE: &str = "state.cbor";
const ROSTER_FILE: &str = "roster.cbor";

/// Verifies bundles against everything that it has seen before.
pub struct Watcher {
    consortium: ConsortiumId,
    directory: PathBuf,
    chain: Option<RosterChain>,
    state: WatchState,
    _lock: File,
}

impl Watcher {
    /// Opens or creates a state directory.
    ///
    /// # Errors
    /// Fails if the directory is in use, damaged, or belongs to another consortium.
    pub fn open(directory: &Path, consortium: ConsortiumId) -> Result<Self> {
        DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        let lock = File::create(directory.join("lock"))?;
        lock.try_lock().context("another watcher is using it")?;

        let chain = read_if_present(&directory.join(ROSTER_FILE))?.map(|bytes| chain_of_file(&bytes, &consortium));
        let chain =
            chain.transpose().map_err(anyhow::Error::msg).context("its rosters are not those of this consortium")?;

        let state = read_if_present(&directory.join(STATE_FILE))?.map(|bytes| minicbor::decode::<WatchState>(&bytes));
        let state = state.transpose().context("its state is damaged; restore it from a backup")?.unwrap_or_default();
        Ok(Self { consortium, directory: directory.to_owned(), chain, state, _lock: lock })
    }

    /// Verifies the new and changed `*.tar` files in these directories, saves the state, and returns the number of new leaves.
    ///
    /// # Errors
    /// Fails if a directory cannot be read, or the state cannot be written. A bad bundle is a finding, not an error.
    pub fn scan(&mut self, inboxes: &[PathBuf], now: UnixSeconds) -> Result<u64> {
        let mut files = BTreeMap::new();
        for inbox in inboxes {
            collect_tar_files(inbox, &mut files)
                .with_context(|| format!("cannot read the directory `{}`", inbox.display()))?;
        }
        let before = self.count_verified_leaves();
        self.ingest_files_and_save_state(&files, now.0)
            .with_context(|| format!("cannot update the state in `{}`", self.directory.display()))?;
        Ok(self.count_verified_leaves() - before)
    }

    /// The findings, and how far each log is verified.
    pub fn status(&self, limits: &WatchLimits) -> WatchStatus {
        WatchStatus::from_state(&self.state, self.chain.as_ref(), limits)
    }

    /// Verifies each file that is new, has changed or has stopped waiting, and saves the state after each pass.
    fn ingest_files_and_save_state(&mut self, files: &BundleFiles, now: u64) -> io::Result<()> {
        // Forget files that are gone or have changed.
        self.state.files.retain(|name, seen| files.get(name).is_some_and(|(_, stamp)| *stamp == seen.stamp));

        // A file can fill the gap before one that was read earlier, so repeat until a pass reads nothing.
        loop {
            let rosters_before = self.count_rosters();
            let has_read = self.ingest_due_files(files, now)?;

            if let Some(chain) = &self.chain
                && self.count_rosters() != rosters_before
            {
                replace_file(&self.directory.join(ROSTER_FILE), &chain.to_file().to_bytes())?;
            }

            if !has_read {
                return Ok(());
            }

            let state = minicbor::to_vec(&self.state).map_err(io::Error::other)?;
            replace_file(&self.directory.join(STATE_FILE), &state)?;
        }
    }

    /// Reads each file that is due once, and returns whether there was any.
    fn ingest_due_files(&mut self, files: &BundleFiles, now: u64) -> io::Result<bool> {
        let mut has_read = false;
        for (name, (path, stamp)) in files {
            if !self.is_file_due_for_ingestion(name, now) {
                continue;
            }

            let intake = Intake {
                consortium: self.consortium,
                directory: &self.directory,
                state: &mut self.state,
                path,
                now,
                seen: SeenFile { stamp: *stamp, problem: None, waits_for: Vec::new() },
                findings: Vec::new(),
            };
            intake.ingest_bundle_and_record_findings(&mut self.chain)?;
            has_read = true;
        }
        Ok(has_read)
    }

    /// Whether a file is new, or something that it waited for has arrived.
    fn is_file_due_for_ingestion(&self, name: &str, now: u64) -> bool {
        let Some(seen) = self.state.files.get(name) else { return true };
        seen.waits_for.iter().any(|prerequisite| self.is_prerequisite_met(*prerequisite, now))
    }

    fn is_prerequisite_met(&self, prerequisite: Prerequisite, now: u64) -> bool {
        match prerequisite {
            Prerequisite::Leaves(log, size) => self.state.logs.get(&log).is_some_and(|log| log.verified.size >= size),
            Prerequisite::PrivateRecords(log, size) => {
                self.state.logs.get(&log).is_some_and(|log| log.private.size >= size)
            }
            Prerequisite::Roster(version) => {
                self.chain.as_ref().is_some_and(|chain| chain.current().version().0 >= version)
            }
            Prerequisite::Time(time) => now >= time,
        }
    }

    fn count_verified_leaves(&self) -> u64 {
        self.state.logs.values().map(|log| log.verified.size).sum()
    }

    fn count_rosters(&self) -> usize {
        self.chain.as_ref().map_or(0, |chain| chain.iter().count())
    }
}

/// The path and [stamp](SeenFile::stamp) of each file, by the name that the state uses.
type BundleFiles = BTreeMap<String, (PathBuf, (u64, i64, i64))>;

fn collect_tar_files(inbox: &Path, files: &mut BundleFiles) -> io::Result<()> {
    for entry in fs::read_dir(inbox)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "tar")
            && let Ok(file) = path.metadata()
            && file.is_file()
        {
            files.insert(path.display().to_string(), (path, (file.len(), file.ctime(), file.ctime_nsec())));
        }
    }
    Ok(())
}

fn read_if_present(path: &Path) -> io::Result<Option<Vec<u8>>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some),
    }
}

/// Writes a file so that a reader, or a crash, finds either the old or the new content.
///
/// # Errors
/// Any I/O error.
pub fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension("new");
    let mut file = File::create(&temporary)?;
    file.write_all(content)?;
    file.sync_all()?;
    fs::rename(temporary, path)?;
    File::open(path.with_file_name("."))?.sync_all()
}

/// The verification of one file.
struct Intake<'w> {
    consortium: ConsortiumId,
    directory: &'w Path,
    state: &'w mut WatchState,
    path: &'w Path,
    now: u64,
    seen: SeenFile,
    findings: NewFindings,
}

impl Intake<'_> {
    /// Fails only if the watcher's own directory does.
    fn ingest_bundle_and_record_findings(mut self, chain: &mut Option<RosterChain>) -> io::Result<()> {
        if let Err(error) = self.verify_and_ingest_bundle(chain) {
            self.record_error(error, "the bundle")?;
        }
        for (kind, subject, what) in self.findings {
            self.state.add_finding(WatchFinding { kind, subject, what, time: self.now });
        }
        self.state.files.insert(self.path.display().to_string(), self.seen);
        Ok(())
    }

    fn record_error(&mut self, error: IntakeError, part: &str) -> io::Result<()> {
        match error {
            IntakeError::Unreadable(message) => self.seen.problem = Some(message),
            IntakeError::Waiting(prerequisite, message) => {
                self.seen.waits_for.push(prerequisite);
                self.seen.problem = Some(message);
            }
            IntakeError::Invalid(message) => {
                self.findings.push((
                    FindingKind::Invalid,
                    self.path.display().to_string(),
                    format!("{part}: {message}"),
                ));
            }
            IntakeError::Fork => self.findings.push((FindingKind::Fork, part.to_owned(), FORK.to_owned())),
            IntakeError::State(error) => return Err(error),
        }
        Ok(())
    }

    /// Verifies the bundle's rosters, signature and logs, and adds what is new in them to the watcher's state.
    fn verify_and_ingest_bundle(&mut self, chain: &mut Option<RosterChain>) -> IntakeResult<()> {
        let archive = TarBundle::open(self.path).map_err(|error| IntakeError::Unreadable(format!("it {error}")))?;
        let (bundle, _) = Bundle::open_lazily(&archive)?;
        self.check_consortium_and_date(&bundle)?;

        // The rosters come first, because they hold the keys for everything else.
        append_bundle_rosters_to_chain(&bundle, chain)?;
        let chain = chain.as_ref().ok_or_else(|| missing_roster_error(0))?;
        if chain.is_disputed() {
            let message = format!("a quorum has signed several rosters of version {}", chain.current().version());
            self.findings.push((FindingKind::Fork, "roster".to_owned(), message));
        }

        self.verify_and_ingest_logs(&bundle, chain)?;
        Ok(self.check_heads_and_record_confirmations(chain)?)
    }

    /// Rejects a bundle of another consortium, and defers one from the future.
    fn check_consortium_and_date(&self, bundle: &Bundle<'_>) -> IntakeResult<()> {
        let manifest = bundle.manifest();
        if manifest.consortium != self.consortium {
            return Err(IntakeError::Unreadable(format!("it is of another consortium, {}", manifest.consortium)));
        }

        // A bundle from the future would make every other log look silent, so it has to wait.
        let due = manifest.created.0.saturating_sub(CLOCK_SKEW_SECONDS_MAX);
        if due > self.now {
            let message =
                format!("it is dated {}; check the hub's clock and this one", format_rfc3339(manifest.created.0));
            return Err(IntakeError::Waiting(Prerequisite::Time(due), message));
        }
        Ok(())
    }

    /// Verifies the bundle's signature, and reads each of its logs that a roster lists.
    fn verify_and_ingest_logs(&mut self, bundle: &Bundle<'_>, chain: &RosterChain) -> IntakeResult<()> {
        let signature = VerifiedBundleSignature::verify(bundle, chain).map_err(IntakeError::Invalid)?;
        for listed in &bundle.manifest().logs {
            let Some((hub, entry)) = find_log_entry(chain, &listed.log) else { continue };
            let reader = LogReader { bundle, listed, chain, hub, entry };
            let owner_signature = if listed.own { signature.as_ref() } else { None };

            // A fault in one log must not keep the others from being read.
            if let Err(error) = self.verify_and_ingest_log(&reader, owner_signature) {
                self.record_error(error, &entry.origin)?;
            }

            // A signature alone is not an export: a hub could leave out its own log, and so all its decisions.
            if let Some(log) = self.state.logs.get(&listed.log)
                && log.exported.time > 0
            {
                let newest = self.state.exports.entry(hub.domain.clone()).or_default();
                *newest = log.exported.time.max(*newest);
            }
        }
        Ok(())
    }

    /// `signature` is the bundle's, if the log's own hub made it.
    fn verify_and_ingest_log(
        &mut self,
        reader: &LogReader<'_>,
        signature: Option<&VerifiedBundleSignature>,
    ) -> IntakeResult<()> {
        ensure_valid(reader.listed.origin.as_str() == reader.entry.origin, "the manifest names another origin")?;
        let tree = StoredTree::open_or_create(self.directory, &reader.listed.log)?;
        let log = self.state.logs.entry(reader.listed.log).or_default();

        logs::verify_and_record_newest_checkpoint(
            reader,
            log,
            &tree,
            signature.map(|signature| signature.time),
            &mut self.findings,
        )?;

        let reported_silences = log.timeline.silences.clone();
        logs::verify_and_append_new_leaves(reader, log, &tree, &mut self.findings)?;
        let origin = &reader.entry.origin;
        report_timeline_changes(
            origin,
            self.now,
            &reported_silences,
            &mut log.timeline,
            &mut self.state.findings,
            &mut self.findings,
        );

        if signature.is_some_and(|signature| signature.format_scope_options().is_none()) {
            logs::check_private_records(reader, log, &tree, &mut self.findings)?;
        }
        Ok(())
    }

    /// Compares the newest root that each hub has recorded for each other log with the stored tree.
    fn check_heads_and_record_confirmations(&mut self, chain: &RosterChain) -> io::Result<()> {
        let sizes: Vec<_> = self.state.logs.iter().map(|(id, log)| (*id, log.verified.size)).collect();
        for (id, size) in sizes {
            let tree = StoredTree::open_or_create(self.directory, &id)?;
            for (witness_id, witness) in &mut self.state.logs {
                let Some(head) = witness.heads.get(&id).copied().filter(|head| head.size.0 <= size) else { continue };
                witness.heads.remove(&id);
                if tree.root_at(head.size.0)? == head.root {
                    witness.confirms.insert(id, head.size.0);
                } else if let Some(((_, log), (by, _))) =
                    find_log_entry(chain, &id).zip(find_log_entry(chain, witness_id))
                {
                    let message = format!("{} has recorded a different history of it", by.domain);
                    self.findings.push((FindingKind::Fork, log.origin.clone(), message));
                }
            }
        }
        Ok(())
    }
}

/// Adds the bundle's new rosters to `chain`, in order. Fails if a version is skipped.
fn append_bundle_rosters_to_chain(bundle: &Bundle<'_>, chain: &mut Option<RosterChain>) -> IntakeResult<()> {
    for path in bundle.below("roster/") {
        let signed: SignedRoster =
            codec::decode(&bundle.require(path)?, ROSTER_FRAME_BYTES_MAX).map_err(wrap_as_invalid_intake_error)?;
        let version: u64 =
            path.split(['/', '.']).nth(1).unwrap_or_default().parse().map_err(wrap_as_invalid_intake_error)?;
        if version > chain.as_ref().map_or(0, |chain| chain.current().version().0 + 1) {
            return Err(missing_roster_error(version - 1));
        }

        let manifest = bundle.manifest();
        let Some(known) = chain.as_mut() else {
            *chain = Some(
                RosterChain::found(&manifest.consortium, &signed, &Verifier).map_err(wrap_as_invalid_intake_error)?,
            );
            continue;
        };
        if known.by_digest(&roster_digest(&signed.body)).is_none() {
            known.accept(&signed, manifest.created, &Verifier).map_err(wrap_as_invalid_intake_error)?;
        }
    }
    Ok(())
}

fn missing_roster_error(version: u64) -> IntakeError {
    IntakeError::Waiting(
        Prerequisite::Roster(version),
        format!("an earlier bundle with roster version {version} is missing"),
    )
}
