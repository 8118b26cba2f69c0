//! The journal's copies on disk, and until when each is known to have every change.
//!
//! A copy has one file for each entry, so that a replaced value is gone at once, and copying needs no key. The copies
//! in the backup directories are kept current, so that they survive the loss of the data directory.
//!
//! The copy in a backup directory has a *stamp* with that time. The stamp names the directory, because a copy of the directory gets
//! no more changes. After a restore, that time is the journal's *horizon*. A backup disk that was unplugged looks current: only the
//! hub's log, which comes back from its peers, shows whether the hub went on working after the horizon.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, UNIX_EPOCH};

use cresset_network::transport::Clock;
use cresset_protocol::codec;
use cresset_protocol::domain::AT_REST;
use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_provenance::Store;
use parking_lot::Mutex;

use super::clients::{DIRECTORY, Segments};
use crate::state::folder::{DataDirError, StateDirectory, create_private_directory, make_io_error_mapper};
use crate::tables::JOURNALED_PREFIXES;

const FILE: &str = "journal-horizon";
const FILE_BYTES_MAX: usize = 16;
/// The horizon of a journal that may lack any change.
pub(crate) const NO_HORIZON: UnixSeconds = UnixSeconds(0);

const STAMP: &str = "current";
const STAMP_BYTES_MAX: usize = 8 << 10;
/// How often the stamps are renewed, and directories that failed are tried again.
const RENEWAL_PERIOD_S: u64 = 60;

/// How often the clock is read. It may jump, so a timer would not do.
const LOOK_PERIOD: Duration = Duration::from_millis(500);
/// How long a change waits for its copies. A restriction must not wait for a file server that is down.
const COPY_DEADLINE: Duration = Duration::from_secs(5);

/// Only the directories with the newest backups get each change. A script may use a new one every day.
const DIRECTORIES_MAX: usize = 8;

const EXTENSION: &str = ".entry";
/// Marks a journal that a hub has written to directly, unlike a copy from a backup.
const LIVE: &str = "live";
/// Above the largest item, which is an imported warning list.
const ENTRY_BYTES_MAX: usize = 512 << 20;

/// Notes how far the journal can be trusted after a restore from `backups`, or from no usable backup directory. Call it
/// before the hub starts and creates a new journal. Returns whether the journal is current, as far as this disk shows.
pub fn record_horizon(fence_dir: &Path, backups: Option<&Path>) -> Result<bool, DataDirError> {
    let recorded = load_horizon(fence_dir);
    if is_journal_current_and_intact(fence_dir) || (backups.is_none() && recorded.is_some()) {
        return Ok(recorded != Some(NO_HORIZON));
    }

    let stamp = backups.and_then(|backups| read_stamp(&JournalDirectory::from_parent(backups)));
    let horizon = stamp.unwrap_or(NO_HORIZON);
    create_private_directory(fence_dir)?;
    StateDirectory::from(fence_dir).write(FILE, &codec::encode(&horizon))?;
    Ok(horizon != NO_HORIZON)
}

/// The horizon, if the journal was restored and is not yet compared with the log.
pub(crate) fn load_horizon(fence_dir: &Path) -> Option<UnixSeconds> {
    StateDirectory::from(fence_dir).read_and_decode(FILE, FILE_BYTES_MAX).unwrap_or(Some(NO_HORIZON))
}

pub(crate) fn remove_horizon(fence_dir: &Path) -> Result<(), DataDirError> {
    StateDirectory::from(fence_dir).remove(FILE)
}

/// Whether the own log shows that the hub still ran when it should long have renewed the stamp with this time.
pub(crate) fn is_log_beyond_horizon(store: &Store, horizon: UnixSeconds) -> bool {
    newest_leaf_time(store).is_some_and(|time| time.0 > horizon.0.saturating_add(2 * RENEWAL_PERIOD_S))
}

/// The time of the newest leaf of the own log.
pub(super) fn newest_leaf_time(store: &Store) -> Option<UnixSeconds> {
    let log = store.identity().ok()??.log;
    let newest = LeafIndex(store.logs.log_size(&log).ok()?.0.checked_sub(1)?);
    Some(store.logs.entry(&log, newest).ok()?.leaf.time)
}

/// Removes the stamp if the copy lacks a change, which works on a full disk too. Otherwise sets it to the given time.
fn update_stamp(
    journal: &JournalDirectory,
    copy: &JournalDirectory,
    copied: Result<(), DataDirError>,
    renewal: Option<UnixSeconds>,
) -> Result<(), DataDirError> {
    if copied.is_err() || !journal.is_complete() {
        return copied.and(copy.folder().remove(STAMP));
    }
    let Some(time) = renewal else { return Ok(()) };
    copy.folder().write(STAMP, format!("{}{}", identify(copy)?, time.0).as_bytes())
}

/// The time until which a copy has every change. `None` if it has missed one, or is not where the hub wrote it.
fn read_stamp(copy: &JournalDirectory) -> Option<UnixSeconds> {
    if was_moved_or_locked_since_stamp(copy).unwrap_or(true) {
        return None;
    }
    let stamp = String::from_utf8(copy.folder().read(STAMP, STAMP_BYTES_MAX).ok()?).ok()?;
    stamp.strip_prefix(&identify(copy).ok()?)?.parse().ok().map(UnixSeconds)
}

/// Whether the copy or its backup directory was renamed or got other permissions, which may have kept the hub from
/// removing the stamp. Unlike a write, that changes a directory's status time and not its modification time.
fn was_moved_or_locked_since_stamp(copy: &JournalDirectory) -> std::io::Result<bool> {
    let stamp = copy.folder().path(STAMP).metadata()?;
    let stamped = (stamp.mtime(), stamp.mtime_nsec());

    for directory in copy.folder().directory().ancestors().take(2) {
        let metadata = directory.metadata()?;
        let changed = (metadata.ctime(), metadata.ctime_nsec());
        if changed >= stamped && changed != (metadata.mtime(), metadata.mtime_nsec()) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Describes a directory by its path and by what copying cannot preserve: its inode and its time of birth.
fn identify(copy: &JournalDirectory) -> Result<String, DataDirError> {
    let path = copy.folder().directory();
    let metadata = path.metadata().map_err(make_io_error_mapper(path))?;
    let resolved = path.canonicalize().map_err(make_io_error_mapper(path))?;

    // Not every file system records that time.
    let birth = metadata.created().unwrap_or(UNIX_EPOCH).duration_since(UNIX_EPOCH).unwrap_or_default();
    Ok(format!("{}\n{}\n{}\n", resolved.display(), metadata.ino(), birth.as_nanos()))
}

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
    has_client_changes: bool,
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
        self.wake_and_wait();
    }

    /// No response waits for the copies of the client record. They follow within [`LOOK_PERIOD`], and when the hub stops.
    pub(super) fn note_client_changes(&self) {
        self.work.lock().has_client_changes = true;
    }

    fn wake_and_wait(&self) {
        let (done, finished) = mpsc::sync_channel(0);
        if self.wake.try_send(done).is_ok() {
            let _ = finished.recv_timeout(COPY_DEADLINE);
        }
    }
}

impl Drop for JournalMirror {
    fn drop(&mut self) {
        self.wake_and_wait();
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
            } else if request.is_ok() || self.work.lock().has_client_changes {
                self.update_copies(None);
            }
        }
    }

    /// Copies the pending entries to every directory. With a time, also renews the stamps.
    fn update_copies(&mut self, renewal: Option<UnixSeconds>) {
        let mut work = self.work.lock();
        let mut directories = work.directories.clone();
        let entry_ids = Vec::from_iter(std::mem::take(&mut work.entry_ids));
        work.has_client_changes = false;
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
        copy_client_record(&self.fence_dir, Path::new(directory));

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

    copy_client_record(fence_dir, backups);
    let copied = journal.copy_newer_entries_to(&copy, &[]);
    update_stamp(&journal, &copy, copied, Some(determine_stamp_time(fence_dir, now)))
}

fn copy_client_record(from: &Path, to: &Path) {
    Segments::from_parent(from).copy_to(&Segments::from_parent(to));
}

/// A restored journal is no better than the copy that it came from, until the log has confirmed that.
fn determine_stamp_time(fence_dir: &Path, now: UnixSeconds) -> UnixSeconds {
    load_horizon(fence_dir).unwrap_or(now)
}

/// The latest state of one item.
pub(super) struct SealedEntry {
    /// Of two entries for an item, the one with the higher revision counts.
    pub(super) revision: u64,
    pub(super) ciphertext: Vec<u8>,
}

/// The journal in an anti-rollback fence directory or in a backup directory.
pub(super) struct JournalDirectory(StateDirectory);

impl JournalDirectory {
    pub(super) fn from_parent(parent: &Path) -> Self {
        Self(StateDirectory::from(&parent.join(DIRECTORY)))
    }

    /// The ids of all entries. Sorted, because the account change log must be copied before the accounts file that it extends.
    pub(super) fn list_entry_ids(&self) -> Result<Vec<String>, DataDirError> {
        let names = match self.0.list_file_names() {
            Err(DataDirError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => Vec::new(),
            names => names?,
        };
        let mut ids: Vec<_> = names.iter().filter_map(|name| name.strip_suffix(EXTENSION)).map(str::to_owned).collect();
        ids.sort_unstable();
        Ok(ids)
    }

    pub(super) fn read(&self, id: &str) -> Result<SealedEntry, DataDirError> {
        let bytes = self.0.read(&file_name(id), ENTRY_BYTES_MAX)?;
        let verified = bytes.split_first_chunk().filter(|(stored, rest)| **stored == checksum(rest));
        let (revision, ciphertext) = verified
            .and_then(|(_, rest)| rest.split_first_chunk())
            .ok_or_else(|| DataDirError::Damaged { path: self.path(id), what: "a journal entry" })?;
        Ok(SealedEntry { revision: u64::from_be_bytes(*revision), ciphertext: ciphertext.to_vec() })
    }

    pub(super) fn write(&self, id: &str, entry: &SealedEntry) -> Result<(), DataDirError> {
        let content = [entry.revision.to_be_bytes().as_slice(), &entry.ciphertext].concat();
        create_private_directory(self.0.directory())?;
        self.0.write(&file_name(id), &[checksum(&content).as_slice(), &content].concat())
    }

    pub(super) fn remove(&self, id: &str) -> Result<(), DataDirError> {
        self.0.remove(&file_name(id))
    }

    pub(super) fn path(&self, id: &str) -> PathBuf {
        self.0.path(&file_name(id))
    }

    pub(super) const fn folder(&self) -> &StateDirectory {
        &self.0
    }

    /// Whether a hub has written every change to this journal.
    fn is_complete(&self) -> bool {
        self.0.has_file(LIVE).unwrap_or(false)
    }

    /// Records whether this journal has every change.
    pub(super) fn set_completeness_marker(&self, is_live: bool) -> Result<(), DataDirError> {
        match (self.0.has_file(LIVE)?, is_live) {
            (false, true) => create_private_directory(self.0.directory()).and_then(|()| self.0.write(LIVE, b"")),
            (true, false) => self.0.remove(LIVE),
            _ => Ok(()),
        }
    }

    /// Copies all entries that are newer than the target's, except the `skipped` ones.
    fn copy_newer_entries_to(&self, target: &Self, skipped: &[String]) -> Result<(), DataDirError> {
        let mut ids = self.list_entry_ids()?;
        ids.retain(|id| !skipped.contains(id));
        self.copy_entries_if_newer(target, &ids)
    }

    /// Copies those of these entries that are newer than the target's. One that fails does not stop the others.
    fn copy_entries_if_newer(&self, target: &Self, ids: &[String]) -> Result<(), DataDirError> {
        let copy = |id: &String| {
            let entry = self.read(id)?;
            let is_known = target.read(id).is_ok_and(|known| known.revision >= entry.revision);
            if is_known { Ok(()) } else { target.write(id, &entry) }
        };
        let results: Vec<_> = ids.iter().map(copy).collect();
        results.into_iter().collect()
    }
}

pub(super) fn entry_id_for_file_path(path: &str) -> String {
    path.replace('/', "-")
}

fn file_name(id: &str) -> String {
    format!("{id}{EXTENSION}")
}

fn checksum(content: &[u8]) -> [u8; 32] {
    AT_REST.digest(&[b"journal", content])
}

/// Whether the anti-rollback fence directory has the journal that the hub last wrote to, undamaged.
pub fn is_journal_current_and_intact(fence_dir: &Path) -> bool {
    let directory = JournalDirectory::from_parent(fence_dir);
    directory.is_complete()
        && directory.list_entry_ids().is_ok_and(|ids| ids.iter().all(|id| directory.read(id).is_ok()))
}

/// Notes that the journal misses changes from now on, because another machine is the writer. A restore here then does not rely on it.
pub fn mark_outdated(fence_dir: &Path) -> Result<(), DataDirError> {
    JournalDirectory::from_parent(fence_dir).set_completeness_marker(false)
}

/// The revision of each entry of the journal's copy in a backup directory. Fails if one does not match its checksum.
pub fn list_backup_revisions(backups: &Path) -> Result<Vec<u64>, DataDirError> {
    let copy = JournalDirectory::from_parent(backups);
    copy.list_entry_ids()?.iter().map(|id| copy.read(id).map(|entry| entry.revision)).collect()
}

/// Merges the backup's copy into the journal before a restore. Skips files that are still in the data directory: they may be newer.
pub fn merge_from_backup(backups: &Path, fence_dir: &Path, data_dir: &Path) -> Result<(), DataDirError> {
    let has_survived = |path: &&str| match path.strip_prefix("fence/") {
        Some(name) => fence_dir.join(name).exists(),
        None => data_dir.join(path).exists(),
    };
    let kept: Vec<_> = FILES.into_iter().filter(has_survived).map(entry_id_for_file_path).collect();

    Segments::from_parent(backups).merge_into(&Segments::from_parent(fence_dir))?;
    JournalDirectory::from_parent(backups).copy_newer_entries_to(&JournalDirectory::from_parent(fence_dir), &kept)
}

/// The files that the journal covers, by their path in the data directory. Rosters and suspensions come back from other hubs.
pub(super) const FILES: [&str; 6] = [
    "fence/erased-objects.cbor",
    "national/account-changes.cbor",
    "national/accounts.cbor",
    "roster/brake.cbor",
    "roster/leaving.cbor",
    "roster/revocations.cbor",
];

pub(super) fn is_journaled_item(item: &str) -> bool {
    JOURNALED_PREFIXES.iter().any(|prefix| item.starts_with(prefix)) || FILES.contains(&item)
}
