//! Takes objects out of the waiting room: when a person approves or rejects them, or their time has come.
//!
//! Whatever leaves is planned and decided again, under the roster, policy and suppression list of that moment.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_crypto::random_bytes;
use cresset_interop::ParsedObject;
use cresset_policy::plan::approval::Approver;
use cresset_policy::plan::file::PlannedObject;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;

use super::commit::{add_new_entries, commit};
use super::decide::{Decision, Submission, decide};
use crate::catalog::CatalogSummary;
use crate::catalog::ownership::{Owner, load_release_table};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next};
use crate::order::PublishParameters;
use crate::publish::intake::normalise::{self, IntakeOptions};
use crate::publish::intake::related;
use crate::publish::plan::suppressed;
use crate::publish::response::{Outcome, PublishResponse, PublishedObject};
use crate::publish::terms::remember_rejected_limits;
use crate::publish::versions::history::rebuild_stored_object;
use crate::publish::{PlannedPublish, PublishError, Publisher, parse_and_plan, plan_already_marked_object};
use crate::review::{self, Cause, Numbered, Waiting};
use crate::tables::Table;

/// Operators would not expect a release later than this after its hold window.
const LATE_SECONDS_MAX: u64 = 3_600;
const RETRY_SECONDS: u64 = 10;
/// Maximum sleep, so that changes to the wall clock are noticed.
const SLEEP_MAX: Duration = Duration::from_secs(30);
/// Entries that are planned together and share signatures.
const BATCH_ENTRIES: usize = 128;

impl Publisher {
    /// Records a person's approval, and releases the objects that need nothing more. One refusal does not stop the rest.
    pub fn approve_waiting(&self, user: u32, numbers: &[QueueNumber]) -> Result<PublishResponse, ServiceError> {
        // A recall only takes something back, so it may use the disk's reserve.
        let (mut objects, others) = self.approve_recalls(user, numbers)?;
        if !others.is_empty() {
            self.check_may_publish()?;
        }
        objects.extend(decide_again(self, &others, Some(user))?.into_iter().map(|(object, _)| object));
        Ok(PublishResponse { objects, plan: None, hold: None })
    }

    /// Removes entries on a person's word, and returns those that still waited. What is stored stays as it is.
    pub fn reject_waiting(&self, numbers: &[QueueNumber]) -> Result<Vec<Numbered>, ServiceError> {
        let _locks = self.room.locks.lock(list_objects(&self.review.load_waiting(numbers.iter().copied())?));
        let entries = self.review.load_waiting(numbers.iter().copied())?;
        let Some((last, _)) = entries.last() else { return Ok(entries) };

        // A publish that was merely delayed can be sent again as it is.
        let is_delay = |cause: &Cause| matches!(cause, Cause::Hold(_) | Cause::Signing | Cause::Stopped(_));
        for (_, waiting) in &entries {
            if waiting.causes.is_empty() || (waiting.is_unsent() && !waiting.causes.iter().all(is_delay)) {
                review::mark_reviewed(&self.review, &waiting.uuid, waiting.version)?;
            }
        }

        remember_rejected_limits(self, &entries)?;
        self.review.remove_waiting(&entries)?;
        Table::CancelledHold.open(&self.store).set_cbor("", &(last.0, self.log.now()))?;
        Ok(entries)
    }

    /// Ends all that waits of an object's versions up to `last`, and returns it. Others than its owner must not learn of the
    /// object, so their contributions stay.
    pub fn end_waiting(&self, uuid: &ObjectUuid, last: ObjectVersion) -> Result<Vec<Numbered>, ServiceError> {
        // A release that is under way may still leave an entry.
        drop(self.room.locks.lock([*uuid].into()));

        let mut entries = self.review.find_waiting(uuid)?;
        if let Some(Owner::Organisation(owner)) = self.catalog.find_owner(uuid)? {
            entries.extend(self.review.find_contribution_of(uuid, &owner)?);
        }
        entries.retain(|(_, waiting)| waiting.version <= last);
        if !entries.is_empty() && self.room.contributions.is_locked(uuid) {
            return Err(ServiceError::retryable_error("its next version is being approved; try again in a moment"));
        }

        self.reject_waiting(&Vec::from_iter(entries.into_iter().map(|(number, _)| number)))
    }

    /// Tells the room whether each account is enabled, by its user number. What a disabled one has sent waits for a person.
    pub fn set_account_source(&self, list_accounts: impl Fn() -> BTreeMap<u32, bool> + Send + Sync + 'static) {
        self.room.accounts.get_or_init(|| Box::new(list_accounts));
    }

    /// Makes these entries wait for a person, if they would leave by themselves.
    pub fn stop_waiting(&self, numbers: &[QueueNumber], reason: &str) -> Result<(), StoreError> {
        let _locks = self.room.locks.lock(list_objects(&self.review.load_waiting(numbers.iter().copied())?));
        for (number, mut waiting) in self.review.load_waiting(numbers.iter().copied())? {
            if waiting.leaves_at().is_some() {
                waiting.stop(reason);
                self.review.update_waiting(number, &waiting)?;
            }
        }
        Ok(())
    }

    /// Adds entries that were made with [`Waiting::for_stored_version`].
    pub fn wait_as_stored(&self, mut entries: Vec<Waiting>) -> Result<Vec<QueueNumber>, ServiceError> {
        if let Some(first) = entries.first()
            && !self.review.has_room(first, entries.len())?
        {
            return Err(PublishError::RoomFull.into());
        }

        for waiting in &mut entries {
            if let Some(record) = self.catalog.current_version(&waiting.uuid)?.live() {
                waiting.outline = self.catalog.load_summary(&record)?.map(CatalogSummary::into_outline);
                waiting.title = record.title;
            }
        }

        let entries = Vec::from_iter(entries.into_iter().map(|waiting| (waiting, [].as_slice())));
        let numbers = self.review.add_waiting(&entries)?;
        self.room.changed.notify_one();
        Ok(numbers)
    }

    /// Lets a redacted `document` wait in place of an entry's, under a new number. An approval covered only the old one.
    pub(crate) fn replace_waiting_document(&self, old: &Numbered, document: Vec<u8>) -> Result<(), ServiceError> {
        let (_, waiting) = old;
        let _locks = self.room.locks.lock([waiting.uuid].into());
        let overrides = waiting.overrides.unwrap_or_default();
        let options = IntakeOptions {
            label: overrides.label,
            distribution: overrides.distribution.map(|(_, to)| to),
            ..IntakeOptions::default()
        };

        let format = self.find_format(waiting.order.media_type.as_deref());
        let (native, amendments) = normalise::prepare_document(self, format, document, options, overrides.user)?;
        let destroy_by = waiting.order.destroy_by.into_iter().chain(waiting.destroy_by).min();
        let parameters = PublishParameters { amendments, destroy_by, ..waiting.order.clone() };

        // Entries of 0.5.0 do not name their publisher, and only a person's file asks about its distribution.
        let user = waiting.publisher.or(waiting.has_distribution_question().then_some(0));
        let mut decisions = Vec::new();
        for mut planned in parse_and_plan(self, &native, &parameters)? {
            // The erased value may have been the only reason for a cause. The rest must then neither leave nor be lost.
            planned.causes = waiting.causes.clone();

            let mut decision = decide(self, planned, Submission::immediate(&parameters, user))?;
            if let Some(entry) = &mut decision.entry {
                entry.floor.clone_from(&waiting.floor);
            }
            decisions.push(decision);
        }

        add_new_entries(self, &mut decisions, &native.into())?;
        self.room.changed.notify_one();
        Ok(self.review.remove_waiting(std::slice::from_ref(old))?)
    }
}

fn list_objects(entries: &[Numbered]) -> BTreeSet<ObjectUuid> {
    entries.iter().map(|(_, waiting)| waiting.uuid).collect()
}

/// Releases each object when it is due.
pub async fn run_timed_releases(service: Arc<Publisher>, job: Job<'_>) {
    job.woken_by(&service.room.changed)
        .run(Next::NoticeOrAfter(SLEEP_MAX), || {
            let deadline = release_due(&service)?;
            Ok::<_, ServiceError>(Next::notice_or_deadline(deadline, service.log.now(), SLEEP_MAX))
        })
        .await;
}

/// Releases what is due, and returns the time of the next attempt.
pub fn release_due(service: &Publisher) -> Result<Option<UnixSeconds>, ServiceError> {
    let now = service.log.now();
    let timed = service.review.list_timed()?;
    let mut next = timed.values().copied().filter(|time| *time > now).min();
    let mut retry_after = |seconds: u64| next = next.into_iter().chain([UnixSeconds(now.0 + seconds)]).min();

    let mut due = Vec::new();
    let mut late = Vec::new();
    let reached = Vec::from_iter(timed.into_iter().filter(|(_, time)| *time <= now).map(|(number, _)| number));
    if !reached.is_empty() && !service.log.is_gate_open() {
        return Ok(Some(UnixSeconds(now.0 + 1)));
    }

    let accounts = LazyCell::new(|| service.room.accounts.get().map(|list_accounts| list_accounts()));
    let mut disowned = Vec::new();
    for (number, waiting) in service.review.load_waiting(reached)? {
        if waiting.held_until().is_some_and(|end| now.0 > end.0.saturating_add(LATE_SECONDS_MAX)) {
            late.push(number);
        } else if accounts.is_none() && waiting.order.account.is_some() {
            // The hub has just started, and the accounts are not read yet.
            retry_after(1);
        } else if accounts.as_ref().is_some_and(|accounts| is_sender_disabled(&waiting, accounts)) {
            disowned.push(number);
        } else if waiting.causes.iter().all(|cause| has_ended(service, &waiting, cause)) {
            due.push(number);
        } else {
            retry_after(1);
        }
    }
    service.stop_waiting(&late, "it was due more than an hour ago, while this hub was down or unable to release")?;
    service.stop_waiting(&disowned, "the account that sent it was disabled or removed")?;

    if !due.is_empty()
        && (service.check_may_publish().is_err()
            || decide_again(service, &due, None)?.iter().any(|(_, is_transient)| *is_transient))
    {
        retry_after(RETRY_SECONDS);
    }
    Ok(next)
}

/// A publisher who is no account is a Unix user.
fn is_sender_disabled(waiting: &Waiting, accounts: &BTreeMap<u32, bool>) -> bool {
    let is_removed = waiting.order.account.is_some_and(|account| !accounts.contains_key(&account));
    let sender = waiting.order.account.or(waiting.publisher);
    is_removed || sender.is_some_and(|sender| accounts.get(&sender) == Some(&false))
}

/// Whether a cause has ended by itself. A clock that jumps ahead ends none.
fn has_ended(service: &Publisher, waiting: &Waiting, cause: &Cause) -> bool {
    match cause {
        Cause::Hold(end) => {
            *end <= service.log.now() && service.log.confirmed_clock.has_wait_ended(waiting.since, *end)
        }
        Cause::Embargo(end) => *end <= service.log.confirmed_now(),
        Cause::Signing => true,
        _ => false,
    }
}

/// Plans and decides entries again, and commits what may leave. Says of each whether it was refused only for now.
fn decide_again(
    service: &Publisher,
    numbers: &[QueueNumber],
    approver: Option<u32>,
) -> Result<Vec<(PublishedObject, bool)>, ServiceError> {
    // The bundles of one STIX file restrict each other, so they are planned as one document.
    let mut documents: BTreeMap<u64, Vec<Numbered>> = BTreeMap::new();
    for (number, waiting) in service.review.load_waiting(numbers.iter().copied())? {
        let format = service.find_format(waiting.order.media_type.as_deref());
        let is_related = related::format_has_cross_document_dependencies(format);
        let key = if is_related { number.0.saturating_sub(waiting.position) } else { number.0 };
        documents.entry(key).or_default().push((number, waiting));
    }

    let mut reports = Vec::new();
    for batch in Vec::from_iter(documents.into_values()).chunks(BATCH_ENTRIES) {
        let _locks = service.room.locks.lock(batch.iter().flat_map(|entries| list_objects(entries)).collect());

        let mut decisions = Vec::new();
        let mut decided = Vec::new();
        for entries in batch {
            // Another decision may have come before the lock.
            let mut entries = service.review.load_waiting(entries.iter().map(|(number, _)| *number))?;
            entries.retain(|(_, waiting)| approver.is_some() || waiting.leaves_at().is_some());
            // Its owner has to be checked and recorded first, so only `publish_contribution` releases one.
            entries.retain(|(_, waiting)| waiting.contributor().is_none());

            match decide_document(service, &entries, approver) {
                Ok(new) => {
                    decisions.extend(new);
                    decided.extend(entries);
                }
                Err(error) => {
                    for entry in entries {
                        let uuid = entry.1.uuid.hyphenated();
                        let version = entry.1.version.0;
                        let object = PublishedObject { uuid, version, ..Default::default() }.into_refused(&error);
                        reports.push((object, keep_after_refusal(service, entry, &error)?));
                    }
                }
            }
        }

        let committed = commit(service, decisions, &PublishParameters::default())?;
        for ((mut object, refusal), entry) in committed.into_iter().zip(decided) {
            if object.outcome == Outcome::Waiting && approver.is_some() {
                object.warnings.extend(explain_missing_approval(&entry.1, approver));
            }
            let is_transient = refusal.map_or(Ok(false), |error| keep_after_refusal(service, entry, &error))?;
            reports.push((object, is_transient));
        }
    }
    Ok(reports)
}

fn explain_missing_approval(before: &Waiting, approver: Option<u32>) -> Option<String> {
    if !before.causes.iter().any(|cause| matches!(cause, Cause::SecondPerson(_))) {
        return None;
    }

    let first = before.approval.as_ref().map(|approval| approval.publisher).or(before.publisher);
    match first {
        None => Some("a machine sent it, so a second person has to approve it too".to_owned()),
        Some(_) if first == approver => Some("somebody else has to approve what you publish".to_owned()),
        Some(_) => None,
    }
}

/// Leaves a refused entry to a person, unless it can be tried again. Returns whether it can.
fn keep_after_refusal(
    service: &Publisher,
    (number, mut waiting): Numbered,
    error: &ServiceError,
) -> Result<bool, StoreError> {
    let is_transient = matches!(error.kind, ErrorKind::Busy | ErrorKind::DiskFull | ErrorKind::Internal);
    if !is_transient && !waiting.causes.is_empty() {
        tracing::error!(number = number.0, %error, "cannot release an object that waits");
        waiting.stop(&error.message);
        service.review.update_waiting(number, &waiting)?;
    }
    Ok(is_transient)
}

/// Decides on the entries of one document, in their order.
fn decide_document(
    service: &Publisher,
    entries: &[Numbered],
    approver: Option<u32>,
) -> Result<Vec<Decision>, ServiceError> {
    let Some((first_number, first)) = entries.first() else { return Ok(Vec::new()) };
    if first.causes.is_empty() {
        return Err(ServiceError::usage_error("it needs an answer to its questions, not an approval")
            .with_hint(format!("`cresset review show {}` lists them", first_number.0)));
    }

    let mut parameters = first.order.clone();
    parameters.amendments = entries.iter().flat_map(|(_, waiting)| waiting.to_parameters().amendments).collect();
    let mut plans = plan_again(service, entries, &parameters)?;
    suppressed::screen_and_schedule_withdrawals(service, &mut plans, first.publisher)?;
    if plans.len() != entries.len() {
        return Err(ServiceError::usage_error("its document no longer has the same objects"));
    }

    let mut decisions = Vec::new();
    for (mut planned, (number, waiting)) in plans.into_iter().zip(entries) {
        planned.causes = list_remaining_causes(service, waiting, approver);

        // Nobody has seen that these hubs would get it. An embargo or a new rule is there to add some.
        let was_embargoed = waiting.causes.iter().any(|cause| matches!(cause, Cause::Embargo(_)));
        let may_add_hubs =
            waiting.causes == [Cause::Signing] || was_embargoed || (waiting.is_stored && waiting.hubs.is_empty());
        let mut hubs = planned.plan.views.iter().flat_map(|view| &view.hubs);
        if !may_add_hubs && hubs.any(|hub| !waiting.hubs.contains(hub)) {
            planned.causes.push(Cause::Stopped("more hubs would get it than when it was published".to_owned()));
        } else {
            attach_approval(service, &mut planned, waiting, approver)?;
        }

        let submission = Submission {
            awaits_signing: !service.log.is_gate_open(),
            ..Submission::immediate(&parameters, waiting.publisher)
        };
        let mut decision = decide(service, planned, submission)?;
        // Only a document can be corrected, so a stored version asks no questions.
        decision.entry.take_if(|entry| waiting.is_stored && entry.causes.is_empty());
        if let Some(entry) = &mut decision.entry {
            entry.position = waiting.position;
            entry.former_id = waiting.former_id;
            entry.floor.clone_from(&waiting.floor);
            entry.is_stored = waiting.is_stored;
            if waiting.is_stored {
                entry.questions.clear();
            }
        }
        decision.number = decision.entry.is_some().then_some(*number);
        decision.leaves = Some(*number);
        decisions.push(decision);
    }
    Ok(decisions)
}

/// The causes that neither time nor this approval has ended. Whether it needs a second person is decided afresh.
fn list_remaining_causes(service: &Publisher, waiting: &Waiting, approver: Option<u32>) -> Vec<Cause> {
    // To approve what is merely on hold is to send it now.
    if approver.is_some() && matches!(waiting.causes[..], [Cause::Hold(_)]) {
        return Vec::new();
    }

    let running = waiting.causes.iter().filter(|cause| !has_ended(service, waiting, cause));
    running.filter(|cause| matches!(cause, Cause::Hold(_))).cloned().collect()
}

fn plan_again(
    service: &Publisher,
    entries: &[Numbered],
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, ServiceError> {
    let mut texts = Vec::new();
    for (number, waiting) in entries {
        if waiting.is_stored {
            return plan_stored_version(service, waiting, parameters);
        }

        let lost = || ServiceError::usage_error("its document is lost").with_hint("reject it, and publish it again");
        let text = service.review.load_document(*number)?.ok_or_else(lost)?;
        if let Some(floor) = &waiting.floor {
            return Ok(vec![service.plan_with_minimum_marking(&text, Some(floor), parameters)?]);
        }
        texts.push(text);
    }

    let document = Vec::from_iter(texts.iter().map(|text| text.as_slice())).join(&b'\n');
    Ok(parse_and_plan(service, &document, parameters)?)
}

fn plan_stored_version(
    service: &Publisher,
    waiting: &Waiting,
    parameters: &PublishParameters,
) -> Result<Vec<PlannedPublish>, ServiceError> {
    let gone = || ServiceError::usage_error("that version is no longer served").with_hint("reject it");
    let current = service.catalog.current_version(&waiting.uuid)?.live();
    let record = current.filter(|record| record.object.version == waiting.version).ok_or_else(gone)?;
    let table = load_release_table(&service.catalog, &record)?.ok_or_else(gone)?;
    let view = service.catalog.open(&record.object)?.ok_or_else(gone)?;
    let object = rebuild_stored_object(service, &view, &table).ok_or_else(gone)?;
    Ok(plan_already_marked_object(service, ParsedObject { object, warnings: Vec::new() }, parameters)?)
}

/// Gives a plan the approval that still covers it, and adds that of `approver`.
///
/// A machine is no first person, or one operator with an API key would be both. So its first approver counts as publisher,
/// as does that of a Unix user where those do not count.
fn attach_approval(
    service: &Publisher,
    planned: &mut PlannedPublish,
    waiting: &Waiting,
    approver: Option<u32>,
) -> Result<(), PublishError> {
    let audit = &planned.plan.audit;
    let mut approval = waiting.approval.clone().filter(|approval| {
        approval.roster == planned.roster && audit.plan_digest(&approval.roster, &approval.content) == approval.plan
    });

    let counts = |user: &u32| service.counts_as_person(*user);

    // An object may also wait before it is served here, which no decision in its table shows.
    let was_asked = waiting.causes.iter().any(|cause| matches!(cause, Cause::SecondPerson(_)));
    if let Some(user) = approver.filter(counts)
        && (was_asked || audit.needs_second_person())
    {
        let saved = PlannedObject::new(&planned.plan, &planned.parsed.object.native_digest, random_bytes()?);
        let first = waiting.publisher.filter(counts).unwrap_or(user);
        let approval = approval.get_or_insert_with(|| saved.approval(planned.roster, first, &BTreeSet::new()));
        if user != approval.publisher && approval.approvers.is_empty() {
            approval.approvers.push(Approver { user, at: service.log.now() });
        }
    }

    planned.plan.audit.approval = approval;
    Ok(())
}
