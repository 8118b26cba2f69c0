//! Names a version's owner and inputs in the audit part of its RELEASE, from which a restored hub gets them back.
//!
//! The owner is masked, because auditors read that part. The views do not suffice for the inputs: they name only those that all their
//! recipients have.

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::object::publish_share::ParentRef;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use minicbor::Decode;

use crate::catalog::lineage::LineageSource;
use crate::catalog::ownership::{Claimant, Owner};
use crate::publish::{PlannedPublish, Publisher};

const OWNER_KEY: u32 = 1009;
const INPUTS_KEY: u32 = 1010;
/// Above the size of an encoded [`ParentRef`], and that of the key with the head of the list.
const ITEM_BYTES_MAX: usize = 72;

#[derive(Decode)]
#[cbor(map)]
struct Extensions {
    #[n(1009)]
    owner: Option<ObjectUuid>,
    #[n(1010)]
    inputs: Option<Vec<ParentRef>>,
}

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

    append_entry(table, [codec::encode(&INPUTS_KEY), codec::encode(&leaves)].concat());
    Ok(())
}

/// Appends to a CBOR map. It has fewer than 23 entries, so its first byte holds their number.
fn append_entry(table: &mut Vec<u8>, entry: Vec<u8>) {
    if let Some(head) = table.first_mut() {
        *head += 1;
        table.extend(entry);
    }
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
    minicbor::decode::<Extensions>(table).ok()?.inputs
}

/// Adds the owner to an encoded decision table, if it is an organisation. Extensions must be added in the order of their keys.
pub(in crate::publish) fn append_owner_to_table(
    service: &Publisher,
    planned: &PlannedPublish,
    table: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let Some(organisation) = find_owning_organisation(service, planned)? else { return Ok(()) };
    let masked = mask_organisation(service, &planned.plan.object, planned.plan.version, organisation);
    let entry = [codec::encode(&OWNER_KEY), codec::encode(&masked)].concat();
    if table.len() + entry.len() <= RELEASE_AUDIT_BYTES_MAX {
        append_entry(table, entry);
    }
    Ok(())
}

/// Registers the owner that the table of a release names, if any.
pub(in crate::publish) fn restore_owner_from_table(
    service: &Publisher,
    release: &ObjectRef,
    table: &[u8],
) -> Result<(), StoreError> {
    let Ok(Extensions { owner: Some(masked), .. }) = minicbor::decode::<Extensions>(table) else { return Ok(()) };
    let organisation = mask_organisation(service, &release.uuid, release.version, masked);
    service.catalog.set_or_clear_claimant(&release.uuid, Some(Claimant { organisation, version: None }))
}

/// The organisation that owns the object once this version is stored. The claim of a cancelled publish does not count.
fn find_owning_organisation(service: &Publisher, planned: &PlannedPublish) -> Result<Option<ObjectUuid>, StoreError> {
    if planned.foreign.is_some() {
        return Ok(None);
    }

    let object = &planned.plan.object;
    let Some(Claimant { organisation, version }) = service.catalog.load_claimant(object)? else { return Ok(None) };
    let is_owner = version.is_none_or(|claimed| claimed == planned.plan.version)
        || service.catalog.find_owner(object)? == Some(Owner::Organisation(organisation));
    Ok(is_owner.then_some(organisation))
}

/// Masks or unmasks an organisation with a secret pad that differs for each version.
fn mask_organisation(
    service: &Publisher,
    object: &ObjectUuid,
    version: ObjectVersion,
    organisation: ObjectUuid,
) -> ObjectUuid {
    let input = [object.0.as_slice(), version.0.to_be_bytes().as_slice()].concat();
    let high = service.suppressions.key.digest("owner-mask/0", &input);
    let low = service.suppressions.key.digest("owner-mask/1", &input);

    let pad = (u128::from(high) << 64) | u128::from(low);
    ObjectUuid((u128::from_be_bytes(organisation.0) ^ pad).to_be_bytes())
}
