//! Response types of the alert service, and the words in which lists name them. Those have no TLP:RED content.
//!
//! Times are POSIX seconds, and identifiers are hyphenated UUIDs.

use cresset_api::output::join_abridged;
use cresset_gateway::HubInfo;
use cresset_hub::publish::queued::QueuedRecipient;
use cresset_hub::text::title_with_exercise_marker;
use cresset_interop::alert::{Alert, AlertKind, Message, MessageKind, Severity, tlp_label};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::StatusTone;
use cresset_ui::text::{humanise_identifier, humanise_sector_name};
use serde::{Deserialize, Serialize};

/// Maximum number of entries in one list.
pub const LIMIT_MAX: usize = 10_000;

/// A hub of the roster. Both fields are empty if it has left the roster, or if policy withholds who sent something.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HubName {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
}

impl HubName {
    pub(crate) fn from_roster(local: &HubInfo, hub: &HubId) -> Self {
        let snapshot = local.membership();
        let entry = snapshot.roster.hub(hub);
        entry.map_or_default(|hub| Self { country: hub.country.to_string(), domain: hub.domain.clone() })
    }

    /// The name of the hub's country, for display.
    pub fn country_name(&self) -> String {
        if self.country.is_empty() {
            "Unnamed hub".to_owned()
        } else {
            cresset_ui::text::look_up_country_name(&self.country)
        }
    }
}

/// Selects the alerts or messages to list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AlertFilter {
    /// For alerts: only those without an all-clear, and only the newest of the sensor reports without a deadline. For messages:
    /// only other hubs' requests that this hub has not answered.
    pub open: bool,
    /// Only entries whose current version was stored here at or after this time.
    pub since: Option<u64>,
    /// Maximum number of entries: 100 by default, capped at [`LIMIT_MAX`].
    pub limit: usize,
}

impl Default for AlertFilter {
    fn default() -> Self {
        Self { open: false, since: None, limit: 100 }
    }
}

/// The current version of an alert, with its state at this hub.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertEntry {
    /// The alert's UUID.
    pub id: String,
    /// The version number, starting at 1.
    pub version: u64,
    /// The hub that sent it.
    pub from: HubName,
    /// Whether this hub sent the alert.
    pub own: bool,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Whether the alert is part of an exercise.
    pub exercise: bool,
    /// Whether it is an early warning for the CSIRTs network and EU-CyCLONe.
    pub early_warning: bool,
    pub cleared: bool,
    /// When this version was stored here.
    pub stored: u64,
    /// The deadline for acknowledgements.
    pub acknowledge_by: Option<u64>,
    /// When this hub acknowledged the alert, if another hub sent it.
    pub acknowledged: Option<u64>,
    /// Whether the alert is open and past its deadline without an acknowledgement from this hub or, if `own`, from some recipient.
    pub overdue: bool,
    /// The content. Lists omit TLP:RED content; [`AlertService::read_detail`](crate::AlertService::read_detail) returns it and logs the read.
    pub alert: Option<Alert>,
}

/// An alert with everything that refers to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertDetail {
    /// The alert, with its content.
    pub entry: AlertEntry,
    /// One entry per recipient, by country. Empty unless this hub sent the alert and the caller is in the hub's own organisation.
    pub receipts: Vec<AlertRecipientStatus>,
    /// Early warnings that forward the alert, oldest first.
    pub early_warnings: Vec<AlertEntry>,
    /// For an early warning from this hub, the channels that have accepted it.
    pub deliveries: Vec<EarlyWarningDelivery>,
    /// Requests, answers and false-positive reports about it, oldest first.
    pub messages: Vec<MessageEntry>,
}

/// The delivery and acknowledgement status of one recipient.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertRecipientStatus {
    pub hub: HubName,
    /// When the recipient stored the alert.
    pub received: Option<u64>,
    /// When a person at the recipient acknowledged the alert.
    pub acknowledged: Option<u64>,
    /// Whether the deadline has passed without an acknowledgement.
    pub overdue: bool,
    /// The recipient's published duty contacts. Empty unless overdue.
    pub contacts: Vec<DutyContact>,
}

/// A person or desk to call. This is personal data, shown only to the hub's own organisation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DutyContact {
    /// For example `duty-officer`.
    pub role: String,
    /// Name of the person or desk.
    pub name: String,
    /// Phone numbers in international format.
    pub phones: Vec<String>,
    /// Email addresses.
    pub emails: Vec<String>,
    /// For example `24/7`.
    pub hours: String,
}

/// An open alert that was not acknowledged in time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Escalation {
    /// The alert. Its `id` and `acknowledge_by` identify the escalation.
    pub entry: AlertEntry,
    /// The hubs whose acknowledgement is missing: the late recipients if this hub sent the alert, otherwise this hub itself.
    pub missing: Vec<AlertRecipientStatus>,
}

/// The result of sending an alert or message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AlertSendResult {
    /// The UUID of the alert or message.
    pub id: String,
    /// The version that was sent.
    pub version: u64,
    /// The receiving hubs.
    pub recipients: Vec<HubName>,
    /// Those of them that are not connected.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub queued: Vec<QueuedRecipient>,
    /// Its number in the inbox, whose id is `review-NUMBER`, if it waits for a second person. No hub has it then.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waiting: Option<u64>,
    /// Warnings for the sender, such as fields that policy withheld.
    pub warnings: Vec<String>,
}

/// A request for information, an answer or a false-positive report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageEntry {
    /// The message's UUID.
    pub id: String,
    pub kind: MessageKind,
    /// The hub that sent it.
    pub from: HubName,
    /// Whether this hub sent the message.
    pub own: bool,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// When it was stored here.
    pub stored: u64,
    /// The UUID of the object that the message is about, or of the request that it answers.
    pub about: Option<String>,
    /// The content. Lists omit TLP:RED content; [`AlertService::read_thread`](crate::AlertService::read_thread) returns it and logs the read.
    pub message: Option<Message>,
}

/// An early warning that is ready to be sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EarlyWarningDraft {
    pub warning: Alert,
    /// Seconds since the sender became aware of the incident.
    pub elapsed_s: u64,
    /// Hubs with the roster role `csirts-network` or `eu-cyclone` that policy allows to receive the warning.
    pub hubs: Vec<HubName>,
    /// Channels whose TLP ceiling allows the warning's label.
    pub channels: Vec<String>,
    /// Recipients that are left out, each with the reason.
    pub withheld: Vec<String>,
    /// Why the warning cannot be sent, and how to fix that.
    pub obstacle: Option<String>,
}

/// A notification channel that is configured for early warnings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlyWarningChannel {
    /// Its name in the configuration.
    pub name: String,
    /// The strictest TLP label that the channel may carry.
    pub ceiling: Tlp,
}

/// A successful delivery of an early warning to a channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EarlyWarningDelivery {
    /// The name of the channel.
    pub channel: String,
    /// The time of delivery.
    pub at: u64,
}

const EXCERPT_CHARS: usize = 140;

/// The name of a kind of alert, for display.
pub fn name_alert_kind(kind: AlertKind) -> String {
    match kind {
        AlertKind::LargeScale => "Large-scale incident".to_owned(),
        AlertKind::Sensor => "Sensor report".to_owned(),
        other => humanise_identifier(other),
    }
}

impl AlertEntry {
    /// The path of its page in the console.
    pub fn path(&self) -> String {
        format!("/alerts/{}", self.id)
    }

    /// `None` if the alert is unopened TLP:RED.
    pub fn severity(&self) -> Option<Severity> {
        self.alert.as_ref().map(|alert| alert.severity)
    }

    pub fn tone(&self) -> StatusTone {
        match self.severity() {
            Some(Severity::Critical | Severity::High) => StatusTone::Bad,
            Some(Severity::Medium) => StatusTone::Warn,
            Some(Severity::Low) | None => StatusTone::Idle,
        }
    }

    pub fn status_badge(&self) -> (StatusTone, &'static str) {
        match self {
            Self { cleared: true, .. } => (StatusTone::Idle, "All clear"),
            Self { overdue: true, .. } => (StatusTone::Bad, "Overdue"),
            Self { own: true, .. } => (StatusTone::Info, "Sent"),
            Self { acknowledged: Some(_), .. } => (StatusTone::Ok, "Acknowledged"),
            _ => (StatusTone::Warn, "Unacknowledged"),
        }
    }

    pub fn awaits_acknowledgement(&self) -> bool {
        !self.own && !self.cleared && self.acknowledged.is_none()
    }

    /// The title, or a placeholder if the alert is unopened TLP:RED or policy withheld the title.
    pub fn title_or_placeholder(&self) -> &str {
        match &self.alert {
            None => "TLP:RED alert",
            Some(alert) if alert.title.trim().is_empty() => "Alert with a withheld title",
            Some(alert) => &alert.title,
        }
    }

    /// Sender, kind and sectors.
    pub fn describe_origin(&self) -> String {
        let mut parts = vec![self.from.country_name()];
        if let Some(alert) = &self.alert {
            parts.push(name_alert_kind(alert.kind));
            parts.extend(
                (!alert.sectors.is_empty()).then(|| join_abridged(alert.sectors.iter().map(humanise_sector_name), 3)),
            );
        }
        parts.join(" · ")
    }
}

impl MessageEntry {
    /// The path of its thread in the console.
    pub fn path(&self) -> String {
        format!("/alerts/requests/{}", self.thread_id())
    }

    pub fn kind_name(&self) -> &'static str {
        match self.kind {
            MessageKind::Request => "Request",
            MessageKind::Answer => "Answer",
            MessageKind::FalsePositive => "False positive",
            MessageKind::Receipt => "Receipt",
            MessageKind::Acknowledgement => "Acknowledgement",
        }
    }

    /// The UUID under which its thread is shown: that of the request, for an answer.
    pub fn thread_id(&self) -> &str {
        let request = if self.kind == MessageKind::Answer { self.about.as_ref() } else { None };
        request.unwrap_or(&self.id)
    }

    /// The beginning of the text, or a placeholder if the message is unopened TLP:RED or policy withheld the text.
    pub fn excerpt_or_placeholder(&self) -> String {
        let text = match &self.message {
            None => "Open TLP:RED message (logged)".to_owned(),
            Some(message) if message.text.trim().is_empty() => "Message with a withheld text".to_owned(),
            Some(message) => match message.text.char_indices().nth(EXCERPT_CHARS) {
                Some((end, _)) => format!("{}…", message.text.get(..end).unwrap_or_default()),
                None => message.text.clone(),
            },
        };
        title_with_exercise_marker(&text, self.message.as_ref().is_some_and(|message| message.exercise))
    }
}
