//! Durable positions in the change feed, for tasks that must see every change, even after a crash or restore.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};

use super::{Catalog, Change, ChangeKind, Cursor};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next};
use crate::tables::Table;

const PAGE: usize = 1_024;
/// Lets a burst of changes gather into one page.
const GATHER_PAUSE: Duration = Duration::from_millis(200);
const BUSY_PAUSE: Duration = Duration::from_secs(1);
const ERROR_PAUSE: Duration = Duration::from_secs(30);

/// A named position in the change feed. It is stored in the database, so a restore rewinds it. It advances only after the changes
/// are handled, so handlers must be idempotent.
pub struct Follower {
    catalog: Arc<Catalog>,
    table: Table,
    name: String,
    skips_stored: bool,
}

/// A version that was withdrawn or erased.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemovedVersion {
    pub uuid: ObjectUuid,
    pub version: ObjectVersion,
    /// The hub that published it.
    pub origin: HubId,
    /// Whether its content was destroyed, and not only withdrawn.
    pub is_erased: bool,
    /// When the version that is live now was stored; `None` if there is none.
    pub live_since: Option<UnixSeconds>,
}

impl Follower {
    /// The follower with this name. A new one starts at the first change.
    pub(crate) fn new(catalog: Arc<Catalog>, name: &str) -> Self {
        Self::in_table(catalog, Table::FollowerPositions, name)
    }

    /// Like [`Self::new`], for positions that earlier releases stored in a table of their own.
    pub(crate) fn in_table(catalog: Arc<Catalog>, table: Table, name: &str) -> Self {
        Self { catalog, table, name: name.to_owned(), skips_stored: false }
    }

    pub(crate) fn load_position(&self) -> Result<Option<Cursor>, StoreError> {
        let text =
            self.table.open(&self.catalog.store).get(&self.name)?.and_then(|bytes| String::from_utf8(bytes).ok());
        text.map_or(Ok(None), |text| self.catalog.decode_cursor(&text))
    }

    pub(crate) fn save_position(&self, position: Cursor) -> Result<(), StoreError> {
        self.table.open(&self.catalog.store).set(&self.name, self.catalog.encode_cursor(position)?.as_bytes())
    }

    /// Moves a follower that has never run to the end of the feed, so that it skips what happened before.
    pub fn skip_past_if_new(&self) -> Result<(), StoreError> {
        if self.table.open(&self.catalog.store).contains(&self.name)? {
            return Ok(());
        }
        self.save_position(self.catalog.feed_head()?)
    }

    /// Returns a follower at the same position that reads only withdrawals and erasures, which is cheaper.
    pub(crate) fn only_removals(&self) -> Self {
        Self { catalog: self.catalog.clone(), table: self.table, name: self.name.clone(), skips_stored: true }
    }

    /// Passes the next page of changes to `handle`, and returns whether there are more.
    pub(crate) fn process_next_page<E: From<StoreError>>(
        &self,
        handle: impl FnOnce(&[Change]) -> Result<(), E>,
    ) -> Result<bool, E> {
        let after = self.load_position()?.unwrap_or(Cursor::START);
        let mut feed = self.catalog.changes_after(after, PAGE);
        if self.skips_stored {
            feed = feed.only_removals();
        }

        let page = feed.next_page()?;
        if page.next != after {
            handle(&page.items)?;
            self.save_position(page.next)?;
        }
        Ok(page.more)
    }

    /// Passes every change to `handle`, which may block, until this is dropped. A page that fails is tried again.
    pub(crate) async fn follow_changes(&self, job: Job<'_>, handle: impl Fn(&[Change]) -> Result<(), ServiceError>) {
        let mut job = job.watching(self.catalog.subscribe()).gathering(GATHER_PAUSE);
        loop {
            let outcome = cresset_tasks::block_in_place(|| self.process_next_page(&handle));
            let is_busy = outcome.as_ref().is_err_and(|error| error.kind == ErrorKind::Busy);
            let outcome = outcome.map(|has_more| if has_more { Next::Now } else { Next::Notice });
            job.finish_step(outcome, Next::After(if is_busy { BUSY_PAUSE } else { ERROR_PAUSE })).await;
        }
    }

    /// Passes each stored version of a format to `handle`, which may block. Runs until dropped. An error causes redelivery.
    pub async fn follow_arrivals(&self, media_type: &str, handle: impl Fn(&ObjectRecord) -> Result<(), ServiceError>) {
        let handle = |changes: &[Change]| {
            let stored = changes.iter().filter_map(Change::stored_record);
            stored.filter(|record| record.format == media_type).try_for_each(&handle)
        };
        self.follow_changes(Job::new(&self.catalog.jobs, self.table.key(&self.name)), handle).await;
    }

    /// Passes each withdrawal and erasure to `handle`, which may block. Runs until dropped. An error causes redelivery.
    pub async fn follow_removals(&self, handle: impl Fn(&[RemovedVersion]) -> Result<(), ServiceError>) {
        let removal = |change: &Change| {
            let ObjectRecord { object: ObjectRef { uuid, version, .. }, origin, .. } = change.record;
            let live_since = self.catalog.current_version(&uuid)?.live().map(|record| record.stored);
            let is_erased = change.kind == ChangeKind::Erased;
            Ok::<_, ServiceError>(RemovedVersion { uuid, version, origin, is_erased, live_since })
        };
        let handle = |changes: &[Change]| {
            let removals = changes.iter().map(removal).collect::<Result<Vec<_>, _>>()?;
            if removals.is_empty() { Ok(()) } else { handle(&removals) }
        };
        self.only_removals().follow_changes(Job::new(&self.catalog.jobs, self.table.key(&self.name)), handle).await;
    }
}
