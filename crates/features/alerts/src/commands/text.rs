//! Renders alerts and messages for the terminal.

use cresset_api::Table;
use cresset_api::output::COLUMNS;
use cresset_api::output::table::wrap;
use cresset_hub::publish::queued;
use cresset_hub::text::{clean, span, time};
use cresset_interop::alert::{Alert, MessageKind};

use crate::control::{AlertList, MessageList};
use crate::views::{
    AlertDetail, AlertEntry, AlertRecipientStatus, AlertSendResult, DutyContact, EarlyWarningDraft, Escalation,
    HubName, MessageEntry,
};

const BANNER: &str = "*** EXERCISE ***\n";

pub(super) fn sent(what: &str, sent: &AlertSendResult) -> String {
    outcome(what, sent, "sent to no other hub")
}

pub(super) fn warned(sent: &AlertSendResult) -> String {
    format!("{}Deliveries: cresset alert show {}\n", outcome("Early warning", sent, "sent"), sent.id)
}

fn outcome(what: &str, sent: &AlertSendResult, without_hubs: &str) -> String {
    let mut reached = sent.recipients.clone();
    reached.retain(|hub| !sent.queued.iter().any(|queued| queued.domain == hub.domain));
    let mut clauses = Vec::from_iter(sent.recipients.is_empty().then(|| without_hubs.to_owned()));
    clauses.extend((!reached.is_empty()).then(|| format!("sent to {}", countries(&reached))));
    clauses.extend(queued::describe(&sent.queued));
    format!("{what} {} {}.\n{}", sent.id, clauses.join(", and "), warnings(&sent.warnings))
}

pub(super) fn acknowledged(entry: &AlertEntry) -> String {
    let at = entry.acknowledged.map(|at| format!(" at {}", time(at))).unwrap_or_default();
    format!("Alert {} from {} acknowledged{at}.\n", entry.id, country(&entry.from))
}

pub(super) fn list(list: &AlertList) -> String {
    if list.alerts.is_empty() && list.escalations.is_empty() {
        return "No alerts. `cresset alert send` sends one.".to_owned();
    }
    let mut out = String::new();
    for entry in &list.alerts {
        let severity = entry.alert.as_ref().map(|alert| format!("{}  ", alert.severity)).unwrap_or_default();
        let from = country(&entry.from);
        let stored = time(entry.stored);
        out += &format!("{}  {stored}  from {from}  {severity}{}  {}\n", entry.id, entry.tlp, state(entry));
        out += &paragraph(&title(entry), 2);
    }
    out + &list.escalations.iter().map(escalation).collect::<String>()
}

/// Formats an alert for the terminal: its facts and content, its recipients' receipts, and the messages about it.
pub(super) fn detail(detail: &AlertDetail) -> String {
    let AlertDetail { entry, receipts, early_warnings, deliveries, messages } = detail;

    let mut facts = Table::new(2);
    facts.row(["id", &format!("{}, version {}", entry.id, entry.version)]);
    facts.row(["from", &format!("{} {}, {}", country(&entry.from), entry.from.domain, time(entry.stored))]);
    facts.row(["state", state(entry)]);
    if let Some(at) = entry.acknowledged {
        facts.row(["acknowledged", &time(at)]);
    }
    for warning in early_warnings {
        let from = country(&warning.from);
        facts.row(["early warning", &format!("{} by {from}, {}", warning.id, time(warning.stored))]);
    }
    for delivery in deliveries {
        facts.row(["delivered", &format!("{}, {}", delivery.channel, time(delivery.at))]);
    }

    let mut out = match &entry.alert {
        Some(alert) => content(alert, facts),
        None => facts.render(),
    };
    if !receipts.is_empty() {
        out += &format_receipts(receipts);
    }
    for message_entry in messages {
        out += &format!("\n{}", message(message_entry));
    }
    out
}

/// Formats a table of the recipients, followed by whom to call at those that are overdue.
fn format_receipts(receipts: &[AlertRecipientStatus]) -> String {
    let mut table = Table::headed(0, &["hub", "received", "acknowledged"]);
    for receipt in receipts {
        let received = receipt.received.map_or("not yet".to_owned(), time);
        let acknowledged = match receipt.acknowledged {
            Some(at) => time(at),
            None if receipt.overdue => "OVERDUE".to_owned(),
            None => "not yet".to_owned(),
        };
        table.row([country(&receipt.hub), &received, &acknowledged]);
    }

    let contacts: String = receipts.iter().filter(|receipt| receipt.overdue).map(call).collect();
    format!("\n{}{}", table.render(), contacts)
}

pub(super) fn draft(draft: &EarlyWarningDraft) -> String {
    let mut facts = Table::new(2);
    let channels = draft.channels.iter().map(|name| format!("channel {name}"));
    let to: Vec<String> =
        draft.hubs.iter().map(|hub| format!("{} {}", hub.country, hub.domain)).chain(channels).collect();
    facts.row(["to", &if to.is_empty() { "nobody".to_owned() } else { to.join(", ") }]);
    facts.row(["since awareness", &span(draft.elapsed_s)]);
    let next = draft.obstacle.as_ref().map_or_else(
        || "Nothing was sent. Add --send to send it.\n".to_owned(),
        |obstacle| paragraph(&format!("It cannot be sent: {obstacle}."), 0),
    );
    format!("{}\n{}{next}", content(&draft.warning, facts), warnings(&draft.withheld))
}

pub(super) fn messages(list: &MessageList) -> String {
    if list.messages.is_empty() {
        return "No messages. `cresset alert ask` sends a request for information.".to_owned();
    }
    list.messages.iter().map(message).collect::<Vec<_>>().join("\n")
}

pub(super) const fn message_name(kind: MessageKind) -> &'static str {
    match kind {
        MessageKind::Request => "Request",
        MessageKind::Answer => "Answer",
        MessageKind::FalsePositive => "False-positive report",
        MessageKind::Receipt | MessageKind::Acknowledgement => "Acknowledgement",
    }
}

fn message(entry: &MessageEntry) -> String {
    let exercise = if entry.message.as_ref().is_some_and(|message| message.exercise) { BANNER } else { "" };
    let name = message_name(entry.kind);
    let from = country(&entry.from);
    let mut out = format!("{exercise}{name} {} from {from}, {}, {}\n", entry.id, time(entry.stored), entry.tlp);
    out.extend(entry.about.as_ref().map(|about| format!("  about {about}\n")));
    out.extend(
        entry
            .message
            .as_ref()
            .and_then(|content| content.unit.as_ref())
            .map(|unit| format!("  unit {}\n", clean(unit))),
    );
    let unopened = format!("(open it with `cresset alert messages {}`)", entry.id);
    out + &paragraph(entry.message.as_ref().map_or(unopened.as_str(), |content| content.text.as_str()), 4)
}

/// Formats an alert's heading, its non-empty fields as further rows of `facts`, and its texts.
fn content(alert: &Alert, mut facts: Table) -> String {
    let mut add_row = |name: &str, value: String| {
        if !value.is_empty() {
            facts.row([name, &value]);
        }
    };

    add_row("severity", format!("{}, {}", alert.severity, alert.kind));
    add_row("aware", alert.aware_at.map(time).unwrap_or_default());
    add_row("acknowledge by", alert.acknowledge_by.map(time).unwrap_or_default());
    add_row("sectors", alert.sectors.join(", "));
    add_row("countries", alert.countries.join(", "));
    add_row("related", alert.related.join(", "));
    add_row("source alert", alert.warns_of.clone().unwrap_or_default());

    if let Some(sensor) = &alert.sensor {
        add_row("sensor", sensor.kind.clone());
        add_row("asset", sensor.asset.clone());
        if let Some((longitude, latitude)) = sensor.geometry.as_ref().and_then(|geometry| geometry.centre()) {
            add_row("position", format!("latitude {latitude:.4}, longitude {longitude:.4}"));
        }
        add_row("imagery", sensor.imagery.join(", "));
    }

    let banner = if alert.exercise { BANNER } else { "" };
    let heading = paragraph(&format!("{}  {}", alert.tlp, headline(alert)), 0);
    let mut out = format!("{banner}{}{}", heading, facts.render());
    for (name, text) in [("Description", &alert.description), ("Note", &alert.note)] {
        if !text.is_empty() {
            out += &format!("\n{name}\n{}", paragraph(text, 4));
        }
    }
    out
}

fn escalation(Escalation { entry, missing }: &Escalation) -> String {
    let deadline = entry.acknowledge_by.map(time).unwrap_or_default();
    let remedy =
        if entry.own { missing.iter().map(call).collect() } else { format!("  cresset alert ack {}\n", entry.id) };
    format!("\nNot acknowledged by {deadline}: {}\n{}{remedy}", entry.id, paragraph(&title(entry), 2))
}

fn call(receipt: &AlertRecipientStatus) -> String {
    let hub = country(&receipt.hub);
    let line = |DutyContact { role, name, phones, emails, hours }: &DutyContact| {
        let addresses = [phones.as_slice(), emails].concat().join(", ");
        format!("  Call {hub}: {}\n", clean(&format!("{name} ({role}, {hours}) {addresses}")))
    };
    if receipt.contacts.is_empty() {
        format!("  Call {hub}: it has published no duty contacts\n")
    } else {
        receipt.contacts.iter().map(line).collect()
    }
}

fn title(entry: &AlertEntry) -> String {
    let marks = [(entry.exercise, "[EXERCISE] "), (entry.early_warning, "[early warning] ")];
    let marks: String = marks.into_iter().filter_map(|(has, mark)| has.then_some(mark)).collect();
    marks + entry.alert.as_ref().map_or("(open it with `cresset alert show`)", headline)
}

fn headline(alert: &Alert) -> &str {
    if alert.title.is_empty() { "(title withheld)" } else { &alert.title }
}

const fn state(entry: &AlertEntry) -> &'static str {
    match entry {
        AlertEntry { cleared: true, .. } => "all-clear",
        AlertEntry { overdue: true, .. } => "OVERDUE",
        AlertEntry { own: true, .. } => "open",
        AlertEntry { acknowledged: Some(_), .. } => "acknowledged",
        _ => "new",
    }
}

pub(super) fn country(hub: &HubName) -> &str {
    if hub.country.is_empty() { "--" } else { &hub.country }
}

fn countries(hubs: &[HubName]) -> String {
    hubs.iter().map(country).collect::<Vec<_>>().join(", ")
}

fn warnings(warnings: &[String]) -> String {
    warnings.iter().map(|warning| paragraph(&format!("Warning: {warning}"), 0)).collect()
}

/// Wraps and indents untrusted text, so that its lines cannot be mistaken for the command's own output.
pub(super) fn paragraph(text: &str, indent: usize) -> String {
    let lines = text.lines().flat_map(|line| wrap(&clean(&line.replace('\t', "    ")), COLUMNS - indent));
    lines.map(|line| format!("{:indent$}{line}\n", "")).collect()
}
