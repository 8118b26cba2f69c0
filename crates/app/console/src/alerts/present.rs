//! Formats alerts and messages for display in lists.

pub(crate) use cresset_alerts::name_alert_kind as kind_name;
use cresset_alerts::{AlertEntry, MessageEntry, MessageKind, Severity};
use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_matching::LocalMatches;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_ui::{EuropeMap, StatusTone};

pub(crate) trait ShowAlert {
    fn path(&self) -> String;
    /// The title, or a placeholder if the alert is unopened TLP:RED or policy withheld the title.
    fn title(&self) -> &str;
    fn severity(&self) -> Option<Severity>;
    fn tone(&self) -> StatusTone;
    /// Sender, kind and sectors.
    fn format_summary(&self) -> String;
    fn status_badge(&self) -> (StatusTone, &'static str);
    fn awaits_acknowledgement(&self) -> bool;
}

impl ShowAlert for AlertEntry {
    fn path(&self) -> String {
        format!("/alerts/{}", self.id)
    }

    fn title(&self) -> &str {
        self.title_or_placeholder()
    }

    fn severity(&self) -> Option<Severity> {
        self.alert.as_ref().map(|alert| alert.severity)
    }

    fn tone(&self) -> StatusTone {
        match self.severity() {
            Some(Severity::Critical | Severity::High) => StatusTone::Bad,
            Some(Severity::Medium) => StatusTone::Warn,
            Some(Severity::Low) | None => StatusTone::Idle,
        }
    }

    fn format_summary(&self) -> String {
        self.describe_origin()
    }

    fn status_badge(&self) -> (StatusTone, &'static str) {
        match self {
            Self { cleared: true, .. } => (StatusTone::Idle, "All clear"),
            Self { overdue: true, .. } => (StatusTone::Bad, "Overdue"),
            Self { own: true, .. } => (StatusTone::Info, "Sent"),
            Self { acknowledged: Some(_), .. } => (StatusTone::Ok, "Acknowledged"),
            _ => (StatusTone::Warn, "Unacknowledged"),
        }
    }

    fn awaits_acknowledgement(&self) -> bool {
        !self.own && !self.cleared && self.acknowledged.is_none()
    }
}

pub(crate) trait ShowMessage {
    fn path(&self) -> String;
    fn kind_name(&self) -> &'static str;
    fn format_excerpt(&self) -> String;
}

impl ShowMessage for MessageEntry {
    fn path(&self) -> String {
        format!("/alerts/requests/{}", self.thread_id())
    }

    fn kind_name(&self) -> &'static str {
        match self.kind {
            MessageKind::Request => "Request",
            MessageKind::Answer => "Answer",
            MessageKind::FalsePositive => "False positive",
            MessageKind::Receipt => "Receipt",
            MessageKind::Acknowledgement => "Acknowledgement",
        }
    }

    fn format_excerpt(&self) -> String {
        self.excerpt_or_placeholder()
    }
}

/// Returns the URL path and title of a referenced object; `None` if it is absent or hidden. Never reads a TLP:RED title.
pub(crate) fn find_object_path_and_title(
    reader: &Reader<'_>,
    id: &str,
) -> Result<Option<(String, String)>, StoreError> {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
    let Some(handle) = reader.current_handle(&uuid)? else { return Ok(None) };
    let Some(grant) = reader.with_red().resolve_visibility(&handle)?.grant() else { return Ok(None) };
    let section = if handle.media_type() == Some(ALERT_MEDIA_TYPE) { "alerts" } else { "objects" };
    let is_red = grant.strictest_tlp() == Tlp::Red;
    let title = if is_red {
        None
    } else {
        reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| !title.is_empty())
    };
    Ok(Some((format!("/{section}/{id}"), title.unwrap_or(id).to_owned())))
}

/// After private matching, another hub may send a request that discloses the matched value. Finds this hub's objects that contain
/// that value; `None` for any other message.
pub(crate) fn find_objects_with_disclosed_value(
    context: &GatewayContext,
    reader: &Reader<'_>,
    message: &MessageEntry,
) -> Result<Option<LocalMatches>, ServiceError> {
    let Some(Ok(uuid)) = message.about.as_deref().map(ObjectUuid::parse_hyphenated) else { return Ok(None) };
    cresset_matching::find_local_matches(&context.access, context.hub.id(), reader, &uuid)
}

/// Draws a sensor's reported geometry. Returns `false` if there is none or it is outside the map.
pub(crate) fn draw_sensor_geometry(map: &mut EuropeMap, entry: &AlertEntry) -> bool {
    let sensor = entry.alert.as_ref().and_then(|alert| alert.sensor.as_ref());
    let Some(geometry) = sensor.and_then(|sensor| sensor.geometry.as_ref()) else { return false };
    let (tone, prefix) = if entry.exercise { (StatusTone::Info, "Exercise: ") } else { (entry.tone(), "") };
    map.draw_geometry(geometry, tone, &format!("{prefix}{}", entry.title()))
}
