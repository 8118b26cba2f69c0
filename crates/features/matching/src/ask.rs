//! Sends a query, and turns the replies into results.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::ObjectHandle;
use cresset_hub::error::ServiceError;
use cresset_interop::matching::{EncodedGroupElement, LIFETIME_S, MatchBody, MatchMessage, QUERY_SIZES};
use cresset_protocol::ids::{HubId, ObjectUuid};
use zeroize::Zeroizing;

use crate::oprf::{self, Blind};
use crate::records::{HolderOutcome, KEPT_S, QueryPlaintext, SentQuery, decode, to_delete_change};
use crate::secrets::new_seed;
use crate::service::{MatchingService, OutgoingMatchObject, new_id};
use crate::values::{VALUES_MAX, blind_value, parse_distinct_values, unblind_tag};
use crate::views::MatchQueryForm;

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
