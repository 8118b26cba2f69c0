//! Reviews, contributions, plans and delayed releases, as items of the work queue.

use std::time::Duration;

use cresset_gateway::work::{WorkItem, WorkKind, WorkSource};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_ui::text::capitalise_first_letter;

use super::queue::DecisionQueues;
use super::queue_types::{PendingKind, PendingSummary};

/// The version reads the entries of the queues, but none of their documents.
const VERSION_LIFETIME: Duration = Duration::from_secs(3);

impl WorkSource for DecisionQueues {
    fn prefixes(&self) -> &'static [&'static str] {
        &["review", "contribution", "plan", "hold"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        Ok(self.list_pending(reader, usize::MAX)?.into_iter().map(build_item).collect())
    }

    fn find_work(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        let Some((prefix, Ok(number))) = id.split_once('-').map(|(prefix, number)| (prefix, number.parse::<u64>()))
        else {
            return Ok(None);
        };

        // Both kinds of review share a prefix and one range of numbers.
        for kind in PendingKind::ALL.into_iter().filter(|kind| to_work_kind(*kind).name() == prefix) {
            if let Some(summary) = self.find_summary(reader, kind, number)? {
                return Ok(Some(build_item(summary)));
            }
        }
        Ok(None)
    }

    fn version(&self) -> Result<u64, ServiceError> {
        self.derive_state_version()
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }
}

fn to_work_kind(kind: PendingKind) -> WorkKind {
    match kind {
        PendingKind::Received | PendingKind::Review => WorkKind::Review,
        PendingKind::Contribution => WorkKind::Contribution,
        PendingKind::Plan => WorkKind::Plan,
        PendingKind::Hold => WorkKind::Hold,
    }
}

fn build_item(pending: PendingSummary) -> WorkItem {
    let path = pending.path();
    let PendingSummary { kind, id, object, title, tlp, source, reason, since, due } = pending;
    let command = match kind {
        PendingKind::Received | PendingKind::Review => format!("cresset review show {id}"),
        PendingKind::Contribution => format!("cresset review contribution show {id}"),
        PendingKind::Hold => "cresset review waiting".to_owned(),
        // A plan of the console exists only there.
        PendingKind::Plan => "cresset account link".to_owned(),
    };

    let kind = to_work_kind(kind);
    let parts = [source, capitalise_first_letter(&reason)];
    WorkItem {
        title,
        summary: Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" · "),
        due: due.map(|due| due.0),
        path,
        command,
        object,
        ..WorkItem::new(kind, format!("{kind}-{id}"), tlp, since.0)
    }
}
