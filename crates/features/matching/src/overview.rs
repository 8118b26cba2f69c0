//! An overview of offers, sent and received queries, and revealed values. Queries that wait for approval also go to the work queue.

use std::cmp::Reverse;
use std::time::Duration;

use cresset_alerts::{AlertFilter, LIMIT_MAX};
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::format_count_with_noun;

use crate::ask::compute_overall_verdict;
use crate::records::{ReceivedQueryRecord, SentQuery};
use crate::reveal::find_local_matches;
use crate::service::MatchingService;
use crate::views::{IncomingReveal, MatchingOverview, PeerOffer, QuerySummary, ReceivedQuery};

impl MatchingService {
    /// The state of private matching, with up to `limit` entries in each list. Objects are read with `reader`.
    pub fn build_overview(&self, reader: &Reader<'_>, limit: usize) -> Result<MatchingOverview, ServiceError> {
        let others = self.list_other_participants().unwrap_or_default();
        let offers = self.load_newest_offers(others.iter().copied().collect())?;
        let peer = |id: String| PeerOffer { hub: self.find_hub_name(&id), offer: offers.get(&id).copied() };
        let mut hubs = Vec::from_iter(others.iter().map(|hub| peer(hub.to_string())));
        hubs.sort_by(|one, other| one.hub.cmp(&other.hub));

        let mut received: Vec<ReceivedQueryRecord> = self.records.load_with_prefix("")?;
        let now = self.now();
        received.sort_by_key(|query| Reverse((query.awaits_approval(now), query.at)));

        Ok(MatchingOverview {
            takes_part: self.is_participant(&self.hub.id()),
            offers: self.config.is_some(),
            offer: self.load_live_offer_and_key()?.map(|(offered, _)| self.describe_own_offer(&offered)),
            hubs,
            queries: self.list_sent_queries(limit)?,
            received: received.iter().take(limit).map(|query| self.describe_received_query(query)).collect(),
            revealed: self.list_incoming_reveals(reader, limit)?,
        })
    }

    /// Returns the queries that await manual approval, each with its expiry time.
    pub fn list_pending_approvals(&self) -> Result<Vec<(ReceivedQuery, u64)>, ServiceError> {
        let received: Vec<ReceivedQueryRecord> =
            if self.needs_approval() { self.records.load_with_prefix("")? } else { Vec::new() };
        let waiting = received.iter().filter(|query| query.awaits_approval(self.now()));
        Ok(waiting.map(|query| (self.describe_received_query(query), query.until)).collect())
    }

    fn list_sent_queries(&self, limit: usize) -> Result<Vec<QuerySummary>, ServiceError> {
        let mut all: Vec<SentQuery> = self.records.load_with_prefix("")?;
        all.sort_by_key(|query| Reverse((query.at, query.question)));

        let mut summaries = Vec::new();
        for query in all.into_iter().take(limit) {
            let Some(question) = self.load_plaintext(&query)? else { continue };
            let verdict = compute_overall_verdict(&query);
            let values = question.values.len();
            let reason = question.reason;
            summaries.push(QuerySummary { id: query.id, at: query.at, by: query.by, reason, values, verdict });
        }
        Ok(summaries)
    }

    fn list_incoming_reveals(&self, reader: &Reader<'_>, limit: usize) -> Result<Vec<IncomingReveal>, ServiceError> {
        let mut revealed = Vec::new();
        for request in self.alerts.list_messages(reader, &AlertFilter { open: true, since: None, limit: LIMIT_MAX })? {
            if revealed.len() == limit {
                break;
            }
            let Some(about) = request.about.and_then(|about| ObjectUuid::parse_hyphenated(&about).ok()) else {
                continue;
            };
            let Some(holding) = find_local_matches(&self.access, self.hub.id(), reader, &about)? else { continue };
            let text = request.message.map_or_default(|message| message.text);
            let at = request.stored;
            revealed.push(IncomingReveal { request: request.id, from: request.from, at, text, holding });
        }
        Ok(revealed)
    }
}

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
