//! Answers or refuses other hubs' queries, within their quotas and with a person's approval where that is configured.

use std::sync::Arc;

use cresset_hub::access::ObjectHandle;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_interop::matching::{
    EncodedGroupElement, LIFETIME_S, MatchBody, MatchMessage, MatchRejectionReason, answer_ids,
};
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};

use crate::records::{QueryDecision, QuotaUsage, ReceivedQueryRecord, to_write_change};
use crate::service::{MatchingConfig, MatchingService, OutgoingMatchObject, new_id};
use crate::views::{ReceivedQuery, ReceivedState};

/// Maximum refusals sent to one hub per day. Each costs a signature, so further queries are dropped.
const REFUSALS_MAX: u64 = 256;

enum ReplyAction {
    /// Answer with the offer's id and the evaluated elements.
    Answer(ObjectUuid, Vec<EncodedGroupElement>),
    Refuse(MatchRejectionReason),
    AskPerson,
    /// Retry later: this hub's offer (its set of hashed values) is outdated, or still being built.
    Wait,
}

fn no_waiting_query_error() -> ServiceError {
    ServiceError::not_found_with_message("no such query is waiting for approval")
        .with_hint("`cresset match list` shows pending queries; a query expires after two days")
}

impl MatchingService {
    /// Approves or refuses a query that awaits manual approval. `by` identifies the operator.
    pub async fn approve_or_refuse_pending_query(
        self: &Arc<Self>,
        by: String,
        id: ObjectUuid,
        approves: bool,
    ) -> Result<ReceivedQuery, ServiceError> {
        self.run_blocking_with_service(move |matching| {
            let handle = matching.message_reader().current_handle(&id)?.ok_or_else(no_waiting_query_error)?;
            matching.store_decision(&handle, &by, approves)?;
            tracing::info!(query = %id.hyphenated(), by, approves, "an operator decided on a match query");

            // On failure the decision stays stored, and the background task retries the reply.
            if let Err(error) = matching.reply_to_query_if_due(&handle) {
                tracing::warn!(query = %id.hyphenated(), %error, "cannot reply to a match query yet");
            }

            let query = matching.load_received_query(&handle)?.ok_or_else(no_waiting_query_error)?;
            Ok(matching.describe_received_query(&query))
        })
        .await
    }

    /// Stores an operator's decision. Fails unless the query still awaits approval.
    fn store_decision(&self, handle: &ObjectHandle, operator: &str, approves: bool) -> Result<(), ServiceError> {
        let _answering = self.answering.lock();
        let query = match self.load_received_query(handle)? {
            Some(query) if query.awaits_approval(self.now()) => query,
            _ => return Err(no_waiting_query_error()),
        };

        let decision = if approves {
            QueryDecision::Approved
        } else {
            QueryDecision::Refused(MatchRejectionReason::Declined.name().to_owned())
        };
        self.records.put(&ReceivedQueryRecord { decision, by: Some(operator.to_owned()), ..query })
    }

    /// Processes another hub's query. Returns `true` if it is finished, or `false` if it must be retried later.
    ///
    /// A query asks whether this hub knows some values, which are blinded so that it cannot read them. Each hub has a
    /// daily quota of values, and an operator may have to approve the answer.
    pub(crate) fn reply_to_query_if_due(&self, handle: &ObjectHandle) -> Result<bool, ServiceError> {
        // Retry later: the querying hub may take part according to a roster that this hub does not have yet.
        if !self.is_participant(&handle.origin) {
            return Ok(false);
        }

        // One query at a time, so that two cannot spend the same quota.
        let _answering = self.answering.lock();
        let known = self.load_received_query(handle)?;
        let usage = self.load_quota_usage(&handle.origin)?;
        match &known {
            // Already dealt with, or expired.
            Some(query) if query.is_closed || self.now() >= query.until => return Ok(true),

            // Still waiting for an operator's decision.
            Some(query) if query.decision == QueryDecision::Open && self.needs_approval() => return Ok(false),
            // The reply was published, but the query was not closed afterwards.
            Some(query) if self.has_replied(query)? => return self.close_query(query.clone(), None),
            // Each refusal costs a signature, so a hub that has had too many today is ignored.
            None if usage.refusals >= REFUSALS_MAX => return Ok(true),

            // A reply is due, so fail early if this hub cannot send one now.
            _ => self.check_can_publish()?,
        }

        // A message that is gone or is not a query needs no reply.
        let Some(MatchMessage { id, at, body: MatchBody::Query { elements }, .. }) = self.open_message(handle)? else {
            return Ok(true);
        };
        let query = known.unwrap_or_else(|| build_query_record(handle, &id, at, elements.len()));

        // Decide whether to answer, refuse or wait, and carry that out.
        let action = self.choose_reply_action(&handle.origin, &query, &elements, &usage)?;
        self.apply_reply_action(action, handle.origin, id, query, usage)
    }

    /// Carries out `action` for the query `id` of the hub `asker`, and updates that hub's usage. Returns whether the query is finished.
    ///
    /// The query asks privately whether this hub knows some values. `usage` counts the values and refusals that the
    /// asker has had today. An unfinished query comes here again, so nothing may be counted twice.
    fn apply_reply_action(
        &self,
        action: ReplyAction,
        asker: HubId,
        id: ObjectUuid,
        query: ReceivedQueryRecord,
        usage: QuotaUsage,
    ) -> Result<bool, ServiceError> {
        let reply_uuid = ObjectUuid(query.reply);
        match action {
            ReplyAction::Wait => Ok(false),

            // Store the query, so that an operator finds it in the list to approve.
            ReplyAction::AskPerson => {
                self.records.put(&query)?;
                Ok(false)
            }
            ReplyAction::Answer(offer, elements) => {
                // Prepare the answer, addressed to the asker alone. It is sent below.
                let outgoing = self.plan_message_release(
                    reply_uuid,
                    MatchBody::Answer { query: id, offer, elements },
                    [asker].into(),
                )?;
                let (query, usage) = charge_quota_for_answer(query, usage);
                self.charge_quota_and_reply(outgoing, query, &usage)
            }
            ReplyAction::Refuse(cause) => {
                let outgoing =
                    self.plan_message_release(reply_uuid, MatchBody::Refusal { query: id, cause }, [asker].into())?;
                let (query, usage) = mark_refused_and_count_refusal(query, usage, cause);
                self.charge_quota_and_reply(outgoing, query, &usage)
            }
        }
    }

    pub(crate) fn describe_received_query(&self, query: &ReceivedQueryRecord) -> ReceivedQuery {
        let (state, detail) = match &query.decision {
            _ if query.withheld.is_some() => (ReceivedState::Unanswered, query.withheld.clone()),
            QueryDecision::Refused(cause) if query.is_closed => (ReceivedState::Refused, Some(cause.clone())),
            _ if query.is_closed => (ReceivedState::Answered, None),
            _ if self.now() >= query.until => (ReceivedState::Unanswered, Some("it has expired".to_owned())),
            QueryDecision::Open => (ReceivedState::Waiting, None),
            _ => (ReceivedState::Sending, None),
        };

        let id = query.id.clone();
        let from = self.find_hub_name(&query.hub);
        ReceivedQuery { id, from, at: query.at, size: query.size, state, detail, by: query.by.clone() }
    }

    /// Decides whether to answer a query, refuse it, ask an operator, or wait for this hub's offer.
    ///
    /// In private matching, `elements` are the asker's blinded values. The offer is the set of keyed hashes that this
    /// hub has published of its own values. An answer applies the same key to the elements, so that the asker can
    /// compare the two.
    fn choose_reply_action(
        &self,
        asker: &HubId,
        query: &ReceivedQueryRecord,
        elements: &[EncodedGroupElement],
        usage: &QuotaUsage,
    ) -> Result<ReplyAction, ServiceError> {
        // A refusal that was decided earlier stands.
        if let QueryDecision::Refused(cause) = &query.decision {
            return Ok(ReplyAction::Refuse(MatchRejectionReason::from_name(cause)));
        }

        // A hub that has not configured matching offers nothing.
        let Some(config) = &self.config else { return Ok(ReplyAction::Refuse(MatchRejectionReason::NoOffer)) };

        // A hub that is not a recipient of the current offer waits if it will get the next one.
        let Some((offered, key)) =
            self.load_live_offer_and_key()?.filter(|(offer, _)| offer.recipients.contains(&query.hub))
        else {
            return self.choose_action_without_offer(asker);
        };

        // An answer would confirm a value that has been withdrawn or restricted since.
        if !self.is_offer_current(config, &offered)? {
            return Ok(ReplyAction::Wait);
        }

        let needs_person = query.decision == QueryDecision::Open && self.needs_approval();

        // Count pending queries too, so that operators are never asked to approve more than the quota allows.
        let pending = if needs_person { self.count_values_awaiting_approval(&query.hub)? } else { 0 };
        if self.exceeds_quota(config, asker, query, usage.elements + pending) {
            return Ok(ReplyAction::Refuse(MatchRejectionReason::Quota));
        }

        // Apply our key to each value. One invalid element makes the whole query invalid, and no operator is asked.
        let evaluated: Option<Vec<_>> = elements.iter().map(|element| key.blind_evaluate(element)).collect();
        let offer = ObjectUuid::parse_hyphenated(&offered.id).map_err(ServiceError::internal)?;
        Ok(match evaluated {
            None => ReplyAction::Refuse(MatchRejectionReason::Invalid),
            Some(_) if needs_person => ReplyAction::AskPerson,
            Some(evaluated) => ReplyAction::Answer(offer, evaluated),
        })
    }

    /// Returns whether `query` takes its asker beyond the daily quota, of which `used` values are gone. A query that an
    /// earlier attempt has paid for never does.
    fn exceeds_quota(&self, config: &MatchingConfig, asker: &HubId, query: &ReceivedQueryRecord, used: u64) -> bool {
        let quota = self.hub.membership().roster.hub(asker).map_or(0, |hub| config.find_quota(hub));
        query.decision != QueryDecision::Charged && used + query.size as u64 > quota
    }

    /// Makes `asker` wait if it will get the next offer, and refuses it otherwise.
    fn choose_action_without_offer(&self, asker: &HubId) -> Result<ReplyAction, ServiceError> {
        match self.plan_offer_recipients() {
            Ok(recipients) if recipients.contains(asker) => Ok(ReplyAction::Wait),
            Err(error) if error.kind != ErrorKind::Invalid => Err(error),
            _ => Ok(ReplyAction::Refuse(MatchRejectionReason::NoOffer)),
        }
    }

    /// Stores the quota charge and the decision atomically before replying, so that a query is charged exactly once despite
    /// crashes.
    fn charge_quota_and_reply(
        &self,
        outgoing: OutgoingMatchObject,
        query: ReceivedQueryRecord,
        usage: &QuotaUsage,
    ) -> Result<bool, ServiceError> {
        if let Err(error) = outgoing.require_recipients() {
            return self.close_query(query, Some(error.message));
        }
        self.records.commit_changes(vec![to_write_change(&query)?, to_write_change(usage)?])?;
        self.publish_planned_object(outgoing)?;
        self.close_query(query, None)
    }

    fn close_query(&self, query: ReceivedQueryRecord, withheld: Option<String>) -> Result<bool, ServiceError> {
        self.records.put(&ReceivedQueryRecord { is_closed: true, withheld, ..query }).map(|()| true)
    }

    fn has_replied(&self, query: &ReceivedQueryRecord) -> Result<bool, ServiceError> {
        Ok(!self.publisher.list_known_versions(&ObjectUuid(query.reply))?.is_empty())
    }

    fn load_received_query(&self, handle: &ObjectHandle) -> Result<Option<ReceivedQueryRecord>, ServiceError> {
        self.records.get(&format!("{}/{}", handle.origin, handle.object.uuid.hyphenated()))
    }

    fn load_quota_usage(&self, hub: &HubId) -> Result<QuotaUsage, ServiceError> {
        let hub = hub.to_string();
        let day = self.now() / SECONDS_PER_DAY;
        let stored = self.records.get(&format!("{hub}/{day}"))?;
        Ok(stored.unwrap_or(QuotaUsage { day, hub, elements: 0, refusals: 0 }))
    }

    fn count_values_awaiting_approval(&self, hub: &str) -> Result<u64, ServiceError> {
        let queries: Vec<ReceivedQueryRecord> = self.records.load_with_prefix(&format!("{hub}/"))?;
        Ok(queries.iter().filter(|query| query.awaits_approval(self.now())).map(|query| query.size as u64).sum())
    }
}

/// Marks a query as charged and adds its values to `usage`, unless an earlier attempt has, and then failed to send.
fn charge_quota_for_answer(mut query: ReceivedQueryRecord, mut usage: QuotaUsage) -> (ReceivedQueryRecord, QuotaUsage) {
    if query.decision != QueryDecision::Charged {
        usage.elements += query.size as u64;
    }
    query.decision = QueryDecision::Charged;
    (query, usage)
}

/// Marks a query as refused, and counts that in `usage` unless it was refused before.
fn mark_refused_and_count_refusal(
    mut query: ReceivedQueryRecord,
    mut usage: QuotaUsage,
    cause: MatchRejectionReason,
) -> (ReceivedQueryRecord, QuotaUsage) {
    if !matches!(query.decision, QueryDecision::Refused(_)) {
        usage.refusals += 1;
    }
    query.decision = QueryDecision::Refused(cause.name().to_owned());
    (query, usage)
}

/// Builds the record of a query that has just arrived, and is not decided yet.
fn build_query_record(
    handle: &ObjectHandle,
    id: &ObjectUuid,
    sent_at: UnixSeconds,
    size: usize,
) -> ReceivedQueryRecord {
    ReceivedQueryRecord {
        id: id.hyphenated(),
        hub: handle.origin.to_string(),
        at: handle.stored.0,
        until: sent_at.0.min(handle.stored.0).saturating_add(LIFETIME_S),
        size,
        reply: generate_reply_id(id).0,
        decision: QueryDecision::Open,
        by: None,
        is_closed: false,
        withheld: None,
    }
}

/// The reply's id shares a prefix with the query's. The rest is random, so that no other hub can claim the id first.
fn generate_reply_id(query: &ObjectUuid) -> ObjectUuid {
    let range = answer_ids(query);
    let mut id = new_id();
    for ((byte, low), high) in id.0.iter_mut().zip(range.start().0).zip(range.end().0) {
        *byte = (*byte).clamp(low, high);
    }
    id
}
