//! Answers or refuses other hubs' queries, within their quotas and with a person's approval where that is configured.

use std::sync::Arc;

use cresset_hub::access::ObjectHandle;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_interop::matching::{Body, Cause, Element, LIFETIME_S, MatchMessage, answer_ids};
use cresset_protocol::ids::{HubId, ObjectUuid};

use crate::records::{DAY_S, Decision, Received, Usage, written};
use crate::send::Outgoing;
use crate::service::{Matching, new_id};
use crate::views::{ReceivedQuery, ReceivedState};

/// Maximum refusals sent to one hub per day. Each costs a signature, so further queries are dropped.
const REFUSALS_MAX: u64 = 256;

enum Reply {
    /// Answer with the offer's id and the evaluated elements.
    Answer(ObjectUuid, Vec<Element>),
    Refuse(Cause),
    AskPerson,
    /// The offer for the querying hub is still being built or revalidated.
    Wait,
}

impl Matching {
    /// Approves or refuses a query that awaits manual approval. `by` identifies the operator.
    pub async fn decide(
        self: &Arc<Self>,
        by: String,
        id: ObjectUuid,
        approves: bool,
    ) -> Result<ReceivedQuery, ServiceError> {
        self.blocking(move |matching| {
            let absent = || {
                ServiceError::not_found_text("no such query is waiting for approval")
                    .hint("`cresset match list` shows pending queries; a query expires after two days")
            };
            let handle = matching.messages().current(&id)?.ok_or_else(absent)?;
            {
                let _answering = matching.answering.lock();
                let waiting = matching.received(&handle)?.filter(|query| query.awaits_approval(matching.now()));
                let decision =
                    if approves { Decision::Approved } else { Decision::Refused(Cause::Declined.name().to_owned()) };
                matching.records.put(&Received { decision, by: Some(by.clone()), ..waiting.ok_or_else(absent)? })?;
            }
            tracing::info!(query = %id.hyphenated(), by, approves, "an operator decided on a match query");
            // On failure the decision stays stored, and the background task retries the reply.
            if let Err(error) = matching.take_query(&handle) {
                tracing::warn!(query = %id.hyphenated(), %error, "cannot reply to a match query yet");
            }
            Ok(matching.received_query(&matching.received(&handle)?.ok_or_else(absent)?))
        })
        .await
    }

    /// Processes another hub's query. Returns `true` if it is finished, or `false` if it must be retried later.
    pub(crate) fn take_query(&self, handle: &ObjectHandle) -> Result<bool, ServiceError> {
        // The querying hub may have a newer roster than this hub.
        if !self.takes_part(&handle.origin) {
            return Ok(false);
        }
        let _answering = self.answering.lock();
        let known = self.received(handle)?;
        let usage = self.usage(&handle.origin)?;
        match &known {
            Some(query) if query.is_closed || self.now() >= query.until => return Ok(true),
            Some(query) if query.decision == Decision::Open && self.needs_approval() => return Ok(false),
            Some(query) if self.has_replied(query)? => return self.close(query.clone(), None),
            None if usage.refusals >= REFUSALS_MAX => return Ok(true),
            _ => self.check_ready()?,
        }
        let Some(MatchMessage { id, at, body: Body::Query { elements }, .. }) = self.open(handle)? else {
            return Ok(true);
        };
        let query = known.unwrap_or_else(|| Received {
            id: id.hyphenated(),
            hub: handle.origin.to_string(),
            at: handle.stored.0,
            until: at.0.min(handle.stored.0).saturating_add(LIFETIME_S),
            size: elements.len(),
            reply: reply_id(&id).0,
            decision: Decision::Open,
            by: None,
            is_closed: false,
            withheld: None,
        });
        let plan = |body| self.plan(ObjectUuid(query.reply), body, [handle.origin].into());
        match self.reply_to(&handle.origin, &query, &elements, &usage)? {
            Reply::Wait => Ok(false),
            Reply::AskPerson => self.records.put(&query).map(|()| false),
            Reply::Answer(offer, elements) => {
                let outgoing = plan(Body::Answer { query: id, offer, elements })?;
                let cost = if query.decision == Decision::Charged { 0 } else { query.size as u64 };
                let usage = Usage { elements: usage.elements + cost, ..usage };
                self.send_reply(outgoing, Received { decision: Decision::Charged, ..query }, &usage)
            }
            Reply::Refuse(cause) => {
                let outgoing = plan(Body::Refusal { query: id, cause })?;
                let is_counted = matches!(query.decision, Decision::Refused(_));
                let usage = Usage { refusals: usage.refusals + u64::from(!is_counted), ..usage };
                let decision = Decision::Refused(cause.name().to_owned());
                self.send_reply(outgoing, Received { decision, ..query }, &usage)
            }
        }
    }

    pub(crate) fn received_query(&self, query: &Received) -> ReceivedQuery {
        let (state, detail) = match &query.decision {
            _ if query.withheld.is_some() => (ReceivedState::Unanswered, query.withheld.clone()),
            Decision::Refused(cause) if query.is_closed => (ReceivedState::Refused, Some(cause.clone())),
            _ if query.is_closed => (ReceivedState::Answered, None),
            _ if self.now() >= query.until => (ReceivedState::Unanswered, Some("it has expired".to_owned())),
            Decision::Open => (ReceivedState::Waiting, None),
            _ => (ReceivedState::Sending, None),
        };
        let id = query.id.clone();
        let from = self.name_of(&query.hub);
        let by = query.by.clone();
        ReceivedQuery { id, from, at: query.at, size: query.size, state, detail, by }
    }

    fn reply_to(
        &self,
        asker: &HubId,
        query: &Received,
        elements: &[Element],
        usage: &Usage,
    ) -> Result<Reply, ServiceError> {
        if let Decision::Refused(cause) = &query.decision {
            return Ok(Reply::Refuse(Cause::from_name(cause)));
        }
        let Some(config) = &self.config else { return Ok(Reply::Refuse(Cause::NoOffer)) };
        let Some((offered, key)) = self.current_offer()?.filter(|(it, _)| it.recipients.contains(&query.hub)) else {
            return match self.offer_recipients() {
                Ok(recipients) if recipients.contains(asker) => Ok(Reply::Wait),
                Err(error) if error.kind != ErrorKind::Invalid => Err(error),
                _ => Ok(Reply::Refuse(Cause::NoOffer)),
            };
        };
        if !self.is_tended(&offered) {
            return Ok(Reply::Wait);
        }
        let needs_person = query.decision == Decision::Open && self.needs_approval();
        // Count pending queries too, so that operators are never asked to approve more than the quota allows.
        let wanted = query.size as u64 + if needs_person { self.waiting_elements(&query.hub)? } else { 0 };
        let quota = self.hub.membership().roster.hub(asker).map_or(0, |hub| config.quota_of(hub));
        if query.decision != Decision::Charged && usage.elements + wanted > quota {
            return Ok(Reply::Refuse(Cause::Quota));
        }
        let evaluated: Option<Vec<Element>> = elements.iter().map(|element| key.blind_evaluate(element)).collect();
        let offer = ObjectUuid::parse_hyphenated(&offered.id).map_err(ServiceError::internal)?;
        Ok(match evaluated {
            None => Reply::Refuse(Cause::Invalid),
            Some(_) if needs_person => Reply::AskPerson,
            Some(evaluated) => Reply::Answer(offer, evaluated),
        })
    }

    /// Stores the quota charge and the decision atomically before replying, so that a query is charged exactly once despite
    /// crashes.
    fn send_reply(&self, outgoing: Outgoing, query: Received, usage: &Usage) -> Result<bool, ServiceError> {
        if let Err(error) = outgoing.recipients() {
            return self.close(query, Some(error.message));
        }
        self.records.apply(vec![written(&query)?, written(usage)?])?;
        self.release(outgoing)?;
        self.close(query, None)
    }

    fn close(&self, query: Received, withheld: Option<String>) -> Result<bool, ServiceError> {
        self.records.put(&Received { is_closed: true, withheld, ..query }).map(|()| true)
    }

    fn has_replied(&self, query: &Received) -> Result<bool, ServiceError> {
        Ok(!self.publisher.known_versions(&ObjectUuid(query.reply))?.is_empty())
    }

    fn received(&self, handle: &ObjectHandle) -> Result<Option<Received>, ServiceError> {
        self.records.get(&format!("{}/{}", handle.origin, handle.object.uuid.hyphenated()))
    }

    fn usage(&self, hub: &HubId) -> Result<Usage, ServiceError> {
        let hub = hub.to_string();
        let day = self.now() / DAY_S;
        let stored = self.records.get(&format!("{hub}/{day}"))?;
        Ok(stored.unwrap_or(Usage { day, hub, elements: 0, refusals: 0 }))
    }

    fn waiting_elements(&self, hub: &str) -> Result<u64, ServiceError> {
        let queries: Vec<Received> = self.records.all(&format!("{hub}/"))?;
        Ok(queries.iter().filter(|query| query.awaits_approval(self.now())).map(|query| query.size as u64).sum())
    }
}

/// The reply's id shares a prefix with the query's. The rest is random, so that no other hub can claim the id first.
fn reply_id(query: &ObjectUuid) -> ObjectUuid {
    let range = answer_ids(query);
    let mut id = new_id();
    for ((byte, low), high) in id.0.iter_mut().zip(range.start().0).zip(range.end().0) {
        *byte = (*byte).clamp(low, high);
    }
    id
}
