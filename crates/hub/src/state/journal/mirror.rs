//! Keeps the journal's copies in the backup directories current, so that they survive the loss of the data directory.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;

use super::directory::JournalDirectory;
use super::horizon::{RENEWAL_PERIOD_S, identify, load_horizon, read_stamp, update_stamp};
use crate::state::folder::{DataDirError, create_private_directory, make_io_error_mapper};

/// How often the clock is read. It may jump, so a timer would not do.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// How long a change waits for its copies. A restriction must not wait for a file server that is down.
const COPY_DEADLINE: Duration = Duration::from_secs(5);

/// Only the directories with the newest backups get each change. A script may use a new one every day.
const DIRECTORIES_MAX: usize = 8;

/// Held while a copy is written, because a backup could replace an entry by an older one.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

/// Hands changes to the thread that copies them. Dropping it ends that thread.
pub(super) struct JournalMirror {
    work: Arc<Mutex<PendingWork>>,
    /// Wakes the thread, which drops the inner sender when it is done.
    wake: SyncSender<SyncSender<()>>,
}

#[derive(Default)]
struct PendingWork {
    directories: Vec<String>,
    entry_ids: BTreeSet<String>,
}

struct MirrorThread {
    fence_dir: PathBuf,
    clock: Clock,
    work: Arc<Mutex<PendingWork>>,
    /// The identity of the copy at each path that has got every change from this thread.
    followed: BTreeMap<String, String>,
    /// The time in the stamps.
    stamped: Option<UnixSeconds>,
}

impl JournalMirror {
    pub(super) fn start(fence_dir: &Path, clock: Clock) -> Result<Self, DataDirError> {
        let work = Arc::<Mutex<PendingWork>>::default();
        let (wake, requests) = mpsc::sync_channel(1);

        let mirror = MirrorThread {
            fence_dir: fence_dir.to_owned(),
            clock,
            work: work.clone(),
            followed: BTreeMap::new(),
            stamped: None,
        };
        let thread = std::thread::Builder::new().name("journal mirror".to_owned());
        thread.spawn(move || mirror.run(&requests)).map_err(make_io_error_mapper(fence_dir))?;
        Ok(Self { work, wake })
    }

    /// Brings the copies in `directories` up to date with a changed entry, and waits for that unless one of them hangs.
    pub(super) fn copy_and_wait(&self, directories: Vec<String>, entry_id: Option<String>) {
        if directories.is_empty() {
            return;
        }
        let mut work = self.work.lock();
        work.directories = directories;
        work.entry_ids.extend(entry_id);
        drop(work);

        let (done, finished) = mpsc::sync_channel(0);
        if self.wake.try_send(done).is_ok() {
            let _ = finished.recv_timeout(COPY_DEADLINE);
        }
    }
}

impl MirrorThread {
    fn run(mut self, requests: &Receiver<SyncSender<()>>) {
        loop {
            let request = requests.recv_timeout(LOOK_PERIOD);
            if matches!(request, Err(RecvTimeoutError::Disconnected)) {
                return;
            }

            // A data disk that has just failed must not cost the copies their stamps, unless they miss a change.
            let time = determine_stamp_time(&self.fence_dir, (self.clock)());
            let is_renewal_due = self.stamped.is_none_or(|last| last.0.abs_diff(time.0) >= RENEWAL_PERIOD_S);
            if is_renewal_due && JournalDirectory::from_parent(&self.fence_dir).is_complete() {
                self.update_copies(Some(time));
            } else if request.is_ok() {
                self.update_copies(None);
            }
        }
    }

    /// Copies the pending entries to every directory. With a time, also renews the stamps.
    fn update_copies(&mut self, renewal: Option<UnixSeconds>) {
        let mut work = self.work.lock();
        let mut directories = work.directories.clone();
        let entry_ids = Vec::from_iter(std::mem::take(&mut work.entry_ids));
        drop(work);

        if directories.is_empty() {
            return;
        }

        // The stamps of the others grow old, so a restore from one of those waits for an operator.
        directories.sort_by_cached_key(|path| Reverse(std::fs::metadata(path).and_then(|found| found.modified()).ok()));
        directories.truncate(DIRECTORIES_MAX);

        self.stamped = renewal.or(self.stamped);
        let _turn = ONE_AT_A_TIME.lock();
        for directory in directories {
            let was_followed = self.followed.contains_key(&directory);
            if let Err(error) = self.update_copy(&directory, &entry_ids, renewal)
                && was_followed
            {
                tracing::warn!(directory, %error, "a backup directory no longer gets the changes of the journal");
            }
        }
    }

    fn update_copy(
        &mut self,
        directory: &str,
        entry_ids: &[String],
        renewal: Option<UnixSeconds>,
    ) -> Result<(), DataDirError> {
        let followed = self.followed.remove(directory);

        // This fails if no backup is there, so nothing is written below the mount point of a missing disk.
        let copy = JournalDirectory::from_parent(Path::new(directory));
        let identity = identify(&copy)?;
        let is_stamped = read_stamp(&copy).is_some();
        if !is_stamped && renewal.is_none() {
            return Ok(());
        }

        let journal = JournalDirectory::from_parent(&self.fence_dir);
        let is_followed = is_stamped && followed.as_ref() == Some(&identity);
        let copied = match is_followed {
            true => journal.copy_entries_if_newer(&copy, entry_ids),
            false => journal.copy_newer_entries_to(&copy, &[]),
        };
        update_stamp(&journal, &copy, copied, renewal)?;

        self.followed.insert(directory.to_owned(), identity);
        Ok(())
    }
}

/// Updates the journal's copy in a backup directory. All backups there share it, so restoring an older one undoes no restriction.
pub fn back_up(fence_dir: &Path, backups: &Path, now: UnixSeconds) -> Result<(), DataDirError> {
    let _turn = ONE_AT_A_TIME.lock();
    let journal = JournalDirectory::from_parent(fence_dir);
    let copy = JournalDirectory::from_parent(backups);
    create_private_directory(copy.folder().directory())?;

    let copied = journal.copy_newer_entries_to(&copy, &[]);
    update_stamp(&journal, &copy, copied, Some(determine_stamp_time(fence_dir, now)))
}

/// A restored journal is no better than the copy that it came from, until the log has confirmed that.
fn determine_stamp_time(fence_dir: &Path, now: UnixSeconds) -> UnixSeconds {
    load_horizon(fence_dir).unwrap_or(now)
}
