//! One pass over the records of all objects, in bounded memory.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Store, StoreError};

const RECORDS_PER_READ: usize = 4_096;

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
