//! Settles one item of the waiting room, or all that wait for one cause. A failure concerns only its own item.

use std::collections::HashMap;

use cresset_api::caller::Caller;
use cresset_api::orders::validate_operator_reason;
use cresset_api::output::join_abridged;
use cresset_gateway::work::WorkItem;
use cresset_hub::access::{AccessAction, Reader, Visibility};
use cresset_hub::config::SecondPersonRule;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::log::two_person::{CONSOLE_USER_BIT, SignInMethod, derive_user_number};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{Outcome, PublishResponse, PublishedObject};
use cresset_hub::review::{Cause, ReviewQueueCase, Waiting};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::queues::QueueNumber;
use futures::{StreamExt, stream};
use tokio::runtime::Handle;

use super::queue::item_not_found_error;
use super::room::{Entry, WaitingRoom};
use super::types::{Answer, InboxDecision, Recipients, Selection, SettledItem, Settlement, Verdict};
use crate::contributions::{PublishContribution, RefuseContribution};
use crate::review::{ReviewAnswerRequest, ReviewDecisionRequest};

/// Each publish waits for its signature, which covers all that are queued by then.
const CONCURRENT_PUBLISHES_MAX: usize = 64;
const REJECTED: &str = "rejected";
/// The objects that the record of a decision names.
const OBJECTS_NAMED_MAX: usize = 3;

/// Who decides.
#[derive(Clone, Copy)]
pub struct Decider {
    /// The number under which the action is recorded.
    pub user: u32,
    /// Who they are under the two-person rule: a sign-in link counts as the Unix user who made it.
    pub person: u32,
    pub method: SignInMethod,
}

/// An outcome with its reason.
type ItemResult = Result<(&'static str, Option<String>), ServiceError>;

/// What settles the items of a cause, besides a rejection. `None` if they leave by themselves.
pub fn find_verdict(cause: &str) -> Option<Verdict> {
    match cause {
        "hold" | "embargo" | "signing" => None,
        _ if cause.starts_with("question:") => Some(Verdict::Answer),
        _ => Some(Verdict::Approve),
    }
}

/// A new version replaces the whole stored object, so its publisher must be allowed to see all of that.
pub fn require_replaceable(reader: &Reader<'_>, object: &ObjectUuid) -> Result<(), ServiceError> {
    let Some(stored) = reader.current_handle(object)? else { return Ok(()) };
    if matches!(reader.with_red().resolve_visibility(&stored)?, Visibility::Visible(grant) if grant.shows_all_unchanged())
    {
        return Ok(());
    }
    let message = format!("your account cannot release an object with the UUID {}", object.hyphenated());
    Err(ServiceError::usage_error(message).with_hint("ask a colleague, or use `cresset publish`"))
}

impl WaitingRoom {
    /// Carries out a decision on the selected items that the reader sees. The caller checks that this person may make changes.
    /// If the decision names one item, its failure is the error.
    pub fn settle(
        &self,
        reader: &Reader<'_>,
        decider: Decider,
        decision: &InboxDecision,
    ) -> Result<Settlement, ServiceError> {
        let reason = validate_operator_reason(decision.reason.clone())?;
        let selected = self.select(reader, &decision.items)?;

        // This hub's objects are approved or rejected in one batch, and so under one signature.
        let mut results = Vec::new();
        let mut batch = Vec::new();
        let mut singles = Vec::new();
        for (entry, item) in &selected {
            match (decision.verdict, &entry.1) {
                (Verdict::Approve, ReviewQueueCase::Own(waiting)) if waiting.contributor().is_none() => {
                    match self.check_approver(decider, waiting, decision) {
                        Ok(()) => batch.push(item),
                        Err(error) => results.push((item, Err(error))),
                    }
                }
                (Verdict::Reject, ReviewQueueCase::Own(waiting)) if waiting.contributor().is_none() => batch.push(item),
                _ => singles.push(async move { (item, self.settle_one(reader, decider, decision, entry, item).await) }),
            }
        }
        results.extend(self.settle_batch(decider, decision.verdict, batch)?);
        let singles = stream::iter(singles).buffered(CONCURRENT_PUBLISHES_MAX).collect::<Vec<_>>();
        results.extend(Handle::current().block_on(singles));

        results.sort_by_key(|(item, _)| item.number());
        let mut items = Vec::new();
        for (item, result) in results {
            let (outcome, reason) = match result {
                Ok(settled) => settled,
                Err(error) if decision.items.id.is_some() => return Err(error),
                // An answer about a STIX marking also settles the other documents that refer to it.
                Err(error) if error.kind == ErrorKind::NotFound => ("settled", None),
                Err(error) => (Outcome::Refused.name(), Some(error.problem().one_line())),
            };
            items.push(SettledItem { id: item.id.clone(), outcome: outcome.to_owned(), reason });
        }
        let settlement = Settlement { items };

        let subject = decision.items.cause.as_ref().or(decision.items.id.as_ref()).map_or("", String::as_str);
        let objects = selected.iter().filter_map(|(_, item)| Some(item.object?.hyphenated()));
        let objects = join_abridged(objects, OBJECTS_NAMED_MAX);
        let action = format!("inbox: {} {subject} ({objects}): {}", decision.verdict, settlement.summarise());
        self.reviews.action_log.record_action(decider.user, action, reason);
        Ok(settlement)
    }

    fn select(&self, reader: &Reader<'_>, selection: &Selection) -> Result<Vec<(Entry, WorkItem)>, ServiceError> {
        let cause = match (&selection.id, &selection.cause) {
            (Some(id), None) => return Ok(vec![self.find_visible(reader, id)?.ok_or_else(item_not_found_error)?]),
            (None, Some(cause)) => cause,
            _ => return Err(ServiceError::usage_error("name either one item or one cause")),
        };

        let mut selected = self.list_visible(reader)?;
        selected.retain(|(_, item)| {
            item.causes.contains(cause) && selection.up_to.is_none_or(|last| item.number() <= last)
        });
        if selected.is_empty() {
            return Err(ServiceError::usage_error("no such item waits for that cause")
                .with_hint("somebody may have dealt with them already; the inbox lists the causes"));
        }
        Ok(selected)
    }

    /// Applies the parts of the two-person rule that concern accounts, which the hub does not know.
    fn check_approver(
        &self,
        decider: Decider,
        waiting: &Waiting,
        decision: &InboxDecision,
    ) -> Result<(), ServiceError> {
        if decision.recipients != Recipients::default() {
            return Err(ServiceError::usage_error("an approval cannot change the recipients")
                .with_hint("reject it, and publish it again"));
        }

        let group = decision.items.cause.as_deref();
        if group.is_some() && waiting.has_doubtful_predecessor(group) {
            return Err(ServiceError::usage_error(format!("it waits for more than this: {}", waiting.describe()))
                .with_hint("approve it by its id"));
        }
        if !waiting.causes.iter().any(|cause| matches!(cause, Cause::SecondPerson(_))) {
            return Ok(());
        }

        let rule = self.context.publisher.policy().second_person;
        rule.require_accepted_method(decider.method)?;
        let first = waiting.approval.as_ref().map(|approval| approval.publisher).or(waiting.publisher);
        if first == Some(decider.user) || first == Some(decider.person) {
            return Err(ServiceError::usage_error("you cannot approve your own publish").with_hint(
                "a second person approves it; all sign-in links that one operator has made count as one person",
            ));
        }

        // Otherwise one person could publish, remove the account, and add another with the same certificate or subject.
        let accounts = self.context.accounts.snapshot();
        let is_enabled =
            |user| accounts.all().any(|account| account.is_enabled() && derive_user_number(&account.id) == user);
        let is_gone = |user: u32| user & CONSOLE_USER_BIT != 0 && !is_enabled(user);
        if rule != SecondPersonRule::Any && first.is_some_and(is_gone) {
            return Err(ServiceError::usage_error("the account of the first person was disabled or removed")
                .with_hint("reject it, and publish it again"));
        }
        Ok(())
    }

    fn settle_batch<'i>(
        &self,
        decider: Decider,
        verdict: Verdict,
        batch: Vec<&'i WorkItem>,
    ) -> Result<Vec<(&'i WorkItem, ItemResult)>, ServiceError> {
        if batch.is_empty() {
            return Ok(Vec::new());
        }

        let publisher = &self.context.publisher;
        let numbers = Vec::from_iter(batch.iter().map(|item| QueueNumber(item.number())));
        let outcomes: HashMap<String, ItemResult> = if verdict == Verdict::Reject {
            let rejected = publisher.reject_waiting(&numbers)?.into_iter();
            rejected.map(|(_, waiting)| (waiting.uuid.hyphenated(), Ok((REJECTED, None)))).collect()
        } else {
            let objects = publisher.approve_waiting(decider.person, &numbers)?.objects;
            objects.iter().map(|object| (object.uuid.clone(), describe_object(object))).collect()
        };

        let find_result = |item: &WorkItem| outcomes.get(&item.object?.hyphenated()).cloned();
        Ok(batch
            .into_iter()
            .map(|item| (item, find_result(item).unwrap_or_else(|| Err(item_not_found_error()))))
            .collect())
    }

    async fn settle_one(
        &self,
        reader: &Reader<'_>,
        decider: Decider,
        decision: &InboxDecision,
        (_, case): &Entry,
        item: &WorkItem,
    ) -> ItemResult {
        let id = item.number();
        let reason = decision.reason.clone();
        let Recipients { to, group } = decision.recipients.clone();
        let user = Caller { uid: Some(decider.user) };
        // What is published may need a second person, who must differ from this one.
        let publisher = Caller { uid: Some(decider.person) };

        match (decision.verdict, case.contributor()) {
            (Verdict::Approve, None) => {
                self.reviews.decide_case(user, ReviewDecisionRequest::Release { id, reason })?;
                Ok(("admitted", None))
            }
            (Verdict::Reject, None) => {
                self.reviews.decide_case(user, ReviewDecisionRequest::Drop { id, reason })?;
                Ok((REJECTED, None))
            }
            (Verdict::Reject, Some(_)) => {
                self.contributions.refuse_contribution(
                    &self.context.accounts,
                    user,
                    RefuseContribution { id, reason },
                )?;
                Ok((REJECTED, None))
            }
            (Verdict::Approve, Some(_)) => {
                item.object.iter().try_for_each(|object| require_replaceable(reader, object))?;
                let request = PublishContribution { id, group, to, dry_run: false };
                describe_response(Some(self.contributions.publish_contribution(publisher, request).await?))
            }
            (Verdict::Answer, None) => {
                // An answer can lower the label, and a refusal quotes tags. Both show what counts as TLP:RED until then.
                if item.tlp == Tlp::Red {
                    reader.write_access_log_entry(AccessAction::Read, &case.object().0)?;
                }
                let Answer { label, distribution, role, false_alarm, units } = decision.answer.clone();
                let request =
                    ReviewAnswerRequest { id, label, distribution, role, false_alarm, units, reason, document: false };
                let recipients = PublishQuery { to, group, ..PublishQuery::default() };
                let answered = self.reviews.answer_case_for(publisher, request, &recipients).await?;
                describe_response(answered.published)
            }
            (Verdict::Answer, Some(_)) => {
                Err(ServiceError::usage_error("a contribution has no question").with_hint("approve or reject it"))
            }
        }
    }
}

fn describe_response(response: Option<PublishResponse>) -> ItemResult {
    let object = response.as_ref().and_then(|response| response.objects.first());
    describe_object(object.ok_or_else(|| ServiceError::internal("nothing was published"))?)
}

fn describe_object(object: &PublishedObject) -> ItemResult {
    if let Some(refusal) = &object.refused {
        return Err(ServiceError::usage_error(refusal));
    }

    let reason = if object.causes.is_empty() {
        object.not_released.as_ref().map(|obstacle| obstacle.reason.clone())
    } else {
        Some(format!("now in {}", object.causes.join(", ")))
    };
    Ok((object.outcome.name(), reason))
}
