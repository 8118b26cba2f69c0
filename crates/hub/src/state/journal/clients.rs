//! The client record: a second copy of each change of the tables that say what clients were given.
//!
//! A restore rolls back the database, but not the copies that MISP servers, pollers and SIEMs hold. Those tables change with
//! each response, so their changes are appended to files without a sync, and not written as entries
//! (`protocol-spec/08-storage.md`, 8.12).

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use cresset_crypto::at_rest::DataKey;
use cresset_protocol::codec;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_provenance::{Store, StoreError};
use minicbor::Decoder;
use minicbor::bytes::{ByteSlice, ByteVec};
use parking_lot::Mutex;

use crate::state::disk_reserve::measure_free_bytes;
use crate::state::folder::{DataDirError, make_io_error_mapper};
use crate::tables::{self, CLIENT_PREFIXES, RowChange, Table};

pub(super) const DIRECTORY: &str = "journal";
/// Revisions derive from the clock, so that they are comparable between machines.
pub(super) const REVISIONS_PER_SECOND: u64 = 1_000_000;

/// A new segment begins beyond this size, each day, and at each start.
const SEGMENT_BYTES: u64 = 16 << 20;
/// Counts days with changes, and not the age, so that a wrong clock deletes nothing. Backups are kept for 30 by default.
const DAYS_MAX: usize = 45;
/// Between these sizes, the record takes no more space than it leaves free.
const BYTES_MIN: u64 = 64 << 20;
const BYTES_MAX: u64 = 4 << 30;
const REVISIONS_PER_DAY: u64 = REVISIONS_PER_SECOND * SECONDS_PER_DAY;

pub(super) struct ClientRecord {
    segments: Segments,
    key: DataKey,
    tail: Mutex<Tail>,
}

#[derive(Default)]
struct Tail {
    /// The highest revision so far.
    revision: u64,
    segment: Option<OpenSegment>,
}

struct OpenSegment {
    file: File,
    day: u64,
    bytes: u64,
}

impl ClientRecord {
    pub(super) fn new(fence_dir: &Path, key: DataKey) -> Self {
        Self { segments: Segments::from_parent(fence_dir), key, tail: Mutex::default() }
    }

    /// Writes back the changes that the database lacks. If it has never had one, it lacks those from the revision `first` on.
    pub(super) fn replay(&self, store: &Store, first: u64) -> Result<(), StoreError> {
        let mut tail = self.tail.lock();
        let stored = Table::ClientRecordPosition.open(store).get_number("")?;
        let position = stored.unwrap_or(first.saturating_sub(1));
        tail.revision = position;

        let oldest = self.segments.list().ok().and_then(|names| names.first().copied());
        if stored.is_some() && oldest.is_some_and(|oldest| oldest > position) {
            tracing::error!("the database is older than the client record; clients may keep what has ended");
        }

        for segment in self.segments.read_after(position) {
            // A segment can end in half a batch, whose response was never sent.
            let mut decoder = Decoder::new(&segment);
            while let Ok((revision, ciphertext)) = decoder.decode::<(u64, &ByteSlice)>() {
                if revision <= position {
                    continue;
                }

                tail.revision = revision.max(tail.revision);
                let mut rows = self.decrypt_batch(revision, ciphertext).unwrap_or_else(|| {
                    tracing::error!("skipped a damaged part of the client record; clients may keep what has ended");
                    Vec::new()
                });
                rows.push(Table::ClientRecordPosition.change("", Some(revision.to_be_bytes().to_vec())));
                tables::commit_unsynced(store, rows)?;
            }
        }
        Ok(())
    }

    /// Appends those of a commit's changes that concern clients, with a revision of at least `earliest`. Returns whether there
    /// were any.
    pub(super) fn append(&self, store: &Store, changes: &[RowChange], earliest: u64) -> io::Result<bool> {
        let mut rows = Vec::new();
        for (key, value) in
            changes.iter().filter(|(key, _)| CLIENT_PREFIXES.iter().any(|prefix| key.starts_with(prefix)))
        {
            // Digests of values must not outlast an erasure. A client whose row is gone gets the event whole.
            let has_digests = Table::MispAttributeTimes.row_prefix().is_some_and(|prefix| key.starts_with(prefix));
            rows.push((key, if has_digests { None } else { value.as_deref().map(<&ByteSlice>::from) }));
        }
        if rows.is_empty() {
            return Ok(false);
        }

        let revision = self.write_batch(&codec::encode(&rows), earliest)?;
        Table::ClientRecordPosition.open(store).set_number("", revision).map_err(io::Error::other)?;
        Ok(true)
    }

    fn write_batch(&self, plaintext: &[u8], earliest: u64) -> io::Result<u64> {
        let mut tail = self.tail.lock();
        tail.revision = tail.revision.saturating_add(1).max(earliest);
        let revision = tail.revision;

        let ciphertext = self.key.encrypt(&revision.to_be_bytes(), plaintext).map_err(io::Error::other)?;
        let batch = codec::encode(&(revision, ByteVec::from(ciphertext)));

        // Nothing may follow half a batch, so a segment whose write has failed is not put back.
        let day = revision / REVISIONS_PER_DAY;
        let mut segment = match tail.segment.take() {
            Some(segment) if segment.day == day && segment.bytes < SEGMENT_BYTES => segment,
            _ => OpenSegment { file: self.segments.open_for_appending(revision)?, day, bytes: 0 },
        };
        segment.file.write_all(&batch)?;
        segment.bytes += batch.len() as u64;
        tail.segment = Some(segment);
        Ok(revision)
    }

    fn decrypt_batch(&self, revision: u64, ciphertext: &[u8]) -> Option<Vec<RowChange>> {
        let plaintext = self.key.decrypt(&revision.to_be_bytes(), ciphertext).ok()?;
        let rows: Vec<(String, Option<ByteVec>)> = minicbor::decode(&plaintext).ok()?;
        Some(rows.into_iter().map(|(key, value)| (key, value.map(Vec::from))).collect())
    }
}

/// The record's files in the fence directory or in a backup directory. Each is named by its first revision.
pub(super) struct Segments(PathBuf);

impl Segments {
    pub(super) fn from_parent(parent: &Path) -> Self {
        Self(parent.join(DIRECTORY).join("clients"))
    }

    /// Adds to `target` what it lacks. This needs no key. A failure is only logged, because restrictions do not depend on it.
    pub(super) fn copy_to(&self, target: &Self) {
        // Older files are complete there, or were deleted there.
        let newest = target.list().map(|mut names| names.pop().unwrap_or(0));
        if let Err(error) = newest.and_then(|newest| self.append_new_bytes_to(target, newest)) {
            tracing::warn!(%error, directory = %target.0.display(), "cannot copy the client record");
        }
    }

    /// Like [`Self::copy_to`], but also with older files: another machine may have been the writer then.
    pub(super) fn merge_into(&self, target: &Self) -> Result<(), DataDirError> {
        self.append_new_bytes_to(target, 0).map_err(make_io_error_mapper(&self.0))
    }

    fn append_new_bytes_to(&self, target: &Self, first: u64) -> io::Result<()> {
        for name in self.list()?.into_iter().filter(|name| *name >= first) {
            let mut source = File::open(self.path(name))?;
            let mut copy = target.open_for_appending(name)?;
            source.seek(SeekFrom::Start(copy.metadata()?.len()))?;
            io::copy(&mut source, &mut copy)?;
            copy.sync_data()?;
        }
        Ok(())
    }

    /// The content of each segment that may have a later revision, in order. A hub must start without them.
    fn read_after(&self, revision: u64) -> impl Iterator<Item = Vec<u8>> {
        let log_failure = |error: &io::Error| {
            tracing::error!(%error, "cannot read the client record; after a restore, clients may keep what has ended");
        };

        let names = self.list().inspect_err(log_failure).unwrap_or_default();
        let first = names.iter().rposition(|name| *name <= revision).unwrap_or(0);
        names.into_iter().skip(first).filter_map(move |name| fs::read(self.path(name)).inspect_err(log_failure).ok())
    }

    /// Before it creates a segment, this deletes those beyond the limits.
    fn open_for_appending(&self, name: u64) -> io::Result<File> {
        if !self.path(name).exists() {
            fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            self.remove_oldest(measure_free_bytes(&self.0)?.clamp(BYTES_MIN, BYTES_MAX))?;
        }
        File::options().append(true).create(true).mode(0o600).open(self.path(name))
    }

    fn remove_oldest(&self, bytes_max: u64) -> io::Result<()> {
        let mut days = BTreeSet::new();
        let mut bytes = 0;
        for name in self.list()?.into_iter().rev() {
            days.insert(name / REVISIONS_PER_DAY);
            bytes += self.path(name).metadata()?.len();
            if days.len() > DAYS_MAX || bytes > bytes_max {
                fs::remove_file(self.path(name))?;
            }
        }
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<u64>> {
        let entries = match fs::read_dir(&self.0) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?.collect::<io::Result<Vec<_>>>()?,
        };

        let mut names =
            Vec::from_iter(entries.iter().filter_map(|entry| entry.file_name().to_str()?.parse::<u64>().ok()));
        names.sort_unstable();
        Ok(names)
    }

    fn path(&self, name: u64) -> PathBuf {
        self.0.join(name.to_string())
    }
}

#[cfg(test)]
mod tests {
    use cresset_provenance::StoreOptions;
    use tempfile::{TempDir, tempdir};

    use super::*;

    const DAY: u64 = 20_000 * REVISIONS_PER_DAY;

    fn empty_store() -> (Store, TempDir) {
        let folder = tempdir().unwrap();
        (Store::create(folder.path(), &StoreOptions::default()).unwrap(), folder)
    }

    fn start(fence: &TempDir, store: &Store) -> ClientRecord {
        let record = ClientRecord::new(fence.path(), DataKey::from_secret_bytes(&[7; 32]).unwrap());
        record.replay(store, 0).unwrap();
        record
    }

    fn write(record: &ClientRecord, store: &Store, name: &str, value: Option<&str>, revision: u64) {
        let changes = [Table::MispPulls.change(name, value.map(Vec::from)), Table::LakePositions.empty_row(name)];
        tables::commit(store, changes.clone()).unwrap();
        assert!(record.append(store, &changes, revision).unwrap());
    }

    fn rows(store: &Store) -> Vec<String> {
        let rows = Table::MispPulls.open(store).read_range("", "", usize::MAX).unwrap().into_iter();
        rows.map(|(name, value)| format!("{name}={}", String::from_utf8(value).unwrap())).collect()
    }

    #[test]
    fn an_older_database_gets_the_later_changes_in_order_also_from_a_copy() {
        let [fence, backups] = [(); 2].map(|()| tempdir().unwrap());
        let (store, _folder) = empty_store();
        let copy = || Segments::from_parent(fence.path()).copy_to(&Segments::from_parent(backups.path()));

        let record = start(&fence, &store);
        write(&record, &store, "a", Some("canary"), DAY);
        copy();
        write(&record, &store, "b", Some("1"), DAY);
        let record = start(&fence, &store);
        write(&record, &store, "a", None, DAY);
        write(&record, &store, "c", Some(""), DAY + REVISIONS_PER_DAY);
        copy();

        for directory in [&fence, &backups] {
            let (restored, _folder) = empty_store();
            start(directory, &restored);
            assert_eq!(rows(&restored), ["b=1", "c="]);
            assert!(Table::LakePositions.open(&restored).is_empty().unwrap());
        }
        let stored = record.segments.read_after(0).collect::<Vec<_>>().concat();
        assert!(!stored.windows(6).any(|bytes| bytes == b"canary"));
    }

    #[test]
    fn a_restore_gets_what_an_earlier_writer_gave() {
        let [first, second, backups] = [(); 3].map(|()| tempdir().unwrap());
        let (store, _folder) = empty_store();
        for (fence, name) in [(&first, "a"), (&second, "b")] {
            write(&start(fence, &store), &store, name, Some("1"), DAY);
            Segments::from_parent(fence.path()).copy_to(&Segments::from_parent(backups.path()));
        }

        Segments::from_parent(backups.path()).merge_into(&Segments::from_parent(second.path())).unwrap();
        let (restored, _folder) = empty_store();
        start(&second, &restored);
        assert_eq!(rows(&restored), ["a=1", "b=1"]);
    }

    #[test]
    fn digests_of_values_are_not_recorded_and_their_older_rows_go() {
        let fence = tempdir().unwrap();
        let [(store, _first), (restored, _second)] = [(); 2].map(|()| empty_store());
        let change = Table::MispAttributeTimes.change("event", Some(b"new".to_vec()));
        assert!(start(&fence, &store).append(&store, &[change], DAY).unwrap());

        tables::commit(&restored, [Table::MispAttributeTimes.change("event", Some(b"old".to_vec()))]).unwrap();
        start(&fence, &restored);
        assert!(Table::MispAttributeTimes.open(&restored).is_empty().unwrap());
    }

    #[test]
    fn a_start_undoes_no_change_that_the_record_has_missed() {
        let fence = tempdir().unwrap();
        let (store, _folder) = empty_store();
        write(&start(&fence, &store), &store, "a", Some("1"), DAY);
        Table::MispPulls.open(&store).set("a", b"2").unwrap();

        start(&fence, &store);
        assert_eq!(rows(&store), ["a=2"]);
    }

    #[test]
    fn half_a_batch_costs_no_later_one() {
        let fence = tempdir().unwrap();
        let (store, _folder) = empty_store();
        let record = start(&fence, &store);
        write(&record, &store, "a", Some("1"), DAY);
        write(&record, &store, "b", Some("1"), DAY);
        let file = record.segments.open_for_appending(DAY).unwrap();
        file.set_len(file.metadata().unwrap().len() - 1).unwrap();
        write(&start(&fence, &store), &store, "c", Some("1"), DAY);

        let (restored, _folder) = empty_store();
        start(&fence, &restored);
        assert_eq!(rows(&restored), ["a=1", "c=1"]);
    }

    #[test]
    fn the_oldest_segments_go_by_days_with_changes_and_by_size() {
        let fence = tempdir().unwrap();
        let segments = Segments::from_parent(fence.path());
        let names = Vec::from_iter((0..50).map(|year| year * 365 * REVISIONS_PER_DAY));
        for name in &names {
            segments.open_for_appending(*name).unwrap().write_all(b"ten bytes.").unwrap();
        }
        assert_eq!(segments.list().unwrap(), names[50 - DAYS_MAX - 1..]);

        segments.remove_oldest(35).unwrap();
        assert_eq!(segments.list().unwrap(), names[47..]);
    }
}
