//! Turns an outbox item into a notice or a constituent's digest, using the channel's current access rights.

use cresset_alerts::{Alert, AlertEntry, DutyContact, Escalation, HubName, MessageEntry, MessageKind};
use cresset_constituents::{ConcernItem, WarningConcern};
use cresset_gateway::accounts::Account;
use cresset_gateway::work::{WorkItem, WorkSource};
use cresset_hub::access::{Exit, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_messages::Locale;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use serde_json::{Value, json};

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::{Notice, sanitise_text};
use crate::outbox::{OutboxItem, PassedWarning};
use crate::sources::ChannelSources;

/// Reads what an outbox item refers to, and composes its notice. Returns `None` if that has since been withdrawn,
/// hidden, superseded or resolved.
///
/// The outbox queues references for a mail or webhook channel. The text is written only now, just before sending,
/// so that it reflects what the channel may see at this moment.
pub(crate) fn compose_notice(
    config: &ChannelConfig,
    sources: &ChannelSources,
    item: &OutboxItem,
) -> Result<Option<Notice>, ServiceError> {
    let hub = sources.hub.name();

    match item {
        OutboxItem::Alert { id, version } => {
            // Skip a superseded version of the alert, because the newer one has its own outbox item.
            let entry = sources.load_alert(id)?.filter(|entry| entry.version == *version);
            Ok(entry.map(|entry| compose_alert_notice(config, &hub, &entry)))
        }

        // An alert was not acknowledged in time. Report it only if that is still so.
        OutboxItem::Overdue { id } => {
            let escalations = sources.alerts.list_escalations(&sources.create_listing_reader_with_red())?;
            let escalation = escalations.iter().find(|escalation| escalation.entry.id == *id);
            Ok(escalation.map(|escalation| compose_overdue_notice(config, &hub, escalation)))
        }

        // A message between hubs, such as a request for information.
        OutboxItem::Message { id, stored } => {
            let Some(entry) = sources.load_message(id, *stored)? else { return Ok(None) };
            Ok(Some(compose_message_notice(config, &hub, &entry)))
        }

        // A joint case with news, unless those have been withdrawn.
        OutboxItem::Case { id } => {
            let item = sources.cases.find_work(&sources.create_listing_reader_with_red(), id)?;
            Ok(item.filter(WorkItem::is_open).map(|item| compose_case_notice(config, &hub, &item)))
        }

        // Objects that contain a value on the channel's watch list.
        OutboxItem::Watched { objects } => compose_watch_notice(config, sources, objects),

        // A summary of the reports that name one organisation's hosts or products.
        OutboxItem::Digest { account: id, objects, since } => {
            compose_for_account(config, sources, id, *since, |account| {
                compose_digest(config, sources, account, id, objects)
            })
        }

        // A warning that an operator has passed on to one organisation.
        OutboxItem::Warning(passed) => compose_for_account(config, sources, &passed.account, passed.since, |account| {
            compose_warning(config, sources, account, passed)
        }),

        // States that need an operator, such as waiting reviews. Report only those that still hold.
        OutboxItem::Conditions { topic, keys } => {
            let mut conditions = sources.conditions.list_conditions(*topic)?;
            conditions.retain(|condition| keys.contains(&condition.key));
            let texts = Vec::from_iter(conditions.iter().map(|condition| escape_untrusted(&condition.text)));
            if texts.is_empty() {
                return Ok(None);
            }

            Ok(Some(compose_conditions_notice(config, &hub, *topic, &texts)))
        }
    }
}

/// Composes the notice for another hub's request, answer or report. Its text is left out above the channel's TLP
/// ceiling.
fn compose_message_notice(config: &ChannelConfig, hub: &str, entry: &MessageEntry) -> Notice {
    let kind = match entry.kind {
        MessageKind::Answer => "Answer",
        MessageKind::FalsePositive => "False-positive report",
        _ => "Request for information",
    };
    let mut notice = Notice::new(hub, NotificationTopic::Requests, entry.tlp, kind);
    notice.id = Some(entry.id.clone());
    notice.is_exercise = entry.message.as_ref().is_some_and(|message| message.exercise);

    match &entry.message {
        Some(message) if entry.tlp <= config.ceiling => {
            notice.heading = format!("{kind} from {}", country_or_placeholder(&entry.from));
            notice.add_field("About", entry.about.as_deref().unwrap_or_default());
            notice.add_field("Unit", message.unit.as_deref().unwrap_or_default());
            notice.add_quotation(&message.text);
            notice.content = json!({ "from": entry.from, "message": message });
        }
        _ => notice.mark_content_withheld(),
    }

    notice.add_paragraph(format!("Read it in the console, or with: cresset alert messages {}", entry.id));
    notice
}

/// Composes the notice for a joint case. Its title and the hub that wrote are left out above the channel's TLP ceiling.
fn compose_case_notice(config: &ChannelConfig, hub: &str, item: &WorkItem) -> Notice {
    let mut notice = Notice::new(hub, NotificationTopic::Cases, item.tlp, "News in a joint case");
    notice.id = item.object.map(|case| case.hyphenated());
    notice.is_exercise = item.exercise;

    if item.tlp <= config.ceiling && item.tlp < Tlp::Red {
        notice.set_title(&item.title);
        notice.add_paragraph(format!("{}.", item.summary));
        notice.content = json!({ "case": { "title": item.title, "summary": item.summary } });
    } else {
        notice.mark_content_withheld();
    }

    notice.add_paragraph(format!("Read it in the console, or with: {}", item.command));
    notice
}

fn compose_conditions_notice(config: &ChannelConfig, hub: &str, topic: NotificationTopic, texts: &[String]) -> Notice {
    let heading = match topic {
        NotificationTopic::Reviews => "Reviews are overdue",
        NotificationTopic::Expiry => "Keys or certificates expire soon",
        _ => "Hubs are disconnected",
    };

    let mut notice = Notice::new(hub, topic, Tlp::Green, heading);
    if notice.tlp <= config.ceiling {
        notice.add_list(texts);
        notice.content = json!({ "conditions": texts });
    } else {
        notice.mark_content_withheld();
        notice.add_paragraph("See the console, or: cresset status");
    }
    notice
}

/// Duty contacts are personal data, intended only for the hub's own organisation.
const CONTACTS_TLP: Tlp = Tlp::Amber;

/// Composes the notice for an alert or early warning, its update or its all-clear.
fn compose_alert_notice(config: &ChannelConfig, hub: &str, entry: &AlertEntry) -> Notice {
    let topic = if config.sends_early_warnings() { NotificationTopic::EarlyWarning } else { NotificationTopic::Alerts };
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

    // Recipients outside the organisation have no access to the console.
    let id = &entry.id;
    if config.sends_early_warnings() {
        notice.add_paragraph(format!("For details, contact the duty officer of {hub} and quote {id}."));
    } else {
        let is_settled = entry.own || entry.cleared || entry.acknowledged.is_some();
        let ack = if is_settled { String::new() } else { format!("\nAcknowledge it with: cresset alert ack {id}") };
        notice.add_paragraph(format!("Read it in the console, or with: cresset alert show {id}{ack}"));
    }
    notice
}

/// Composes the notice for an alert that was not acknowledged in time, with whom to call.
fn compose_overdue_notice(config: &ChannelConfig, hub: &str, escalation: &Escalation) -> Notice {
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
    notice.add_field("Due", &entry.acknowledge_by.map_or_default(format_utc_time));
    notice.add_paragraph("No acknowledgement from:");
    let mut lines = Vec::new();
    for receipt in missing {
        let state = if receipt.received.is_some() || !entry.own { "" } else { ", no receipt yet" };
        let mut line = format!("{} {}{state}", receipt.hub.country, receipt.hub.domain);
        if shows_contacts {
            line.extend(receipt.contacts.iter().map(|person| format!("\n    {}", format_contact(person))));
        }
        lines.push(line);
    }
    notice.add_list(&lines);

    let hubs: Vec<_> = missing.iter().map(|receipt| &receipt.hub).collect();
    notice.content = json!({ "from": entry.from, "alert": alert, "missing": hubs });
}

/// Returns a placeholder if policy hides the sender.
fn country_or_placeholder(hub: &HubName) -> &str {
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
    notice.add_field("Aware since", &alert.aware_at.map_or_default(format_utc_time));
    if !alert.cleared {
        notice.add_field("Acknowledge by", &alert.acknowledge_by.map_or_default(format_utc_time));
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

/// What a notice says about one object.
struct WatchedObject {
    tlp: Tlp,
    is_exercise: bool,
    line: String,
    /// `None` if the object is above the channel's TLP ceiling.
    content: Option<Value>,
}

/// Composes one notice for several objects. An object with a visible part above the channel's TLP ceiling is listed by id only.
fn compose_watch_notice(
    config: &ChannelConfig,
    sources: &ChannelSources,
    ids: &[String],
) -> Result<Option<Notice>, ServiceError> {
    let reader = sources.reader_without_red();
    let mut objects = Vec::new();
    for id in ids {
        objects.extend(describe_watch_list_match(sources, &reader, id, config.ceiling)?);
    }

    let labels = Vec::from_iter(objects.iter().map(|object| object.tlp));
    let Some(notice_tlp) = choose_notice_tlp(&labels, config.ceiling) else { return Ok(None) };

    let heading = match objects.len() {
        1 => "A watched value was reported".to_owned(),
        count => format!("Watched values were reported in {count} objects"),
    };
    let mut notice = Notice::new(&sources.hub.name(), NotificationTopic::Watch, notice_tlp, heading);
    notice.is_exercise = objects.iter().all(|object| object.is_exercise);
    notice.is_withheld = notice_tlp > config.ceiling;
    notice.add_list(&Vec::from_iter(objects.iter().map(|object| object.line.clone())));
    notice.add_paragraph("Read it in the console, or with: cresset show UUID");
    if !notice.is_withheld {
        let content = Vec::from_iter(objects.into_iter().filter_map(|object| object.content));
        notice.content = json!({ "objects": content });
    }
    Ok(Some(notice))
}

/// Describes an object that contains values from the channel's watch list. Returns `None` if it no longer does.
///
/// The result is one entry of a mail or webhook notice: a `line` for people, and JSON `content` for programs.
/// `ceiling` is the strictest TLP label whose content the channel may carry.
fn describe_watch_list_match(
    sources: &ChannelSources,
    reader: &Reader<'_>,
    id: &str,
    ceiling: Tlp,
) -> Result<Option<WatchedObject>, ServiceError> {
    // The object may have been withdrawn, hidden or changed since it was queued.
    let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { return Ok(None) };
    let Some(object) = reader.get(&uuid)? else { return Ok(None) };
    let values = Vec::from_iter(sources.find_watched_values(&object));
    if values.is_empty() {
        return Ok(None);
    }

    // An object that is too sensitive for the channel is listed by id only.
    let tlp = object.grant().strictest_tlp();
    let is_exercise = object.grant().shows_exercise();
    let object_line = format!("{id} ({tlp}{})", if is_exercise { ", EXERCISE" } else { "" });
    if tlp > ceiling {
        let line = format!("{object_line}: this channel does not carry its content");
        return Ok(Some(WatchedObject { tlp, is_exercise, line, content: None }));
    }

    // Any other is listed with its title and the values that matched.
    let title = reader.describe_and_log_red_read(object.handle(), object.grant())?.title.unwrap_or_default();
    let line = format!("{object_line}: {}\n    matches {}", sanitise_text(title), sanitise_text(&values.join(", ")));
    let content = json!({ "id": id, "tlp": tlp.label(), "exercise": is_exercise, "title": title, "watched": values });
    Ok(Some(WatchedObject { tlp, is_exercise, line, content: Some(content) }))
}

/// Limits per object in the message text. The constituent's feed has the full lists.
const REASONS_MAX: usize = 50;
const FIXES_MAX: usize = 5;

/// Undelivered notices for contact addresses expire, because some of the thousands of addresses are always invalid.
const AGE_MAX_S: u64 = 7 * SECONDS_PER_DAY;

/// Composes and addresses a notice for the account `id` that was queued at `since`. `None` drops the notice.
///
/// A channel for that one account sends it to the channel's own recipients, and a channel for all accounts to the
/// account's address.
fn compose_for_account(
    config: &ChannelConfig,
    sources: &ChannelSources,
    id: &str,
    since: u64,
    compose: impl FnOnce(&Account) -> Result<Option<Notice>, ServiceError>,
) -> Result<Option<Notice>, ServiceError> {
    // The account or the configuration may have changed while the notice waited.
    let account = sources.concerns.find_account(id);
    let Some(account) = account.filter(|account| account.is_enabled() && config.serves(account)) else {
        return Ok(None);
    };

    let to = if config.account.is_none() { account.email.clone() } else { None };
    if to.is_some() && sources.hub.now().0.saturating_sub(since) > AGE_MAX_S {
        tracing::warn!(channel = config.name, account = id, "dropping a notice that could not be delivered for a week");
        return Ok(None);
    }

    let Some(mut notice) = compose(&account)? else { return Ok(None) };
    notice.to = to;
    Ok(Some(notice))
}

/// Composes the notice about the reports and exploited vulnerabilities in `objects` that match an account's assets.
/// Returns `None` if none does any more.
///
/// Assets are an organisation's registered hosts and products. `objects` mixes report UUIDs and CVE ids.
fn compose_digest(
    config: &ChannelConfig,
    sources: &ChannelSources,
    account: &Account,
    id: &str,
    objects: &[String],
) -> Result<Option<Notice>, ServiceError> {
    // The ceiling is the strictest TLP label that this mail or webhook channel may carry. Reports above it are
    // mentioned by id only.
    let items = load_objects_concerning_account(sources, account, objects)?;
    let exploited = sources.concerns.list_exploited_by_cve(account, objects)?;
    let carried: Vec<&ConcernItem> =
        items.iter().filter(|item| item.object.parse_tlp_or_red() <= config.ceiling).collect();

    // Exploited vulnerabilities come from public lists.
    let mut labels = Vec::from_iter(items.iter().map(|item| item.object.parse_tlp_or_red()));
    labels.extend(exploited.iter().map(|_| Tlp::Clear));
    let Some(tlp) = choose_notice_tlp(&labels, config.ceiling) else { return Ok(None) };
    let locale = sources.concerns.locale_of(account);
    let heading = match items.len() {
        0 => locale.text("mail-exploited"),
        count => locale.message("mail-reports").with_count(count).to_string(),
    };
    let mut notice = Notice::new(&sources.hub.name(), NotificationTopic::Concerns, tlp, heading);
    notice.locale = locale.clone();

    // One real match is enough to make the notice more than an exercise.
    notice.is_exercise =
        exploited.is_empty() && items.iter().flat_map(|item| &item.reasons).all(|reason| reason.exercise);
    notice.is_withheld = tlp > config.ceiling;
    notice.set_title(&account.organisation.name);

    // The text for people lists every match.
    let mut entries: Vec<String> =
        items.iter().map(|item| format_digest_entry(item, config.ceiling, &locale)).collect();
    entries.extend(exploited.iter().map(|vulnerability| sanitise_text(&vulnerability.reason.describe(&locale))));
    notice.add_list(&entries);
    notice.add_paragraph(locale.message("mail-details").with("url", &sources.public_url).to_string());

    // The machine-readable content has only what the channel may carry.
    if !notice.is_withheld {
        notice.content = json!({ "account": id, "items": carried, "exploited": exploited });
    }
    Ok(Some(notice))
}

/// Chooses the label of a notice: the strictest of what it carries or, if it carries nothing, of what it withholds.
/// Returns `None` if there is nothing to report.
fn choose_notice_tlp(labels: &[Tlp], ceiling: Tlp) -> Option<Tlp> {
    let carried = labels.iter().filter(|label| **label <= ceiling).max();
    let content_tlp = *carried.or(labels.iter().max())?;

    // Assets and watch lists are not public, even if the report is, so use at least GREEN if the ceiling allows.
    Some(content_tlp.max(Tlp::Green.min(ceiling)))
}

/// Loads the objects that still concern the account, oldest first. The CVE ids among `objects` are skipped.
fn load_objects_concerning_account(
    sources: &ChannelSources,
    account: &Account,
    objects: &[String],
) -> Result<Vec<ConcernItem>, ServiceError> {
    let reader = sources.concerns.account_reader(account).for_forwarding(Exit::Notify);
    let mut items = Vec::new();
    for uuid in objects.iter().filter_map(|uuid| ObjectUuid::parse_hyphenated(uuid).ok()) {
        if let Some(handle) = reader.current_handle(&uuid)? {
            items.extend(sources.concerns.match_object(&reader, account, &handle)?);
        }
    }
    items.sort_by_key(|item| item.object.stored);
    Ok(items)
}

/// Lists an object's matches and their remediations or, above the ceiling, only its id and label.
fn format_digest_entry(ConcernItem { object, reasons, .. }: &ConcernItem, ceiling: Tlp, locale: &Locale) -> String {
    let is_exercise = reasons.iter().all(|reason| reason.exercise);
    let exercise = if is_exercise { format!(", {}", locale.text("exercise")) } else { String::new() };
    let name = format!("{} ({}{exercise})", object.uuid, object.tlp);
    if object.parse_tlp_or_red() > ceiling {
        return locale.message("mail-withheld-entry").with("entry", name).to_string();
    }

    let more = |count: usize| locale.message("and-more").with_count(count).to_string();
    let mut lines = vec![locale.label(name, sanitise_text(&object.title))];
    for reason in reasons.iter().take(REASONS_MAX) {
        lines.push(sanitise_text(&reason.describe(locale)));
        let fixes =
            reason.fixes.iter().take(FIXES_MAX).map(|fix| fix.describe(locale).replace(['\r', '\n', '\t'], " "));
        lines.extend(fixes.map(|fix| format!("  {}", sanitise_text(&fix))));
        if reason.fixes.len() > FIXES_MAX {
            lines.push(format!("  {}", more(reason.fixes.len() - FIXES_MAX)));
        }
    }
    if reasons.len() > REASONS_MAX {
        lines.push(more(reasons.len() - REASONS_MAX));
    }
    lines.join("\n    ")
}

/// Composes the warning as the account's own page has it now. `None` if that no longer has it.
fn compose_warning(
    config: &ChannelConfig,
    sources: &ChannelSources,
    account: &Account,
    passed: &PassedWarning,
) -> Result<Option<Notice>, ServiceError> {
    let concerns = &sources.concerns;
    let Ok(id) = ObjectUuid::parse_hyphenated(&passed.alert) else { return Ok(None) };
    // Nobody has passed on a version that arrived meanwhile.
    let current = concerns.find_warning(account, &id)?;
    let Some(warning) = current.filter(|warning| passed.is_current(&warning.entry)) else { return Ok(None) };

    let locale = concerns.locale_of(account);
    let entry = &warning.entry;
    let heading = locale.text(if entry.cleared { "page-cleared" } else { "mail-warning" });
    let mut notice = Notice::new(&sources.hub.name(), NotificationTopic::Concerns, entry.tlp, heading);
    notice.id = Some(entry.id.clone());
    notice.is_exercise = entry.exercise;
    notice.locale = locale.clone();

    if entry.tlp <= config.ceiling {
        add_content(&mut notice, &warning, &passed.account, config.ceiling);
    } else {
        notice.mark_content_withheld();
    }

    let path = format!("{}/feeds/mine/page?object={}", sources.public_url, entry.id);
    notice.add_paragraph(locale.message("mail-warning-details").with("path", path).to_string());
    Ok(Some(notice))
}

/// Adds the warning's text, why it concerns the account, and what to do.
fn add_content(notice: &mut Notice, warning: &WarningConcern, account: &str, ceiling: Tlp) {
    let locale = notice.locale.clone();
    let WarningConcern { entry, alert, items, .. } = warning;

    // The steps would betray what an object above the ceiling says, so they follow only from the others.
    let mut carried = warning.clone();
    carried.items.retain(|item| item.object.parse_tlp_or_red() <= ceiling);

    // An organisation's assets are not public, even if the warning is.
    notice.tlp = carried.strictest_tlp().max(Tlp::Green.min(ceiling));
    notice.set_title(&alert.title);
    let facts = locale.message("mail-warning-facts").with("severity", locale.term("severity", alert.severity));
    notice.add_paragraph(facts.with("time", locale.format_time(entry.stored)).to_string());
    notice.add_quotation(&alert.note);
    notice.add_quotation(&alert.description);

    let objects = items.iter().map(|item| format_digest_entry(item, ceiling, &locale));
    notice.add_list(&Vec::from_iter(warning.describe_sector(&locale).into_iter().chain(objects)));
    if !entry.cleared {
        notice.add_paragraph(locale.text("what-to-do"));
        notice.add_list(&carried.list_actions(&locale));
    }
    notice.content = json!({ "account": account, "alert": alert, "items": carried.items, "exploited": [] });
}
