//! Collects alerts, early warnings and messages from the change feed.

use std::collections::{BTreeMap, BTreeSet};

use cresset_alerts::AlertEntry;
use cresset_hub::access::ObjectHandle;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, MESSAGE_MEDIA_TYPE};

use super::feed::{FeedPage, delete_topic_state};
use crate::channel::Channel;
use crate::config::{ChannelConfig, NotificationTopic};
use crate::outbox::{OutboxItem, StateRow, encode_state_row};

const POSITION: &str = "position/arrivals";
/// The state key of alerts that policy hid on arrival. They are polled, because a rule may reveal an alert once other hubs have
/// confirmed it, and the change feed does not report that.
const HIDDEN: &str = "hidden";
const HIDDEN_MAX: usize = 200;
const HIDDEN_AGE_MAX_S: u64 = 3_600;

/// Handles one page of the feed; returns whether there are more.
pub(super) fn enqueue_arrival_notices(channel: &Channel) -> Result<bool, ServiceError> {
    let config = &channel.config;
    let wants_alerts = config.is_subscribed_to(NotificationTopic::Alerts) || config.sends_early_warnings();
    if !wants_alerts && !config.is_subscribed_to(NotificationTopic::Requests) {
        return delete_topic_state(channel, POSITION);
    }

    let page = FeedPage::read(channel, POSITION)?;
    let of_type = |media_type| page.stored.iter().filter(move |handle| handle.media_type() == Some(media_type));
    let (mut items, state) =
        if wants_alerts { collect_alerts(channel, of_type(ALERT_MEDIA_TYPE))? } else { (vec![], vec![]) };
    if config.is_subscribed_to(NotificationTopic::Requests) {
        items.extend(collect_messages(channel, &of_type(MESSAGE_MEDIA_TYPE).collect::<Vec<_>>())?);
    }
    page.enqueue_and_advance(items, state)
}

/// Selects the newly stored alerts that the channel must report. Returns their outbox items, and the state to store
/// with them.
///
/// A channel is a mail or webhook destination, and its outbox is the queue of notices to send. The state records
/// which versions were reported, and which alerts could not be read yet. Nothing is written here.
fn collect_alerts<'a>(
    channel: &Channel,
    stored: impl Iterator<Item = &'a ObjectHandle>,
) -> Result<(Vec<OutboxItem>, Vec<StateRow>), ServiceError> {
    let now = channel.sources.hub.now().0;

    // Alerts that policy hid on arrival are tried again for a while: a confirmation by other hubs may reveal them.
    let hidden_before: BTreeMap<String, u64> = channel.outbox.load_state(HIDDEN)?.unwrap_or_default();

    let mut items = Vec::new();
    let mut state = Vec::new();
    let mut hidden = BTreeMap::new();
    for (id, since) in list_alerts_to_check(&hidden_before, stored, now) {
        // An alert that cannot be read now is remembered for a retry.
        let Some(entry) = channel.sources.load_alert(&id)? else {
            if hidden.len() < HIDDEN_MAX {
                hidden.insert(id, since);
            }
            continue;
        };

        // Queue a notice, and record the version so that it is not reported twice.
        let reported_key = format!("reported/{id}");
        if must_report_alert_version(channel, &reported_key, &entry)? {
            state.push(encode_state_row(reported_key, &entry.version));
            items.push(OutboxItem::Alert { id, version: entry.version });
        }
    }

    // Rewrite the retry list only if it has changed.
    if hidden != hidden_before {
        state.push(encode_state_row(HIDDEN, &hidden));
    }
    Ok((items, state))
}

/// Lists the id and arrival time of each recently `hidden` alert, then of each newly `stored` one. No id is repeated.
fn list_alerts_to_check<'a>(
    hidden: &BTreeMap<String, u64>,
    stored: impl Iterator<Item = &'a ObjectHandle>,
    now: u64,
) -> Vec<(String, u64)> {
    let retries = hidden.clone().into_iter().filter(|(_, since)| now.saturating_sub(*since) < HIDDEN_AGE_MAX_S);
    let arrivals = stored.map(|handle| (handle.object.uuid.hyphenated(), now));

    let mut seen = BTreeSet::new();
    retries.chain(arrivals).filter(|(id, _)| seen.insert(id.clone())).collect()
}

/// Whether this version must be reported. Once an alert was reported, all its updates are, even at a lower severity.
fn must_report_alert_version(channel: &Channel, reported_key: &str, entry: &AlertEntry) -> Result<bool, ServiceError> {
    Ok(match channel.outbox.load_state::<u64>(reported_key)? {
        Some(version) => version != entry.version,
        None => channel_accepts_alert(&channel.config, entry),
    })
}

fn channel_accepts_alert(config: &ChannelConfig, entry: &AlertEntry) -> bool {
    match config.sends_early_warnings() {
        true => entry.own && entry.early_warning,
        // A TLP:RED alert passes the filter, because its severity and sectors are not readable here.
        false => entry.alert.as_ref().is_none_or(|alert| config.matches_alert(alert)),
    }
}

fn collect_messages(channel: &Channel, stored: &[&ObjectHandle]) -> Result<Vec<OutboxItem>, ServiceError> {
    let Some(since) = stored.iter().map(|handle| handle.stored.0).min() else { return Ok(Vec::new()) };
    let ids: BTreeSet<String> = stored.iter().map(|handle| handle.object.uuid.hyphenated()).collect();
    let mut entries = channel.sources.list_messages_since(since)?;
    entries.retain(|entry| !entry.own && ids.contains(&entry.id));
    Ok(entries.into_iter().rev().map(|entry| OutboxItem::Message { id: entry.id, stored: entry.stored }).collect())
}
