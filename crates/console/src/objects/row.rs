//! An object as a row of a list.

use cresset_gateway::HubInfo;
use cresset_hub::access::{Grant, Listed, ObjectHandle, Reader};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::units::UNTITLED;
use crate::frame::PageError;
use crate::ui::text::country;

/// The title of an object that is TLP:RED as a whole.
pub(super) const CLOSED: &str = "Opens on request";

pub(super) struct ObjectRow {
    pub(super) uuid: String,
    pub(super) title: String,
    /// The strictest of what the reader may see.
    pub(super) tlp: Tlp,
    pub(super) origin: String,
    pub(super) stored: UnixSeconds,
}

impl ObjectRow {
    /// It reads no TLP:RED.
    pub(super) fn new(reader: &Reader<'_>, hub: &HubInfo, listed: &Listed) -> Result<Self, StoreError> {
        let (Listed { handle, grant }, quiet) = (listed, reader.without_red());
        let title = match quiet.visibility(handle)?.grant() {
            Some(open) => {
                quiet.describe(handle, &open)?.title.filter(|it| !it.is_empty()).unwrap_or(UNTITLED).to_owned()
            }
            None => CLOSED.to_owned(),
        };
        let (uuid, origin) = (handle.object.uuid.hyphenated(), origin(hub, handle, grant));
        Ok(Self { uuid, title, tlp: grant.strictest_tlp(), origin, stored: handle.stored })
    }
}

/// The UUID in a path. One that is invalid names nothing.
pub(super) fn object_id(text: &str) -> Result<ObjectUuid, PageError> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| PageError::not_found())
}

/// The country of the hub that published an object, unless policy withholds it.
pub(super) fn origin(hub: &HubInfo, handle: &ObjectHandle, grant: &Grant) -> String {
    let snapshot = hub.membership();
    let origin = snapshot.roster.hub(&handle.origin).filter(|_| !grant.is_anonymous());
    origin.map_or_else(|| "Not named".to_owned(), |origin| country(origin.country))
}
