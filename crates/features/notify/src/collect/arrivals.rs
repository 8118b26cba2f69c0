//! Collects alerts, early warnings and messages from the change feed.

use std::collections::{BTreeMap, BTreeSet};

use cresset_alerts::AlertEntry;
use cresset_hub::access::ObjectHandle;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, MESSAGE_MEDIA_TYPE};

use super::feed::{FeedPage, forget};
use crate::channel::Channel;
use crate::config::{ChannelConfig, NotificationTopic};
use crate::outbox::{OutboxItem, StateRow, row};

const POSITION: &str = "position/arrivals";
/// The state key of alerts that policy hid on arrival. They are polled, because a rule may reveal an alert once other hubs have
/// confirmed it, and the change feed does not report that.
const HIDDEN: &str = "hidden";
const HIDDEN_MAX: usize = 200;
const HIDDEN_AGE_MAX_S: u64 = 3_600;

/// Handles one page of the feed; returns whether there are more.
pub(super) fn collect(channel: &Channel) -> Result<bool, ServiceError> {
    let config = &channel.config;
    let wants_alerts = config.wants(NotificationTopic::Alerts) || config.is_outside();
    if !wants_alerts && !config.wants(NotificationTopic::Requests) {
        return forget(channel, POSITION);
    }

    let page = FeedPage::read(channel, POSITION)?;
    let of_type = |media_type| page.stored.iter().filter(move |handle| handle.media_type() == Some(media_type));
    let (mut items, state) = if wants_alerts { alerts(channel, of_type(ALERT_MEDIA_TYPE))? } else { (vec![], vec![]) };
    if config.wants(NotificationTopic::Requests) {
        items.extend(messages(channel, &of_type(MESSAGE_MEDIA_TYPE).collect::<Vec<_>>())?);
    }
    page.commit(items, state)
}

/// Selects the newly stored alerts that the channel must report. Returns their outbox items, and the state to store
/// with them.
fn alerts<'a>(
    channel: &Channel,
    stored: impl Iterator<Item = &'a ObjectHandle>,
) -> Result<(Vec<OutboxItem>, Vec<StateRow>), ServiceError> {
    let now = channel.sources.hub.now().0;

    // Alerts that policy hid on arrival are tried again for a while: a confirmation by other hubs may reveal them.
    let hidden_before: BTreeMap<String, u64> = channel.outbox.state(HIDDEN)?.unwrap_or_default();
    let retries = hidden_before.clone().into_iter().filter(|(_, since)| now.saturating_sub(*since) < HIDDEN_AGE_MAX_S);
    let arrivals = stored.map(|handle| (handle.object.uuid.hyphenated(), now));

    let mut items = Vec::new();
    let mut state = Vec::new();
    let mut hidden = BTreeMap::new();
    let mut handled = BTreeSet::new();
    for (id, since) in retries.chain(arrivals) {
        if !handled.insert(id.clone()) {
            continue;
        }
        let Some(entry) = channel.sources.alert(&id)? else {
            if hidden.len() < HIDDEN_MAX {
                hidden.insert(id, since);
            }
            continue;
        };

        // Once an alert was reported, report all its updates, even at a lower severity.
        let reported_key = format!("reported/{id}");
        let is_due = match channel.outbox.state::<u64>(&reported_key)? {
            Some(version) => version != entry.version,
            None => is_selected(&channel.config, &entry),
        };
        if is_due {
            state.push(row(reported_key, &entry.version));
            items.push(OutboxItem::Alert { id, version: entry.version });
        }
    }

    if hidden != hidden_before {
        state.push(row(HIDDEN, &hidden));
    }
    Ok((items, state))
}

fn is_selected(config: &ChannelConfig, entry: &AlertEntry) -> bool {
    match config.is_outside() {
        true => entry.own && entry.early_warning,
        // A TLP:RED alert passes the filter, because its severity and sectors are not readable here.
        false => entry.alert.as_ref().is_none_or(|alert| config.selects(alert)),
    }
}

fn messages(channel: &Channel, stored: &[&ObjectHandle]) -> Result<Vec<OutboxItem>, ServiceError> {
    let Some(since) = stored.iter().map(|handle| handle.stored.0).min() else { return Ok(Vec::new()) };
    let ids: BTreeSet<String> = stored.iter().map(|handle| handle.object.uuid.hyphenated()).collect();
    let mut entries = channel.sources.messages_since(since)?;
    entries.retain(|entry| !entry.own && ids.contains(&entry.id));
    Ok(entries.into_iter().rev().map(|entry| OutboxItem::Message { id: entry.id, stored: entry.stored }).collect())
}
