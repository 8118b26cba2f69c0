//! Collects the joint cases that other hubs have opened or added to, from the work queue's items.

use std::collections::BTreeMap;

use cresset_gateway::work::WorkSource;
use cresset_hub::error::ServiceError;

use crate::channel::Channel;
use crate::outbox::{OutboxItem, encode_state_row};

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
