//! What the writer does for the activity record at its start, while it runs, and when it stops.
//!
//! It seals ranges of records by a digest for the signed log, and deletes them when their time is over.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_protocol::domain;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::{ActionCount, ActionKind, HubEvent};
use cresset_provenance::{Store, StoreError};
use cresset_tasks::block_in_place;

use super::rows::{self, PAGE};
use super::service::{ActivityLog, FILE_SUFFIX};
use super::{AccessAction, Activity, ActivityRecord, GapCause};
use crate::jobs::{Job, Next};
use crate::state::folder::StateDirectory;
use crate::tables::{self, Table};

/// A file that holds [`COMPLETE`] from a stop that wrote every record until the next start.
const STOP_MARKER: &str = "activity-complete";
const COMPLETE: &[u8] = b"yes";
const FLUSH_PERIOD: Duration = Duration::from_secs(1);
const EXPIRY_PERIOD: Duration = Duration::from_secs(60);
const OFFLINE_FILE_BYTES_MAX: usize = 64 << 10;

/// What is stored of a range of records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RangeDigest {
    /// The digest of their numbers, salts and contents.
    pub digest: [u8; 32],
    /// How many there are.
    pub records: u64,
    /// Whether an index lacks one of them, so that a query would miss it.
    pub has_unlisted_record: bool,
    actions: BTreeMap<ActionKind, u64>,
}

impl ActivityLog {
    /// Records the start, and what happened since the last run. Never fails, because a hub must start on a full disk.
    pub(crate) fn record_start(&self, fence: &StateDirectory, was_restored: bool) {
        let is_complete = !was_restored && fence.read(STOP_MARKER, COMPLETE.len()).is_ok_and(|mark| mark == COMPLETE);

        // Deleting works on a full disk. But in PostgreSQL, which has just stored the writer's lease, it would rewrite a table.
        let cleared = if fence.is_in_postgres() { fence.write(STOP_MARKER, &[]) } else { fence.remove(STOP_MARKER) };
        if let Err(error) = cleared {
            tracing::warn!(%error, "the activity record may not show whether this run ends in order");
        }

        // Record a gap from the newest record until now, unless the record only begins.
        // If that record cannot be read, the gap may have begun at any time.
        if !is_complete && let Some(since) = self.load_newest_record_time().unwrap_or(Some(UnixSeconds(0))) {
            let now = self.now();
            self.write_or_enqueue(ActivityRecord::from_gap(since.min(now), now, GapCause::Interruption));
        }
        self.import_offline_actions();

        let text = format!("start version {}", env!("CARGO_PKG_VERSION"));
        self.write_or_enqueue(ActivityRecord::from_process_action(self.now(), ActionKind::Start, text));
    }

    fn load_newest_record_time(&self) -> Result<Option<UnixSeconds>, StoreError> {
        let store = self.rows.store()?;
        let Some(number) = rows::load_numbers_below(&Table::Activity.open(&store), u64::MAX, 1)?.pop() else {
            return Ok(None);
        };
        let newest = rows::load_record(&store, number)?;
        Ok(Some(newest.map_or_default(|record| record.last)))
    }

    /// Writes everything that is in memory, and marks the run as ended in order.
    pub(crate) fn close(&self, fence: &StateDirectory) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.flush()?;
        self.buffer.lock().queue_all_series();
        self.flush()?;

        // This write is synced, and so makes the records durable before the marker is.
        self.rows.store()?.try_writing()?;
        Ok(fence.write(STOP_MARKER, COMPLETE)?)
    }

    /// Takes in the actions of commands that ran without the hub. After a failure, their files stay for the next call.
    pub fn import_offline_actions(&self) {
        if self.offline_directory.exists()
            && let Err(error) = self.move_offline_files_to_store()
        {
            tracing::warn!(%error, "cannot add the commands that ran without the hub to the activity record yet");
        }
    }

    fn move_offline_files_to_store(&self) -> Result<(), Box<dyn Error>> {
        let _maintaining = self.maintaining.lock();
        let folder = StateDirectory::from(&self.offline_directory);
        let mut names = folder.list_file_names()?;
        names.sort_unstable();

        for name in names.iter().filter(|name| name.ends_with(FILE_SUFFIX)) {
            match minicbor::decode::<ActivityRecord>(&folder.read(name, OFFLINE_FILE_BYTES_MAX)?) {
                Ok(record) => self.write(&[record])?,
                Err(error) => {
                    tracing::error!(file = %name, %error, "the record of a command is damaged, and is dropped")
                }
            }
            folder.remove(name)?;
        }
        Ok(())
    }

    /// Writes the buffer once a second. Runs until dropped.
    pub(crate) async fn flush_periodically(self: Arc<Self>, mut job: Job<'_>) {
        loop {
            job.wait(Next::After(FLUSH_PERIOD)).await;
            self.buffer.lock().queue_due_series(self.now());
            let is_empty = self.buffer.lock().queued_count() == 0;
            job.record(if is_empty { Ok(()) } else { block_in_place(|| self.flush()) });
        }
    }

    /// Deletes the records whose time is over by the confirmed clock. Runs until dropped.
    pub(crate) async fn expire_periodically(self: Arc<Self>, confirmed_clock: Clock, job: Job<'_>) {
        job.run(Next::After(EXPIRY_PERIOD), || {
            let has_more = self.delete_expired_page(confirmed_clock())?;
            Ok(if has_more { Next::Now } else { Next::After(EXPIRY_PERIOD) })
        })
        .await;
    }

    /// Seals the records since the last seal, if there are any. `queue` must store the event durably.
    pub(crate) fn seal(
        &self,
        confirmed_now: UnixSeconds,
        queue: impl FnOnce(HubEvent) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let _maintaining = self.maintaining.lock();
        self.flush()?;

        let store = self.rows.store()?;
        let first = Table::ActivitySealedEnd.open(&store).get_number("")?.unwrap_or(0);
        let end = rows::load_end(&store)?;
        if first == end {
            return Ok(());
        }

        let RangeDigest { digest, actions, .. } = self.digest_range(first..end)?;
        let actions = actions.into_iter().map(|(kind, count)| ActionCount::new(kind, count)).collect();
        queue(HubEvent::Activity { first, end, digest, actions })?;

        tables::commit(
            &store,
            [
                Table::ActivitySeals.change(rows::format_name(end), Some(confirmed_now.0.to_be_bytes().to_vec())),
                Table::ActivitySealedEnd.change("", Some(end.to_be_bytes().to_vec())),
            ],
        )
    }

    /// Computes the digest of the stored records with these numbers.
    pub fn digest_range(&self, numbers: Range<u64>) -> Result<RangeDigest, StoreError> {
        let store = self.rows.store()?;
        let mut range = RangeDigest::default();
        let mut from = numbers.start;
        while from < numbers.end {
            let mut page = rows::load_page(&Table::Activity.open(&store), from)?;
            page.retain(|(number, _)| *number < numbers.end);
            let Some((last, _)) = page.last() else { break };
            from = last + 1;
            self.add_page_to_digest(&store, &page, &mut range)?;
        }
        Ok(range)
    }

    fn add_page_to_digest(
        &self,
        store: &Store,
        page: &[(u64, Vec<u8>)],
        range: &mut RangeDigest,
    ) -> Result<(), StoreError> {
        let mut index_names = Vec::new();
        for (number, row) in page {
            range.digest = domain::AT_REST.digest(&[b"activity record", &range.digest, &number.to_be_bytes(), row]);
            range.records += 1;

            let Some(record) = rows::decode_row(row) else { continue };
            index_names.extend(self.rows.index_names(*number, &record));
            if let Some(kind) = classify_for_auditors(&record.activity) {
                *range.actions.entry(kind).or_default() += 1;
            }
        }

        let indexes = Table::ActivityIndexes.open(store);
        let _prefetch = indexes.prefetch(&index_names);
        for name in &index_names {
            range.has_unlisted_record |= !indexes.contains(name)?;
        }
        Ok(())
    }

    /// Deletes one page of the oldest sealed range, if its time is over. Returns whether it was.
    pub(crate) fn delete_expired_page(&self, confirmed_now: UnixSeconds) -> Result<bool, StoreError> {
        let store = self.rows.store()?;
        let Some((name, time)) = Table::ActivitySeals.open(&store).read_range("", "", 1)?.pop() else {
            return Ok(false);
        };
        let time: [u8; 8] = time.try_into().map_err(|_| StoreError::Inconsistent { what: "time of a seal" })?;
        if confirmed_now.0 < u64::from_be_bytes(time).saturating_add(self.keep_s()) {
            return Ok(false);
        }

        let end = rows::parse_number(&name)?;
        let numbers = rows::load_numbers_below(&Table::Activity.open(&store), end, PAGE)?;
        let mut deletions = Vec::new();
        for &number in &numbers {
            // Delete the record's row, its index rows, and its copy as a last use.
            deletions.push(Table::Activity.removal(rows::format_name(number)));
            let Some(record) = rows::load_record(&store, number)? else { continue };
            deletions
                .extend(self.rows.index_names(number, &record).iter().map(|name| Table::ActivityIndexes.removal(name)));

            if let Some(copy) = self.rows.last_use_name(&record)
                && rows::load_last_use(&store, &copy)? == Some(record)
            {
                deletions.push(Table::ActivityLastUses.removal(copy));
            }
        }
        if numbers.len() < PAGE {
            deletions.push(Table::ActivitySeals.removal(rows::format_name(end)));
        }

        tables::commit_unsynced(&store, deletions)?;
        Ok(true)
    }
}

const fn classify_for_auditors(activity: &Activity) -> Option<ActionKind> {
    match activity {
        Activity::Order { kind, .. } => Some(*kind),
        Activity::Access { action: AccessAction::Read, .. } => Some(ActionKind::RedRead),
        _ => None,
    }
}
