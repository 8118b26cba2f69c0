//! Turns an outbox item into a notice, using the channel's current access rights.

mod alert;
mod digest;
mod warning;
mod watched;

use cresset_alerts::{MessageEntry, MessageKind};
use cresset_gateway::work::{WorkItem, WorkSource};
use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::Notice;
use crate::outbox::OutboxItem;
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
            Ok(entry.map(|entry| alert::compose_alert_notice(config, &hub, &entry)))
        }

        // An alert was not acknowledged in time. Report it only if that is still so.
        OutboxItem::Overdue { id } => {
            let escalations = sources.alerts.list_escalations(&sources.create_listing_reader_with_red())?;
            let escalation = escalations.iter().find(|escalation| escalation.entry.id == *id);
            Ok(escalation.map(|escalation| alert::compose_overdue_notice(config, &hub, escalation)))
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
        OutboxItem::Watched { objects } => watched::compose_watch_notice(config, sources, objects),

        // A summary of the reports that name one organisation's hosts or products.
        OutboxItem::Digest { account, objects, since } => {
            digest::compose_digest(config, sources, account, objects, *since)
        }

        // A warning that an operator has passed on to one organisation.
        OutboxItem::Warning(passed) => warning::compose_warning(config, sources, passed),

        // States that need an operator, such as waiting reviews. Report only those that still hold.
        OutboxItem::Conditions { topic, keys } => {
            let texts = describe_unresolved_conditions(sources, *topic, keys)?;
            if texts.is_empty() {
                return Ok(None);
            }

            Ok(Some(compose_conditions_notice(config, &hub, *topic, &texts)))
        }
    }
}

/// Describes the queued conditions that still hold.
fn describe_unresolved_conditions(
    sources: &ChannelSources,
    topic: NotificationTopic,
    keys: &[String],
) -> Result<Vec<String>, ServiceError> {
    let mut texts = Vec::new();
    for condition in sources.conditions.list_conditions(topic)? {
        if keys.contains(&condition.key) {
            texts.push(escape_untrusted(&condition.text));
        }
    }
    Ok(texts)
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
            notice.heading = format!("{kind} from {}", alert::country_or_placeholder(&entry.from));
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
