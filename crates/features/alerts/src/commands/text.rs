//! Renders alerts and messages for the terminal.

use cresset_api::Table;
use cresset_api::output::COLUMNS;
use cresset_api::output::table::wrap;
use cresset_hub::publish::queued;
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};
use cresset_interop::alert::{Alert, MessageKind, SensorReport};

use crate::control::{AlertList, MessageList};
use crate::views::{
    AlertDetail, AlertEntry, AlertRecipientStatus, AlertSendResult, DutyContact, EarlyWarningDraft, Escalation,
    HubName, MessageEntry,
};

const BANNER: &str = "*** EXERCISE ***\n";

pub(super) fn format_early_warning_result(sent: &AlertSendResult) -> String {
    format!("{}Deliveries: cresset alert show {}\n", format_send_outcome("Early warning", sent, "sent"), sent.id)
}

pub(super) fn format_send_outcome(what: &str, sent: &AlertSendResult, without_hubs: &str) -> String {
    if let Some(number) = sent.waiting {
        let remedy = format!("Somebody else sends it with: cresset inbox approve review-{number} --reason TEXT");
        return format!("{what} {} waits for a second person.\n{}{remedy}\n", sent.id, format_warnings(&sent.warnings));
    }

    let mut reached = sent.recipients.clone();
    reached.retain(|hub| !sent.queued.iter().any(|queued| queued.domain == hub.domain));
    let mut clauses = Vec::from_iter(sent.recipients.is_empty().then(|| without_hubs.to_owned()));
    clauses.extend((!reached.is_empty()).then(|| format!("sent to {}", format_countries(&reached))));
    clauses.extend(queued::describe_recipients(&sent.queued));
    format!("{what} {} {}.\n{}", sent.id, clauses.join(", and "), format_warnings(&sent.warnings))
}

pub(super) fn format_acknowledgement(entry: &AlertEntry) -> String {
    let at = entry.acknowledged.map_or_default(|at| format!(" at {}", format_utc_time(at)));
    format!("Alert {} from {} acknowledged{at}.\n", entry.id, country_or_placeholder(&entry.from))
}

pub(super) fn format_alert_list(list: &AlertList) -> String {
    if list.alerts.is_empty() && list.escalations.is_empty() {
        return "No alerts. `cresset alert send` sends one.".to_owned();
    }
    let mut out = String::new();
    for entry in &list.alerts {
        let severity = entry.alert.as_ref().map_or_default(|alert| format!("{}  ", alert.severity));
        let from = country_or_placeholder(&entry.from);
        let stored = format_utc_time(entry.stored);
        out += &format!("{}  {stored}  from {from}  {severity}{}  {}\n", entry.id, entry.tlp, state_label(entry));
        out += &escape_and_wrap_paragraph(&format_title_with_markers(entry), 2);
    }
    out + &list.escalations.iter().map(format_escalation).collect::<String>()
}

/// Formats an alert for the terminal: its facts and content, its recipients' receipts, and the messages about it.
pub(super) fn format_alert_detail(detail: &AlertDetail) -> String {
    let facts = build_fact_table(detail);
    let mut out = match &detail.entry.alert {
        Some(alert) => format_alert_content(alert, facts),
        None => facts.render(),
    };

    if !detail.receipts.is_empty() {
        out += &format_receipts(&detail.receipts);
    }
    for message_entry in &detail.messages {
        out += &format!("\n{}", format_message(message_entry));
    }
    out
}

/// Tabulates where an alert came from and what has happened to it.
fn build_fact_table(detail: &AlertDetail) -> Table {
    let AlertDetail { entry, early_warnings, deliveries, .. } = detail;

    let mut facts = Table::new(2);
    facts.add_row(["id", &format!("{}, version {}", entry.id, entry.version)]);
    facts.add_row([
        "from",
        &format!("{} {}, {}", country_or_placeholder(&entry.from), entry.from.domain, format_utc_time(entry.stored)),
    ]);
    facts.add_row(["state", state_label(entry)]);
    if let Some(at) = entry.acknowledged {
        facts.add_row(["acknowledged", &format_utc_time(at)]);
    }
    for warning in early_warnings {
        let from = country_or_placeholder(&warning.from);
        facts.add_row(["early warning", &format!("{} by {from}, {}", warning.id, format_utc_time(warning.stored))]);
    }
    for delivery in deliveries {
        facts.add_row(["delivered", &format!("{}, {}", delivery.channel, format_utc_time(delivery.at))]);
    }
    facts
}

/// Formats a table of the recipients, followed by whom to call at those that are overdue.
fn format_receipts(receipts: &[AlertRecipientStatus]) -> String {
    let mut table = Table::with_heading(0, &["hub", "received", "acknowledged"]);
    for receipt in receipts {
        let received = receipt.received.map_or("not yet".to_owned(), format_utc_time);
        let acknowledged = match receipt.acknowledged {
            Some(at) => format_utc_time(at),
            None if receipt.overdue => "OVERDUE".to_owned(),
            None => "not yet".to_owned(),
        };
        table.add_row([country_or_placeholder(&receipt.hub), &received, &acknowledged]);
    }

    let contacts: String = receipts.iter().filter(|receipt| receipt.overdue).map(format_duty_contacts).collect();
    format!("\n{}{}", table.render(), contacts)
}

pub(super) fn format_early_warning_draft(draft: &EarlyWarningDraft) -> String {
    let mut facts = Table::new(2);
    let channels = draft.channels.iter().map(|name| format!("channel {name}"));
    let to: Vec<String> =
        draft.hubs.iter().map(|hub| format!("{} {}", hub.country, hub.domain)).chain(channels).collect();
    facts.add_row(["to", &if to.is_empty() { "nobody".to_owned() } else { to.join(", ") }]);
    facts.add_row(["since awareness", &format_time_span(draft.elapsed_s)]);
    let next = draft.obstacle.as_ref().map_or_else(
        || "Nothing was sent. Add --send to send it.\n".to_owned(),
        |obstacle| escape_and_wrap_paragraph(&format!("It cannot be sent: {obstacle}."), 0),
    );
    format!("{}\n{}{next}", format_alert_content(&draft.warning, facts), format_warnings(&draft.withheld))
}

pub(super) fn format_message_list(list: &MessageList) -> String {
    if list.messages.is_empty() {
        return "No messages. `cresset alert ask` sends a request for information.".to_owned();
    }
    list.messages.iter().map(format_message).collect::<Vec<_>>().join("\n")
}

pub(super) const fn message_kind_label(kind: MessageKind) -> &'static str {
    match kind {
        MessageKind::Request => "Request",
        MessageKind::Answer => "Answer",
        MessageKind::FalsePositive => "False-positive report",
        MessageKind::Receipt | MessageKind::Acknowledgement => "Acknowledgement",
    }
}

fn format_message(entry: &MessageEntry) -> String {
    let exercise = if entry.message.as_ref().is_some_and(|message| message.exercise) { BANNER } else { "" };
    let name = message_kind_label(entry.kind);
    let from = country_or_placeholder(&entry.from);
    let mut out =
        format!("{exercise}{name} {} from {from}, {}, {}\n", entry.id, format_utc_time(entry.stored), entry.tlp);
    out.extend(entry.about.as_ref().map(|about| format!("  about {about}\n")));
    out.extend(
        entry
            .message
            .as_ref()
            .and_then(|content| content.unit.as_ref())
            .map(|unit| format!("  unit {}\n", escape_untrusted(unit))),
    );
    let unopened = format!("(open it with `cresset alert messages {}`)", entry.id);
    out + &escape_and_wrap_paragraph(
        entry.message.as_ref().map_or(unopened.as_str(), |content| content.text.as_str()),
        4,
    )
}

/// Formats an alert's heading, its non-empty fields as further rows of `facts`, and its texts.
fn format_alert_content(alert: &Alert, mut facts: Table) -> String {
    add_alert_rows(&mut facts, alert);
    if let Some(sensor) = &alert.sensor {
        add_sensor_report_rows(&mut facts, sensor);
    }

    let banner = if alert.exercise { BANNER } else { "" };
    let heading = escape_and_wrap_paragraph(&format!("{}  {}", alert.tlp, title_or_placeholder(alert)), 0);
    let mut out = format!("{banner}{}{}", heading, facts.render());
    for (name, text) in [("Description", &alert.description), ("Note", &alert.note)] {
        if !text.is_empty() {
            out += &format!("\n{name}\n{}", escape_and_wrap_paragraph(text, 4));
        }
    }
    out
}

/// Adds a row for each short field of an alert.
fn add_alert_rows(facts: &mut Table, alert: &Alert) {
    add_non_empty_row(facts, "severity", &format!("{}, {}", alert.severity, alert.kind));
    add_non_empty_row(facts, "aware", &alert.aware_at.map_or_default(format_utc_time));
    add_non_empty_row(facts, "acknowledge by", &alert.acknowledge_by.map_or_default(format_utc_time));
    add_non_empty_row(facts, "sectors", &alert.sectors.join(", "));
    add_non_empty_row(facts, "countries", &alert.countries.join(", "));
    add_non_empty_row(facts, "related", &alert.related.join(", "));
    add_non_empty_row(facts, "source alert", alert.warns_of.as_deref().unwrap_or_default());
}

/// Adds a row for each field of a sensor's report.
fn add_sensor_report_rows(facts: &mut Table, sensor: &SensorReport) {
    add_non_empty_row(facts, "sensor", &sensor.kind);
    add_non_empty_row(facts, "asset", &sensor.asset);
    if let Some((longitude, latitude)) = sensor.geometry.as_ref().and_then(|geometry| geometry.centre()) {
        add_non_empty_row(facts, "position", &format!("latitude {latitude:.4}, longitude {longitude:.4}"));
    }
    add_non_empty_row(facts, "imagery", &sensor.imagery.join(", "));
}

/// Adds a row, unless `value` is empty.
fn add_non_empty_row(facts: &mut Table, name: &str, value: &str) {
    if !value.is_empty() {
        facts.add_row([name, value]);
    }
}

fn format_escalation(Escalation { entry, missing }: &Escalation) -> String {
    let deadline = entry.acknowledge_by.map_or_default(format_utc_time);
    let remedy = if entry.own {
        missing.iter().map(format_duty_contacts).collect()
    } else {
        format!("  cresset alert ack {}\n", entry.id)
    };
    format!(
        "\nNot acknowledged by {deadline}: {}\n{}{remedy}",
        entry.id,
        escape_and_wrap_paragraph(&format_title_with_markers(entry), 2)
    )
}

fn format_duty_contacts(receipt: &AlertRecipientStatus) -> String {
    let hub = country_or_placeholder(&receipt.hub);
    let line = |DutyContact { role, name, phones, emails, hours }: &DutyContact| {
        let addresses = [phones.as_slice(), emails].concat().join(", ");
        format!("  Call {hub}: {}\n", escape_untrusted(&format!("{name} ({role}, {hours}) {addresses}")))
    };
    if receipt.contacts.is_empty() {
        format!("  Call {hub}: it has published no duty contacts\n")
    } else {
        receipt.contacts.iter().map(line).collect()
    }
}

fn format_title_with_markers(entry: &AlertEntry) -> String {
    let marks = [(entry.exercise, "[EXERCISE] "), (entry.early_warning, "[early warning] ")];
    let marks: String = marks.into_iter().filter_map(|(has, mark)| has.then_some(mark)).collect();
    marks + entry.alert.as_ref().map_or("(open it with `cresset alert show`)", title_or_placeholder)
}

fn title_or_placeholder(alert: &Alert) -> &str {
    if alert.title.is_empty() { "(title withheld)" } else { &alert.title }
}

const fn state_label(entry: &AlertEntry) -> &'static str {
    match entry {
        AlertEntry { cleared: true, .. } => "all-clear",
        AlertEntry { overdue: true, .. } => "OVERDUE",
        AlertEntry { own: true, .. } => "open",
        AlertEntry { acknowledged: Some(_), .. } => "acknowledged",
        _ => "new",
    }
}

pub(super) fn country_or_placeholder(hub: &HubName) -> &str {
    if hub.country.is_empty() { "--" } else { &hub.country }
}

fn format_countries(hubs: &[HubName]) -> String {
    hubs.iter().map(country_or_placeholder).collect::<Vec<_>>().join(", ")
}

fn format_warnings(warnings: &[String]) -> String {
    warnings.iter().map(|warning| escape_and_wrap_paragraph(&format!("Warning: {warning}"), 0)).collect()
}

/// Wraps and indents untrusted text, so that its lines cannot be mistaken for the command's own output.
pub(super) fn escape_and_wrap_paragraph(text: &str, indent: usize) -> String {
    let lines = text.lines().flat_map(|line| wrap(&escape_untrusted(&line.replace('\t', "    ")), COLUMNS - indent));
    lines.map(|line| format!("{:indent$}{line}\n", "")).collect()
}
