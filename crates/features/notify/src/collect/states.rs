//! Collects what has a state: ongoing problems, such as overdue alerts or disconnected hubs, and joint cases. Each is
//! reported once, even across restarts.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::work::WorkSource;
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use crate::channel::Channel;
use crate::config::NotificationTopic;
use crate::outbox::{OutboxItem, encode_state_row};

/// State key of the alerts whose acknowledgement deadline has passed, each with that deadline.
const OVERDUE: &str = "state/overdue";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ConditionState {
    since: u64,
    is_reported: bool,
}

pub(super) fn enqueue_newly_overdue_alerts(channel: &Channel) -> Result<(), ServiceError> {
    let mut escalations = channel.sources.alerts.list_escalations(&channel.sources.create_listing_reader_with_red())?;
    escalations.retain(|one| one.entry.alert.as_ref().is_none_or(|alert| channel.config.matches_alert(alert)));
    let current: BTreeSet<_> = escalations.into_iter().map(|one| (one.entry.acknowledge_by, one.entry.id)).collect();

    let before: Option<BTreeSet<(Option<u64>, String)>> = channel.outbox.load_state(OVERDUE)?;
    if before.as_ref() == Some(&current) {
        return Ok(());
    }

    // A new channel does not report deadlines that passed before it was opened.
    let new = current.iter().filter(|one| match &before {
        Some(before) => !before.contains(*one),
        None => one.0 >= Some(channel.opened_s),
    });
    let items = new.map(|(_, id)| OutboxItem::Overdue { id: id.clone() }).collect();
    channel.outbox.enqueue_with_state(items, vec![encode_state_row(OVERDUE, &current)])
}

/// Combines conditions that become due together, so that a network outage causes one mail and not one per peer.
pub(super) fn enqueue_due_conditions(channel: &Channel, topic: NotificationTopic) -> Result<(), ServiceError> {
    let name = format!("state/{topic}");
    let now = channel.sources.hub.now().0;
    let before: BTreeMap<String, ConditionState> = channel.outbox.load_state(&name)?.unwrap_or_default();

    let mut after = BTreeMap::new();
    let mut keys = Vec::new();
    for condition in channel.sources.conditions.list_conditions(topic)? {
        let mut progress =
            before.get(&condition.key).copied().unwrap_or(ConditionState { since: now, is_reported: false });
        if !progress.is_reported && now.saturating_sub(progress.since) >= condition.after_s {
            progress.is_reported = true;
            keys.push(condition.key.clone());
        }
        after.insert(condition.key, progress);
    }

    if after == before {
        return Ok(());
    }
    let item = (!keys.is_empty()).then_some(OutboxItem::Conditions { topic, keys });
    channel.outbox.enqueue_with_state(item.into_iter().collect(), vec![encode_state_row(name, &after)])
}

/// State key of the last revision of each case that was dealt with.
pub(super) const REPORTED: &str = "state/cases";

/// Reports each case whose revision has grown. Additions that arrive together cause one notice.
pub(super) fn enqueue_case_notices(channel: &Channel) -> Result<(), ServiceError> {
    let items =
        channel.sources.cases.list_work(&channel.sources.create_listing_reader_with_red().for_internal_use())?;
    let before: Option<BTreeMap<String, u64>> = channel.outbox.load_state(REPORTED)?;

    let mut after = BTreeMap::new();
    let mut notices = Vec::new();
    for item in items {
        let reported = before.as_ref().and_then(|before| before.get(&item.id)).copied().unwrap_or_default();
        // A new subscription does not report what happened before it.
        let is_history = before.is_none() && item.since < channel.opened_s;
        if item.revision > reported && !is_history {
            notices.push(OutboxItem::Case { id: item.id.clone() });
        }
        after.insert(item.id, item.revision.max(reported));
    }

    if before.as_ref() == Some(&after) {
        return Ok(());
    }
    channel.outbox.enqueue_with_state(notices, vec![encode_state_row(REPORTED, &after)])
}
