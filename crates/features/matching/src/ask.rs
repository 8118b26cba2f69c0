//! Sends a query, and turns the replies into results.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::ObjectHandle;
use cresset_hub::error::ServiceError;
use cresset_interop::matching::{EncodedGroupElement, LIFETIME_S, MatchBody, MatchMessage, QUERY_SIZES};
use cresset_protocol::ids::{HubId, ObjectUuid};
use zeroize::Zeroizing;

use crate::oprf::{self, Blind};
use crate::records::{HolderOutcome, KEPT_S, QueryPlaintext, SentQuery, decode, removed};
use crate::secrets::new_seed;
use crate::service::{MatchingService, new_id};
use crate::values::{VALUES_MAX, answered_tag, blinded, read_values};
use crate::views::MatchQueryForm;

const REASON_CHARS_MAX: usize = 500;

impl MatchingService {
    /// Sends one query to all selected hubs and returns its UUID. `by` identifies the requester.
    pub async fn ask(self: &Arc<Self>, by: String, form: MatchQueryForm) -> Result<ObjectUuid, ServiceError> {
        self.blocking(move |matching| matching.send_query(by, &form)).await
    }

    fn send_query(&self, by: String, form: &MatchQueryForm) -> Result<ObjectUuid, ServiceError> {
        let question = QueryPlaintext { reason: form.reason.trim().to_owned(), values: read_values(&form.values)? };
        if question.values.is_empty() {
            return Err(ServiceError::usage("the query contains no values").hint("give one value on each line"));
        }
        if question.reason.chars().count() > REASON_CHARS_MAX {
            return Err(ServiceError::usage(format!("the reason must have at most {REASON_CHARS_MAX} characters")));
        }
        let to = self.holders(&form.to)?;
        self.check_ready()?;
        let size = QUERY_SIZES.into_iter().find(|size| *size >= question.values.len()).unwrap_or(VALUES_MAX);
        let id = new_id();
        let seed = new_seed()?;
        // Pad the query with empty values: with a fresh blinding factor, they look as random as real ones.
        let key = |position: usize| question.values.get(position).map_or("", |value| value.key.as_str());
        let elements = (0..size).map(|position| blinded(&Blind::of_seed(&seed, position), key(position))).collect();
        let outgoing = self.plan(id, MatchBody::Query { elements }, to.clone())?;
        outgoing.recipients()?;
        let outcome = |hub: &HubId| outgoing.withheld_from(hub).map_or(HolderOutcome::Waiting, HolderOutcome::NotAsked);
        let at = self.now();
        let text = Zeroizing::new(serde_json::to_vec(&question).map_err(ServiceError::internal)?);
        let asked = SentQuery {
            id: id.hyphenated(),
            at,
            by,
            size,
            question: self.secrets.put(&text, at.saturating_add(KEPT_S))?,
            blinds: self.secrets.put(seed.as_slice(), at.saturating_add(LIFETIME_S))?,
            holders: to.iter().map(|hub| (hub.to_string(), outcome(hub))).collect(),
            reveals: Vec::new(),
        };
        // Store the record before sending, because a response can arrive within milliseconds.
        self.records.put(&asked)?;
        if let Err(error) = self.release(outgoing) {
            self.forget(&asked)?;
            return Err(error);
        }
        Ok(id)
    }

    fn holders(&self, names: &[String]) -> Result<BTreeSet<HubId>, ServiceError> {
        let others = self.others()?;
        let named = |name: &String| {
            Some(self.find_hub(name)?).filter(|hub| others.contains(hub)).ok_or_else(|| {
                ServiceError::usage(format!("`{name}` is not another active hub with the roster role `matching`"))
                    .hint("`cresset match list` shows the hubs that take part")
            })
        };
        if names.is_empty() { Ok(others.clone()) } else { names.iter().map(named).collect() }
    }

    /// Destroys a query's values, blinding factors and results.
    pub(crate) fn forget(&self, asked: &SentQuery) -> Result<(), ServiceError> {
        self.secrets.destroy(&[asked.question, asked.blinds])?;
        self.records.apply(vec![removed(asked)])
    }

    /// Returns the query's values and reason, or `None` if they are destroyed or expired.
    pub(crate) fn question(&self, asked: &SentQuery) -> Result<Option<QueryPlaintext>, ServiceError> {
        let text = self.secrets.get(asked.question)?.filter(|_| self.now() < asked.at.saturating_add(KEPT_S));
        text.map(|text| decode(&text)).transpose()
    }

    /// Records an answer or refusal and returns whether the outcome is final. Only a hub's first reply counts.
    pub(crate) fn process_reply(&self, handle: &ObjectHandle) -> Result<bool, ServiceError> {
        let Some(MatchMessage { body, .. }) = self.open(handle)? else { return Ok(true) };
        let (MatchBody::Answer { query, .. } | MatchBody::Refusal { query, .. }) = &body else { return Ok(true) };
        let _asking = self.asking.lock();
        let hub = handle.origin.to_string();
        let Some(mut asked) = self.records.get::<SentQuery>(&query.hyphenated())? else { return Ok(true) };
        let Some(position) = asked.holders.iter().position(|(id, outcome)| *id == hub && outcome.is_open()) else {
            return Ok(true);
        };
        let outcome = match &body {
            MatchBody::Answer { offer, elements, .. } => self.outcome(&asked, &handle.origin, offer, elements)?,
            MatchBody::Refusal { cause, .. } => Some(HolderOutcome::Refused(cause.name().to_owned())),
            MatchBody::Offer { .. } | MatchBody::Query { .. } => None,
        };
        let (Some(outcome), Some((_, known))) = (outcome, asked.holders.get_mut(position)) else { return Ok(true) };
        let is_final = !outcome.is_open();
        if *known != outcome {
            *known = outcome;
            self.records.put(&asked)?;
            self.results.send_replace(());
        }
        if !asked.holders.iter().any(|(_, outcome)| outcome.is_open()) {
            self.secrets.destroy(&[asked.blinds])?;
        }
        Ok(is_final)
    }

    /// Unblinds a hub's answer and looks up each value in that hub's offer. `None` if the query's secrets are already destroyed.
    fn outcome(
        &self,
        asked: &SentQuery,
        holder: &HubId,
        offer: &ObjectUuid,
        elements: &[EncodedGroupElement],
    ) -> Result<Option<HolderOutcome>, ServiceError> {
        let (Some(seed), Some(question)) = (self.secrets.seed(asked.blinds)?, self.question(asked)?) else {
            return Ok(None);
        };
        // Use only the offer that the answer refers to. With another offer's key, every value would appear absent.
        let Some(handle) = self.messages().current(offer)?.filter(|handle| handle.origin == *holder) else {
            return Ok(Some(HolderOutcome::OfferMissing));
        };
        let Some(MatchMessage { at, body: MatchBody::Offer { tags, .. }, .. }) = self.open(&handle)? else {
            return Ok(Some(HolderOutcome::OfferMissing));
        };
        if elements.len() != asked.size || !elements.iter().skip(question.values.len()).all(oprf::is_valid) {
            return Ok(Some(HolderOutcome::Invalid));
        }
        let mut matches = Vec::new();
        for (position, (value, element)) in question.values.iter().zip(elements).enumerate() {
            let Some(tag) = answered_tag(&Blind::of_seed(&seed, position), &value.key, element) else {
                return Ok(Some(HolderOutcome::Invalid));
            };
            matches.extend(tags.binary_search(&tag).is_ok().then_some(position));
        }
        Ok(Some(HolderOutcome::Answered { offer_at: at.min(handle.stored).0, matches }))
    }
}
