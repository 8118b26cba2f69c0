//! What a quarantine sets aside, for the operator who orders it.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::records::for_each_object;
use crate::publish::Publisher;
use crate::publish::derived::dependents::{find_transitive_dependents, list_known_inputs};
use crate::state::orders::HubQuarantine;
use crate::withdrawal::Withdrawals;

/// Updated objects whose current versions are read together.
const CURRENTS_PER_READ: usize = 256;

/// The effects of a quarantine on what this hub has stored.
#[derive(Debug, Default)]
#[non_exhaustive]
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
    pub(super) fn measure(
        publisher: &Publisher,
        withdrawals: &Withdrawals,
        quarantine: &HubQuarantine,
    ) -> Result<Self, StoreError> {
        let store = publisher.store();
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
            for (uuid, current) in uuids.iter().zip(publisher.store().catalog.currents(uuids)?) {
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
            if publisher.catalog().current_version(&uuid)?.live().is_some_and(|copy| copy.origin == publisher.me()) {
                self.derived.insert(uuid);
            }
        }
        Ok(())
    }
}
