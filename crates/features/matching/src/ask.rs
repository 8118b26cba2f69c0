//! Sends a query, and turns the replies into results.
//!
//! "No match" is only ever reported for a valid answer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_alerts::HubName;
use cresset_hub::access::{AuthorisedView, Memo, ObjectHandle, Query};
use cresset_hub::error::ServiceError;
use cresset_interop::matching::{
    EncodedGroupElement, LIFETIME_S, MatchBody, MatchMessage, MatchRejectionReason, QUERY_SIZES,
};
use cresset_protocol::ids::{HubId, ObjectUuid};
use tokio::time::{Instant, timeout_at};
use zeroize::Zeroizing;

use crate::oprf::{self, Blind};
use crate::records::{HolderOutcome, KEPT_S, QueryPlaintext, SentQuery, decode, new_seed, to_delete_change};
use crate::service::{MatchingService, OutgoingMatchObject, is_of_kind, new_id};
use crate::values::{VALUES_MAX, blind_value, parse_distinct_values, unblind_tag};
use crate::views::{
    HolderState, HolderView, MatchQueryForm, OfferMetadata, QueryView, RevealedValue, ValueView, Verdict,
};

const REASON_CHARS_MAX: usize = 500;

impl MatchingService {
    /// Sends one query to all selected hubs and returns its UUID. `by` identifies the requester.
    pub async fn submit_query(self: &Arc<Self>, by: String, form: MatchQueryForm) -> Result<ObjectUuid, ServiceError> {
        self.run_blocking_with_service(move |matching| matching.send_query(by, &form)).await
    }

    /// Blinds the values of `form`, stores what is needed to unblind the answers, and sends the query.
    ///
    /// The query asks other hubs, the holders, whether they know these values, without showing them. Returns its id.
    fn send_query(&self, by: String, form: &MatchQueryForm) -> Result<ObjectUuid, ServiceError> {
        let question = parse_query_values_and_reason(form)?;
        let holders = self.resolve_hubs_to_query(&form.to)?;
        self.check_can_publish()?;

        // Blind each value, which masks it with randomness from `seed`. Pad the query to one of a few fixed sizes,
        // which hides the exact number of values.
        let size = QUERY_SIZES.into_iter().find(|size| *size >= question.values.len()).unwrap_or(VALUES_MAX);
        let id = new_id();
        let seed = new_seed()?;
        let elements = blind_values(&question, &seed, size);

        // Fail if policy withholds the query from every hub.
        let outgoing = self.plan_message_release(id, MatchBody::Query { elements }, holders.clone())?;
        outgoing.require_recipients()?;

        // Store two secrets that expire: the values, to show the results, and the seed, to unmask the answers.
        let at = self.now();
        let plaintext_json = Zeroizing::new(serde_json::to_vec(&question).map_err(ServiceError::internal)?);
        let record = SentQuery {
            id: id.hyphenated(),
            at,
            by,
            size,
            question: self.secrets.put(&plaintext_json, at.saturating_add(KEPT_S))?,
            blinds: self.secrets.put(seed.as_slice(), at.saturating_add(LIFETIME_S))?,
            holders: list_initial_outcomes(&outgoing, &holders),
            reveals: Vec::new(),
        };

        // Store the record before sending, because a response can arrive within milliseconds. If sending fails,
        // destroy it again with its secrets.
        self.records.put(&record)?;
        if let Err(error) = self.publish_planned_object(outgoing) {
            self.destroy_query(&record)?;
            return Err(error);
        }
        Ok(id)
    }

    fn resolve_hubs_to_query(&self, names: &[String]) -> Result<BTreeSet<HubId>, ServiceError> {
        let others = self.list_other_participants()?;
        if names.is_empty() {
            return Ok(others);
        }

        let mut hubs = BTreeSet::new();
        for name in names {
            let hub = self.find_hub(name)?;
            if !others.contains(&hub) {
                return Err(ServiceError::usage_error(format!(
                    "`{name}` is not another active hub with the roster role `matching`"
                ))
                .with_hint("`cresset match list` shows the hubs that take part"));
            }
            hubs.insert(hub);
        }
        Ok(hubs)
    }

    /// Destroys a query's values, blinding factors and results.
    pub(crate) fn destroy_query(&self, query: &SentQuery) -> Result<(), ServiceError> {
        self.secrets.destroy(&[query.question, query.blinds])?;
        self.records.commit_changes(vec![to_delete_change(query)])
    }

    /// Returns the query's values and reason, or `None` if they are destroyed or expired.
    pub(crate) fn load_plaintext(&self, query: &SentQuery) -> Result<Option<QueryPlaintext>, ServiceError> {
        let Some(text) = self.secrets.get(query.question)? else { return Ok(None) };
        if self.now() >= query.at.saturating_add(KEPT_S) {
            return Ok(None);
        }
        decode(&text).map(Some)
    }

    /// Records an answer or refusal and returns whether the outcome is final. Only a hub's first reply counts.
    pub(crate) fn evaluate_and_record_reply(&self, handle: &ObjectHandle) -> Result<bool, ServiceError> {
        let Some(MatchMessage { body, .. }) = self.open_message(handle)? else { return Ok(true) };
        let (MatchBody::Answer { query, .. } | MatchBody::Refusal { query, .. }) = &body else { return Ok(true) };

        // Ignore the reply unless this hub asked its sender, and still waits for it.
        let _asking = self.asking.lock();
        let hub = handle.origin.to_string();
        let Some(record) = self.records.get::<SentQuery>(&query.hyphenated())? else { return Ok(true) };
        let Some(position) = record.holders.iter().position(|(id, outcome)| *id == hub && outcome.can_still_change())
        else {
            return Ok(true);
        };

        let outcome = match &body {
            MatchBody::Answer { offer, elements, .. } => {
                self.unblind_answer_and_find_matches(&record, &handle.origin, offer, elements)?
            }
            MatchBody::Refusal { cause, .. } => Some(HolderOutcome::Refused(cause.name().to_owned())),
            MatchBody::Offer { .. } | MatchBody::Query { .. } => None,
        };
        let Some(outcome) = outcome else { return Ok(true) };
        self.store_outcome(record, position, outcome)
    }

    /// Records the outcome for the queried hub at `position`, and returns whether it is final.
    fn store_outcome(
        &self,
        mut record: SentQuery,
        position: usize,
        outcome: HolderOutcome,
    ) -> Result<bool, ServiceError> {
        // Store the outcome, and wake those who wait for results.
        let Some((_, stored_outcome)) = record.holders.get_mut(position) else { return Ok(true) };
        let is_final = !outcome.can_still_change();
        if *stored_outcome != outcome {
            *stored_outcome = outcome;
            self.records.put(&record)?;
            self.results.send_replace(());
        }

        // The blinding factors are needed only until the last hub has replied.
        if !record.holders.iter().any(|(_, outcome)| outcome.can_still_change()) {
            self.secrets.destroy(&[record.blinds])?;
        }
        Ok(is_final)
    }

    /// Unblinds a hub's answer and looks up each value in that hub's offer. `None` if the query's secrets are already destroyed.
    ///
    /// The offer is the set of keyed hashes (tags) of the values that the hub `holder` knows. Unblinding the
    /// `elements` of its answer gives the tags of the queried values under the same key.
    fn unblind_answer_and_find_matches(
        &self,
        query: &SentQuery,
        holder: &HubId,
        offer: &ObjectUuid,
        elements: &[EncodedGroupElement],
    ) -> Result<Option<HolderOutcome>, ServiceError> {
        let (Some(seed), Some(question)) = (self.secrets.load_seed(query.blinds)?, self.load_plaintext(query)?) else {
            return Ok(None);
        };

        // Use only the offer that the answer refers to. With another offer's key, every value would appear absent.
        let Some(handle) = self.message_reader().current_handle(offer)?.filter(|handle| handle.origin == *holder)
        else {
            return Ok(Some(HolderOutcome::OfferMissing));
        };
        let Some(MatchMessage { at, body: MatchBody::Offer { tags, .. }, .. }) = self.open_message(&handle)? else {
            return Ok(Some(HolderOutcome::OfferMissing));
        };

        // The answer must cover the whole query, including the dummy values that hid its length. That padding is
        // checked here, and the real elements below.
        let mut padding = elements.iter().skip(question.values.len());
        if elements.len() != query.size || !padding.all(oprf::is_valid) {
            return Ok(Some(HolderOutcome::Invalid));
        }

        // A value matches if its tag is in the offer. The holder states the offer's time, so cap it at its arrival.
        let mut matches = Vec::new();
        for (position, (value, element)) in question.values.iter().zip(elements).enumerate() {
            let Some(tag) = unblind_tag(&Blind::from_seed(&seed, position), &value.key, element) else {
                return Ok(Some(HolderOutcome::Invalid));
            };
            if tags.binary_search(&tag).is_ok() {
                matches.push(position);
            }
        }

        Ok(Some(HolderOutcome::Answered { offer_at: at.min(handle.stored).0, matches }))
    }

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

/// Marks each hub as awaited, or as not asked if policy withholds the query from it.
fn list_initial_outcomes(outgoing: &OutgoingMatchObject, holders: &BTreeSet<HubId>) -> Vec<(String, HolderOutcome)> {
    let mut outcomes = Vec::new();
    for hub in holders {
        let outcome = match outgoing.find_withholding_reason(hub) {
            Some(reason) => HolderOutcome::NotAsked(reason),
            None => HolderOutcome::Waiting,
        };
        outcomes.push((hub.to_string(), outcome));
    }
    outcomes
}

/// Validates and normalises the values and the reason of a query.
fn parse_query_values_and_reason(form: &MatchQueryForm) -> Result<QueryPlaintext, ServiceError> {
    let question =
        QueryPlaintext { reason: form.reason.trim().to_owned(), values: parse_distinct_values(&form.values)? };
    if question.values.is_empty() {
        return Err(ServiceError::usage_error("the query contains no values").with_hint("give one value on each line"));
    }
    if question.reason.chars().count() > REASON_CHARS_MAX {
        return Err(ServiceError::usage_error(format!("the reason must have at most {REASON_CHARS_MAX} characters")));
    }
    Ok(question)
}

/// Blinds the values, padded to `size` with empty ones: with a fresh blinding factor, those look as random as real ones.
fn blind_values(question: &QueryPlaintext, seed: &[u8; 32], size: usize) -> Vec<EncodedGroupElement> {
    let key = |position: usize| question.values.get(position).map_or("", |value| value.key.as_str());
    (0..size).map(|position| blind_value(&Blind::from_seed(seed, position), key(position))).collect()
}

const WAIT_S_MAX: u64 = 300;

impl Memo for OfferMetadata {
    fn heap_bytes(&self) -> usize {
        0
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
