//! Methods that [`Store`] keeps for programs that were written against earlier releases.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::ids::{
    AudienceId, HeaderDigest, HubId, LeafIndex, LogId, NodeHash, ObjectUuid, PlanDigest, PolicyDigest, TreeSize,
    UnixSeconds,
};
use cresset_protocol::log::backup::BackedUpLeaf;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::heads::HeadsTable;
use cresset_protocol::log::merkle::{Frontier, NodeSource};
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::sync::engine::StoredLogTrees;
use zeroize::Zeroizing;

use crate::catalog::{
    CatalogEntry, CatalogQuery, CatalogScan, Change, CurrentVersion, Cursor, Page, Term, TermHasher, VersionDetails,
    entry,
};
use crate::envelopes::EnvelopeStatus;
use crate::error::Result;
use crate::keys::AudienceKeyInfo;
use crate::large::{CiphertextReader, SpoolWriter, SpooledBytes};
use crate::logs::inbox::{InboxEntry, InboxWaitReason};
use crate::logs::peers::HeadObservation;
use crate::logs::tree::LogTree;
use crate::logs::{LogRecord, StoredHead};
use crate::objects::{NewPayload, PayloadReader, PayloadWriter, truncate_observable};
use crate::queues::deferred::DeferredRetry;
use crate::queues::{Delivery, HeldObjectDecision, NewQueueEntry};
use crate::record::{ObjectRecord, ObjectRef, ObjectStatus, Queue, QueueNumber};
use crate::schema::Cf;
use crate::sightings::{NewSighting, SightingName};
use crate::store::Store;

impl Store {
    /// Records with one of their [`ObjectRecord::observables`] that starts with `prefix`, with the value found, at most `limit`.
    #[deprecated(note = "values are encrypted, so this reads every record; use `Catalog::scan`")]
    pub fn search(&self, prefix: &str, limit: usize) -> Result<Vec<(String, ObjectRecord)>> {
        let mut found = Vec::new();
        for record in self.objects.objects_from(&ObjectUuid([0; 16])) {
            let record = record?;
            // A zero byte ends a value.
            let is_match = |value: &&String| value.starts_with(prefix) || prefix.strip_suffix('\0') == Some(value);
            found.extend(record.observables.iter().filter(is_match).map(|value| (value.clone(), record.clone())));
        }
        found.sort_by(|a, b| a.0.cmp(&b.0));
        found.truncate(limit);
        Ok(found)
    }

    /// Replaces the values under which [`Store::search`] finds an object.
    #[deprecated(note = "use `Catalog::set_catalog_entry`")]
    pub fn index_anew(&self, object: &ObjectRef, observables: &[String]) -> Result<()> {
        let _commit = self.db.lock_commit();
        let key = self.logs.object_key(object)?;
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
        let Some(mut details) = self.catalog.details(&record)? else { return Ok(()) };
        details.observables = observables.iter().map(|value| truncate_observable(value).to_owned()).collect();
        let mut batch = self.db.new_batch();
        entry::put_details(&mut batch, &key, &self.catalog.seal_details(&record, &details)?);
        batch.commit_unsynced()
    }

    /// Removes replaced values from disk.
    #[deprecated(note = "replaced values are erased with the object's data key")]
    pub fn forget_replaced_values(&self) {
        self.db.compact(Cf::Summary, &[]);
    }
}

impl StoredLogTrees for Store {
    fn tree(&self, log: &LogId) -> Option<Box<dyn NodeSource + '_>> {
        StoredLogTrees::tree(&*self.logs, log)
    }
}

/// Adds methods to [`Store`] that forward to one of its fields. `= name` gives the target method if its name differs.
macro_rules! forward {
    ($part:ident, $note:literal: $($name:ident $(<$life:lifetime>)? ($($arg:ident: $type:ty),*) $(-> $result:ty)? $(= $new:ident)?;)*) => {
        impl Store {$(
            #[doc = $note]
            #[deprecated(note = $note)]
            pub fn $name $(<$life>)? (&self, $($arg: $type),*) $(-> $result)? {
                forward!(@call self.$part, $($new)? $name ($($arg),*))
            }
        )*}
    };
    (@call $part:expr, $method:ident $($old:ident)? ($($arg:ident),*)) => { $part.$method($($arg),*) };
}

forward! { logs, "Use the field `logs`.":
    register_log(id: &LogId, origin: &str, manifest: &[u8]) -> Result<()>;
    logs() -> Result<Vec<LogRecord>>;
    log(id: &LogId) -> Result<LogRecord>;
    log_size(id: &LogId) -> Result<TreeSize>;
    frontier(id: &LogId) -> Result<Frontier>;
    tree(id: &LogId) -> Result<LogTree<'_>>;
    head(id: &LogId) -> Result<Option<StoredHead>>;
    commit_head(id: &LogId, head: &StoredHead) -> Result<()>;
    commit_mirror(id: &LogId, first: LeafIndex, entries: &[Entry], head: Option<&StoredHead>, awaited: &[LeafIndex]) -> Result<TreeSize>;
    is_closed(id: &LogId) -> Result<bool>;
    checkpoint(id: &LogId, size: TreeSize) -> Result<Option<StoredHead>>;
    checkpoints(id: &LogId, from: TreeSize, limit: usize) -> Result<Vec<StoredHead>>;
    entries(id: &LogId, range: Range<u64>) -> Result<Vec<Entry>>;
    entries_at(id: &LogId, indexes: &[LeafIndex]) -> Result<Vec<Entry>>;
    entry(id: &LogId, index: LeafIndex) -> Result<Entry>;
    gaps() -> Result<Vec<(LogId, Range<u64>)>>;
    fill_gap(log: &LogId, range: Range<u64>, entries: &[Entry]) -> Result<()>;
    heads() -> Result<HeadsTable>;
    index_of(id: &LogId, leaf: &NodeHash) -> Result<Option<LeafIndex>>;
    locate_header(header: &HeaderDigest) -> Result<Option<(LogId, LeafIndex)>>;
    put_backed_up(log: &LogId, leaves: &[BackedUpLeaf]) -> Result<()>;
    opening(log: &LogId, index: LeafIndex) -> Result<Option<Opening>>;
    audit_part(log: &LogId, index: LeafIndex) -> Result<Option<AuditPart>>;
    openings(log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, Opening)>>;
    audit_parts(log: &LogId, from: LeafIndex, limit: usize) -> Result<Vec<(LeafIndex, AuditPart)>>;
    erase_opening(log: &LogId, index: LeafIndex) -> Result<()>;
    put_observation(hub: &HubId, log: &LogId, observation: &HeadObservation) -> Result<()>;
    observation(hub: &HubId, log: &LogId) -> Result<Option<HeadObservation>>;
    observations(log: &LogId) -> Result<Vec<(HubId, HeadObservation)>>;
    put_evidence(log: &LogId, size: TreeSize, evidence: &[u8]) -> Result<()>;
    is_behind_fork(log: &LogId, index: LeafIndex) -> Result<bool>;
    frozen_at(log: &LogId) -> Result<Option<TreeSize>>;
    all_evidence() -> Result<Vec<(LogId, TreeSize, Vec<u8>)>>;
    evidence(log: &LogId) -> Result<Vec<(TreeSize, Vec<u8>)>>;
}

forward! { envelopes, "Use the field `envelopes`.":
    drop_damaged_envelope(header: &HeaderDigest) -> Result<()>;
    keep_backup(log: &LogId, header: &HeaderDigest, bytes: &[u8]) -> Result<()>;
    kept_backup(header: &HeaderDigest) -> Result<Option<(LogId, Vec<u8>)>>;
    take_back_envelope(header: &HeaderDigest, bytes: SpooledBytes) -> Result<()>;
    envelope(header: &HeaderDigest) -> Result<Option<Vec<u8>>>;
    envelope_reader(header: &HeaderDigest) -> Result<Option<CiphertextReader<'static>>>;
    envelope_range(header: &HeaderDigest, offset: u64, length: u64) -> Result<Option<(u64, Vec<u8>)>>;
    holds_envelope(header: &HeaderDigest) -> Result<bool>;
    envelope_standing(header: &HeaderDigest) -> Result<Option<EnvelopeStatus>> = status;
    erase_envelope(header: &HeaderDigest) -> Result<()>;
    erase_envelopes(headers: &[HeaderDigest]) -> Result<()>;
    expire_envelopes(now: UnixSeconds, bytes_max: u64, limit: usize) -> Result<usize>;
    spool() -> Result<SpoolWriter>;
    read_bulk<'a>(bulk: &'a SpooledBytes) -> CiphertextReader<'a>;
}

forward! { keys, "Use the field `keys`.":
    put_audience_key(log: &LogId, audience: &AudienceId, key: &[u8; 32], info: AudienceKeyInfo) -> Result<()>;
    audience_key(log: &LogId, audience: &AudienceId) -> Result<Option<(Zeroizing<[u8; 32]>, AudienceKeyInfo)>>;
    audiences(log: &LogId) -> Result<Vec<(AudienceId, AudienceKeyInfo)>>;
    retire_audience_key(log: &LogId, audience: &AudienceId, destroy_after: UnixSeconds) -> Result<()>;
    destroy_audience_key(log: &LogId, audience: &AudienceId) -> Result<()>;
    purge_deleted_rows() -> Result<()>;
}

forward! { cursors, "Use the field `cursors`.":
    set_cursor(name: &str, value: &[u8]) -> Result<()>;
    remove_cursor(name: &str) -> Result<()>;
    cursor(name: &str) -> Result<Option<Vec<u8>>>;
    cursor_names(prefix: &str) -> Result<Vec<String>>;
    cursors_from(prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>>;
    change_cursors(changes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>) -> Result<()>;
    claim_numbers(uuids: &[ObjectUuid], candidate: impl Fn(&ObjectUuid, u32) -> u32) -> Result<Vec<(ObjectUuid, u32)>>;
    number_owner(number: u32) -> Result<Option<ObjectUuid>>;
    stash(name: &str, content: &[u8]) -> Result<()>;
    stashed(name: &str) -> Result<Option<Zeroizing<Vec<u8>>>>;
    discard_stashed(name: &str) -> Result<()>;
}

forward! { catalog, "Use the field `catalog`.":
    current(uuid: &ObjectUuid) -> Result<CurrentVersion>;
    version_history(uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>>;
    object_records(uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>>;
    details(record: &ObjectRecord) -> Result<Option<VersionDetails>>;
    details_of(object: &ObjectRef) -> Result<Option<VersionDetails>>;
    set_catalog_entry(object: &ObjectRef, title: String, entry: CatalogEntry) -> Result<()>;
    changes(after: Cursor, limit: usize) -> Result<Page<Change>>;
    changes_before(before: Cursor, limit: usize) -> Result<Page<Change>>;
    changes_head() -> Result<Cursor>;
    cursor_at(time: UnixSeconds) -> Result<Cursor>;
    on_change(listener: impl Fn() + Send + Sync + 'static);
    encode_cursor(cursor: Cursor) -> Result<String>;
    decode_cursor(text: &str) -> Result<Option<Cursor>>;
    candidates(groups: &[Vec<Term>]) -> Result<Vec<Option<BTreeSet<ObjectUuid>>>>;
    few_candidates(terms: &[Term], limit: usize) -> Result<Vec<Option<Vec<ObjectUuid>>>>;
    terms_within(range: Term) -> Result<Vec<Term>>;
    unindexed(from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>>;
    finish_indexing();
    catalog_rows_read() -> u64;
    scan(query: CatalogQuery) -> Result<CatalogScan<'_>>;
    term_hasher() -> Result<TermHasher<'_>>;
}

forward! { objects, "Use the field `objects`.":
    object(object: &ObjectRef) -> Result<Option<ObjectRecord>>;
    object_versions(uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>>;
    objects_since(from: UnixSeconds, limit: usize) -> Result<Vec<ObjectRecord>>;
    object_count(limit: usize) -> Result<u64>;
    objects_from(from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectRecord>>;
    payload(object: &ObjectRef) -> Result<Option<Zeroizing<Vec<u8>>>>;
    set_object_standing(object: &ObjectRef, standing: ObjectStatus) -> Result<()> = set_status;
    erase_object(object: &ObjectRef) -> Result<()>;
    has_lost_payload(record: &ObjectRecord) -> Result<bool>;
    payload_writer(object: &ObjectRef) -> Result<PayloadWriter>;
    read_payload(object: &ObjectRef) -> Result<Option<PayloadReader>>;
}

forward! { queues, "Use the field `queues`.":
    put_inbox(rows: &[(LogId, LeafIndex, InboxEntry)]) -> Result<()>;
    inbox_entry(log: &LogId, index: LeafIndex) -> Result<Option<InboxEntry>>;
    wake_inbox(log: &LogId, awaits: InboxWaitReason, limit: usize) -> Result<()>;
    remove_inbox(log: &LogId, index: LeafIndex) -> Result<()>;
    due_inbox(now: UnixSeconds, limit: usize) -> Result<Vec<(LogId, LeafIndex, InboxEntry)>>;
    put_delivery(delivery: &Delivery) -> Result<QueueNumber>;
    deliveries_to(hub: &HubId, limit: usize) -> Result<Vec<(QueueNumber, Delivery)>>;
    deliveries(limit: usize) -> Result<Vec<(QueueNumber, Delivery)>>;
    update_delivery(number: QueueNumber, delivery: &Delivery) -> Result<()>;
    finish_delivery(hub: &HubId, number: QueueNumber) -> Result<()>;
    statements(limit: usize) -> Result<Vec<(QueueNumber, Vec<u8>)>>;
    remove_statements(numbers: &[QueueNumber]) -> Result<()>;
    defer(log: &LogId, index: LeafIndex, retry: DeferredRetry) -> Result<()>;
    deferred_count(limit: usize) -> Result<u64>;
    resume_deferred(limit: usize) -> Result<usize>;
    reopen_refused(log: &LogId, index: LeafIndex) -> Result<()>;
    put_on_desk(queue: Queue, new: Vec<NewQueueEntry>) -> Result<Vec<QueueNumber>> = enqueue;
    note_on_desk(queue: Queue, entry: &[u8]) -> Result<QueueNumber> = enqueue_note;
    on_desk(queue: Queue, limit: usize) -> Result<Vec<(QueueNumber, Vec<u8>)>> = list;
    desk_len(queue: Queue, limit: usize) -> Result<usize> = count;
    desk_entry(queue: Queue, number: QueueNumber) -> Result<Option<Vec<u8>>> = entry;
    change_desk_entry(queue: Queue, number: QueueNumber, entry: &[u8]) -> Result<()> = replace_entry;
    desk_document(queue: Queue, number: QueueNumber) -> Result<Option<Zeroizing<Vec<u8>>>> = document;
    read_desk_document(queue: Queue, number: QueueNumber) -> Result<Option<PayloadReader>> = read_document;
    close_desk_entry(queue: Queue, number: QueueNumber, entry: &[u8]) -> Result<()> = close_entry;
    clear_desk(queue: Queue, numbers: &[QueueNumber]) -> Result<()> = remove;
    rule_on(number: QueueNumber, object: &ObjectRef, ruling: HeldObjectDecision, statement: &[u8]) -> Result<()>;
    document_writer(queue: Queue) -> Result<PayloadWriter>;
    new_document(queue: Queue, parts: &[&[u8]]) -> Result<NewPayload>;
}

forward! { sightings, "Use the field `sightings`.":
    add_sightings(new: &[NewSighting]) -> Result<BTreeSet<SightingName>>;
    sightings(event: &ObjectUuid) -> Result<Vec<Vec<u8>>>;
    sighting(name: &SightingName) -> Result<Option<Vec<u8>>>;
    sightings_from(from: &ObjectUuid, limit: usize) -> Result<Vec<SightingName>>;
    sightings_due(limit: usize) -> Result<Vec<SightingName>>;
    settle_sightings(names: &[SightingName]) -> Result<()>;
    remove_sighting(name: &SightingName) -> Result<()>;
    purge_sighting(name: &SightingName) -> Result<()>;
    remove_event_sightings(event: &ObjectUuid) -> Result<bool>;
    remove_sightings() -> Result<()>;
    sighted_events() -> Result<Vec<ObjectUuid>>;
    sightings_position() -> u64;
    sightings_changed_since(position: u64) -> Option<Vec<ObjectUuid>>;
}

forward! { policies, "Use the field `policies`.":
    approvals(plan: &PlanDigest) -> Result<Vec<Vec<u8>>>;
    put_approval(plan: &PlanDigest, user: u32, approval: &[u8], is_over: impl Fn(&[u8]) -> bool) -> Result<()>;
    put_policy(digest: &PolicyDigest, bundle: &[u8]) -> Result<()>;
    policy(digest: &PolicyDigest) -> Result<Option<Vec<u8>>>;
    policies() -> Result<Vec<(PolicyDigest, Vec<u8>)>>;
    put_access(entry: &[u8]) -> Result<()>;
    accesses(from: u64, limit: usize) -> Result<Vec<(u64, Vec<u8>)>>;
}
