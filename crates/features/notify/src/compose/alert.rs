//! Notices about alerts.

use cresset_alerts::{Alert, AlertEntry, AlertRecipientStatus, DutyContact, Escalation, HubName};
use cresset_hub::text::time;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, inert};

/// Duty contacts are personal data, intended only for the hub's own organisation.
const CONTACTS_TLP: Tlp = Tlp::Amber;

/// An alert or early warning, its update or its all-clear.
pub(super) fn arrived(config: &ChannelConfig, hub: &str, entry: &AlertEntry) -> Notice {
    let topic = if config.is_outside() { NotificationTopic::EarlyWarning } else { NotificationTopic::Alerts };
    let what = match (entry.cleared, entry.version > 1, entry.early_warning) {
        (true, ..) => "All-clear",
        (false, true, _) => "Update",
        (false, false, true) => "Early warning",
        (false, false, false) => "Alert",
    };
    let mut notice = about(hub, topic, entry, what);
    match content(config, entry) {
        Some(alert) => {
            notice.heading = format!("{what} from {}, severity {}", country(&entry.from), alert.severity);
            describe(&mut notice, alert);
            notice.content = json!({ "from": entry.from, "alert": alert });
        }
        None => notice.withhold(),
    }
    let id = &entry.id;
    if config.is_outside() {
        notice.say(format!("For details, contact the duty officer of {hub} and quote {id}."));
    } else {
        let is_settled = entry.own || entry.cleared || entry.acknowledged.is_some();
        let ack = if is_settled { String::new() } else { format!("\nAcknowledge it with: cresset alert ack {id}") };
        notice.say(format!("Read it in the console, or with: cresset alert show {id}{ack}"));
    }
    notice
}

/// An alert that was not acknowledged in time, and whom to call.
pub(super) fn overdue(config: &ChannelConfig, hub: &str, escalation: &Escalation) -> Notice {
    let Escalation { entry, missing } = escalation;
    let mut notice = about(hub, NotificationTopic::Overdue, entry, "Alert not acknowledged in time");
    match content(config, entry) {
        Some(alert) => {
            let shows_contacts = CONTACTS_TLP <= config.ceiling;
            if shows_contacts && missing.iter().any(|receipt| !receipt.contacts.is_empty()) {
                notice.tlp = notice.tlp.max(CONTACTS_TLP);
            }
            notice.set_title(&alert.title);
            notice.fact("From", country(&entry.from));
            notice.fact("Due", &entry.acknowledge_by.map(time).unwrap_or_default());
            notice.say("No acknowledgement from:");
            let line = |receipt: &AlertRecipientStatus| {
                let state = if receipt.received.is_some() || !entry.own { "" } else { ", no receipt yet" };
                let contacts = receipt.contacts.iter().filter(|_| shows_contacts);
                let contacts: String = contacts.map(|one| format!("\n    {}", contact(one))).collect();
                format!("{} {}{state}{contacts}", receipt.hub.country, receipt.hub.domain)
            };
            notice.list(&missing.iter().map(line).collect::<Vec<_>>());
            let hubs: Vec<_> = missing.iter().map(|receipt| &receipt.hub).collect();
            notice.content = json!({ "from": entry.from, "alert": alert, "missing": hubs });
        }
        None => notice.withhold(),
    }
    notice.say(match entry.own {
        true => format!("Receipts and duty contacts: cresset alert show {}", entry.id),
        false => format!("Acknowledge it with: cresset alert ack {}", entry.id),
    });
    notice
}

/// Returns a placeholder if policy hides the sender.
pub(super) fn country(hub: &HubName) -> &str {
    if hub.country.is_empty() { "an unnamed hub" } else { &hub.country }
}

fn about(hub: &str, topic: NotificationTopic, entry: &AlertEntry, heading: &str) -> Notice {
    let mut notice = Notice::new(hub, topic, entry.tlp, heading);
    (notice.id, notice.is_exercise) = (Some(entry.id.clone()), entry.exercise);
    notice
}

fn content<'a>(config: &ChannelConfig, entry: &'a AlertEntry) -> Option<&'a Alert> {
    entry.alert.as_ref().filter(|alert| entry.tlp.max(alert.tlp) <= config.ceiling)
}

fn describe(notice: &mut Notice, alert: &Alert) {
    notice.set_title(&alert.title);
    notice.fact("Kind", alert.kind.name());
    notice.fact("Sectors", &alert.sectors.join(", "));
    notice.fact("Countries", &alert.countries.join(", "));
    notice.fact("Aware since", &alert.aware_at.map(time).unwrap_or_default());
    notice.fact("Acknowledge by", &alert.acknowledge_by.filter(|_| !alert.cleared).map(time).unwrap_or_default());
    if let Some(sensor) = &alert.sensor {
        notice.fact("Sensor", &sensor.kind);
        notice.fact("Asset", &sensor.asset);
        if let Some((longitude, latitude)) = sensor.geometry.as_ref().and_then(|geometry| geometry.centre()) {
            notice.fact("Position", &format!("latitude {latitude:.4}, longitude {longitude:.4}"));
        }
    }
    notice.fact("Related", &alert.related.join(", "));
    notice.quote(&alert.note);
    notice.quote(&alert.description);
}

fn contact(contact: &DutyContact) -> String {
    let DutyContact { role, name, phones, emails, hours } = contact;
    let ways: Vec<&str> = phones.iter().chain(emails).map(String::as_str).collect();
    inert(&format!("{role}: {name} ({hours}), {}", ways.join(", ")))
}
