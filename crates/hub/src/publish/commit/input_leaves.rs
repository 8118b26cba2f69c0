//! Names the inputs of a derived version in the audit part of its RELEASE, from which a restored hub gets them back. The views do not
//! suffice for that: they name only inputs that all their recipients have.

use cresset_protocol::codec;
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::object::publish_share::ParentRef;
use cresset_provenance::StoreError;
use minicbor::Decode;

use crate::catalog::lineage::LineageSource;
use crate::publish::{PlannedPublish, Publisher};

const EXTENSION_KEY: u32 = 1010;
/// Above the size of an encoded [`ParentRef`], and that of the key with the head of the list.
const ITEM_BYTES_MAX: usize = 72;

/// Adds the leaves of a plan's inputs to its encoded decision table, as far as they fit. This extension must be the last.
pub(in crate::publish) fn append_inputs_to_table(
    service: &Publisher,
    planned: &PlannedPublish,
    table: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let Some(sources) = planned.derivation.sources() else { return Ok(()) };
    let leaves_max = RELEASE_AUDIT_BYTES_MAX.saturating_sub(table.len() + ITEM_BYTES_MAX) / ITEM_BYTES_MAX;
    if leaves_max == 0 {
        return Ok(());
    }

    let mut leaves = Vec::new();
    for source in sources.iter().take(leaves_max) {
        leaves.extend(find_input_leaf(service, source)?);
    }

    // Append one entry to the CBOR map. It has fewer than 23 entries, so its first byte holds their number.
    if let Some(head) = table.first_mut() {
        *head += 1;
        table.extend(codec::encode(&EXTENSION_KEY));
        table.extend(codec::encode(&leaves));
    }
    Ok(())
}

/// The log leaf through which this hub has an input.
fn find_input_leaf(service: &Publisher, source: &LineageSource) -> Result<Option<ParentRef>, StoreError> {
    let copies = service.store.version_records(&source.uuid, source.version)?;
    let Some(copy) = copies.iter().find(|copy| copy.origin == source.origin) else { return Ok(None) };

    match service.store.logs.entry(&copy.object.log, copy.object.index) {
        Ok(entry) => Ok(Some(ParentRef { log: copy.object.log, leaf: entry.leaf.hash() })),
        // A damaged mirror must not stop a publish.
        Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads what [`append_inputs_to_table`] added. `None` if the version is not derived, or was published by a release up to 0.4.0.
pub(in crate::publish) fn read_inputs_from_table(table: &[u8]) -> Option<Vec<ParentRef>> {
    #[derive(Decode)]
    #[cbor(map)]
    struct Extensions {
        #[n(1010)]
        inputs: Option<Vec<ParentRef>>,
    }

    minicbor::decode::<Extensions>(table).ok()?.inputs
}
