//! Schedules comparisons that the change feed does not trigger. Single objects are compared after a sighting or at a set time. A
//! full pass runs daily, after a change of policy, roster, benign list or account, when an embargo ends, and if the index is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cresset_hub::access::{ALL_OBJECTS, AccessService, ReadCheckpoint, Reader};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::StoreError;

use crate::ledger::StreamLedger;

const PAGE: usize = 512;
/// A time-dependent rule would trigger passes continuously, so pause for this multiple of the last pass's duration.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_secs(120);
/// Timers beyond this horizon are not kept, because a daily pass sets them again.
const HORIZON_S: u64 = 2 * SECONDS_PER_DAY;

/// Schedules full passes and tracks their progress. Kept in memory only, so every start begins with a pass.
#[derive(Default)]
pub(crate) struct SweepScheduler {
    is_pass_requested: bool,
    /// The next object and the start time of the running pass.
    running: Option<(ObjectUuid, Instant)>,
    not_before: Option<Instant>,
    has_observed: bool,
    /// The reader's checkpoint at the last check; `None` if the stream has no usable account.
    checkpoint: Option<ReadCheckpoint>,
    target: String,
    allowlist_generation: Option<u64>,
    /// Single objects with the time at which they are due.
    timers: BTreeSet<(u64, ObjectUuid)>,
    /// Single objects to compare, each with whether its scores are stale.
    requested: BTreeMap<ObjectUuid, bool>,
    /// The requested objects that are being delivered.
    in_delivery: BTreeMap<ObjectUuid, bool>,
    /// The objects that, at the last check, contained a value reported as a false positive or as expired.
    disputed: BTreeSet<ObjectUuid>,
    /// The objects that had rejected growth at the last check.
    rejected: BTreeSet<ObjectUuid>,
}

/// What has changed for the account since the last check.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ChangeExtent {
    Nothing,
    Objects,
    Everything,
}

impl SweepScheduler {
    pub(crate) fn new() -> Self {
        Self { is_pass_requested: true, ..Self::default() }
    }

    pub(crate) fn request_rescan_if_target_changed(&mut self, id: &str) {
        self.is_pass_requested |= self.target != id;
        id.clone_into(&mut self.target);
    }

    /// Requests a pass if the allowlist of benign values has changed.
    pub(crate) fn request_rescan_if_allowlist_changed(&mut self, generation: u64) {
        self.is_pass_requested |=
            self.allowlist_generation.replace(generation).is_some_and(|before| before != generation);
    }

    pub(crate) fn schedule_object_recheck_at(&mut self, object: ObjectUuid, time: u64, now: u64) {
        if time < now + HORIZON_S {
            self.timers.insert((time.max(now + 1), object));
        }
    }

    /// Schedules a comparison of objects whose scores may have changed because another object did.
    pub(crate) fn schedule_rescoring(&mut self, objects: BTreeSet<ObjectUuid>) {
        self.requested.extend(objects.into_iter().map(|object| (object, true)));
    }

    /// Requests the objects whose sightings changed, or a pass if any object's visibility may have changed. Call this before using
    /// each new reader, so that the checkpoint records the embargoes and retention limits that the reader encounters.
    pub(crate) fn detect_and_schedule_changes(
        &mut self,
        reader: Option<&Reader<'_>>,
    ) -> Result<ChangeExtent, StoreError> {
        // The first pass has read nothing yet.
        let has_observed = std::mem::replace(&mut self.has_observed, true);
        let Some(reader) = reader else {
            self.is_pass_requested |= self.checkpoint.take().is_some();
            return Ok(ChangeExtent::Nothing);
        };

        let (checkpoint, changed) = reader.find_changes_since(self.checkpoint.as_ref())?;
        self.checkpoint = Some(checkpoint);
        let Some(changed) = changed else {
            self.is_pass_requested |= has_observed;
            return Ok(ChangeExtent::Everything);
        };

        let change = if changed.is_empty() { ChangeExtent::Nothing } else { ChangeExtent::Objects };
        self.schedule_object_rechecks(changed);
        Ok(change)
    }

    /// Schedules a comparison of every object with a value that is, or just was, reported as a false positive or as expired.
    pub(crate) fn schedule_disputed_objects(&mut self, disputed: &BTreeSet<ObjectUuid>, change: ChangeExtent) {
        let before = std::mem::replace(&mut self.disputed, disputed.clone());
        if change == ChangeExtent::Objects {
            self.schedule_object_rechecks(before.union(disputed).copied());
        }
    }

    /// Schedules a comparison of every object whose growth an operator has rejected, or accepted after all.
    pub(crate) fn schedule_rejected_objects(&mut self, rejected: BTreeSet<ObjectUuid>) {
        self.schedule_object_rechecks(&rejected ^ &self.rejected);
        self.rejected = rejected;
    }

    /// Schedules a pass over all objects, for when changes that were already observed may have been lost.
    pub(crate) fn schedule_full_rescan(&mut self) {
        self.is_pass_requested = true;
        self.checkpoint = None;
    }

    fn schedule_object_rechecks(&mut self, objects: impl IntoIterator<Item = ObjectUuid>) {
        for object in objects {
            self.requested.entry(object).or_insert(false);
        }
    }

    /// Returns the next individually requested objects. They are returned again until [`Self::finish_page`] is called.
    pub(crate) fn take_due_objects(&mut self, now: u64) -> Vec<ObjectUuid> {
        let later = self.timers.split_off(&(now + 1, *ALL_OBJECTS.start()));
        let due = std::mem::replace(&mut self.timers, later);
        self.schedule_object_rechecks(due.into_iter().map(|(_, object)| object));

        while self.in_delivery.len() < PAGE
            && let Some((object, is_stale)) = self.requested.pop_first()
        {
            *self.in_delivery.entry(object).or_default() |= is_stale;
        }
        self.in_delivery.keys().copied().collect()
    }

    pub(crate) fn has_stale_scores(&self, object: &ObjectUuid) -> bool {
        self.in_delivery.get(object) == Some(&true)
    }

    pub(crate) fn has_remaining_work(&self) -> bool {
        self.running.is_some() || !self.requested.is_empty()
    }

    pub(crate) fn is_rescan_requested_or_running(&self) -> bool {
        self.is_pass_requested || self.running.is_some()
    }

    /// Returns the pass's next page of stored or delivered objects, empty between passes. Call [`Self::finish_page`] after delivery.
    pub(crate) fn start_pass_and_load_page(
        &mut self,
        access: &AccessService,
        ledger: &StreamLedger,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        self.start_rescan_if_due();

        let mut page = BTreeSet::new();
        let Some((from, _)) = &self.running else { return Ok(page) };
        let mut stored = access.scan_stored_uuids_from(from);
        while page.len() < PAGE
            && let Some(object) = stored.next()
        {
            page.insert(object?);
        }
        page.extend(ledger.list_objects(from, PAGE)?);
        Ok(page.into_iter().take(PAGE).collect())
    }

    /// Starts a requested pass, unless one is running or the pause after the last one has not ended.
    fn start_rescan_if_due(&mut self) {
        if self.is_pass_requested && self.running.is_none() && self.not_before.is_none_or(|at| at <= Instant::now()) {
            self.is_pass_requested = false;
            self.running = Some((*ALL_OBJECTS.start(), Instant::now()));
        }
    }

    pub(crate) fn finish_page(&mut self, page: &BTreeSet<ObjectUuid>) {
        self.in_delivery.clear();
        let Some((_, began)) = self.running else { return };

        // A page that is not full is the last of the pass.
        let next = match page.last() {
            Some(last) if page.len() == PAGE => u128::from_be_bytes(last.0).checked_add(1),
            _ => None,
        };
        self.running = next.map(|next| (ObjectUuid(next.to_be_bytes()), began));
        if next.is_none() {
            self.not_before = Some(Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
        }
    }
}
