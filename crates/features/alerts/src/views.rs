//! What the service returns. Times are POSIX seconds, and identifiers hyphenated UUIDs.

use cresset_interop::alert::{Alert, Message, MessageKind, tlp_label};
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

/// Entries of one list.
pub const LIMIT_MAX: usize = 10_000;

/// A hub of the roster. Both fields are empty if it has left the roster, or if policy withholds who sent something.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct HubName {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
}

impl HubName {
    /// The name of the hub's country, for display.
    pub fn country_name(&self) -> String {
        if self.country.is_empty() { "Unnamed hub".to_owned() } else { cresset_ui::text::country(&self.country) }
    }
}

/// Which alerts a list holds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Filter {
    /// Only alerts without an all-clear, and of sensor reports without a deadline only the newest; of messages, only other hubs' requests that this hub has not answered.
    pub open: bool,
    /// Only those whose current version was stored here at or after this time.
    pub since: Option<u64>,
    /// How many at most: 100 by default, and never more than [`LIMIT_MAX`].
    pub limit: usize,
}

impl Default for Filter {
    fn default() -> Self {
        Self { open: false, since: None, limit: 100 }
    }
}

/// The current version of an alert, with its state at this hub.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertEntry {
    /// The alert.
    pub id: String,
    /// 1 for a new alert.
    pub version: u64,
    /// The hub that sent it.
    pub from: HubName,
    /// Whether that is this hub.
    pub own: bool,
    /// Its label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Part of an exercise.
    pub exercise: bool,
    /// Whether it is an early warning for the CSIRTs network and EU-CyCLONe.
    pub early_warning: bool,
    /// Whether the all-clear was given.
    pub cleared: bool,
    /// When this version was stored here.
    pub stored: u64,
    /// The deadline for acknowledgements.
    pub acknowledge_by: Option<u64>,
    /// Of another hub's alert: when this hub acknowledged it.
    pub acknowledged: Option<u64>,
    /// Whether it is open and past its deadline without this hub's acknowledgement; if own, without some recipient's.
    pub overdue: bool,
    /// Its content. Lists leave out TLP:RED content, which [`Alerts::show`](crate::Alerts::show) opens into the reading log.
    pub alert: Option<Alert>,
}

/// An alert with everything that refers to it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct AlertDetail {
    /// The alert, with its content.
    pub entry: AlertEntry,
    /// Of an own alert: one for each hub that it went to, by country. Empty for a caller outside the own organisation.
    pub receipts: Vec<Receipt>,
    /// Early warnings that pass it on, oldest first.
    pub early_warnings: Vec<AlertEntry>,
    /// Of an own early warning: the configured addresses that have accepted it.
    pub deliveries: Vec<Delivery>,
    /// Requests, answers and false-positive reports about it, oldest first.
    pub messages: Vec<MessageEntry>,
}

/// What one recipient has done with an alert.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The recipient.
    pub hub: HubName,
    /// When it stored the alert.
    pub received: Option<u64>,
    /// When somebody there acknowledged it.
    pub acknowledged: Option<u64>,
    /// Whether the deadline has passed without that.
    pub overdue: bool,
    /// If overdue: whom to call there, as far as the hub has stated it.
    pub contacts: Vec<DutyContact>,
}

/// A person or desk to call. Personal data: for the own organisation only.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DutyContact {
    /// For example `duty-officer`.
    pub role: String,
    /// Name of the person or desk.
    pub name: String,
    /// International numbers.
    pub phones: Vec<String>,
    /// Addresses.
    pub emails: Vec<String>,
    /// For example `24/7`.
    pub hours: String,
}

/// An open alert that was not acknowledged in time.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Escalation {
    /// The alert. Its `id` and `acknowledge_by` identify the escalation.
    pub entry: AlertEntry,
    /// The hubs that have not acknowledged it, with their contacts: the recipients of an own alert, otherwise this hub.
    pub missing: Vec<Receipt>,
}

/// What was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    /// The alert or message.
    pub id: String,
    /// Its version.
    pub version: u64,
    /// The hubs that get it.
    pub recipients: Vec<HubName>,
    /// What policy held back from them, and other things that the sender should know.
    pub warnings: Vec<String>,
}

/// A request for information, an answer or a false-positive report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageEntry {
    /// The message.
    pub id: String,
    /// What it says.
    pub kind: MessageKind,
    /// The hub that sent it.
    pub from: HubName,
    /// Whether that is this hub.
    pub own: bool,
    /// Its label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// When it was stored here.
    pub stored: u64,
    /// The object that it is about; of an answer, the request.
    pub about: Option<String>,
    /// Its content. Lists leave out TLP:RED content, which [`Alerts::thread`](crate::Alerts::thread) opens into the reading log.
    pub message: Option<Message>,
}

/// An early warning that is ready to be sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EarlyWarningDraft {
    /// The warning.
    pub warning: Alert,
    /// Seconds since the time of awareness.
    pub elapsed_s: u64,
    /// Hubs with the roster role `csirts-network` or `eu-cyclone` that policy lets have it.
    pub hubs: Vec<HubName>,
    /// Configured addresses whose ceiling allows its label.
    pub channels: Vec<String>,
    /// Recipients that are left out, each with the reason.
    pub withheld: Vec<String>,
    /// Why it cannot be sent, with the remedy.
    pub obstacle: Option<String>,
}

/// A configured address for early warnings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Channel {
    /// Its name in the configuration.
    pub name: String,
    /// The strictest content that it may carry.
    pub ceiling: Tlp,
}

/// An early warning was accepted at a configured address.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    /// The name of the channel.
    pub channel: String,
    /// When.
    pub at: u64,
}
