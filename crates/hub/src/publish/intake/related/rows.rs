//! Stores review answers about marking definitions, and which objects have their own marking. Neither row holds content.

use std::collections::BTreeSet;

use cresset_interop::stix::graph;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::{Store, StoreError};

/// A reviewer's answer about a marking definition, by its UUID.
fn reviewed_marking_row_key(definition: &ObjectUuid) -> String {
    format!("stix/marking/{}", definition.hyphenated())
}

/// Key for the positions of objects whose own marking is identical to the label that the publisher added to others.
fn self_marked_positions_row_key(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("stix/self-marked/{}/{}", uuid.hyphenated(), version.0)
}

pub(super) fn load_reviewed_marking_tlp(store: &Store, definition: &ObjectUuid) -> Result<Option<Tlp>, StoreError> {
    let row = store.cursors.cursor(&reviewed_marking_row_key(definition))?;
    Ok(row.and_then(|row| Tlp::ALL.into_iter().find(|tlp| tlp.label().as_bytes() == row)))
}

pub(crate) fn set_reviewed_marking_tlp(
    store: &Store,
    definition: &ObjectUuid,
    tlp: Option<Tlp>,
) -> Result<(), StoreError> {
    store
        .cursors
        .change_cursors([(reviewed_marking_row_key(definition), tlp.map(|tlp| tlp.label().as_bytes().to_vec()))])
}

pub(super) fn load_self_marked_positions(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<BTreeSet<u32>, StoreError> {
    let row = store.cursors.cursor(&self_marked_positions_row_key(uuid, version))?.unwrap_or_default();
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
        store.cursors.set_cursor(&self_marked_positions_row_key(&uuid, version), &row)?;
    }
    Ok(())
}
