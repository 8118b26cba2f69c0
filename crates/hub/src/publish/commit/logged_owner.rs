//! Names the organisation that owns a version in the audit part of its RELEASE, from which a restored hub gets it back. The name is
//! masked, because auditors read that part.

use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use minicbor::Decode;

use crate::catalog::ownership::{Claimant, Owner};
use crate::publish::{PlannedPublish, Publisher};

const EXTENSION_KEY: u32 = 1009;

/// Adds the owner to an encoded decision table, if it is an organisation. Extensions must be added in the order of their keys.
pub(in crate::publish) fn append_owner_to_table(
    service: &Publisher,
    planned: &PlannedPublish,
    table: &mut Vec<u8>,
) -> Result<(), StoreError> {
    let Some(organisation) = find_owning_organisation(service, planned)? else { return Ok(()) };
    let masked = mask_organisation(service, &planned.plan.object, planned.plan.version, organisation);
    let entry = [codec::encode(&EXTENSION_KEY), codec::encode(&masked)].concat();
    if table.len() + entry.len() > RELEASE_AUDIT_BYTES_MAX {
        return Ok(());
    }

    // The table has fewer than 23 entries, so its first byte holds their number.
    if let Some(head) = table.first_mut() {
        *head += 1;
        table.extend(entry);
    }
    Ok(())
}

/// Registers the owner that the table of a release names, if any.
pub(in crate::publish) fn restore_owner_from_table(
    service: &Publisher,
    release: &ObjectRef,
    table: &[u8],
) -> Result<(), StoreError> {
    #[derive(Decode)]
    #[cbor(map)]
    struct Extensions {
        #[n(1009)]
        owner: Option<ObjectUuid>,
    }

    let Ok(Extensions { owner: Some(masked) }) = minicbor::decode::<Extensions>(table) else { return Ok(()) };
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
