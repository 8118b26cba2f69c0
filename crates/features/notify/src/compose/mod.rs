//! Turns an outbox item into a notice, using the channel's current access rights.

mod alert;
mod digest;
mod watched;

use cresset_alerts::{MessageEntry, MessageKind};
use cresset_hub::error::ServiceError;
use cresset_hub::text::clean;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use crate::config::{ChannelConfig, NotificationTopic};
use crate::notice::Notice;
use crate::outbox::OutboxItem;
use crate::sources::ChannelSources;

/// Returns `None` if the item's subject has since been withdrawn, hidden, superseded or resolved.
pub(crate) fn compose(
    config: &ChannelConfig,
    sources: &ChannelSources,
    item: &OutboxItem,
) -> Result<Option<Notice>, ServiceError> {
    let hub = sources.hub.name();
    Ok(match item {
        // Skip a superseded version of the alert, because the newer one has its own outbox item.
        OutboxItem::Alert { id, version } => sources
            .alert(id)?
            .filter(|entry| entry.version == *version)
            .map(|entry| alert::arrived(config, &hub, &entry)),
        OutboxItem::Overdue { id } => {
            let escalations = sources.alerts.escalations(&sources.listing_reader())?;
            escalations.iter().find(|one| one.entry.id == *id).map(|one| alert::overdue(config, &hub, one))
        }
        OutboxItem::Message { id, stored } => sources.message(id, *stored)?.map(|entry| message(config, &hub, &entry)),
        OutboxItem::Watched { objects } => watched::matches(config, sources, objects)?,
        OutboxItem::Digest { account, objects, since } => digest::digest(config, sources, (account, objects, *since))?,
        OutboxItem::Conditions { topic, keys } => {
            let current = sources.conditions.current(*topic)?;
            let texts: Vec<String> =
                current.iter().filter(|one| keys.contains(&one.key)).map(|one| clean(&one.text)).collect();
            (!texts.is_empty()).then(|| conditions(config, &hub, *topic, &texts))
        }
    })
}

fn message(config: &ChannelConfig, hub: &str, entry: &MessageEntry) -> Notice {
    let what = match entry.kind {
        MessageKind::Answer => "Answer",
        MessageKind::FalsePositive => "False-positive report",
        _ => "Request for information",
    };
    let mut notice = Notice::new(hub, NotificationTopic::Requests, entry.tlp, what);
    notice.id = Some(entry.id.clone());
    notice.is_exercise = entry.message.as_ref().is_some_and(|message| message.exercise);
    match entry.message.as_ref().filter(|_| entry.tlp <= config.ceiling) {
        Some(message) => {
            notice.heading = format!("{what} from {}", alert::country(&entry.from));
            notice.fact("About", entry.about.as_deref().unwrap_or_default());
            notice.fact("Unit", message.unit.as_deref().unwrap_or_default());
            notice.quote(&message.text);
            notice.content = json!({ "from": entry.from, "message": message });
        }
        None => notice.withhold(),
    }
    notice.say(format!("Read it in the console, or with: cresset alert messages {}", entry.id));
    notice
}

fn conditions(config: &ChannelConfig, hub: &str, topic: NotificationTopic, texts: &[String]) -> Notice {
    let heading = match topic {
        NotificationTopic::Reviews => "Reviews are overdue",
        NotificationTopic::Expiry => "Keys or certificates expire soon",
        _ => "Hubs are disconnected",
    };
    let mut notice = Notice::new(hub, topic, Tlp::Green, heading);
    if notice.tlp <= config.ceiling {
        notice.list(texts);
        notice.content = json!({ "conditions": texts });
    } else {
        notice.withhold();
        notice.say("See the console, or: cresset status");
    }
    notice
}
