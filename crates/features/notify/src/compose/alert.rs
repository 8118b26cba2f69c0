//! Notices about alerts.

use cresset_alerts::{Alert, AlertEntry, AlertRecipientStatus, DutyContact, Escalation, HubName};
use cresset_hub::text::time;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, inert};

/// Duty contacts are personal data, intended only for the hub's own organisation.
const CONTACTS_TLP: Tlp = Tlp::Amber;

/// Composes the notice for an alert or early warning, its update or its all-clear.
pub(super) fn arrived(config: &ChannelConfig, hub: &str, entry: &AlertEntry) -> Notice {
    let topic = if config.is_outside() { NotificationTopic::EarlyWarning } else { NotificationTopic::Alerts };
    let kind = if entry.cleared {
        "All-clear"
    } else if entry.version > 1 {
        "Update"
    } else if entry.early_warning {
        "Early warning"
    } else {
        "Alert"
    };

    // Above the channel's TLP ceiling, the notice only says that something has arrived.
    let mut notice = about(hub, topic, entry, kind);
    match content(config, entry) {
        Some(alert) => {
            notice.heading = format!("{kind} from {}, severity {}", country(&entry.from), alert.severity);
            describe(&mut notice, alert);
            notice.content = json!({ "from": entry.from, "alert": alert });
        }
        None => notice.withhold(),
    }

    // Recipients outside the organisation have no access to the console.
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

/// Composes the notice for an alert that was not acknowledged in time, with whom to call.
pub(super) fn overdue(config: &ChannelConfig, hub: &str, escalation: &Escalation) -> Notice {
    let Escalation { entry, missing } = escalation;
    let mut notice = about(hub, NotificationTopic::Overdue, entry, "Alert not acknowledged in time");

    match content(config, entry) {
        Some(alert) => {
            // Duty contacts are personal data: the channel must be fit for them, and they raise the notice's TLP.
            let shows_contacts = CONTACTS_TLP <= config.ceiling;
            if shows_contacts && missing.iter().any(|receipt| !receipt.contacts.is_empty()) {
                notice.tlp = notice.tlp.max(CONTACTS_TLP);
            }

            notice.set_title(&alert.title);
            notice.fact("From", country(&entry.from));
            notice.fact("Due", &entry.acknowledge_by.map(time).unwrap_or_default());
            notice.say("No acknowledgement from:");
            let lines: Vec<_> = missing.iter().map(|receipt| format_missing_hub(config, entry, receipt)).collect();
            notice.list(&lines);

            let hubs: Vec<_> = missing.iter().map(|receipt| &receipt.hub).collect();
            notice.content = json!({ "from": entry.from, "alert": alert, "missing": hubs });
        }
        None => notice.withhold(),
    }

    if entry.own {
        notice.say(format!("Receipts and duty contacts: cresset alert show {}", entry.id));
    } else {
        notice.say(format!("Acknowledge it with: cresset alert ack {}", entry.id));
    }
    notice
}

/// Names a hub that has not acknowledged, with its duty contacts if the channel may carry them.
fn format_missing_hub(config: &ChannelConfig, entry: &AlertEntry, receipt: &AlertRecipientStatus) -> String {
    let state = if receipt.received.is_some() || !entry.own { "" } else { ", no receipt yet" };
    let mut contacts = String::new();
    if CONTACTS_TLP <= config.ceiling {
        contacts.extend(receipt.contacts.iter().map(|person| format!("\n    {}", contact(person))));
    }
    format!("{} {}{state}{contacts}", receipt.hub.country, receipt.hub.domain)
}

/// Returns a placeholder if policy hides the sender.
pub(super) fn country(hub: &HubName) -> &str {
    if hub.country.is_empty() { "an unnamed hub" } else { &hub.country }
}

fn about(hub: &str, topic: NotificationTopic, entry: &AlertEntry, heading: &str) -> Notice {
    let mut notice = Notice::new(hub, topic, entry.tlp, heading);
    notice.id = Some(entry.id.clone());
    notice.is_exercise = entry.exercise;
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
    if !alert.cleared {
        notice.fact("Acknowledge by", &alert.acknowledge_by.map(time).unwrap_or_default());
    }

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
