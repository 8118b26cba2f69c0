//! Making, approving and executing the console's plans, as `cresset publish --plan-out`, `review plan approve` and `publish --plan` do.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_alerts::cases::restate_case_hubs;
use cresset_api::caller::Caller;
use cresset_api::plans::{PlanApprovalService, PlanQuery};
use cresset_control::review::ReviewAnswerRequest;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, Visibility};
use cresset_hub::config::SecondPersonRule;
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::SignInMethod;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{AffectedObject, PublishResponse};
use cresset_hub::review::{ReviewQueueCase, Waiting};
use cresset_hub::text::format_utc_time;
use cresset_interop::feed::refuse_feed_header;
use cresset_policy::Engine;
use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_ui::SignIn;

use super::documents::{
    PendingDocumentReader, block_on, derive_reader_user_number, derive_user_number, find_user_name, identify_caller,
    not_found_error,
};
use super::dry_run::{describe_unblocked_values, plan_release};
use super::pending::{PendingPlan, PlanInput, PlanOrigin};
use super::policy::explain_decisions;
use super::queue::DecisionQueues;
use super::release::{
    DocumentSource, HubPlan, PendingKind, PlanSignOff, PlannedObject, ReleaseOptions, ReleasePlanView, SourceForm,
};

/// The reason recorded for operator actions taken in the console.
const REASON: &str = "in the console";

/// Manages the console's plans. A plan is visible only to its creator and to people who may see its whole document.
pub(crate) struct ConsoleReleasePlanner {
    pub(super) documents: PendingDocumentReader,

    pub(super) queues: Arc<DecisionQueues>,
    pub(super) approvals: PlanApprovalService,
    pub(super) context: GatewayContext,
}

impl ConsoleReleasePlanner {
    /// Makes a dry run and keeps its plan; returns the plan's number.
    pub(crate) fn create_and_store_plan(
        &self,
        reader: &Reader<'_>,
        source: DocumentSource,
        options: ReleaseOptions,
    ) -> Result<u64, ServiceError> {
        let replaced = if let DocumentSource::Plan(id) = source { Some(id) } else { None };
        let mut input = self.load_plan_input(reader, source)?;
        if input.form.is_some() {
            restate_case_hubs(&self.context.hub, &mut input.document, &options.to);
        }
        let mut plan = plan_release(&self.documents, derive_reader_user_number(reader), input, options)?;
        self.check_replaced_objects_fully_visible(reader, &plan)?;
        if self.documents.summarise_plan(reader, &plan)?.is_none() {
            return Err(ServiceError::usage_error("with these options your account may not see all of the document"));
        }

        let mut objects = std::mem::take(&mut plan.objects);
        for object in &mut objects {
            let unpublished = self.documents.build_planned_object(&plan, &object.view);
            object.warnings.splice(..0, describe_unblocked_values(&self.context, unpublished.handle(), &object.view)?);
        }
        plan.objects = objects;

        let id = plan.id;
        self.documents.prune_and_list_pending_plans()?;
        self.documents.pending.remove_edited(&plan.input);
        self.documents.pending.add(Arc::new(plan))?;
        if let Some(replaced) = replaced {
            self.documents.pending.remove(replaced);
        }
        Ok(id)
    }

    /// The form in which the document of a plan was written, if it was.
    pub(crate) fn find_source_form(&self, id: u64) -> Option<SourceForm> {
        self.documents.pending.list().iter().find(|plan| plan.id == id)?.input.form.clone()
    }

    /// Whether the reader has supplied the document of a plan.
    pub(crate) fn is_author(&self, reader: &Reader<'_>, id: u64) -> bool {
        let own = PlanOrigin::Upload(derive_reader_user_number(reader));
        self.documents.pending.list().iter().any(|plan| plan.id == id && plan.input.origin == own)
    }

    /// Opens a plan for its page: what each hub would receive, and who has approved it.
    ///
    /// Returns `None` unless the reader may see every object in full.
    pub(crate) fn load_plan_view_if_visible(
        &self,
        reader: &Reader<'_>,
        id: u64,
    ) -> Result<Option<ReleasePlanView>, ServiceError> {
        let Some(plan) = self.documents.find_visible_plan(reader, id)? else { return Ok(None) };
        let engine = self.documents.publisher.policy().current_engine();

        let mut objects = Vec::new();
        let mut is_author_only = false;
        for ((object, planned), affected) in plan.objects.iter().zip(&plan.plan.objects).zip(&plan.affected) {
            let unpublished = self.documents.build_planned_object(&plan, &object.view);
            let Some(view) = unpublished.open_if_fully_visible(reader, object.view.clone())? else { return Ok(None) };

            // An author always sees their own upload. Find out whether policy alone would allow that too.
            let policy_grant = reader.with_red().decide_draft_access(view.handle(), &object.view);
            is_author_only |= !policy_grant.is_some_and(|grant| grant.shows_all_unchanged());

            let warnings = [describe_visible_changes(reader, affected)?, object.warnings.clone()].concat();
            let hubs = self.explain_decisions_per_hub(&engine, &planned.table);
            objects.push(PlannedObject { view, hubs, not_released: object.not_released.clone(), warnings });
        }

        // The approval service knows who has approved, and whether the plan can still be executed.
        let (query, body) = encode_plan_request(&plan);
        let state = self.approvals.report_plan_status(&query, &body)?;
        let sign_off = |user, at| PlanSignOff { user, name: find_user_name(&self.documents.accounts, user), at };
        let approvals = state.approved_by.iter().map(|approval| sign_off(approval.uid, UnixSeconds(approval.at)));

        let mut second_person = BTreeSet::new();
        for planned in &plan.plan.objects {
            second_person.extend(planned.table.second_person_rules(&engine).iter().map(|rule| rule.words.clone()));
        }

        Ok(Some(ReleasePlanView {
            digest: state.digest,
            made: sign_off(plan.maker, plan.plan.made),
            options: plan.options.clone(),
            is_contribution: matches!(plan.input.origin, PlanOrigin::Contribution(_)),
            is_written: plan.input.form.is_some(),
            edit_address: plan.input.form.as_ref().filter(|_| self.is_author(reader, id)).map(SourceForm::address),
            expires: plan.expires_at(),
            second_person,
            is_author_only,
            approvals: approvals.collect(),
            outdated: state.outdated,
            has_effect: plan.has_effect,
            asks_about_text: plan.input.has_unread_text(),
            layout: plan.input.layout.clone(),
            objects,
        }))
    }

    pub(crate) fn approve_plan(
        &self,
        reader: &Reader<'_>,
        sign_in: SignIn,
        id: u64,
        digest: &str,
    ) -> Result<(), ServiceError> {
        let plan = self.find_confirmed_plan(reader, id, digest)?;
        let user = derive_reader_user_number(reader);
        if plan.maker == user || plan.input.origin == PlanOrigin::Upload(user) {
            return Err(ServiceError::usage_error("you cannot approve your own plan")
                .with_hint("a second person signs in and approves it"));
        }
        let (query, body) = encode_plan_request(&plan);
        let person = sign_in.identify_person(&reader.principal().account);
        self.approvals.record_approval_by_user(person, sign_in.method, query, &body).map(drop)
    }

    /// Publishes the release plan `id`, or fails without releasing anything. `digest` identifies the plan that the
    /// operator saw, and `is_text_read` says that they have read any free text in it that the hub cannot interpret.
    pub(crate) fn publish_confirmed_plan(
        &self,
        reader: &Reader<'_>,
        sign_in: SignIn,
        id: u64,
        digest: &str,
        is_text_read: bool,
    ) -> Result<PublishResponse, ServiceError> {
        // Load the plan, a prepared publication that says which hub gets what.
        let plan = self.find_confirmed_plan(reader, id, digest)?;

        // Free text may restrict sharing in words that only a person understands.
        if plan.input.has_unread_text() && !is_text_read {
            return Err(ServiceError::usage_error("the list has text that the hub does not understand")
                .with_hint("read it and confirm that it allows this release, or discard the plan"));
        }

        // The operator must be able to see all that the plan replaces, and the two-person rule must be met.
        self.check_replaced_objects_fully_visible(reader, &plan)?;
        self.enforce_two_person_rule(sign_in.method, &plan)?;

        // Remove the plan first, so that a double click releases it only once.
        if !self.documents.pending.remove(id) {
            return Err(not_found_error());
        }
        let result = self.execute_plan(reader, sign_in, &plan);
        if result.is_err() {
            // Put the plan back, so that the operator can try again.
            self.documents.pending.add(plan)?;
        }
        result
    }

    /// Loads the document to plan, with its publish options. A queued item is loaded only if the reader may see it.
    fn load_plan_input(&self, reader: &Reader<'_>, source: DocumentSource) -> Result<PlanInput, ServiceError> {
        let upload = PlanOrigin::Upload(derive_reader_user_number(reader));

        match source {
            DocumentSource::File(content, mut query) => {
                // The plan page asks for confirmation, so the import need not hold the list for review.
                query.asks_about_text = true;

                let (document, notes, layout) =
                    block_on(self.documents.publisher.import_with_layout(content, &mut query))?;
                refuse_feed_header(&document)
                    .map_err(|error| ServiceError::usage_error(error.cause).with_hint(error.hint))?;
                Ok(PlanInput { origin: upload, document, query: *query, may_widen: true, notes, layout, form: None })
            }
            DocumentSource::Derived { document, inputs } => {
                let query = PublishQuery { derived_from: Some(inputs), ..PublishQuery::default() };
                Ok(PlanInput::new(upload, document, query))
            }
            DocumentSource::Written { document, query, layout, form } => {
                Ok(PlanInput { layout, form: Some(form), ..PlanInput::new(upload, document, *query) })
            }
            DocumentSource::Review { id, role, signs } => self.load_review_input(reader, id, role, signs),
            DocumentSource::Contribution(id) => {
                self.queues.require_visible(reader, PendingKind::Contribution, id)?;
                let (summary, document) =
                    self.queues.submissions.load_summary_and_document(&self.documents.accounts, id)?;
                let query =
                    PublishQuery { media_type: summary.media_type, source: summary.source, ..PublishQuery::default() };
                Ok(PlanInput::new(PlanOrigin::Contribution(id), document, query))
            }
            DocumentSource::Plan(id) => {
                let plan = self.documents.find_visible_plan(reader, id)?.ok_or_else(not_found_error)?;
                Ok(plan.input.clone())
            }
        }
    }

    /// Returns a review case's document with the operator's answer applied, and its original publish options.
    fn load_review_input(
        &self,
        reader: &Reader<'_>,
        id: u64,
        role: Option<String>,
        signs: Option<String>,
    ) -> Result<PlanInput, ServiceError> {
        // An answer can lower the label, and a refusal quotes tags. Both show content that counts as TLP:RED until then.
        self.queues.require_opened(reader, PendingKind::Review, id)?;
        let reviews = &self.queues.reviews;
        let (number, ReviewQueueCase::Own(case)) = reviews.find_case(id)? else { return Err(not_found_error()) };

        let mut notes = Vec::new();
        let document = if role.is_none() && signs.is_none() {
            reviews.load_document(number)?
        } else {
            let response =
                block_on(reviews.answer_case(identify_caller(reader), build_review_answer(id, role, signs)))?;
            // The answer changes only this copy, so tell the operator what to correct in the source system.
            let change = response.at_the_source;
            if !change.is_empty() {
                notes.push(format!("at the source, {change}, so that later versions need no review"));
            }
            response.document.unwrap_or_default().into_bytes()
        };

        let query = restore_publish_query(&case);
        let may_widen = case.has_distribution_question();
        Ok(PlanInput { origin: PlanOrigin::Review(id), document, query, may_widen, notes, layout: None, form: None })
    }

    /// A new version replaces the whole stored object, so the publisher must be allowed to see all of that object.
    fn check_replaced_objects_fully_visible(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
    ) -> Result<(), ServiceError> {
        let reviewed = self.find_reviewed_version(reader, plan)?;
        for object in &plan.plan.objects {
            let Some(stored) = reader.current_handle(&object.table.object)? else { continue };
            let is_own = stored.origin == self.documents.publisher.log().me;
            if is_own && reviewed == Some((stored.object.uuid, stored.object.version)) {
                continue;
            }
            if !matches!(reader.with_red().resolve_visibility(&stored)?, Visibility::Visible(grant) if grant.shows_all_unchanged())
            {
                let uuid = object.table.object.hyphenated();
                return Err(ServiceError::usage_error(format!(
                    "your account cannot release an object with the UUID {uuid}"
                ))
                .with_hint("ask a colleague, or use `cresset publish`"));
            }
        }
        Ok(())
    }

    /// The version that the plan's review case holds, if the reader sees all of that case. Its stored copy hides the held parts.
    fn find_reviewed_version(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
    ) -> Result<Option<(ObjectUuid, ObjectVersion)>, ServiceError> {
        let PlanOrigin::Review(id) = plan.input.origin else { return Ok(None) };
        if self.queues.find_summary(reader, PendingKind::Review, id)?.is_none() {
            return Ok(None);
        }

        let (_, ReviewQueueCase::Own(case)) = self.queues.reviews.find_case(id)? else { return Ok(None) };
        Ok(Some((case.uuid, case.version)))
    }

    /// Enforces the two-person rule. The person who releases a plan counts as one of the two.
    fn enforce_two_person_rule(&self, method: SignInMethod, plan: &PendingPlan) -> Result<(), ServiceError> {
        let publisher = &self.documents.publisher;
        let accounts = self.documents.accounts.snapshot();
        let rule = publisher.policy().second_person;
        if rule == SecondPersonRule::Any || !plan.needs_second_person() {
            return Ok(());
        }
        rule.require_accepted_method(method)?;

        // Every approver must still have an enabled account. Otherwise one person could approve, remove the account, and
        // add another with the same certificate or subject.
        let is_current =
            |user| accounts.all().any(|account| account.is_enabled() && derive_user_number(&account.id) == user);
        if publisher.load_approvals(&plan.plan.digest())?.iter().all(|approval| is_current(approval.by.user)) {
            return Ok(());
        }
        Err(ServiceError::usage_error("the account that approved this plan was disabled or removed")
            .with_hint("make another dry run, and have that approved"))
    }

    /// Returns the plan if it matches the digest that the person confirmed and its review case, if any, is still open.
    fn find_confirmed_plan(
        &self,
        reader: &Reader<'_>,
        id: u64,
        digest: &str,
    ) -> Result<Arc<PendingPlan>, ServiceError> {
        let plan = self.documents.find_visible_plan(reader, id)?.ok_or_else(not_found_error)?;
        if plan.plan.digest().to_string() != digest {
            return Err(ServiceError::usage_error("the confirmed digest does not match this plan")
                .with_hint("read the plan again"));
        }
        if let PlanOrigin::Review(case) = plan.input.origin {
            let closed = |_| {
                ServiceError::usage_error("the plan's review case was closed meanwhile").with_hint("discard the plan")
            };
            self.queues.reviews.find_case(case).map_err(closed)?;
        }
        Ok(plan)
    }

    fn execute_plan(
        &self,
        reader: &Reader<'_>,
        sign_in: SignIn,
        plan: &PendingPlan,
    ) -> Result<PublishResponse, ServiceError> {
        // An auditor compares the publisher of such a release with its approvers.

        let account = &reader.principal().account;
        let publisher =
            if plan.needs_second_person() { sign_in.identify_person(account) } else { derive_user_number(account) };

        if let PlanOrigin::Contribution(id) = plan.input.origin {
            return block_on(self.queues.submissions.publish_contribution_with_plan(
                Caller { uid: Some(publisher) },
                id,
                plan.file.clone(),
            ));
        }

        let (PlanQuery { plan_bytes, .. }, body) = encode_plan_request(plan);
        // Releasing a plan confirms the withdrawals in it, if the person was shown them all.
        let affected = plan.affected.concat();
        let confirm_withdrawals = affected.iter().any(|object| object.needs_confirmation)
            && describe_visible_changes(reader, &affected)?.len() == affected.len();
        let query =
            PublishQuery { plan_bytes, hold_s: plan.options.hold_s, confirm_withdrawals, ..PublishQuery::default() };
        block_on(self.documents.publisher.publish(Some(publisher), body, query))
    }

    fn explain_decisions_per_hub(&self, engine: &Engine, table: &ReleaseAudit) -> Vec<HubPlan> {
        let snapshot = self.documents.publisher.membership().snapshot();
        let hubs = table.recipients.iter().enumerate().filter_map(|(at, recipient)| {
            let hub = snapshot.roster.hub(&recipient.hub)?;
            let outcomes = explain_decisions(engine, table, at);
            Some(HubPlan { country: hub.country.to_string(), domain: hub.domain.clone(), outcomes })
        });
        let mut hubs: Vec<HubPlan> = hubs.collect();
        hubs.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        hubs
    }
}

/// Restores the options of the publish that was held for review.
fn restore_publish_query(case: &Waiting) -> PublishQuery {
    PublishQuery {
        media_type: case.order.media_type.clone(),
        only: case.order.addressing.only,
        destroy_by: case.order.destroy_by.map(|limit| format_utc_time(limit.0)),
        retention: case.order.retain_s.map(|seconds| format!("{seconds}s")),
        derived_from: case.order.derived_from.as_deref().cloned(),
        ..PublishQuery::default()
    }
}

/// Turns the operator's answer to review case `id` into a request that returns the changed document.
fn build_review_answer(id: u64, role: Option<String>, signs: Option<String>) -> ReviewAnswerRequest {
    // A request takes one answer: the one on restriction hints in text wins, and the role is asked for later.
    let role = role.filter(|_| signs.is_none());
    let false_alarm = signs.as_deref() == Some("false-alarm");
    let label = signs.filter(|_| !false_alarm);

    ReviewAnswerRequest {
        id,
        reason: REASON.to_owned(),
        label,
        distribution: None,
        role,
        false_alarm,
        units: Vec::new(),
        document: true,
    }
}

/// Encodes a plan and its document as a control API request.
fn encode_plan_request(plan: &PendingPlan) -> (PlanQuery, Vec<u8>) {
    let query = PlanQuery { plan_bytes: Some(plan.file.len() as u64), reason: REASON.to_owned() };
    (query, [plan.file.as_slice(), &plan.input.document].concat())
}

/// Describes how the release changes other stored objects, omitting those hidden from the reader.
fn describe_visible_changes(reader: &Reader<'_>, affected: &[AffectedObject]) -> Result<Vec<String>, ServiceError> {
    let mut sentences = Vec::new();
    for object in affected {
        let mut visible_part = object.clone();
        visible_part.derived.clear();
        for uuid in &object.derived {
            if is_object_visible(reader, uuid)? {
                visible_part.derived.push(uuid.clone());
            }
        }
        if is_object_visible(reader, &object.uuid)? {
            sentences.push(visible_part.format_summary());
        }
    }
    Ok(sentences)
}

fn is_object_visible(reader: &Reader<'_>, uuid: &str) -> Result<bool, ServiceError> {
    let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(ServiceError::internal)?;
    let Some(stored) = reader.current_handle(&uuid)? else { return Ok(false) };
    Ok(matches!(reader.with_red().resolve_visibility(&stored)?, Visibility::Visible(_)))
}
