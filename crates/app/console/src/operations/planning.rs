//! Making, approving and executing the console's plans, as `cresset publish --plan-out`, `plan approve` and `publish --plan` do.

use std::sync::Arc;

use cresset_api::plans::{PlanApprovalService, PlanQuery};
use cresset_control::review::types::ReviewAnswerRequest;
use cresset_hub::access::{Reader, Visibility};
use cresset_hub::config::{SecondPersonRule, UnreadTextAction};
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::SignInMethod;
use cresset_hub::publish::queued;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::{AffectedObject, PublishResponse, PublishedObject};
use cresset_hub::publish::submit::options;
use cresset_hub::review::ReviewQueueCase;
use cresset_hub::text::time;
use cresset_interop::feed::refuse_feed_header;
use cresset_policy::Engine;
use cresset_policy::plan::file::PlanFile;
use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use data_encoding::BASE64;

use super::documents::{PendingDocumentReader, absent, block_on, caller, user, user_name, user_number};
use super::pending::{PendingPlan, PlanInput, PlanOrigin};
use super::plans::PendingPlanReader;
use super::policy::outcomes;
use super::queue::DecisionQueues;
use super::release::{DocumentSource, HubPlan, PlanSignOff, PlannedObject, ReleaseOptions, ReleasePlanView};
use super::waiting::PendingKind;

/// Maximum number of objects in a plan, which a person has to review.
const OBJECTS_MAX: usize = 1_000;
/// The reason recorded for operator actions taken in the console.
const REASON: &str = "in the console";

/// Manages the console's plans. A plan is visible only to its creator and to people who may see its whole document.
pub(crate) struct ConsoleReleasePlanner {
    pub(super) documents: PendingDocumentReader,
    pub(super) plans: PendingPlanReader,
    pub(super) queues: Arc<DecisionQueues>,
    pub(super) approvals: PlanApprovalService,
}

impl ConsoleReleasePlanner {
    /// Makes a dry run and keeps its plan; returns the plan's number.
    pub(crate) fn prepare(
        &self,
        reader: &Reader<'_>,
        source: DocumentSource,
        terms: ReleaseOptions,
    ) -> Result<u64, ServiceError> {
        let replaced = if let DocumentSource::Plan(id) = source { Some(id) } else { None };
        let plan = self.dry_run(user(reader), self.input(reader, source)?, terms)?;
        self.check_replaces_nothing_hidden(reader, &plan.plan)?;
        if self.plans.summary(reader, &plan)?.is_none() {
            return Err(ServiceError::usage("with these options your account may not see all of the document"));
        }
        let id = plan.id;
        self.plans.current()?;
        self.plans.pending.add(Arc::new(plan))?;
        if let Some(replaced) = replaced {
            self.plans.pending.remove(replaced);
        }
        Ok(id)
    }

    /// Whether the reader has supplied the document of a plan.
    pub(crate) fn is_author(&self, reader: &Reader<'_>, id: u64) -> bool {
        let own = PlanOrigin::Upload(user(reader));
        self.plans.pending.all().iter().any(|plan| plan.id == id && plan.input.origin == own)
    }

    pub(crate) fn plan(&self, reader: &Reader<'_>, id: u64) -> Result<Option<ReleasePlanView>, ServiceError> {
        let Some(plan) = self.plans.find(reader, id)? else { return Ok(None) };
        let engine = self.documents.publisher.policy.current();
        let mut objects = Vec::new();
        let mut second_person = Vec::new();
        let mut is_author_only = false;
        for (((whole, not_released, warnings), planned), affected) in
            plan.objects.iter().zip(&plan.plan.objects).zip(&plan.affected)
        {
            let Some(view) = self.plans.object(&plan, whole).open(reader, whole.clone())? else { return Ok(None) };
            is_author_only |=
                !reader.with_red().draft_grant(view.handle(), whole).is_some_and(|grant| grant.shows_all());
            let not_released = not_released.clone();
            let warnings = [visible_changes(reader, affected)?, warnings.clone()].concat();
            objects.push(PlannedObject { view, hubs: self.hubs(&engine, &planned.table), not_released, warnings });
            second_person.extend(planned.table.second_person_rules(&engine).iter().map(|rule| rule.words.clone()));
        }
        second_person.sort();
        second_person.dedup();
        let (query, body) = request(&plan);
        let state = self.approvals.plan(&query, &body)?;
        let act = |user, at| PlanSignOff { user, name: user_name(&self.documents.accounts, user), at };
        Ok(Some(ReleasePlanView {
            digest: state.digest,
            made: act(plan.maker, plan.plan.made),
            terms: plan.terms.clone(),
            is_contribution: matches!(plan.input.origin, PlanOrigin::Contribution(_)),
            expires: plan.expires(),
            second_person,
            is_author_only,
            approvals: state.approved_by.iter().map(|by| act(by.uid, UnixSeconds(by.at))).collect(),
            outdated: state.outdated,
            has_effect: plan.has_effect,
            asks_about_text: self.asks_about_text(&plan),
            layout: plan.input.layout.clone(),
            objects,
        }))
    }

    pub(crate) fn approve(
        &self,
        reader: &Reader<'_>,
        method: SignInMethod,
        id: u64,
        digest: &str,
    ) -> Result<(), ServiceError> {
        let plan = self.confirmed(reader, id, digest)?;
        if plan.maker == user(reader) || plan.input.origin == PlanOrigin::Upload(user(reader)) {
            return Err(ServiceError::usage("you cannot approve your own plan")
                .hint("a second person signs in and approves it"));
        }
        let (query, body) = request(&plan);
        self.approvals.approve_as(user(reader), method, query, &body).map(drop)
    }

    /// Executes exactly the plan with this digest, or fails without releasing anything.
    pub(crate) fn release(
        &self,
        reader: &Reader<'_>,
        method: SignInMethod,
        id: u64,
        digest: &str,
        is_text_read: bool,
    ) -> Result<PublishResponse, ServiceError> {
        let plan = self.confirmed(reader, id, digest)?;
        if self.asks_about_text(&plan) && !is_text_read {
            return Err(ServiceError::usage("the list has text that the hub does not understand")
                .hint("read it and confirm that it allows this release, or discard the plan"));
        }
        self.check_replaces_nothing_hidden(reader, &plan.plan)?;
        self.check_two_people(method, &plan.plan)?;
        // Remove the plan first, so that a double click releases it only once.
        if !self.plans.pending.remove(id) {
            return Err(absent());
        }
        self.execute(reader, &plan).or_else(|error| self.plans.pending.add(plan).and(Err(error)))
    }

    fn asks_about_text(&self, plan: &PendingPlan) -> bool {
        matches!(self.documents.publisher.unread_text, None | Some(UnreadTextAction::Ask))
            && plan.input.layout.as_ref().is_some_and(|layout| !layout.unread.is_empty())
    }

    fn input(&self, reader: &Reader<'_>, source: DocumentSource) -> Result<PlanInput, ServiceError> {
        let upload = PlanOrigin::Upload(user(reader));
        match source {
            DocumentSource::File(content, mut query) => {
                // The plan page asks for confirmation, so the import need not hold the list for review.
                let asks = self.documents.publisher.unread_text == Some(UnreadTextAction::Ask);
                query.unread_text = asks.then_some(UnreadTextAction::Warn);
                let (document, notes, layout) =
                    block_on(self.documents.publisher.import_with_layout(content, &mut query))?;
                refuse_feed_header(&document).map_err(|error| ServiceError::usage(error.cause).hint(error.hint))?;
                Ok(PlanInput { origin: upload, document, query: *query, may_widen: true, notes, layout })
            }
            DocumentSource::Derived { document, inputs } => {
                let query = PublishQuery { derived_from: Some(inputs), ..PublishQuery::default() };
                Ok(PlanInput::new(upload, document, query))
            }
            DocumentSource::Written { document, query, layout } => {
                Ok(PlanInput { layout, ..PlanInput::new(upload, document, *query) })
            }
            DocumentSource::Review { id, role, signs } => self.review_input(reader, id, role, signs),
            DocumentSource::Contribution(id) => {
                self.queues.summary(reader, PendingKind::Contribution, id)?.ok_or_else(absent)?;
                let (summary, document) = self.queues.submissions.document(&self.documents.accounts, id)?;
                let query = PublishQuery { media_type: summary.media_type, ..PublishQuery::default() };
                Ok(PlanInput::new(PlanOrigin::Contribution(id), document, query))
            }
            DocumentSource::Plan(id) => Ok(self.plans.find(reader, id)?.ok_or_else(absent)?.input.clone()),
        }
    }

    /// Returns a review case's document with the operator's answer applied, and its original publish options.
    fn review_input(
        &self,
        reader: &Reader<'_>,
        id: u64,
        role: Option<String>,
        signs: Option<String>,
    ) -> Result<PlanInput, ServiceError> {
        self.queues.summary(reader, PendingKind::Review, id)?.ok_or_else(absent)?;
        let reviews = &self.queues.reviews;
        let (number, ReviewQueueCase::Own(case)) = reviews.find_case(id)? else { return Err(absent()) };
        let (document, notes) = if role.is_some() || signs.is_some() {
            // A request takes one answer: the one on restriction hints in text wins, and the role is asked for later.
            let role = role.filter(|_| signs.is_none());
            let false_alarm = signs.as_deref() == Some("false-alarm");
            let reason = REASON.to_owned();
            let label = signs.filter(|_| !false_alarm);
            let units = Vec::new();
            let answer =
                ReviewAnswerRequest { id, reason, label, distribution: None, role, false_alarm, units, document: true };
            let answered = block_on(reviews.answer_case(caller(reader), answer))?;
            let change = Some(answered.at_the_source).filter(|change| !change.is_empty());
            let note = change.map(|change| format!("at the source, {change}, so that later versions need no review"));
            (answered.document.unwrap_or_default().into_bytes(), Vec::from_iter(note))
        } else {
            (reviews.document(number)?, Vec::new())
        };
        let query = PublishQuery {
            media_type: case.order.media_type.clone(),
            only: case.order.addressing.only,
            destroy_by: case.order.destroy_by.map(|limit| time(limit.0)),
            retention: case.order.retain_s.map(|seconds| format!("{seconds}s")),
            derived_from: case.order.derived_from.as_deref().cloned(),
            ..PublishQuery::default()
        };
        let may_widen = case.asks_distribution();
        Ok(PlanInput { origin: PlanOrigin::Review(id), document, query, may_widen, notes, layout: None })
    }

    fn dry_run(&self, maker: u32, input: PlanInput, terms: ReleaseOptions) -> Result<PendingPlan, ServiceError> {
        if terms.widens_distribution && !input.may_widen {
            return Err(ServiceError::usage("only the author of this event can change its distribution"));
        }
        if terms.label.is_some() && matches!(input.origin, PlanOrigin::Contribution(_)) {
            return Err(ServiceError::usage("a contribution is released with its author's label"));
        }
        let list = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
        let query = PublishQuery {
            to: list(&terms.to),
            group: list(&terms.groups),
            label: terms.label.clone(),
            distribution: terms.widens_distribution.then(|| "connected".to_owned()),
            lane: if terms.is_urgent { Lane::Urgent } else { Lane::Normal },
            dry_run: true,
            plan_out: true,
            ..input.query.clone()
        };
        let publisher = &self.documents.publisher;
        let options = options(query.label.as_deref(), query.distribution.as_deref())?;
        let order = publisher.order(&query)?;
        let (native, _) = block_on(publisher.take_in(input.document.clone(), options, Some(maker), order))?;
        let views = publisher.draft_views(query.media_type.as_deref(), &native)?;
        if views.len() > OBJECTS_MAX {
            return Err(ServiceError::usage(format!("the file has more than {OBJECTS_MAX} objects"))
                .hint("release it with `cresset publish`"));
        }
        let answer = block_on(publisher.publish(Some(maker), input.document.clone(), query))?;
        let file = answer.plan.and_then(|plan| BASE64.decode(plan.file.as_bytes()).ok());
        let file = file.ok_or_else(|| ServiceError::internal("the dry run returned no plan"))?;
        let plan = publisher.read_plan(&file)?;
        let [a, b, c, d, e, f, ..] = plan.digest().0;
        let mut notes = input.notes.clone();
        let name = (maker, user_name(&self.documents.accounts, maker));
        let has_effect = answer.objects.iter().any(PublishedObject::has_effect);
        let affected = answer.objects.iter().map(|object| object.affected.clone()).collect();
        let objects = views.into_iter().zip(answer.objects).map(|(view, object)| {
            let warnings = std::mem::take(&mut notes).into_iter().chain(warnings(&object, &name)).collect();
            (view, object.not_released.map(|why| why.reason), warnings)
        });
        let objects = objects.collect();
        let id = u64::from_be_bytes([0, 0, a, b, c, d, e, f]);
        Ok(PendingPlan { id, plan, file, maker, input, terms, objects, affected, has_effect })
    }

    /// A new version replaces the whole stored object, so the publisher must be allowed to see all of that object.
    fn check_replaces_nothing_hidden(&self, reader: &Reader<'_>, plan: &PlanFile) -> Result<(), ServiceError> {
        for object in &plan.objects {
            let Some(stored) = reader.current(&object.table.object)? else { continue };
            if !matches!(reader.with_red().visibility(&stored)?, Visibility::Visible(grant) if grant.shows_all()) {
                let uuid = object.table.object.hyphenated();
                return Err(ServiceError::usage(format!("your account cannot release an object with the UUID {uuid}"))
                    .hint("ask a colleague, or use `cresset publish`"));
            }
        }
        Ok(())
    }

    /// Enforces the two-person rule. The person who releases a plan counts as one of the two.
    fn check_two_people(&self, method: SignInMethod, plan: &PlanFile) -> Result<(), ServiceError> {
        let publisher = &self.documents.publisher;
        let accounts = self.documents.accounts.snapshot();
        let counted = publisher.policy.second_person;
        if counted == SecondPersonRule::Any || !plan.objects.iter().any(|object| object.table.needs_second_person()) {
            return Ok(());
        }
        counted.check(method)?;
        // Otherwise one person could approve, remove the account, and add another with the same certificate or subject.
        let is_current = |user| accounts.all().any(|account| account.is_enabled() && user_number(&account.id) == user);
        if publisher.approvals(&plan.digest())?.iter().all(|approval| is_current(approval.by.user)) {
            return Ok(());
        }
        Err(ServiceError::usage("the account that approved this plan was disabled or removed")
            .hint("make another dry run, and have that approved"))
    }

    /// Returns the plan if it matches the digest that the person confirmed and its review case, if any, is still open.
    fn confirmed(&self, reader: &Reader<'_>, id: u64, digest: &str) -> Result<Arc<PendingPlan>, ServiceError> {
        let plan = self.plans.find(reader, id)?.ok_or_else(absent)?;
        if plan.plan.digest().to_string() != digest {
            return Err(
                ServiceError::usage("the confirmed digest does not match this plan").hint("read the plan again")
            );
        }
        if let PlanOrigin::Review(case) = plan.input.origin {
            let closed =
                |_| ServiceError::usage("the plan's review case was closed meanwhile").hint("discard the plan");
            self.queues.reviews.find_case(case).map_err(closed)?;
        }
        Ok(plan)
    }

    fn execute(&self, reader: &Reader<'_>, plan: &PendingPlan) -> Result<PublishResponse, ServiceError> {
        if let PlanOrigin::Contribution(id) = plan.input.origin {
            return block_on(self.queues.submissions.publish_planned(caller(reader), id, plan.file.clone()));
        }
        let (PlanQuery { plan_bytes, .. }, body) = request(plan);
        // Releasing a plan confirms the withdrawals in it, if the person was shown them all.
        let affected = plan.affected.concat();
        let confirm_withdrawals = affected.iter().any(|object| object.needs_confirmation)
            && visible_changes(reader, &affected)?.len() == affected.len();
        let query =
            PublishQuery { plan_bytes, hold_s: plan.terms.hold_s, confirm_withdrawals, ..PublishQuery::default() };
        block_on(self.documents.publisher.publish(Some(user(reader)), body, query))
    }

    fn hubs(&self, engine: &Engine, table: &ReleaseAudit) -> Vec<HubPlan> {
        let snapshot = self.documents.publisher.membership.snapshot();
        let hubs = table.recipients.iter().enumerate().filter_map(|(at, recipient)| {
            let hub = snapshot.roster.hub(&recipient.hub)?;
            let outcomes = outcomes(engine, table, at);
            Some(HubPlan { country: hub.country.to_string(), domain: hub.domain.clone(), outcomes })
        });
        let mut hubs: Vec<HubPlan> = hubs.collect();
        hubs.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        hubs
    }
}

/// Encodes a plan and its document as a control API request.
fn request(plan: &PendingPlan) -> (PlanQuery, Vec<u8>) {
    let query = PlanQuery { plan_bytes: Some(plan.file.len() as u64), reason: REASON.to_owned() };
    (query, [plan.file.as_slice(), &plan.input.document].concat())
}

/// Describes how the release changes other stored objects, omitting those hidden from the reader.
fn visible_changes(reader: &Reader<'_>, affected: &[AffectedObject]) -> Result<Vec<String>, ServiceError> {
    let is_visible = |uuid: &str| -> Result<bool, ServiceError> {
        let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(ServiceError::internal)?;
        let Some(stored) = reader.current(&uuid)? else { return Ok(false) };
        Ok(matches!(reader.with_red().visibility(&stored)?, Visibility::Visible(_)))
    };
    let mut sentences = Vec::new();
    for object in affected {
        let mut shown = object.clone();
        shown.derived.clear();
        for uuid in &object.derived {
            shown.derived.extend(is_visible(uuid)?.then(|| uuid.clone()));
        }
        sentences.extend(is_visible(&object.uuid)?.then(|| shown.summary()));
    }
    Ok(sentences)
}

fn warnings(object: &PublishedObject, (maker, name): &(u32, String)) -> Vec<String> {
    let mut warnings = object.warnings.clone();
    warnings.extend(queued::describe(&object.queued).iter().map(|text| format!("it would be {text}")));
    warnings.extend(object.overridden.as_ref().map(|text| text.replace(&format!("user {maker}"), name)));
    warnings.extend(object.quality.lacks.iter().map(|lack| format!("it lacks {}: {}", lack.what, lack.advice)));
    warnings.extend(object.quality.listed.iter().map(|listed| {
        format!("unit {} is on the warning list \"{}\": a likely false positive", listed.position, listed.list)
    }));
    warnings.extend(object.quality.guarded.iter().map(|guarded| {
        format!("{} is {}: it is shared as context, but left out of block lists", guarded.value, guarded.reason)
    }));
    if !object.superseded_at.is_empty() {
        let hubs = object.superseded_at.join(", ");
        warnings.push(format!("{hubs} will stop serving the earlier versions, even without this one"));
    }
    warnings.extend(object.earlier.iter().map(|earlier| earlier.summary(object)));
    warnings
}
