//! Sets aside all that another hub has logged since a time (`protocol-spec/13-withdrawal.md`, 13.9).
//!
//! An order is one entry among the operators' restrictions, and rewrites no object. It is therefore atomic, and is journaled
//! and shared with other processes as a block is. It takes effect in these places:
//!
//! - `QuarantineFilter` changes the store's rule for the current version, from which every read starts.
//! - `access` hides a version that a caller names by its handle, and ends every `ReadCheckpoint`, so that caches and
//!   connectors compare again.
//! - The change feed tells clients that poll with a cursor. Those that poll by time go by `Reader::find_served_since`.
//! - `ingest` lets new announced content wait, and `withdrawal` destroys nothing at that hub's request.
//! - Sightings and duty contacts are stored apart from objects, and are filtered where they are loaded.
//!
//! The time of an order is converted into sizes of the hub's logs. An intruder writes the times in that hub's leaves,
//! so only this hub's own observations count. A log only grows: a leaf that was seen before a time proves that all
//! earlier leaves existed then. Missing evidence can only set more aside.
//!
//! The start and the end of a quarantine add a notice to the change feed for each affected object. The transition is
//! stored with the order, and marked as done last. A crash or a full disk can thus repeat a notice, but not lose one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LogId, ObjectUuid, ObjectVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::events::{HubEvent, PeerOrder};
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::catalog::VersionFilter;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::{Store, StoreError};
use tokio::sync::watch;

use crate::catalog::{ChangeKind, CurrentVersion};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::LocalLog;

use crate::membership::MembershipSnapshot;
use crate::publish::Publisher;
use crate::publish::derived::dependents::{find_transitive_dependents, list_known_inputs};
use crate::publish::derived::{decode_strictest_class, find_missing_restriction};
use crate::serving;
use crate::state::orders::{HubQuarantine, OperatorDecision, QuarantineTransition};
use crate::tables::Table;
use crate::text::format_utc_time;
use crate::withdrawal::Withdrawals;

/// How far ahead of this hub's clock a quarantine may begin, for a time that was rounded or read from another clock.
const FUTURE_TOLERANCE_S: u64 = 60;

const ENTRIES_PER_READ: u64 = 1_024;

/// Updated objects whose current versions are read together.
const CURRENTS_PER_READ: usize = 256;

const OBJECTS_PER_WRITE: usize = 1_024;
const RETRY_PERIOD: Duration = Duration::from_secs(30);

const RECORDS_PER_READ: usize = 4_096;

/// Orders and lifts quarantines. Every method blocks.
#[derive(Clone)]
pub struct QuarantineService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
}

impl QuarantineService {
    /// Creates the service for a running hub.
    pub fn new(publisher: Arc<Publisher>, withdrawals: Arc<Withdrawals>) -> Self {
        Self { publisher, withdrawals }
    }

    /// Sets aside what `hub` has logged since a time. This replaces an earlier quarantine of that hub.
    pub fn impose(
        &self,
        hub: &HubEntry,
        since: UnixSeconds,
        order: OperatorDecision,
    ) -> Result<HubQuarantine, ServiceError> {
        let log = self.publisher.log();
        let now = log.now();
        if since.0 > now.0.saturating_add(FUTURE_TOLERANCE_S) {
            return Err(ServiceError::usage_error(format!("{} is in the future", format_utc_time(since.0)))
                .with_hint(format!("a time without an offset is in UTC, and it is now {}", format_utc_time(now.0))));
        }

        let trusted = Vec::from_iter(find_sizes_known_before(log, hub, since)?);
        let quarantine = HubQuarantine { hub: hub.id, since, trusted, order };

        // The search took time, in which clients may have polled.
        let now = log.now();
        let stored = log.membership.update_restrictions(now, |restrictions| {
            restrictions.set_quarantine(&hub.id, Some(quarantine.clone()), now)
        });

        // The quarantine applies even if it could not be stored.
        self.announce_order(hub.id, PeerOrder::Quarantine);
        stored.map_err(ServiceError::internal)?;
        Ok(quarantine)
    }

    /// Ends a quarantine. Copies that the hub has withdrawn meanwhile still wait for a person.
    pub fn lift(&self, quarantine: &HubQuarantine) -> Result<(), ServiceError> {
        // This comes first, because their deadlines may have passed.
        self.withdrawals.require_confirmation_of_pending_destructions(&quarantine.hub)?;

        let log = self.publisher.log();
        let now = log.now();
        log.membership
            .relax_restrictions(now, |restrictions| restrictions.set_quarantine(&quarantine.hub, None, now))
            .map_err(ServiceError::internal)?;
        self.announce_order(quarantine.hub, PeerOrder::LiftQuarantine);
        Ok(())
    }

    /// Counts what a quarantine in force sets aside. It decrypts nothing.
    pub fn measure_effects(&self, quarantine: &HubQuarantine) -> Result<QuarantineEffects, ServiceError> {
        Ok(QuarantineEffects::measure(&self.publisher, &self.withdrawals, quarantine)?)
    }

    fn announce_order(&self, hub: HubId, order: PeerOrder) {
        self.publisher.catalog.announce_quarantine_change();
        self.publisher.benign().reload_declarations().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the declared sites again yet");
        });
        self.publisher.log().log_event(HubEvent::PeerOrder { hub, order });

        // A failure must not fail the order, which is in force.
        if let Err(error) = append_pending_notices(&self.publisher) {
            tracing::warn!(%error, "cannot tell polling clients of a quarantine or its end yet; the hub keeps trying");
        }
    }
}

/// The size that each log of `hub` is known to have had before `time`. Logs without evidence are left out.
fn find_sizes_known_before(
    local: &LocalLog,
    hub: &HubEntry,
    time: UnixSeconds,
) -> Result<BTreeMap<LogId, TreeSize>, StoreError> {
    // HEADS leaves keep their times through a restore, which stores objects anew.
    let witnessed = find_last_witnessed_heads(local, hub, time)?;
    let mut sizes = BTreeMap::from_iter(witnessed.iter().map(|head| (head.log, head.size)));

    // Arrivals are exact to the second.
    for_each_object(&local.store, |copies| {
        for copy in copies.iter().filter(|copy| copy.origin == hub.id && copy.stored < time) {
            raise_size(&mut sizes, copy.object.log, TreeSize(copy.object.index.0.saturating_add(1)));
        }
        Ok(())
    })?;

    // A generation of a log ends before the next one begins.
    let newest_known = hub.logs.iter().rposition(|log| sizes.contains_key(&log.id)).unwrap_or(0);
    for log in hub.logs.iter().take(newest_known) {
        raise_size(&mut sizes, log.id, load_stored_size(&local.store, &log.id)?);
    }
    Ok(sizes)
}

fn raise_size(sizes: &mut BTreeMap<LogId, TreeSize>, log: LogId, size: TreeSize) {
    let known = sizes.entry(log).or_insert(size);
    *known = size.max(*known);
}

/// The heads of `hub` in the last own HEADS leaf before `time` that names any.
fn find_last_witnessed_heads(local: &LocalLog, hub: &HubEntry, time: UnixSeconds) -> Result<Vec<LogHead>, StoreError> {
    let snapshot = local.membership.snapshot();
    let Some(me) = snapshot.roster.hub(&local.me) else { return Ok(Vec::new()) };

    for own_log in me.logs.iter().rev() {
        let mut end = load_stored_size(&local.store, &own_log.id)?.0;
        while end > 0 {
            let start = end.saturating_sub(ENTRIES_PER_READ);
            let entries = match local.store.logs.entries(&own_log.id, start..end) {
                // Damage must not prevent an emergency order.
                Err(StoreError::Gap { .. }) => Vec::new(),
                entries => entries?,
            };

            let earlier = entries.iter().rev().filter(|entry| entry.leaf.time < time);
            let mut named = earlier.map(|entry| decode_heads_of_hub(entry, &own_log.id, hub));
            if let Some(heads) = named.find(|heads| !heads.is_empty()) {
                return Ok(heads);
            }
            end = start;
        }
    }
    Ok(Vec::new())
}

/// The heads of `hub` that an entry of `own_log` confirms; none unless it is a HEADS leaf.
fn decode_heads_of_hub(entry: &Entry, own_log: &LogId, hub: &HubEntry) -> Vec<LogHead> {
    if entry.leaf.kind == LeafKind::Heads
        && let Some(opening) = &entry.opening
        && let Ok(PublicShare::Heads(share)) = PublicShare::decode(&entry.leaf, own_log, &opening.share)
    {
        return share.heads.into_iter().filter(|head| hub.logs.iter().any(|log| log.id == head.log)).collect();
    }
    Vec::new()
}

fn load_stored_size(store: &Store, log: &LogId) -> Result<TreeSize, StoreError> {
    store.logs.log_size(log).or_else(StoreError::empty_if_unknown_log)
}

pub(crate) struct QuarantineFilter {
    membership: watch::Receiver<Arc<MembershipSnapshot>>,
    /// Weak, because the store owns its filter.
    store: Weak<Store>,
}

impl QuarantineFilter {
    /// Makes the hub's store follow its quarantines. Call it before anything reads an object.
    pub(crate) fn install(log: &LocalLog) {
        let filter = Self { membership: log.membership.subscribe(), store: Arc::downgrade(&log.store) };
        log.store.catalog.set_version_filter(Box::new(filter));
    }
}

impl VersionFilter for QuarantineFilter {
    fn excludes(&self, record: &ObjectRecord) -> bool {
        self.membership.borrow().is_quarantined(&record.origin, &record.object.log, record.object.index)
    }

    /// A restriction counts even if it is in quarantine, since it may be genuine.
    fn allows_fallback(&self, earlier: &ObjectRecord, later: &[ObjectRecord]) -> Result<bool, StoreError> {
        let Some(store) = self.store.upgrade() else { return Ok(false) };
        if later.iter().any(|version| may_restrict(version, earlier)) {
            return Ok(false);
        }

        // Only the owner can compare the parts that this hub was not given.
        let exclusions = serving::load_exclusions(&store, &earlier.object.uuid)?;
        Ok(serving::find_cause(&earlier.object, later, &exclusions).is_none())
    }
}

/// Whether the records show that a later version may restrict an earlier one. Owners up to release 0.4.0 log no supersessions.
fn may_restrict(later: &ObjectRecord, earlier: &ObjectRecord) -> bool {
    // A single unit is the notice that the object is no longer shared with this hub.
    if later.units == 1 && earlier.units > 1 {
        return true;
    }

    let (Some(old), Some(new)) = (decode_strictest_class(earlier), decode_strictest_class(later)) else { return true };
    new.identifier_role > old.identifier_role || find_missing_restriction(&old, &new, later.stored).is_some()
}

/// The effects of a quarantine on what this hub has stored.
#[derive(Debug, Default)]
pub struct QuarantineEffects {
    /// The number of objects with a version in quarantine, by media type.
    pub objects: BTreeMap<String, u64>,
    /// The number of those versions.
    pub versions: u64,
    /// The number of those objects that are served in an earlier version.
    pub reverted: u64,
    /// Those that have an earlier version which is withdrawn, restricted or destroyed.
    pub not_reverted: Vec<ObjectUuid>,
    /// This hub's served objects that are derived from a version in quarantine.
    pub derived: BTreeSet<ObjectUuid>,
    /// The number of withdrawn objects and unopened envelopes whose destruction waits for a person.
    pub awaiting_confirmation: u64,
}

impl QuarantineEffects {
    fn measure(
        publisher: &Publisher,
        withdrawals: &Withdrawals,
        quarantine: &HubQuarantine,
    ) -> Result<Self, StoreError> {
        let store = &publisher.store;
        let inputs = list_known_inputs(store)?;
        let is_covered = |copy: &&ObjectRecord| quarantine.covers(&copy.object.log, copy.object.index);

        let mut effects = Self::default();
        let mut updated = Vec::new();
        for_each_object(store, |copies| {
            let (later, earlier): (Vec<&ObjectRecord>, Vec<&ObjectRecord>) =
                copies.iter().filter(|copy| copy.origin == quarantine.hub).partition(is_covered);
            let admitted = later.iter().filter(|copy| copy.standing == ObjectStatus::Admitted);
            let versions = BTreeSet::from_iter(admitted.clone().map(|copy| copy.object.version));
            let Some(newest) = admitted.max_by_key(|copy| copy.object.version) else { return Ok(()) };

            let uuid = newest.object.uuid;
            *effects.objects.entry(newest.format.clone()).or_default() += 1;
            effects.versions += versions.len() as u64;
            if !earlier.is_empty() {
                updated.push(uuid);
            }
            if inputs.contains(&uuid.to_string()) {
                effects.add_own_dependents(publisher, &uuid, &versions)?;
            }
            Ok(())
        })?;

        for uuids in updated.chunks(CURRENTS_PER_READ) {
            for (uuid, current) in uuids.iter().zip(publisher.store.catalog.currents(uuids)?) {
                match current.live() {
                    Some(_) => effects.reverted += 1,
                    None => effects.not_reverted.push(*uuid),
                }
            }
        }

        let pending = withdrawals.list_pending_destructions(&quarantine.hub)?;
        let copies = pending.iter().filter(|case| case.destroyed.is_none()).filter_map(|case| case.object);
        let withdrawn = BTreeSet::from_iter(copies.map(|copy| copy.uuid));
        let envelopes = withdrawals.count_kept_envelopes()?.remove(&quarantine.hub).unwrap_or(0);
        effects.awaiting_confirmation = withdrawn.len() as u64 + envelopes;
        Ok(effects)
    }

    fn add_own_dependents(
        &mut self,
        publisher: &Publisher,
        input: &ObjectUuid,
        versions: &BTreeSet<ObjectVersion>,
    ) -> Result<(), StoreError> {
        let dependents =
            find_transitive_dependents(publisher, input, |dependent| Ok(versions.contains(&dependent.source.version)))?;
        for uuid in dependents {
            if publisher.catalog.current_version(&uuid)?.live().is_some_and(|copy| copy.origin == publisher.me()) {
                self.derived.insert(uuid);
            }
        }
        Ok(())
    }
}

/// Adds the notices that an order could not write, for as long as the node runs.
pub(crate) async fn retry_notices_periodically(publisher: Arc<Publisher>, job: Job<'_>) {
    job.repeat(Next::After(RETRY_PERIOD), || append_pending_notices(&publisher)).await;
}

fn append_pending_notices(publisher: &Publisher) -> Result<(), StoreError> {
    let _appending = publisher.catalog.notice_lock.lock();
    let snapshot = publisher.log().membership.snapshot();
    let Some(newest) = snapshot.quarantine_transitions.last() else { return Ok(()) };

    let last_announced = Table::QuarantineAnnounced.open(&publisher.store);
    let announced = last_announced.get("")?.unwrap_or_default();
    let newest_first = snapshot.quarantine_transitions.iter().rev();
    let pending = Vec::from_iter(newest_first.take_while(|transition| codec::encode(*transition) != announced));
    if pending.is_empty() {
        return Ok(());
    }

    let oldest = append_notices_for_transitions(publisher, &pending)?;
    for transition in pending {
        Table::QuarantineReturns.open(&publisher.store).set_number(transition.row_name(), oldest)?;
    }
    last_announced.set_cbor("", newest)
}

/// Returns the earliest storage time of the versions that came back, or `u64::MAX` if none did.
fn append_notices_for_transitions(
    publisher: &Publisher,
    transitions: &[&QuarantineTransition],
) -> Result<u64, StoreError> {
    let is_affected = |copy: &&ObjectRecord| {
        copy.standing == ObjectStatus::Admitted
            && transitions.iter().any(|transition| transition.covers(&copy.origin, &copy.object.log, copy.object.index))
    };

    let mut oldest = u64::MAX;
    let mut affected: Vec<ObjectRecord> = Vec::new();
    for_each_object(&publisher.store, |copies| {
        affected.extend(copies.iter().rfind(is_affected).cloned());
        if affected.len() == OBJECTS_PER_WRITE {
            oldest = oldest.min(append_notices_for_objects(publisher, std::mem::take(&mut affected))?);
        }
        Ok(())
    })?;
    Ok(oldest.min(append_notices_for_objects(publisher, affected)?))
}

/// Reports what is served now of each object, which is given by its newest affected copy. Returns the earliest
/// storage time of the versions that are served.
fn append_notices_for_objects(publisher: &Publisher, affected: Vec<ObjectRecord>) -> Result<u64, StoreError> {
    let mut oldest = u64::MAX;
    if affected.is_empty() {
        return Ok(oldest);
    }
    let catalog = &publisher.store.catalog;
    let uuids = Vec::from_iter(affected.iter().map(|copy| copy.object.uuid));

    let mut notices = Vec::new();
    for (copy, current) in affected.into_iter().zip(catalog.currents(&uuids)?) {
        match current {
            CurrentVersion::Live(served) => {
                oldest = oldest.min(served.stored.0);
                if let Some(earlier) = find_earlier_version_with_content(publisher, &served)? {
                    notices.push((ChangeKind::Stored, earlier));
                }
                notices.push((ChangeKind::Stored, served));
            }
            CurrentVersion::Absent => notices.push((ChangeKind::Withdrawn, copy)),
            // The feed has reported the withdrawal.
            CurrentVersion::Withdrawn(_) => {}
        }
    }

    if !notices.is_empty() {
        catalog.append_notices(&notices)?;
    }
    Ok(oldest)
}

/// If a STIX version only removes values, the version that added its content. Streams deliver it at that one's entry.
fn find_earlier_version_with_content(
    publisher: &Publisher,
    served: &ObjectRecord,
) -> Result<Option<ObjectRecord>, StoreError> {
    if served.format != STIX_MEDIA_TYPE {
        return Ok(None);
    }

    let catalog = &publisher.catalog;
    let first = catalog.find_first_version_with_content(served)?;
    if first == served.object.version {
        return Ok(None);
    }
    Ok(catalog.load_version_history(&served.object.uuid)?.into_iter().find(|copy| copy.object.version == first))
}

/// Calls `visit` with the records of each object.
pub(crate) fn for_each_object(
    store: &Store,
    mut visit: impl FnMut(&[ObjectRecord]) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut next = Some(0_u128);
    while let Some(start) = next {
        let records = store.catalog.records_from(&ObjectUuid(start.to_be_bytes()), RECORDS_PER_READ)?;
        for copies in records.chunk_by(|one, other| one.object.uuid == other.object.uuid) {
            visit(copies)?;
        }
        next = records.last().and_then(|last| u128::from_be_bytes(last.object.uuid.0).checked_add(1));
    }
    Ok(())
}
