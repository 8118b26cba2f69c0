//! Queries that wait for approval, as items of the work queue.

use std::time::Duration;

use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::format_count_with_noun;

use crate::reveal::find_local_matches;
use crate::service::MatchingService;
use crate::views::ReceivedQuery;

/// A query may wait for two days, so its count need not be prompt.
const VERSION_LIFETIME: Duration = Duration::from_secs(5);

impl WorkSource for MatchingService {
    fn prefixes(&self) -> &'static [&'static str] {
        &["query"]
    }

    fn list_work(&self, _: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        Ok(self.list_pending_approvals()?.iter().map(|(query, due)| build_query_item(query, *due)).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        Ok(derive_version(Vec::from_iter(self.list_pending_approvals()?.into_iter().map(|(query, _)| query.id))))
    }

    fn version_lifetime(&self) -> Duration {
        VERSION_LIFETIME
    }

    /// A request that follows private matching can disclose the matched value.
    fn annotate(&self, reader: &Reader<'_>, item: &mut WorkItem) -> Result<(), ServiceError> {
        if let (WorkKind::Request, Some(about)) = (item.kind, item.about)
            && let Some(matches) = find_local_matches(&self.access, self.hub.id(), reader, &about)?
        {
            let objects = format_count_with_noun(matches.objects.len(), "object");
            item.summary += &format!(" · It reveals a value that is in {objects} of yours");
        }
        Ok(())
    }
}

fn build_query_item(query: &ReceivedQuery, due: u64) -> WorkItem {
    WorkItem {
        title: format!("Private matching of up to {} values", query.size),
        summary: format!("{} · Waiting for your approval", query.from.country_name()),
        due: Some(due),
        path: "/matching".to_owned(),
        command: format!("cresset match approve {}", query.id),
        ..WorkItem::new(WorkKind::Query, format!("query-{}", query.id), Tlp::AmberStrict, query.at)
    }
}
