//! The record of what each account was served, which a request compares with what the account sees now.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use cresset_crypto::random_bytes;
use cresset_hub::access::{ObjectHandle, ReadCheckpoint, Reader};
use cresset_hub::startup::HubServices;
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::in_seconds;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;
use jiff::Timestamp;
use parking_lot::Mutex;

use super::rows::{
    CopyHead, CopyRows, DocumentState, ElementRow, HEADS, ROWS_PAGE, RowBudget, Writes, next_version, put,
};
use super::{CurrentView, Location, Notice, ServedElement};
use crate::accounts::Accounts;
use crate::hub_info::HubInfo;
use crate::storage::GatewayStorage;

/// A copy is forgotten after this long without a request. It does not grow meanwhile.
const IDLE_DAYS_MAX: u64 = 365;

/// How long a notice is kept for a client that repeats a poll, or shares its account with another.
const NOTICE_DAYS: u64 = 30;
/// How many elements of one copy wait in memory while the disk is full.
const DEFERRED_MAX: usize = 200_000;
/// With fewer elements, reading each one's row costs no more than asking whether there are any.
const PROBED_ELEMENTS_MIN: usize = 16;
const MICROS_PER_DAY: u64 = SECONDS_PER_DAY * 1_000_000;

/// Records what each account was served, to tell it later what has ended.
pub struct EndingLedger {
    hub: HubInfo,
    accounts: Arc<Accounts>,
    budget: Arc<RowBudget>,
    table: TableRows,
    progress: Mutex<HashMap<String, Arc<Mutex<CopyProgress>>>>,
}

impl EndingLedger {
    /// Opens the ledger. A process must have only one, because it holds the locks.
    pub(crate) fn new(hub: &HubServices, accounts: Arc<Accounts>) -> Self {
        Self {
            hub: HubInfo::new(&hub.log),
            accounts,
            budget: Arc::new(RowBudget::new(hub.log.disk.clone())),
            table: GatewayStorage::from_hub(hub).open(Table::ClientCopies),
            progress: Mutex::default(),
        }
    }

    /// The copy of the reader's account on a channel, such as one TAXII collection. The channel's name has no slash, and all its
    /// readers must have the same output and options.
    pub fn open_copy<'a>(&self, reader: &'a Reader<'a>, channel: &str) -> ClientCopy<'a> {
        let name = format!("{}/{channel}", reader.principal().account);
        let rows = CopyRows::new(&self.table, &self.budget, &name);
        ClientCopy { reader, rows, progress: self.find_progress(name), today: self.today() }
    }

    /// Counts rows that a read is about to write. Fails with `DiskFull` once reads have used their share of the disk reserve.
    pub fn check_room_for_rows(&self, count: usize) -> Result<(), StoreError> {
        self.budget.charge(count)
    }

    /// Deletes the records of removed accounts, and of clients that no longer call.
    pub fn remove_idle_copies(&self) -> Result<(), StoreError> {
        let copies = self.table.list_names(HEADS)?;
        let accounts: HashSet<_> = self.accounts.snapshot().all().map(|account| account.id.to_string()).collect();

        for name in copies {
            let has_account = name.split_once('/').is_some_and(|(account, _)| accounts.contains(account));
            let rows = CopyRows::new(&self.table, &self.budget, &name);
            let progress = self.find_progress(name);
            let mut progress = progress.lock();
            if has_account
                && rows.load_head()?.is_some_and(|head| self.today().saturating_sub(head.last_day) <= IDLE_DAYS_MAX)
            {
                continue;
            }

            *progress = CopyProgress::default();
            for names in self.table.list_names(&rows.prefix)?.chunks(ROWS_PAGE) {
                rows.commit(names.iter().map(|name| (format!("{}{name}", rows.prefix), None)).collect())?;
            }
            self.table.commit(rows.head_key, None)?;
        }
        Ok(())
    }

    fn find_progress(&self, name: String) -> Arc<Mutex<CopyProgress>> {
        self.progress.lock().entry(name).or_default().clone()
    }

    fn today(&self) -> u64 {
        self.hub.confirmed_now().0 / SECONDS_PER_DAY
    }
}

/// How far this process has compared a copy. Without a checkpoint, it checks the state of every served document.
#[derive(Default)]
struct CopyProgress {
    checkpoint: Option<ReadCheckpoint>,
    /// Documents recorded since the checkpoint. A slow request may have read them before it.
    recorded: BTreeSet<ObjectUuid>,
    /// What was served while the disk was full.
    deferred: Vec<ServedDocument>,
}

impl CopyProgress {
    fn defer(&mut self, served: Vec<ServedDocument>) {
        let count: usize = self.deferred.iter().chain(&served).map(|document| document.elements.len()).sum();
        if count > DEFERRED_MAX {
            tracing::warn!(
                "the disk is full, so a client may miss endings; free some space, and have it read everything again"
            );
            return;
        }
        self.deferred.extend(served);
    }
}

struct ServedDocument {
    uuid: ObjectUuid,
    state: DocumentState,
    elements: Vec<ServedElement>,
}

/// What one account was served on one channel. Every call blocks.
pub struct ClientCopy<'a> {
    reader: &'a Reader<'a>,
    rows: CopyRows,
    /// Also the lock for writing the rows.
    progress: Arc<Mutex<CopyProgress>>,
    today: u64,
}

impl ClientCopy<'_> {
    /// Writes a notice for each served element that has ended or returned. Returns the time up to which the notices are complete:
    /// a response must not move the client's cursor beyond it.
    pub fn reconcile(&self, view: &mut dyn CurrentView) -> Result<u64, StoreError> {
        self.compare_documents(view, true)
    }

    /// Like [`Self::reconcile`], but leaves a check of every served document to that. Under a policy that reads the clock,
    /// each request would need one.
    pub fn reconcile_known_changes(&self, view: &mut dyn CurrentView) -> Result<u64, StoreError> {
        self.compare_documents(view, false)
    }

    fn compare_documents(&self, view: &mut dyn CurrentView, may_check_all: bool) -> Result<u64, StoreError> {
        let mut progress = self.progress.lock();
        self.record_deferred(&mut progress)?;

        let (checkpoint, changed) = self.reader.find_changes_since(progress.checkpoint.as_ref())?;
        let Some(mut head) = self.rows.load_head()? else {
            progress.checkpoint = Some(checkpoint);
            return view.reserve_times(0);
        };
        self.remove_old_notices(&mut head)?;

        let documents = match changed {
            Some(changed) => changed.union(&progress.recorded).copied().collect(),
            None if may_check_all => self.rows.list_documents()?,
            None => return Ok(view.reserve_times(0)?.max(head.last_notice)),
        };

        let mut comparison = Comparison { reader: self.reader, rows: &self.rows, head, view };
        for document in documents.iter().take_while(|_| !self.reader.is_cancelled()) {
            comparison.compare_document(document)?;
        }

        if !self.reader.is_cancelled() {
            progress.checkpoint = Some(checkpoint);
            progress.recorded.clear();
        }
        Ok(comparison.view.reserve_times(0)?.max(comparison.head.last_notice))
    }

    /// Runs once a day. Age counts up to the previous request, so that nothing expires while a client is away.
    fn remove_old_notices(&self, head: &mut CopyHead) -> Result<(), StoreError> {
        if head.last_day >= self.today {
            return Ok(());
        }

        let limit = head.last_day.saturating_sub(NOTICE_DAYS).saturating_mul(MICROS_PER_DAY);
        let mut after = 0;
        loop {
            let mut writes = Writes::new();
            for notice in self.rows.load_notices_after(after, ROWS_PAGE)?.iter().take_while(|notice| notice.at < limit)
            {
                writes.push((self.rows.notice_key(notice.at), None));
                writes.push((self.rows.latest_key(&head.digest_id(&notice.element.id)), None));
                after = notice.at;
            }

            if writes.is_empty() {
                head.last_day = self.today;
                put(&mut writes, self.rows.head_key.clone(), head);
                return self.rows.commit(writes);
            }
            self.rows.commit(writes)?;
        }
    }

    /// Up to `limit` notices after a time, in order.
    pub fn load_notices_after(&self, time: u64, limit: usize) -> Result<Vec<Notice>, StoreError> {
        self.rows.load_notices_after(time, limit)
    }

    pub fn find_notice(&self, id: &str) -> Result<Option<Notice>, StoreError> {
        let Some(head) = self.rows.load_head()? else { return Ok(None) };
        self.rows.find_notice(&head.digest_id(id))
    }

    /// The time of the newest notice, or 0.
    pub fn load_last_notice_time(&self) -> Result<u64, StoreError> {
        Ok(self.rows.load_head()?.map_or(0, |head| head.last_notice))
    }

    /// Records the elements of a response before it is sent, and writes only what is new. For each id that has a notice, returns
    /// the least version that replaces the client's copy. If the disk is full, a later request writes the record.
    pub fn record_served(
        &self,
        served: &[(ObjectHandle, Vec<ServedElement>)],
    ) -> Result<HashMap<String, u64>, StoreError> {
        let mut versions = HashMap::new();
        self.record_or_defer(served, &mut versions)?;
        Ok(versions)
    }

    /// Like [`Self::record_served`], but a read-only process gets the versions too, and records nothing.
    pub fn record_served_if_writable(
        &self,
        served: &[(ObjectHandle, Vec<ServedElement>)],
    ) -> Result<HashMap<String, u64>, StoreError> {
        let mut versions = HashMap::new();
        match self.record_or_defer(served, &mut versions) {
            Ok(()) | Err(StoreError::Postgres(PostgresError::ReadOnly)) => Ok(versions),
            Err(error) => Err(error),
        }
    }

    fn record_or_defer(
        &self,
        served: &[(ObjectHandle, Vec<ServedElement>)],
        versions: &mut HashMap<String, u64>,
    ) -> Result<(), StoreError> {
        if served.iter().all(|(_, elements)| elements.is_empty()) {
            return Ok(());
        }

        let mut documents = Vec::new();
        for (handle, elements) in served {
            let state = DocumentState::load(self.reader, Some(handle))?;
            documents.push(ServedDocument { uuid: handle.object.uuid, state, elements: elements.clone() });
        }

        let mut progress = self.progress.lock();
        match self.write_served(&documents, &mut progress.recorded, versions) {
            Err(StoreError::DiskFull { .. }) => progress.defer(documents),
            written => written?,
        }
        Ok(())
    }

    fn record_deferred(&self, progress: &mut CopyProgress) -> Result<(), StoreError> {
        if progress.deferred.is_empty() || self.rows.budget.disk.is_full() {
            return Ok(());
        }

        // One at a time, because several may be versions of one document.
        for document in progress.deferred.chunks(1) {
            self.write_served(document, &mut progress.recorded, &mut HashMap::new())?;
        }
        progress.deferred = Vec::new();
        Ok(())
    }

    fn write_served(
        &self,
        served: &[ServedDocument],
        recorded: &mut BTreeSet<ObjectUuid>,
        versions: &mut HashMap<String, u64>,
    ) -> Result<(), StoreError> {
        let mut writes = Writes::new();
        let head = match self.rows.load_head()? {
            Some(head) => head,
            None => {
                let key = random_bytes().map_err(|_| StoreError::Inconsistent { what: "random source" })?;
                let head = CopyHead { key, last_notice: 0, last_day: self.today };
                put(&mut writes, self.rows.head_key.clone(), &head);
                head
            }
        };

        for document in served {
            let count = writes.len();
            self.record_elements(&head, &document.uuid, &document.elements, &mut writes, versions)?;
            if writes.len() > count {
                self.record_document(document, &mut writes)?;
                recorded.insert(document.uuid);
            }
        }
        self.rows.commit(writes)
    }

    fn record_document(&self, document: &ServedDocument, writes: &mut Writes) -> Result<(), StoreError> {
        let key = self.rows.document_key(&document.uuid);
        let state = document.state;
        match self.rows.load::<DocumentState>(&key)? {
            None => put(writes, key, &state),
            // The rows now come from two states, so the next request must compare them whatever it finds.
            Some(earlier) if earlier != state => {
                put(
                    writes,
                    key,
                    &DocumentState { version: state.version.max(earlier.version), is_stale: true, ..state },
                );
            }
            Some(_) => {}
        }
        Ok(())
    }

    fn record_elements(
        &self,
        head: &CopyHead,
        document: &ObjectUuid,
        elements: &[ServedElement],
        writes: &mut Writes,
        versions: &mut HashMap<String, u64>,
    ) -> Result<(), StoreError> {
        let prefix = self.rows.element_prefix(document);
        let by_digest = BTreeMap::from_iter(elements.iter().map(|element| (head.digest_id(&element.id), element)));
        let keys = by_digest.keys().flat_map(|digest| [format!("{prefix}{digest}"), self.rows.latest_key(digest)]);
        let _prefetch = self.rows.table.prefetch(keys);

        // If the client gets a large document for the first time, one read shows that none of its elements is known.
        let is_first_read =
            elements.len() >= PROBED_ELEMENTS_MIN && self.rows.table.read_range(&prefix, "", 1)?.is_empty();

        for (digest, element) in by_digest {
            let key = format!("{prefix}{digest}");
            let earlier = if is_first_read { None } else { self.rows.load::<ElementRow>(&key)? };
            let is_known = earlier.is_some_and(|row| {
                !row.is_ended && row.element.version >= element.version && row.element.note == element.note
            });
            if !is_known {
                put(writes, key, &ElementRow { element: element.clone(), is_ended: false });
            }

            let notice = if head.last_notice == 0 { None } else { self.rows.find_notice(&digest)? };
            let Some(mut notice) = notice else { continue };
            if notice.is_ended || !is_known {
                notice.is_ended = false;
                notice.document = *document;
                notice.element.version = next_version(notice.element.version);
                put(writes, self.rows.notice_key(notice.at), &notice);
            }
            versions.insert(notice.element.id, notice.element.version);
        }
        Ok(())
    }
}

/// Brings the rows of one copy up to date. Its caller holds the copy's lock.
struct Comparison<'a> {
    reader: &'a Reader<'a>,
    rows: &'a CopyRows,
    head: CopyHead,
    view: &'a mut dyn CurrentView,
}

/// The differences in one document that are not committed yet.
struct Differences {
    document: ObjectUuid,
    /// The time of the version that was served.
    served_time: u64,
    /// Whether elements that end now keep their rows.
    watches_ended: bool,
    /// Whether policy hides a part of the document. Elements that have ended earlier may be in it, so they keep their rows.
    is_restricted: bool,
    is_withdrawn: bool,
    has_rows: bool,
    writes: Writes,
    notices: Vec<Notice>,
}

impl Comparison<'_> {
    /// Writes a notice for each difference. The document's state is written last, so an interrupted comparison is repeated.
    fn compare_document(&mut self, document: &ObjectUuid) -> Result<(), StoreError> {
        let key = self.rows.document_key(document);
        let Some(earlier) = self.rows.load::<DocumentState>(&key)? else { return Ok(()) };
        let handle = self.reader.current_handle(document)?;
        let state = DocumentState::load(self.reader, handle.as_ref())?;
        if handle.is_some() && state == earlier {
            return Ok(());
        }

        // What returns with a new version is served with that. Nothing else would announce what returns with the account's rights.
        let visible = if state.grant.is_some() { handle.as_ref() } else { None };
        let grant = match visible {
            Some(handle) => self.reader.resolve_visibility(handle)?.grant(),
            None => None,
        };
        let is_restricted = grant.as_ref().is_some_and(|grant| !grant.shows_all_unchanged());

        // Watching all that a feed drops would add rows without end.
        let may_be_hidden = grant.is_none_or(|grant| is_restricted && !grant.is_feed_edition());
        let watches_ended = handle.is_some() && (may_be_hidden || state.version == earlier.version);
        let mut found = Differences {
            document: *document,
            served_time: earlier.version.map_or(0, |(version, _)| in_seconds(version.0).saturating_mul(1_000_000)),
            watches_ended,
            is_restricted,
            is_withdrawn: handle.is_none() && self.is_withdrawn(document, &earlier)?,
            has_rows: false,
            writes: Vec::new(),
            notices: Vec::new(),
        };

        let prefix = self.rows.element_prefix(document);
        let mut from = String::new();
        loop {
            let page = self.rows.table.read_range(&prefix, &from, ROWS_PAGE)?;
            let Some((last, _)) = page.last() else { break };
            from = format!("{last}-");

            let served = page
                .iter()
                .map(|(_, row)| Table::ClientCopies.decode_cbor(row))
                .collect::<Result<Vec<ElementRow>, _>>()?;
            let elements = Vec::from_iter(served.iter().map(|row| row.element.clone()));
            let locations = self.view.locate(document, visible, &elements)?;
            // A cancelled reader finds nothing, which must not count as an end.
            if self.reader.is_cancelled() {
                return Ok(());
            }

            for (((digest, _), row), location) in page.iter().zip(served).zip(locations) {
                match location {
                    Some(location) => self.note_present(digest, row, location, &mut found)?,
                    None => self.note_absent(digest, row, &mut found),
                }
            }
            if found.writes.len() >= ROWS_PAGE {
                put(&mut found.writes, key.clone(), &DocumentState { is_stale: true, ..earlier });
                self.commit(&mut found)?;
            }
        }

        if found.has_rows {
            put(&mut found.writes, key, &state);
        } else {
            found.writes.push((key, None));
        }
        self.commit(&mut found)
    }

    fn is_withdrawn(&self, document: &ObjectUuid, served: &DocumentState) -> Result<bool, StoreError> {
        let Some(newest) = self.reader.list_version_handles(document)?.pop() else { return Ok(false) };
        // A quarantine can leave only older versions, which were destroyed as outdated.
        let is_older = served.version.is_some_and(|(version, _)| newest.object.version < version);
        let is_pruned = self.reader.last_pruned_version(document)? >= Some(newest.object.version);
        Ok(newest.is_withdrawn && !is_older && !is_pruned && !self.reader.is_superseded(&newest)?)
    }

    fn note_absent(&self, digest: &str, row: ElementRow, found: &mut Differences) {
        if !row.is_ended {
            found.notices.push(build_notice(found, &row.element));
        }

        let key = self.rows.element_prefix(&found.document) + digest;
        let is_watched = found.watches_ended || (row.is_ended && found.is_restricted);
        found.has_rows |= is_watched;
        if !is_watched {
            found.writes.push((key, None));
        } else if !row.is_ended {
            put(&mut found.writes, key, &ElementRow { is_ended: true, ..row });
        }
    }

    fn note_present(
        &self,
        digest: &str,
        row: ElementRow,
        location: Location,
        found: &mut Differences,
    ) -> Result<(), StoreError> {
        let has_moved = location.document != found.document;
        let client_has_later_version = row.is_ended || location.version < row.element.version;
        found.has_rows |= !has_moved;
        if !has_moved && !client_has_later_version {
            return Ok(());
        }

        let mut notice = Notice { document: location.document, is_ended: false, ..build_notice(found, &row.element) };
        if !client_has_later_version {
            notice.element.version = 0;
        }
        found.notices.push(notice);

        if has_moved {
            found.writes.push((self.rows.element_prefix(&found.document) + digest, None));
            let key = self.rows.document_key(&location.document);
            if self.rows.table.get(&key)?.is_none() {
                put(&mut found.writes, key, &DocumentState::default());
            }
        }

        let row = ElementRow { element: ServedElement { version: location.version, ..row.element }, is_ended: false };
        put(&mut found.writes, self.rows.element_prefix(&location.document) + digest, &row);
        Ok(())
    }

    /// Gives the notices their times, and commits them with the other writes. Each replaces the earlier notice of its id.
    fn commit(&mut self, found: &mut Differences) -> Result<(), StoreError> {
        let mut writes = std::mem::take(&mut found.writes);
        if found.notices.is_empty() {
            return self.rows.commit(writes);
        }

        let count = found.notices.len() as u64;
        let mut at = self.view.reserve_times(count)?.saturating_sub(count).max(self.head.last_notice);
        let digests = Vec::from_iter(found.notices.iter().map(|notice| self.head.digest_id(&notice.element.id)));
        let _prefetch = self.rows.table.prefetch(digests.iter().map(|digest| self.rows.latest_key(digest)));

        for (mut notice, digest) in found.notices.drain(..).zip(&digests) {
            if let Some(earlier) = self.rows.find_notice(digest)? {
                writes.push((self.rows.notice_key(earlier.at), None));
                notice.element.version = notice.element.version.max(next_version(earlier.element.version));
            }

            at = at.saturating_add(1);
            put(&mut writes, self.rows.notice_key(at), &Notice { at, ..notice });
            put(&mut writes, self.rows.latest_key(digest), &at);
        }

        self.head.last_notice = at;
        put(&mut writes, self.rows.head_key.clone(), &self.head);
        self.rows.commit(writes)
    }
}

/// An ending that has no place in the order yet. Its version is later than the served one, even if that is dated ahead.
fn build_notice(found: &Differences, served: &ServedElement) -> Notice {
    let noticed = u64::try_from(Timestamp::now().as_microsecond()).unwrap_or_default();
    let version = if served.version == 0 { found.served_time } else { served.version };
    let element = ServedElement { version: next_version(version.max(noticed)), ..served.clone() };
    Notice { at: 0, noticed, document: found.document, element, is_ended: true, is_final: found.is_withdrawn }
}
