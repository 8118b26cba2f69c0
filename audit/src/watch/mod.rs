//! Continuous audit: verifies bundles as they arrive, and remembers every log (`protocol-spec/10-audit.md`, 10.9).
//!
//! Only new leaves are read. Checks that relate records far apart, such as receipts and audiences, need a whole
//! [replay](crate::replay).

mod decisions;
mod intake;
mod logs;
mod state;
mod status;

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};
use cresset_protocol::membership::chain::RosterChain;

use self::intake::Intake;
use self::state::{Prerequisite, SeenFile, WatchState};
use crate::evidence::chain_of_file;

pub use self::status::{WatchLimits, WatchStatus};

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
