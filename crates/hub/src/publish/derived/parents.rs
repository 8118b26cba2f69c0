//! Selects which inputs (parents) a derived object discloses. Recipients are told only of inputs that all of them received.

use std::collections::BTreeSet;

use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::limits::{PARENTS_MAX, SHARE_BYTES_MAX};
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use crate::catalog::audiences;
use crate::catalog::lineage::LineageSource;
use crate::publish::{PlannedPublish, Publisher};

/// An input's leaf, and the hubs known to have received it.
struct DeliveredLeaf {
    leaf: ParentRef,
    hubs: BTreeSet<HubId>,
}

impl Publisher {
    /// The other hubs that are known to hold what this hub received of an object: its publisher, and those that share the key of
    /// its envelope. Hubs that were given another view, or a direct delivery, are not known.
    pub fn find_other_holders(&self, id: &ObjectUuid) -> Result<BTreeSet<HubId>, StoreError> {
        let Some(record) = self.catalog.current_version(id)?.live() else { return Ok(BTreeSet::new()) };
        let mut hubs = find_received_leaf(self, &record)?.map_or_else(|| [record.origin].into(), |leaf| leaf.hubs);
        hubs.remove(&self.me);
        Ok(hubs)
    }
}

/// The parents of each view, in plan order; empty if the object is not derived. Omitted inputs do not count towards the limit.
pub(in crate::publish) fn select_parents_per_view(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<Vec<BTreeSet<ParentRef>>, StoreError> {
    let Some(sources) = planned.derivation.sources() else { return Ok(Vec::new()) };

    let mut parents = vec![BTreeSet::<ParentRef>::new(); planned.plan.views.len()];
    for source in sources {
        if parents.iter().all(|view_parents| view_parents.len() >= PARENTS_MAX) {
            break;
        }

        // Naming an input reveals that it exists, so every recipient of the view must have received it.
        let leaves = find_delivered_leaves(service, source)?;
        for (view, view_parents) in planned.plan.views.iter().zip(&mut parents) {
            if view_parents.len() < PARENTS_MAX {
                view_parents.extend(find_leaf_known_to(&leaves, &view.hubs));
            }
        }
    }
    Ok(parents)
}

/// The first of the leaves that all these hubs have received.
fn find_leaf_known_to(leaves: &[DeliveredLeaf], hubs: &[HubId]) -> Option<ParentRef> {
    let shared = leaves.iter().find(|delivered| hubs.iter().all(|hub| delivered.hubs.contains(hub)))?;
    Some(shared.leaf)
}

/// Encodes the publication metadata with its parent references, or without them if a long marking leaves no room.
pub(in crate::publish) fn encode_share_with_parents(
    mut share: PublishShare,
    parents: Option<&BTreeSet<ParentRef>>,
) -> Vec<u8> {
    let plain = share.to_bytes();
    let Some(parents) = parents.filter(|parents| !parents.is_empty()) else { return plain };
    share.parents = Some(parents.iter().copied().collect());
    let extended = share.to_bytes();
    if extended.len() <= SHARE_BYTES_MAX { extended } else { plain }
}

fn find_delivered_leaves(service: &Publisher, source: &LineageSource) -> Result<Vec<DeliveredLeaf>, StoreError> {
    let mut leaves = Vec::new();
    for record in service.store.catalog.object_records(&source.uuid)? {
        match record.standing {
            _ if LineageSource::from_record(&record) != *source => {}
            ObjectStatus::Own => {
                for view in service.catalog.load_views_of_copy(&record)? {
                    let leaf = ParentRef { log: view.leaf.log, leaf: view.leaf.leaf };
                    leaves.push(DeliveredLeaf { leaf, hubs: view.hubs });
                }
            }
            ObjectStatus::Admitted => leaves.extend(find_received_leaf(service, &record)?),
            ObjectStatus::Held | ObjectStatus::Withdrawn | ObjectStatus::Dropped => {}
        }
    }
    Ok(leaves)
}

/// The log entry of a received input, and the hubs known to have it: its publisher, and those that share its encryption key.
fn find_received_leaf(service: &Publisher, record: &ObjectRecord) -> Result<Option<DeliveredLeaf>, StoreError> {
    let log = record.object.log;
    let entry = match service.store.logs.entry(&log, record.object.index) {
        Ok(entry) => entry,
        // A direct delivery can arrive before its log entry is mirrored.
        Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => return Ok(None),
        Err(error) => return Err(error),
    };

    let mut hubs = BTreeSet::from([record.origin]);
    if let Some(wire) = &entry.header
        && let Ok(header) = EnvelopeHeader::from_wire(wire, &service.log.consortium, &log)
        && let Addressing::Audience { audience } = &header.terms().addressing
    {
        hubs.extend(audiences::load_members(&service.store, &log, audience)?);
    }
    Ok(Some(DeliveredLeaf { leaf: ParentRef { log, leaf: entry.leaf.hash() }, hubs }))
}
