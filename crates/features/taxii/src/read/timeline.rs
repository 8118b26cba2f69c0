//! Gives each live document a range of microseconds, from which its objects take their `date_added`.
//!
//! Many clients page and poll by `added_after` alone, with times from responses or from their own clock. So ranges never overlap, survive
//! a restart, and begin no earlier than the moment at which the document could first be read. The rows hold no content.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AccessService, LiveVersion};
use cresset_hub::tables::{Table, TableRows};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use crate::time::UnixMicros;

/// Key prefixes: slots by end time, slots by document, documents by embargo end, and the change feed position.
const BY_DATE: &str = "date/";
const BY_DOCUMENT: &str = "document/";
const EMBARGOES: &str = "embargo/";
const POSITION: &str = "position";
const ROW_BYTES_MAX: usize = 1_024;
const CHANGES_PAGE: usize = 1_024;
const SLOTS_PAGE: usize = 128;
/// Maximum number of STIX objects produced by converting one unit (separately disclosable part) of another format.
const CONVERTED_PER_UNIT: u64 = 4;
/// Extra `date_added` values for objects that conversion adds, such as marking definitions.
const SPARE_MICROS: u64 = 32;
/// Upper bound of the random gap before each document's `date_added` range.
const GAP_MICROS: u64 = 256;
/// A clock that goes back by more than this was wrong. The clocks of a hub's processes differ by less.
const CLOCK_STEP_MICROS_MAX: u64 = 60_000_000;

/// The range of `date_added` values assigned to a document.
#[derive(Clone, Copy, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct TimelineSlot {
    #[n(0)]
    pub(super) document: ObjectUuid,
    #[n(1)]
    pub(super) version: ObjectVersion,
    /// The document's log entry. A later entry for the same version discloses more of its parts.
    #[n(2)]
    leaf: LeafIndex,
    #[n(3)]
    first: UnixMicros,
    #[n(4)]
    pub(super) last: UnixMicros,
    /// Whether it was published as STIX, and is not converted.
    #[n(5)]
    pub(super) is_stix: bool,
    /// Whether the last object is dated at a whole millisecond. Slots of earlier releases keep their dates.
    #[n(6)]
    is_aligned: Option<bool>,
    /// Changes when this hub erases a part of the version.
    #[n(7)]
    redaction: Option<u64>,
}

impl TimelineSlot {
    /// The `date_added` of the object at a position among the `count` that a reader sees. Should a conversion yield more objects than
    /// there is room for, the rest share the last microsecond.
    pub(super) fn date_added(&self, position: usize, count: usize) -> UnixMicros {
        self.first_date(count).saturating_add(position as u64).min(self.last)
    }

    /// The first position that may have been added after a time.
    pub(super) fn position_after(&self, time: UnixMicros, count: usize) -> usize {
        usize::try_from(time.saturating_add(1).0.saturating_sub(self.first_date(count).0)).unwrap_or(usize::MAX)
    }

    /// Some clients cut their cursor to milliseconds, and would get the objects of an incomplete one with every poll.
    fn first_date(&self, count: usize) -> UnixMicros {
        if self.is_aligned != Some(true) {
            return self.first;
        }

        let span = (count as u64).saturating_sub(1);
        let end = self.first.saturating_add(span).round_up_to_millisecond().min(self.last);
        UnixMicros(end.0.saturating_sub(span)).max(self.first)
    }
}

#[derive(Default, Encode, Decode)]
#[cbor(map)]
struct TimelinePosition {
    #[n(0)]
    cursor: String,
    /// The end of the newest slot.
    #[n(1)]
    end: UnixMicros,
    /// The digest of the quarantines under which the slots were assigned.
    #[n(2)]
    quarantines: Option<u64>,
    /// What the clock said at the last update.
    #[n(3)]
    updated: Option<UnixMicros>,
}

type TimelineWrites = Vec<(String, Option<Vec<u8>>)>;

/// The slots (`date_added` ranges) of all documents, including hidden ones.
pub(crate) struct Timeline {
    hub: HubInfo,
    access: Arc<AccessService>,
    rows: TableRows,
    writing: Mutex<()>,
    random: RandomState,
}

impl Timeline {
    pub(super) fn new(context: &GatewayContext) -> Self {
        Self {
            hub: context.hub.clone(),
            access: context.access.clone(),
            rows: context.storage.open(Table::TaxiiTimeline),
            writing: Mutex::default(),
            random: RandomState::new(),
        }
    }

    /// Processes all pending changes.
    pub(super) fn process_all_changes(&self) -> Result<(), StoreError> {
        loop {
            match self.process_next_changes() {
                Ok(true) => {}
                // A read-only gateway process forwards to the writer or, without one, serves the slots assigned so far.
                Err(_) if self.rows.is_read_only() => return Ok(()),
                done => return done.map(drop),
            }
        }
    }

    /// Brings the timeline up to date with the next page of the hub's changes. TAXII clients poll for "everything
    /// added after this time", so the timeline gives each stored document a slot: a range of `date_added` times for
    /// its objects. Returns `true` if there may be more to do.
    pub(crate) fn process_next_changes(&self) -> Result<bool, StoreError> {
        // Only one update runs at a time. It continues from the stored position.
        let _writing = self.writing.lock();
        let mut position: TimelinePosition = self.load_row(POSITION)?.unwrap_or_default();

        let now = UnixMicros::now();
        if position.updated.replace(now) > Some(now.saturating_add(CLOCK_STEP_MICROS_MAX)) {
            let mut writes = self.schedule_slots_again(now)?;
            writes.push((POSITION.to_owned(), Some(codec::encode(&position))));
            self.rows.commit_changes(writes)?;
        }

        // The feed does not report what a quarantine sets aside or brings back, so read it again. Other documents keep their slots.
        let quarantines = self.access.quarantine_digest();
        if position.quarantines != quarantines {
            position.quarantines = quarantines;
            position.cursor.clear();
        }

        let page = self.access.resume_feed(&position.cursor, CHANGES_PAGE)?.next_page()?;
        let cursor = self.access.encode_cursor(page.next)?;
        let changed = page.objects();

        // When an embargo (a "not before" time) ends, more of a document becomes visible, so it counts as changed
        // too.
        let mut writes = TimelineWrites::new();
        let released = self.take_ended_embargoes(&mut writes)?;
        if cursor == position.cursor && writes.is_empty() {
            return Ok(false);
        }

        // Only for speed: load the rows of all changed documents in advance.
        let _prefetch = self.rows.prefetch(changed.iter().map(slot_by_document_row_key));

        // Handle each document once, even if it is listed several times.
        let mut seen = BTreeSet::new();
        let documents =
            Vec::from_iter(released.iter().chain(&changed).copied().filter(|document| seen.insert(*document)));
        for (document, live) in documents.iter().zip(self.access.load_live_versions(&documents)?) {
            self.assign_or_remove_slot(document, live, released.contains(document), &mut position.end, &mut writes)?;
        }

        // Commit the position together with the slots, so that a crash can neither skip nor repeat a change.
        position.cursor = cursor;
        writes.push((POSITION.to_owned(), Some(codec::encode(&position))));
        self.rows.commit_changes(writes)?;
        Ok(page.more || !released.is_empty())
    }

    /// Makes the documents dated after a time due for a new slot, like those whose embargo has ended. A clock that was ahead
    /// has hidden some as expired, and ended embargoes early, while clients' cursors moved on.
    fn schedule_slots_again(&self, mut after: UnixMicros) -> Result<TimelineWrites, StoreError> {
        let mut writes = TimelineWrites::new();
        loop {
            let slots = self.load_slots_after(after)?;
            let Some(last) = slots.last() else { return Ok(writes) };
            after = last.last;
            for slot in &slots {
                queue_move(&slot.document, 0, &mut writes);
            }
        }
    }

    /// Documents whose embargo has ended. They get a new slot, or polling clients would never see the released objects.
    fn take_ended_embargoes(&self, changes: &mut TimelineWrites) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        let mut documents = BTreeSet::new();
        let end = format!("{:016x}", self.hub.now().0.saturating_add(1));
        // Usually nothing is due, which the first row shows.
        let is_due = self.rows.read_range(EMBARGOES, "", 1)?.iter().any(|(name, _)| *name < end);
        let rows = if is_due { self.rows.read_range(EMBARGOES, "", CHANGES_PAGE)? } else { Vec::new() };
        for (name, document) in rows.into_iter().take_while(|(name, _)| *name < end) {
            changes.push((format!("{EMBARGOES}{name}"), None));
            documents.extend(document.try_into().map(ObjectUuid));
        }
        Ok(documents)
    }

    /// Updates a document's slot: its range of `date_added` times on the timeline that TAXII clients poll. They ask
    /// only for what is later than their last poll, so a document that has new content, or whose embargo has ended
    /// (`is_released`), moves to the `end`. A withdrawn one is removed. The changes are added to `writes`, for the
    /// caller to commit.
    fn assign_or_remove_slot(
        &self,
        document: &ObjectUuid,
        live: Option<LiveVersion>,
        is_released: bool,
        end: &mut UnixMicros,
        writes: &mut TimelineWrites,
    ) -> Result<(), StoreError> {
        let old_slot = self.load_slot(document)?;

        // A document without new content stays where it is, so that clients do not fetch it again.
        if !is_released && self.try_keep_slot(document, old_slot, live.as_ref(), writes)? {
            return Ok(());
        }

        // A slot is stored twice, by date and by document. Free the old date; a write of `None` deletes the row.
        if let Some(slot) = old_slot {
            writes.push((slot_by_date_row_key(&slot), None));
        }
        let Some(live) = live else {
            // No version is left to serve.
            writes.push((slot_by_document_row_key(document), None));
            return Ok(());
        };

        // Move the document to the end of the timeline, where polling clients find it.
        let new_slot = self.allocate_slot(*end, &live);
        *end = new_slot.last;
        queue_slot_writes(document, &new_slot, writes);

        // Schedule another move for when the embargo ends.
        if let Some(ends) = live.embargo_ends {
            queue_move(document, ends.0, writes);
        }
        Ok(())
    }

    /// Keeps a document's place on the timeline if it has no new content. Returns whether it did.
    fn try_keep_slot(
        &self,
        document: &ObjectUuid,
        slot: Option<TimelineSlot>,
        live: Option<&LiveVersion>,
        writes: &mut TimelineWrites,
    ) -> Result<bool, StoreError> {
        let (Some(slot), Some(live)) = (slot, live) else { return Ok(slot.is_none() && live.is_none()) };
        let object = live.handle.object;
        if slot.version == object.version && slot.leaf == object.index {
            return Ok(slot.redaction == live.handle.redaction_id());
        }

        // A revocation only removes values from an earlier document, so its objects keep their dates.
        let is_revocation =
            slot.version < object.version && self.access.first_version_with_content(&live.handle)? <= slot.version;
        if is_revocation {
            queue_slot_writes(document, &TimelineSlot { version: object.version, leaf: object.index, ..slot }, writes);
        }
        Ok(is_revocation)
    }

    fn allocate_slot(&self, end: UnixMicros, live: &LiveVersion) -> TimelineSlot {
        let object = live.handle.object;
        let is_stix = live.media_type == STIX_MEDIA_TYPE;
        let objects = live.handle.units.saturating_mul(if is_stix { 1 } else { CONVERTED_PER_UNIT });
        // Random gaps keep the distance between two dates from revealing the number of hidden objects between them.
        let [before, after] = [0, 1].map(|side| self.random.hash_one((end.0, side)));
        let first = end.max(UnixMicros::now()).saturating_add(1 + before % GAP_MICROS);
        let last = first.saturating_add(objects).saturating_add(SPARE_MICROS + after % objects.max(1));
        TimelineSlot {
            document: object.uuid,
            version: object.version,
            leaf: object.index,
            first,
            last: last.round_up_to_millisecond(),
            is_stix,
            is_aligned: Some(true),
            redaction: live.handle.redaction_id(),
        }
    }

    /// Reserves `count` dates after all slots, and returns the last. For none, returns the end of the timeline.
    pub(super) fn reserve_dates(&self, count: u64) -> Result<UnixMicros, StoreError> {
        let _writing = self.writing.lock();
        let mut position: TimelinePosition = self.load_row(POSITION)?.unwrap_or_default();
        if count > 0 {
            position.end = position.end.max(UnixMicros::now()).saturating_add(count).round_up_to_millisecond();
            self.rows.commit_cbor(POSITION, &position)?;
        }
        Ok(position.end)
    }

    pub(super) fn load_slot(&self, document: &ObjectUuid) -> Result<Option<TimelineSlot>, StoreError> {
        self.load_row(&slot_by_document_row_key(document))
    }

    /// The first slots that end after a time.
    pub(super) fn load_slots_after(&self, time: UnixMicros) -> Result<Vec<TimelineSlot>, StoreError> {
        self.rows
            .read_range(BY_DATE, &time.saturating_add(1).to_key(), SLOTS_PAGE)?
            .iter()
            .map(|(_, row)| decode(row))
            .collect()
    }

    fn load_row<T: Encode<()> + for<'b> Decode<'b, ()>>(&self, name: &str) -> Result<Option<T>, StoreError> {
        self.rows.get(name)?.as_deref().map(decode).transpose()
    }
}

/// Adds to `writes` the rows that store a slot under its date and under its document.
fn queue_slot_writes(document: &ObjectUuid, slot: &TimelineSlot, writes: &mut TimelineWrites) {
    let row = codec::encode(slot);
    writes.push((slot_by_date_row_key(slot), Some(row.clone())));
    writes.push((slot_by_document_row_key(document), Some(row)));
}

/// Adds to `writes` the row that gives a document a new slot at a time. Fixed-width hex makes these keys sort by time.
fn queue_move(document: &ObjectUuid, seconds: u64, writes: &mut TimelineWrites) {
    writes.push((format!("{EMBARGOES}{seconds:016x}/{}", document.hyphenated()), Some(document.0.to_vec())));
}

fn slot_by_date_row_key(slot: &TimelineSlot) -> String {
    format!("{BY_DATE}{}", slot.last.to_key())
}

fn slot_by_document_row_key(document: &ObjectUuid) -> String {
    format!("{BY_DOCUMENT}{}", document.hyphenated())
}

fn decode<T: Encode<()> + for<'b> Decode<'b, ()>>(row: &[u8]) -> Result<T, StoreError> {
    codec::decode(row, ROW_BYTES_MAX).map_err(|_| StoreError::Inconsistent { what: "TAXII timeline" })
}
