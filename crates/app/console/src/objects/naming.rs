//! Looks up an object's title and origin for display.

use cresset_gateway::HubInfo;
use cresset_hub::access::{ObjectHandle, ReadGrant, Reader};
use cresset_hub::text::title_with_exercise_marker;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::text::look_up_country_name;

use super::units::UNTITLED;

/// The placeholder title of an object that is entirely TLP:RED.
pub(super) const CLOSED: &str = "Opens on request";

/// The newest version of an object, withdrawn or not, with its title and TLP.
pub(super) struct TitledObject {
    pub(super) handle: ObjectHandle,
    pub(super) title: String,
    pub(super) tlp: Tlp,
}

impl TitledObject {
    /// Returns `None` if the object is absent, hidden or destroyed. Never reads TLP:RED content.
    pub(super) fn new(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<Self>, StoreError> {
        let Some(handle) = reader.list_version_handles(id)?.pop() else { return Ok(None) };
        let Some(grant) = reader.decide_grant_uncached(&handle)? else { return Ok(None) };
        let tlp = grant.strictest_tlp();
        let reader_without_red = reader.without_red_or_authorship();
        let title_grant =
            if tlp == Tlp::Red { reader_without_red.decide_grant_uncached(&handle)? } else { Some(grant) };
        let title = match &title_grant {
            Some(title_grant) => reader_without_red
                .describe_and_log_red_read(&handle, title_grant)?
                .title
                .filter(|title| !title.is_empty())
                .unwrap_or(UNTITLED),
            None if handle.is_withdrawn => "TLP:RED object",
            None => CLOSED,
        };
        let title = title_with_exercise_marker(title, title_grant.as_ref().is_some_and(ReadGrant::shows_exercise));
        Ok(Some(Self { title, handle, tlp }))
    }
}

/// The country of the hub that published an object, unless policy withholds it.
pub(super) fn format_origin(hub: &HubInfo, handle: &ObjectHandle, grant: &ReadGrant) -> String {
    let snapshot = hub.membership();
    match snapshot.roster.hub(&handle.origin) {
        Some(origin) if !grant.is_anonymous() => look_up_country_name(origin.country),
        _ => "Not named".to_owned(),
    }
}
