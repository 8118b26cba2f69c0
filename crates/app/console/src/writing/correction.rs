//! Loads one of this hub's events as the base of its next version.

use cresset_alerts::cases::{HUBS_TAG_PREFIX, format_hubs_tag, is_case};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::text::format_utc_time;
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_ui::{FormFields, PageError};
use serde_json::Value;

use super::event::{BLOCKING, EventHeader, list_tag_names};
use crate::cases::can_editor_create_next_version;

pub(super) struct StoredEvent {
    pub(super) event: Value,
    pub(super) version: u64,
    tlp: Tlp,
    pub(super) is_case: bool,
    /// The options of its last release, which the document does not state.
    pub(super) query: PublishQuery,
}

impl StoredEvent {
    /// Loads an event of this hub, with the recipients of its last release.
    ///
    /// Fails unless the reader sees all of the event. Reading TLP:RED is logged.
    pub(super) fn load(context: &GatewayContext, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Self, PageError> {
        let object = reader.with_red().get(id)?.ok_or_else(PageError::not_found)?;
        let version = object.handle().object.version;

        // The editor starts from the publisher's own copy, which must be the version that the reader was allowed to see.
        let Some((local_version, Some(view))) = context.publisher.open_local_version(id)? else {
            return Err(not_correctable_error());
        };
        if !can_editor_create_next_version(&context.hub, &object) || local_version != version {
            return Err(not_correctable_error());
        }
        let marking = view.units().first().ok_or_else(not_correctable_error)?.marking.clone();

        let document = context.access.formats().rebuild(&view).map_err(ServiceError::internal)?;
        let mut document: Value = serde_json::from_slice(&document).map_err(ServiceError::internal)?;
        let event = document.get_mut("Event").map(Value::take).unwrap_or(document);

        let query = restore_publish_query(context, id, &marking)?;
        Ok(Self { event, version: version.0, tlp: marking.tlp, is_case: is_case(id), query })
    }

    /// Fills the editor's form. The hubs of a case are shown as choices instead of as a tag.
    pub(super) fn prefill_form(&self, form: FormFields) -> FormFields {
        let mut tags = list_tag_names(&self.event);
        tags.retain(|tag| !(self.is_case && tag.starts_with(HUBS_TAG_PREFIX)));

        // A PAP that the editor asks for is shown as its answer, which would otherwise be unable to replace the tag.
        let answer =
            BLOCKING.iter().rev().map(|(tag, _)| *tag).find(|pap| tags.iter().any(|tag| tag.eq_ignore_ascii_case(pap)));
        let answer = answer.filter(|_| !self.is_case).unwrap_or_default();
        tags.retain(|tag| !tag.eq_ignore_ascii_case(answer));
        let form = form.with_value("blocking", answer);

        let hubs = self.query.to.iter().flat_map(|list| list.split_terminator(','));
        let form =
            hubs.fold(form, |form, hub| form.with_value("to", hub)).with_value("version", self.version.to_string());
        EventHeader::prefill_form(form, &self.event, tags, self.tlp)
    }

    /// Addresses a case to the form's hubs, and returns the tag that keeps it among them.
    pub(super) fn set_recipients_and_build_tag(&mut self, hub: &HubInfo, form: &mut FormFields) -> String {
        let domains = form.get_all("to");
        if domains.is_empty() {
            form.add_error("to", "Name at least one other hub.");
        }
        let snapshot = hub.membership();
        let named = snapshot.roster.hubs().iter().filter(|other| domains.contains(&other.domain));
        self.query.to = Some(domains.join(","));
        format_hubs_tag(&named.map(|other| other.id).chain([hub.id()]).collect())
    }
}

/// Restores the options of an event's last publish, because the document does not say to whom it was released.
fn restore_publish_query(
    context: &GatewayContext,
    id: &ObjectUuid,
    marking: &Marking,
) -> Result<PublishQuery, PageError> {
    let addressing = context.publisher.load_last_parameters(id)?.addressing;
    let snapshot = context.hub.membership();
    let hubs = addressing.to.iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone()));

    Ok(PublishQuery {
        to: Some(Vec::from_iter(hubs).join(",")),
        group: Some(Vec::from_iter(addressing.groups.iter().map(ToString::to_string)).join(",")),
        only: addressing.only,
        destroy_by: marking.destroy_by.map(|limit| format_utc_time(limit.0)),
        matchable: marking.purposes.contains(MATCHABLE_PURPOSE),
        ..PublishQuery::default()
    })
}

fn not_correctable_error() -> PageError {
    PageError::bad_request("This object cannot be corrected here.")
        .with_hint("The editor takes this hub's own MISP events, if you may see all of them. Release a corrected file.")
}
