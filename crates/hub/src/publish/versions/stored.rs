//! Turns a stored local version back into the object that was published.

use cresset_interop::fields;
use cresset_policy::ReleaseAudit;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::view::VerifiedView;

use crate::publish::Publisher;

/// Rebuilds the object of a local version, with its original markings. `None` unless the view is complete.
pub(crate) fn rebuild_stored_object(
    service: &Publisher,
    view: &VerifiedView,
    table: &ReleaseAudit,
) -> Option<CtiObject> {
    let share = view.share();
    let schema = service.catalog.formats.schema(&share.media_type);
    Some(CtiObject {
        uuid: share.uuid,
        version: share.version,
        media_type: share.media_type.clone(),
        kind: table.situation.object.kind,
        source: fields::of_object(schema, view.units(), FieldRoles::CREATOR_ID),
        marking: view.units().first()?.marking.clone(),
        units: view.units().clone(),
        native_digest: *view.native_digest()?,
    })
}
