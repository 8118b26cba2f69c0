//! One request's access to the record of what its account was served.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use cresset_crypto::random_bytes;
use cresset_hub::access::{ObjectHandle, ReadCheckpoint, Reader};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;
use cresset_provenance::postgres::PostgresError;
use parking_lot::Mutex;

use super::comparison::Comparison;
use super::rows::{CopyHead, CopyRows, DocumentState, ElementRow, ROWS_PAGE, Writes, next_version, put};
use super::types::{CurrentView, Notice, ServedElement};

/// How long a notice is kept for a client that repeats a poll, or shares its account with another.
const NOTICE_DAYS: u64 = 30;
/// How many elements of one copy wait in memory while the disk is full.
const DEFERRED_MAX: usize = 200_000;
/// With fewer elements, reading each one's row costs no more than asking whether there are any.
const PROBED_ELEMENTS_MIN: usize = 16;
const MICROS_PER_DAY: u64 = SECONDS_PER_DAY * 1_000_000;

/// How far this process has compared a copy. Without a checkpoint, it checks the state of every served document.
#[derive(Default)]
pub(super) struct CopyProgress {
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
    pub(super) reader: &'a Reader<'a>,
    pub(super) rows: CopyRows,
    /// Also the lock for writing the rows.
    pub(super) progress: Arc<Mutex<CopyProgress>>,
    pub(super) today: u64,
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
