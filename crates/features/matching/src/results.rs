//! Presents the results of a sent query. "No match" is only ever reported for a valid answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_alerts::HubName;
use cresset_hub::access::{AuthorisedView, Memo, ObjectHandle, Query};
use cresset_hub::error::ServiceError;
use cresset_interop::matching::{LIFETIME_S, MatchBody, MatchMessage, MatchRejectionReason};
use cresset_protocol::ids::{HubId, ObjectUuid};
use tokio::time::{Instant, timeout_at};

use crate::records::{HolderOutcome, QueryPlaintext, SentQuery};
use crate::service::{MatchingService, is_of_kind};
use crate::views::{HolderState, HolderView, OfferMetadata, QueryView, RevealedValue, ValueView, Verdict};

const WAIT_S_MAX: u64 = 300;

impl Memo for OfferMetadata {
    fn heap_bytes(&self) -> usize {
        0
    }
}

impl MatchingService {
    /// Returns a sent query's results once all hubs have replied, or after `wait_s` seconds.
    pub async fn wait_for_results(self: &Arc<Self>, id: ObjectUuid, wait_s: u64) -> Result<QueryView, ServiceError> {
        self.wait_for_replies(id, wait_s).await?;
        self.run_blocking_with_service(move |matching| {
            let query = matching.load_sent_query(&id)?;
            matching.build_query_view(&query, matching.load_plaintext(&query)?.ok_or_else(unknown_query_error)?)
        })
        .await
    }

    /// Waits until all hubs have replied to a query, `wait_s` seconds have passed, or this hub stops.
    async fn wait_for_replies(self: &Arc<Self>, id: ObjectUuid, wait_s: u64) -> Result<(), ServiceError> {
        let deadline = Instant::now() + Duration::from_secs(wait_s.min(WAIT_S_MAX));
        let mut changes = self.results.subscribe();

        let is_awaiting = move |matching: &Self| Ok(matching.is_awaiting_replies(&matching.load_sent_query(&id)?));
        while self.run_blocking_with_service(is_awaiting).await? {
            let change = self.stop.run_until_cancelled(timeout_at(deadline, changes.changed())).await;
            if !matches!(change, Some(Ok(Ok(())))) {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn load_sent_query(&self, id: &ObjectUuid) -> Result<SentQuery, ServiceError> {
        self.records.get(&id.hyphenated())?.ok_or_else(unknown_query_error)
    }

    /// Returns the newest offer of each hub that has one. The result is cached, so each offer is opened only once.
    pub(crate) fn load_newest_offers(&self, hubs: Vec<HubId>) -> Result<BTreeMap<String, OfferMetadata>, ServiceError> {
        let reader = self.message_reader();
        let mut offers = BTreeMap::new();
        if hubs.is_empty() {
            return Ok(offers);
        }

        let recency = |handle: &ObjectHandle| (handle.stored, handle.object.index);

        let mut newest = BTreeMap::<HubId, ObjectHandle>::new();
        for handle in reader.scan_candidates(&Query { origins: hubs, ..Query::default() }) {
            let handle = handle?;
            let is_newest = newest.get(&handle.origin).is_none_or(|known| recency(known) < recency(&handle));
            if is_of_kind(&handle, "offer") && is_newest {
                newest.insert(handle.origin, handle);
            }
        }

        for (hub, handle) in newest {
            offers.extend(reader.derive_cached(&handle, read_offer_metadata)?.map(|terms| (hub.to_string(), *terms)));
        }
        Ok(offers)
    }

    fn is_awaiting_replies(&self, query: &SentQuery) -> bool {
        self.now() < query.at.saturating_add(LIFETIME_S)
            && query.holders.iter().any(|(_, outcome)| outcome.can_still_change())
    }

    /// Combines a stored query with its plaintext, and gives the results by value and by hub.
    ///
    /// The query has asked other hubs, the holders, whether they know some values. A reveal is a matched value that
    /// was later disclosed to such a hub.
    fn build_query_view(&self, query: &SentQuery, question: QueryPlaintext) -> Result<QueryView, ServiceError> {
        // To explain a delay, load the offers of the hubs that have not answered. An offer is what a hub publishes
        // for matching, and says whether a person there must approve each query.
        let is_awaited = self.is_awaiting_replies(query);
        let waiting = if is_awaited { list_hubs_yet_to_reply(query) } else { Vec::new() };
        let offers = self.load_newest_offers(waiting)?;

        // List the hubs by name.
        let mut holders =
            Vec::from_iter(query.holders.iter().map(|(id, outcome)| (self.find_hub_name(id), id, outcome)));
        holders.sort_by(|(name, ..), (other_name, ..)| name.cmp(other_name));

        // By value: which hubs know it? Outcomes refer to a value by its position.
        let mut values = Vec::new();
        for (position, value) in question.values.into_iter().enumerate() {
            let hubs = list_matching_hubs(&holders, position);
            let verdict = compute_verdict(query, !hubs.is_empty());
            values.push(ValueView { value: value.text, kind: value.kind, verdict, hubs });
        }

        let revealed = self.list_revealed_values(query, &values);

        // By hub: has it answered, and if not, why?
        let hubs = holders
            .into_iter()
            .map(|(name, id, outcome)| build_queried_hub_result(name, outcome, is_awaited, offers.get(id)));
        Ok(QueryView {
            id: query.id.clone(),
            at: query.at,
            by: query.by.clone(),
            reason: question.reason,
            size: query.size,
            verdict: compute_overall_verdict(query),
            values,
            hubs: hubs.collect(),
            revealed,
        })
    }

    /// Lists the values of a query that were revealed, and to whom.
    fn list_revealed_values(&self, query: &SentQuery, values: &[ValueView]) -> Vec<RevealedValue> {
        let mut revealed = Vec::new();
        for reveal in &query.reveals {
            let Some(view) = values.get(reveal.value) else { continue };
            revealed.push(RevealedValue {
                value: view.value.clone(),
                to: self.find_hub_name(&reveal.hub),
                object: reveal.object.clone(),
                request: reveal.request.clone(),
            });
        }
        revealed
    }
}

/// Lists the hubs that were sent `query` and have not replied.
fn list_hubs_yet_to_reply(query: &SentQuery) -> Vec<HubId> {
    let waiting = query.holders.iter().filter(|(_, outcome)| *outcome == HolderOutcome::Waiting);
    waiting.filter_map(|(hub, _)| HubId::from_hex(hub).ok()).collect()
}

/// Names the hubs at which the value at `position` has matched.
fn list_matching_hubs(holders: &[(HubName, &String, &HolderOutcome)], position: usize) -> Vec<HubName> {
    let matching = holders.iter().filter(|(_, _, outcome)| matched_positions(outcome).binary_search(&position).is_ok());
    matching.map(|(name, ..)| name.clone()).collect()
}

fn build_queried_hub_result(
    hub: HubName,
    outcome: &HolderOutcome,
    is_awaited: bool,
    offer: Option<&OfferMetadata>,
) -> HolderView {
    let (state, detail) = describe_outcome(outcome, is_awaited, offer);
    let (cause, offer_at) = match outcome {
        HolderOutcome::Answered { offer_at, .. } => (None, Some(*offer_at)),
        HolderOutcome::Refused(cause) => (Some(cause.clone()), None),
        _ => (None, offer.map(|offer| offer.at)),
    };
    HolderView { hub, state, matches: matched_positions(outcome).len(), cause, detail, offer_at }
}

pub(crate) fn unknown_query_error() -> ServiceError {
    ServiceError::not_found_with_message("this hub has sent no such query")
        .with_hint("`cresset match list` shows its queries; results are destroyed after 30 days")
}

/// The positions of the values that a hub has.
pub(crate) fn matched_positions(outcome: &HolderOutcome) -> &[usize] {
    match outcome {
        HolderOutcome::Answered { matches, .. } => matches,
        _ => &[],
    }
}

pub(crate) fn compute_overall_verdict(query: &SentQuery) -> Verdict {
    compute_verdict(query, query.holders.iter().any(|(_, outcome)| !matched_positions(outcome).is_empty()))
}

fn compute_verdict(query: &SentQuery, has_match: bool) -> Verdict {
    if has_match {
        Verdict::Match
    } else if query.holders.iter().all(|(_, outcome)| matches!(outcome, HolderOutcome::Answered { .. })) {
        Verdict::NoMatch
    } else {
        Verdict::Unknown
    }
}

/// Returns the state to show for one queried hub and, if it gave no result, why. `is_awaited` is whether replies
/// can still arrive.
///
/// The query asked whether the hub knows some values. Its answer can be read only together with its `offer`, the
/// keyed hashes of its values, which travels separately.
fn describe_outcome(
    outcome: &HolderOutcome,
    is_awaited: bool,
    offer: Option<&OfferMetadata>,
) -> (HolderState, Option<String>) {
    let (state, detail) = match outcome {
        // Only a valid answer may say "no match". Silence or an error proves nothing.
        HolderOutcome::Answered { matches, .. } if matches.is_empty() => return (HolderState::NoMatch, None),
        HolderOutcome::Answered { .. } => return (HolderState::Match, None),
        HolderOutcome::NotAsked(reason) => return (HolderState::Unknown, Some(format!("not queried: {reason}"))),

        // No answer: either the time is up, or the offer may explain the delay.
        HolderOutcome::Waiting if !is_awaited => (HolderState::Unknown, "it did not answer within two days"),
        HolderOutcome::Waiting => match offer {
            Some(offer) if offer.needs_approval => (HolderState::Waiting, "it requires manual approval of each query"),
            Some(_) => (HolderState::Waiting, "it has not answered yet"),
            None => (HolderState::Waiting, "it has not answered yet, and no offer from it has arrived"),
        },

        // There is an answer, but nothing to compare it with.
        HolderOutcome::OfferMissing if is_awaited => {
            (HolderState::Waiting, "it has answered, but its offer has not arrived")
        }
        HolderOutcome::OfferMissing => {
            (HolderState::Unknown, "its answer refers to an offer that this hub does not have")
        }

        HolderOutcome::Invalid => (HolderState::Unknown, "its answer is invalid"),
        HolderOutcome::Refused(cause) => {
            (HolderState::Refused, describe_refusal(MatchRejectionReason::from_name(cause)))
        }
    };

    (state, Some(detail.to_owned()))
}

const fn describe_refusal(cause: MatchRejectionReason) -> &'static str {
    match cause {
        MatchRejectionReason::Quota => "the query exceeds what is left of its quota for today (UTC)",
        MatchRejectionReason::Declined => "its operator declined",
        MatchRejectionReason::NoOffer => "it makes no offer to this hub",
        MatchRejectionReason::Invalid => "it found an invalid element in the query",
        _ => "the reason is unknown to this version",
    }
}

fn read_offer_metadata(opened: AuthorisedView) -> Option<OfferMetadata> {
    let MatchMessage { at, body, .. } = MatchMessage::from_view(opened.view()).ok()?;
    let MatchBody::Offer { per_day, needs_approval, tags } = body else { return None };
    Some(OfferMetadata { at: at.min(opened.handle().stored).0, size: tags.len(), per_day, needs_approval })
}
