//! Notices about alerts.

use cresset_alerts::{Alert, AlertEntry, AlertRecipientStatus, DutyContact, Escalation, HubName};
use cresset_hub::text::format_utc_time;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, sanitise_text};

/// Duty contacts are personal data, intended only for the hub's own organisation.
const CONTACTS_TLP: Tlp = Tlp::Amber;

/// Composes the notice for an alert or early warning, its update or its all-clear.
pub(super) fn compose_alert_notice(config: &ChannelConfig, hub: &str, entry: &AlertEntry) -> Notice {
    let topic = if config.sends_early_warnings() { NotificationTopic::EarlyWarning } else { NotificationTopic::Alerts };
    let kind = describe_alert_kind(entry);

    // Above the channel's TLP ceiling, the notice only says that something has arrived.
    let mut notice = new_alert_notice(hub, topic, entry, kind);
    match get_alert_if_tlp_allows(config, entry) {
        Some(alert) => {
            notice.heading =
                format!("{kind} from {}, severity {}", country_or_placeholder(&entry.from), alert.severity);
            add_alert_details(&mut notice, alert);
            notice.content = json!({ "from": entry.from, "alert": alert });
        }
        None => notice.mark_content_withheld(),
    }

    add_next_steps(&mut notice, config, hub, entry);
    notice
}

fn describe_alert_kind(entry: &AlertEntry) -> &'static str {
    if entry.cleared {
        "All-clear"
    } else if entry.version > 1 {
        "Update"
    } else if entry.early_warning {
        "Early warning"
    } else {
        "Alert"
    }
}

/// Says how to learn more. Recipients outside the organisation have no access to the console.
fn add_next_steps(notice: &mut Notice, config: &ChannelConfig, hub: &str, entry: &AlertEntry) {
    let id = &entry.id;
    if config.sends_early_warnings() {
        notice.add_paragraph(format!("For details, contact the duty officer of {hub} and quote {id}."));
    } else {
        let is_settled = entry.own || entry.cleared || entry.acknowledged.is_some();
        let ack = if is_settled { String::new() } else { format!("\nAcknowledge it with: cresset alert ack {id}") };
        notice.add_paragraph(format!("Read it in the console, or with: cresset alert show {id}{ack}"));
    }
}

/// Composes the notice for an alert that was not acknowledged in time, with whom to call.
pub(super) fn compose_overdue_notice(config: &ChannelConfig, hub: &str, escalation: &Escalation) -> Notice {
    let entry = &escalation.entry;
    let mut notice = new_alert_notice(hub, NotificationTopic::Overdue, entry, "Alert not acknowledged in time");

    match get_alert_if_tlp_allows(config, entry) {
        Some(alert) => add_overdue_details(&mut notice, config, escalation, alert),
        None => notice.mark_content_withheld(),
    }

    if entry.own {
        notice.add_paragraph(format!("Receipts and duty contacts: cresset alert show {}", entry.id));
    } else {
        notice.add_paragraph(format!("Acknowledge it with: cresset alert ack {}", entry.id));
    }
    notice
}

/// Adds the alert's title and deadline, and the hubs that have not acknowledged it.
fn add_overdue_details(notice: &mut Notice, config: &ChannelConfig, escalation: &Escalation, alert: &Alert) {
    let Escalation { entry, missing } = escalation;

    // Duty contacts are personal data: the channel must be fit for them, and they raise the notice's TLP.
    let shows_contacts = CONTACTS_TLP <= config.ceiling;
    if shows_contacts && missing.iter().any(|receipt| !receipt.contacts.is_empty()) {
        notice.tlp = notice.tlp.max(CONTACTS_TLP);
    }

    notice.set_title(&alert.title);
    notice.add_field("From", country_or_placeholder(&entry.from));
    notice.add_field("Due", &entry.acknowledge_by.map(format_utc_time).unwrap_or_default());
    notice.add_paragraph("No acknowledgement from:");
    let lines: Vec<_> =
        missing.iter().map(|receipt| format_hub_awaiting_acknowledgement(config, entry, receipt)).collect();
    notice.add_list(&lines);

    let hubs: Vec<_> = missing.iter().map(|receipt| &receipt.hub).collect();
    notice.content = json!({ "from": entry.from, "alert": alert, "missing": hubs });
}

/// Names a hub that has not acknowledged, with its duty contacts if the channel may carry them.
fn format_hub_awaiting_acknowledgement(
    config: &ChannelConfig,
    entry: &AlertEntry,
    receipt: &AlertRecipientStatus,
) -> String {
    let state = if receipt.received.is_some() || !entry.own { "" } else { ", no receipt yet" };
    let mut contacts = String::new();
    if CONTACTS_TLP <= config.ceiling {
        contacts.extend(receipt.contacts.iter().map(|person| format!("\n    {}", format_contact(person))));
    }
    format!("{} {}{state}{contacts}", receipt.hub.country, receipt.hub.domain)
}

/// Returns a placeholder if policy hides the sender.
pub(super) fn country_or_placeholder(hub: &HubName) -> &str {
    if hub.country.is_empty() { "an unnamed hub" } else { &hub.country }
}

fn new_alert_notice(hub: &str, topic: NotificationTopic, entry: &AlertEntry, heading: &str) -> Notice {
    let mut notice = Notice::new(hub, topic, entry.tlp, heading);
    notice.id = Some(entry.id.clone());
    notice.is_exercise = entry.exercise;
    notice
}

fn get_alert_if_tlp_allows<'a>(config: &ChannelConfig, entry: &'a AlertEntry) -> Option<&'a Alert> {
    entry.alert.as_ref().filter(|alert| entry.tlp.max(alert.tlp) <= config.ceiling)
}

fn add_alert_details(notice: &mut Notice, alert: &Alert) {
    notice.set_title(&alert.title);
    notice.add_field("Kind", alert.kind.name());
    notice.add_field("Sectors", &alert.sectors.join(", "));
    notice.add_field("Countries", &alert.countries.join(", "));
    notice.add_field("Aware since", &alert.aware_at.map(format_utc_time).unwrap_or_default());
    if !alert.cleared {
        notice.add_field("Acknowledge by", &alert.acknowledge_by.map(format_utc_time).unwrap_or_default());
    }

    if let Some(sensor) = &alert.sensor {
        notice.add_field("Sensor", &sensor.kind);
        notice.add_field("Asset", &sensor.asset);
        if let Some((longitude, latitude)) = sensor.geometry.as_ref().and_then(|geometry| geometry.centre()) {
            notice.add_field("Position", &format!("latitude {latitude:.4}, longitude {longitude:.4}"));
        }
    }

    notice.add_field("Related", &alert.related.join(", "));
    notice.add_quotation(&alert.note);
    notice.add_quotation(&alert.description);
}

fn format_contact(contact: &DutyContact) -> String {
    let DutyContact { role, name, phones, emails, hours } = contact;
    let ways: Vec<&str> = phones.iter().chain(emails).map(String::as_str).collect();
    sanitise_text(&format!("{role}: {name} ({hours}), {}", ways.join(", ")))
}
