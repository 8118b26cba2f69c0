//! Sightings of attributes, by accounts of this hub and by other hubs. They are stored beside the event, which only its
//! owner changes.
//!
//! `reported` is the stored form, `exchange` forwards them, and `recall` takes them back. Gateways ask policy who sees which.

mod exchange;
mod false_positives;
mod reported;
mod summary;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::sightings;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;
use cresset_provenance::{Store, StoreError};
use parking_lot::Mutex;

use self::reported::FalsePositiveStore;
use crate::catalog::Catalog;
use crate::log::LocalLog;
use crate::membership::Membership;
use crate::publish::Publisher;
use crate::withdrawal::Withdrawals;

pub use exchange::run_forwarding_loop;
pub use false_positives::FalsePositives;
pub(crate) use false_positives::canonical_values;
pub use reported::{ReportedSighting, SightingAuthority, SightingReporter};
pub(crate) use summary::to_u32_seconds;
pub use summary::{AttributeSightings, LatestSightingTimes, REPEAT_WINDOW_S, VisibleSighting};

/// The objects that have a false-positive or expiry sighting by an account, and the position in the store's sighting changes up to which
/// that is known.
#[derive(Default)]
struct DisputedObjectCache {
    position: Option<u64>,
    objects: BTreeSet<ObjectUuid>,
}

/// Stores and reads sightings, and forwards them to the hubs that hold the sighted attributes.
pub struct SightingService {
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    /// Roster and groups.
    pub membership: Arc<Membership>,
    pub log: Arc<LocalLog>,
    pub(crate) catalog: Arc<Catalog>,
    /// Publishes objects of this hub.
    pub publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    disputed: Mutex<DisputedObjectCache>,
    reported_values: FalsePositiveStore,
    /// Serialises [`Self::store_unless_repeated`], because a double click sends two requests at once.
    repeat_check: Mutex<()>,
}

impl SightingService {
    pub(crate) fn new(publisher: Arc<Publisher>, withdrawals: Arc<Withdrawals>) -> Self {
        let log = publisher.log().clone();
        let store = log.store.clone();
        let membership = log.membership.clone();
        let reported_values = FalsePositiveStore::new(store.clone());
        Self {
            me: log.me,
            store,
            membership,
            log,
            catalog: publisher.catalog.clone(),
            publisher,
            withdrawals,
            disputed: Mutex::default(),
            reported_values,
            repeat_check: Mutex::default(),
        }
    }

    /// The sightings of an event, without those in quarantine.
    fn load_trusted_sightings(&self, event: &ObjectUuid) -> Result<Vec<ReportedSighting>, StoreError> {
        let snapshot = self.membership.snapshot();
        let mut sightings = load_for_event(&self.store, event)?;
        sightings.retain(|reported| !reported.is_quarantined(&snapshot));
        Ok(sightings)
    }
}

/// Stores sightings, and returns the UUIDs of the new ones.
pub fn add(store: &Store, reported: &[ReportedSighting]) -> Result<Vec<ObjectUuid>, StoreError> {
    if reported.is_empty() {
        return Ok(Vec::new());
    }
    let new: Vec<_> = reported.iter().map(ReportedSighting::to_new_sighting).collect();
    Ok(store.sightings.add_sightings(&new)?.into_iter().map(|name| name.uuid).collect())
}

/// The sightings of an event.
pub fn load_for_event(store: &Store, event: &ObjectUuid) -> Result<Vec<ReportedSighting>, StoreError> {
    store.sightings.sightings(event)?.iter().map(|row| ReportedSighting::from_row(row)).collect()
}

pub fn find(store: &Store, name: &SightingName) -> Result<Option<ReportedSighting>, StoreError> {
    store.sightings.sighting(name)?.map(|row| ReportedSighting::from_row(&row)).transpose()
}

/// Extracts the sightings from a received object. Empty if it is not a batch of sightings.
pub fn extract_received_sightings(hub: HubId, now: UnixSeconds, view: &VerifiedView) -> Vec<ReportedSighting> {
    let marked = sightings::read(view).unwrap_or_default();
    let reported = marked.into_iter().map(|marked| ReportedSighting {
        sighting: marked.sighting,
        stored: now,
        leaf: None,
        authority: SightingAuthority::None,
        reporter: SightingReporter::Hub { hub, marking: marked.marking, is_passed_on: marked.is_passed_on },
    });
    reported.collect()
}

/// [`extract_received_sightings`] for another hub's object. Each sighting names its leaf, so that a quarantine can find it.
pub fn extract_sightings_with_leaf(
    record: &ObjectRecord,
    now: UnixSeconds,
    view: &VerifiedView,
) -> Vec<ReportedSighting> {
    let leaf = Some((record.object.log, record.object.index));
    let sightings = extract_received_sightings(record.origin, now, view);
    sightings.into_iter().map(|reported| ReportedSighting { leaf, ..reported }).collect()
}
