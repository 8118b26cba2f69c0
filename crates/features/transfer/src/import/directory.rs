//! The directory in which a partner's files arrive. It is shared, so only regular files with known suffixes are touched.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use cresset_federation::is_importable_file_name;
use cresset_protocol::diagnostic::Problem;
use rustix::fs::{Mode, OFlags};

pub(super) const SET_ASIDE: &str = ".set-aside";
/// The suffix for a file that proves a log fork. The hub never deletes such a file.
pub(super) const EVIDENCE: &str = ".evidence";

/// Maximum number of files processed per directory listing.
const BATCH: usize = 1_024;
/// Maximum number of files awaiting a retry. Bounded, because anyone with write access can add files.
const WAITING_MAX: usize = 10_000;
const PAUSE_MAX_S: u64 = 300;

pub(super) struct ImportDirectory {
    path: PathBuf,
    waiting: BTreeMap<String, WaitingFile>,
}

/// Changes when a file is written to or replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct FileChangeStamp([i128; 4]);

struct WaitingFile {
    stamp: FileChangeStamp,
    /// When the file was last seen to change. Uses the hub's clock, because file transfer tools preserve modification times.
    since: u64,
    due: u64,
    /// Why the file cannot be imported; `None` while it may just be incomplete.
    problem: Option<Problem>,
}

impl WaitingFile {
    /// Starts the wait again if the file was written to, or the clock was set back.
    fn restart_wait_if_changed(&mut self, stamp: FileChangeStamp, now: u64) {
        if self.stamp != stamp || self.since > now {
            *self = Self { stamp, since: now, due: now + 1, problem: None };
        }
    }
}

#[derive(Default)]
pub(super) struct IncomingFiles {
    /// The first files to read now. Names sort by number.
    pub(super) due: BTreeMap<String, FileChangeStamp>,
    pub(super) files: u64,
    /// The rejected files that are still present.
    pub(super) set_aside: BTreeSet<String>,
}

impl ImportDirectory {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path, waiting: BTreeMap::new() }
    }

    /// Lists the transfer files that are due to be read, and deletes the rejected files for which `is_kept` is
    /// false.
    pub(super) fn list_due_and_prune_rejected(
        &mut self,
        now: u64,
        is_kept: impl Fn(&str) -> bool,
    ) -> io::Result<IncomingFiles> {
        let mut listing = IncomingFiles::default();

        // Rebuild the list of waiting files, so that those that have disappeared are forgotten.
        let mut previously_waiting = std::mem::take(&mut self.waiting);
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            let Ok(name) = entry.file_name().into_string() else { continue };

            // `metadata` does not follow symlinks, and fails if the file has disappeared.
            let Some(file) = entry.metadata().ok().filter(fs::Metadata::is_file) else { continue };
            let stamp =
                FileChangeStamp([file.ino().into(), file.len().into(), file.mtime().into(), file.mtime_nsec().into()]);

            if name.strip_suffix(SET_ASIDE).is_some_and(is_importable_file_name) {
                if is_kept(&name) {
                    listing.set_aside.insert(name);
                } else if let Err(error) = self.delete(&name) {
                    tracing::debug!(file = name, %error, "cannot delete a transfer file that was set aside");
                }
            } else if is_importable_file_name(&name) {
                let waiting = previously_waiting.remove(&name);
                listing.files += 1;
                let mut is_due = true;
                if let Some(mut waiting) = waiting {
                    waiting.restart_wait_if_changed(stamp, now);
                    is_due = waiting.due <= now;
                    self.waiting.insert(name.clone(), waiting);
                }

                // Names sort by number, so a full batch keeps the oldest files.
                if is_due {
                    listing.due.insert(name, stamp);
                }
                if listing.due.len() > BATCH {
                    listing.due.pop_last();
                }
            }
        }

        Ok(listing)
    }

    /// Opens a file, without following a symlink or blocking on a FIFO that has replaced it since the listing.
    pub(super) fn open(&self, name: &str) -> io::Result<File> {
        let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
        Ok(rustix::fs::open(self.path.join(name), flags, Mode::empty())?.into())
    }

    pub(super) fn delete(&mut self, name: &str) -> io::Result<()> {
        match fs::remove_file(self.path.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => self.waiting.remove(name),
        };
        Ok(())
    }

    pub(super) fn rename(&mut self, name: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(name), self.path.join(to))?;
        self.waiting.remove(name);
        Ok(())
    }

    /// Schedules a retry. Returns `false` if the file has been unchanged for `max_wait` seconds, or too many files are waiting.
    pub(super) fn schedule_retry(
        &mut self,
        name: &str,
        stamp: FileChangeStamp,
        now: u64,
        max_wait: u64,
        problem: Option<Problem>,
    ) -> bool {
        let since = match self.waiting.get(name) {
            Some(waiting) => waiting.since,
            None if self.waiting.len() < WAITING_MAX => now,
            None => return false,
        };

        // Pausing for as long as the file has waited doubles the pause each time.
        let waited = now.saturating_sub(since);
        let left = max_wait.checked_sub(waited).filter(|left| *left > 0);
        let due = now + waited.clamp(1, PAUSE_MAX_S).min(left.unwrap_or(PAUSE_MAX_S));
        self.waiting.insert(name.to_owned(), WaitingFile { stamp, since, due, problem });
        left.is_some()
    }

    /// Schedules an immediate retry of the files that are blocked by a problem, not merely incomplete.
    pub(super) fn mark_blocked_files_due(&mut self) {
        self.waiting.values_mut().filter(|waiting| waiting.problem.is_some()).for_each(|waiting| waiting.due = 0);
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = (&String, &Problem)> {
        self.waiting.iter().filter_map(|(name, waiting)| Some((name, waiting.problem.as_ref()?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_files_with_our_endings_are_touched() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        let names = ["1.transfer", ".2.transfer", "3.transfer.part", "notes.set-aside", "4.transfer.set-aside"];
        for name in names.into_iter().chain(["5.transfer.set-aside", "6.transfer.evidence"]) {
            fs::write(path(name), "x").unwrap();
        }
        fs::create_dir(path("7.transfer")).unwrap();
        std::os::unix::fs::symlink(path("notes.set-aside"), path("8.transfer")).unwrap();
        let mut directory = ImportDirectory::new(folder.path().to_owned());
        let listing = directory.list_due_and_prune_rejected(0, |name| name.starts_with('4')).unwrap();
        assert_eq!(Vec::from_iter(listing.due.into_keys()), ["1.transfer"]);
        assert_eq!(Vec::from_iter(listing.set_aside), ["4.transfer.set-aside"]);
        assert!(!path("5.transfer.set-aside").exists() && fs::read_dir(folder.path()).unwrap().count() == 8);
        assert!(directory.open("8.transfer").is_err());
    }
}
