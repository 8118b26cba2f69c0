//! Stores review answers about marking definitions, and which objects have their own marking. Neither row holds content.

use std::collections::BTreeSet;

use cresset_interop::stix::graph;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::{Store, StoreError};

use crate::tables::Table;

/// Key for the positions of objects whose own marking is identical to the label that the publisher added to others.
fn self_marked_row_name(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("{}/{}", uuid.hyphenated(), version.0)
}

pub(super) fn load_reviewed_marking_tlp(store: &Store, definition: &ObjectUuid) -> Result<Option<Tlp>, StoreError> {
    let row = Table::ReviewedMarkings.open(store).get(definition.hyphenated())?;
    Ok(row.and_then(|row| Tlp::ALL.into_iter().find(|tlp| tlp.label().as_bytes() == row)))
}

pub(crate) fn set_reviewed_marking_tlp(
    store: &Store,
    definition: &ObjectUuid,
    tlp: Option<Tlp>,
) -> Result<(), StoreError> {
    Table::ReviewedMarkings.open(store).commit(definition.hyphenated(), tlp.map(|tlp| tlp.label().as_bytes().to_vec()))
}

pub(super) fn load_self_marked_positions(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<BTreeSet<u32>, StoreError> {
    let row = Table::SelfMarked.open(store).get(self_marked_row_name(uuid, version))?.unwrap_or_default();
    Ok(row.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect())
}

/// Writes the [`self_marked_positions_row_key`] of each document that needs one.
pub(in crate::publish) fn record_self_marked_objects(store: &Store, native: &[u8]) -> Result<(), StoreError> {
    if !graph::may_have_label(native) {
        return Ok(());
    }
    // A document that does not parse is refused when it is planned.
    for (uuid, version, positions) in graph::documents(native).into_iter().flatten().filter_map(graph::self_marked) {
        let row: Vec<u8> = positions.into_iter().flat_map(u32::to_be_bytes).collect();
        Table::SelfMarked.open(store).set(self_marked_row_name(&uuid, version), &row)?;
    }
    Ok(())
}
