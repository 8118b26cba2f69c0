//! Decides what becomes of a planned object: it is refused, committed, or waits. Nothing is written here.

use std::collections::BTreeSet;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::{HeldReason, Marking};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;

use super::report::describe_planned_object;
use crate::catalog::ownership::load_own_versions;
use crate::catalog::{CatalogSummary, creator_organisation_name, extract_short_title};
use crate::error::ServiceError;
use crate::order::{OPERATORS, PublishParameters, describe_misp_distribution};
use crate::publish::commit::execute::rehearse_append;
use crate::publish::plan::suppressed;
use crate::publish::response::{Outcome, PublishedObject};
use crate::publish::{PlannedPublish, PublishError, Publisher};
use crate::review::{self, Cause, DISTRIBUTION, Numbered, RuleQuestion, Waiting};

/// What the objects of one request have in common.
#[derive(Clone, Copy)]
pub(in crate::publish) struct Submission<'a> {
    pub(in crate::publish) parameters: &'a PublishParameters,
    /// The person who publishes; `None` for a machine.
    pub(in crate::publish) user: Option<u32>,
    /// The end of the hold window, if there is one.
    pub(in crate::publish) held_until: Option<UnixSeconds>,
    /// Whether the log has to pass the start-up check first.
    pub(in crate::publish) awaits_signing: bool,
    pub(in crate::publish) is_dry_run: bool,
}

impl<'a> Submission<'a> {
    /// A request that leaves at once, unless a rule makes it wait.
    pub(in crate::publish) const fn immediate(parameters: &'a PublishParameters, user: Option<u32>) -> Self {
        Self { parameters, user, held_until: None, awaits_signing: false, is_dry_run: false }
    }
}

/// What becomes of one object.
pub(in crate::publish) struct Decision {
    /// It is committed unless it is refused or has causes.
    pub(in crate::publish) planned: PlannedPublish,
    pub(in crate::publish) refusal: Option<ServiceError>,
    /// The same version has gone to the same hubs. Known only for a dry run, and for what would wait.
    pub(in crate::publish) is_repeat: bool,
    /// What the waiting room holds for this version afterwards.
    pub(in crate::publish) entry: Option<Waiting>,
    /// The number of that entry, once the room has it.
    pub(in crate::publish) number: Option<QueueNumber>,
    /// The object's entries so far.
    pub(in crate::publish) earlier: Vec<Numbered>,
    /// The one of them that is being decided again.
    pub(in crate::publish) leaves: Option<QueueNumber>,
}

/// Decides on one object. A dry run and a release both do it here.
pub(in crate::publish) fn decide(
    service: &Publisher,
    mut planned: PlannedPublish,
    submission: Submission<'_>,
) -> Result<Decision, StoreError> {
    planned.store_unreleased = true;
    add_causes(service, &mut planned, submission);
    let earlier = service.review.find_waiting(&planned.plan.object)?;
    let mut decision =
        Decision { planned, refusal: None, is_repeat: false, entry: None, number: None, earlier, leaves: None };

    if let Err(error) = decision.check(service, submission) {
        decision.refusal = Some(error.into());
        return Ok(decision);
    }

    decision.entry = build_entry(service, &decision.planned, submission)?;
    decision.continue_earlier_entry();
    Ok(decision)
}

fn add_causes(service: &Publisher, planned: &mut PlannedPublish, submission: Submission<'_>) {
    let engine = service.policy.current_engine();
    let mut rules = Vec::new();
    if planned.plan.audit.check_approval().is_err() {
        rules = planned.plan.audit.second_person_rules(&engine);
    } else if submission.parameters.source.is_some() {
        rules = planned.list_unapproved_local_rules(&engine);
    }
    for cause in rules.iter().map(|rule| Cause::SecondPerson(rule.id.clone())) {
        if !planned.causes.contains(&cause) {
            planned.causes.push(cause);
        }
    }

    if !planned.plan.releases_nothing() {
        planned.causes.extend(submission.held_until.map(Cause::Hold));
    }
    if submission.awaits_signing {
        planned.causes.push(Cause::Signing);
    }
}

impl Decision {
    /// Whether none of the version leaves now.
    pub(super) fn waits(&self) -> bool {
        self.refusal.is_none() && self.planned.waits()
    }

    /// Runs the checks of a commit ahead of it, because only now can the publisher be told of a refusal.
    fn check(&mut self, service: &Publisher, submission: Submission<'_>) -> Result<(), PublishError> {
        let planned = &mut self.planned;
        suppressed::check_content_and_inputs(planned)?;

        // An older version must not give out what a newer one restricts while that waits for a person.
        let version = planned.plan.version;
        let overtakes =
            |(_, newer): &Numbered| newer.version > version && newer.is_unsent() && newer.leaves_at().is_none();
        let is_outdated = submission.parameters.source.is_some() && self.earlier.iter().any(overtakes);
        if planned.causes.is_empty() && !submission.is_dry_run && !is_outdated {
            return Ok(());
        }

        self.is_repeat = rehearse_append(service, planned)?;
        if self.is_repeat {
            planned.causes.clear();
        }

        // A feed offers the same version at every poll.
        let uuid = planned.plan.object;
        let needs_person = planned.causes.iter().any(|cause| cause.ends_at().is_none());
        if needs_person
            && submission.user.is_none()
            && self.earlier.is_empty()
            && review::is_reviewed(&service.review, &uuid, version)?
        {
            return Err(PublishError::Rejected { uuid: uuid.hyphenated(), version });
        }

        let unsent = self.earlier.iter().filter(|(_, waiting)| waiting.is_unsent());
        let newest = unsent.map(|(_, waiting)| waiting.version).max().unwrap_or(version);
        if newest > version && !self.is_repeat && (is_outdated || !planned.causes.is_empty()) {
            return Err(PublishError::OldVersion { uuid: uuid.hyphenated(), newest, offered: version });
        }
        Ok(())
    }

    /// Lets any request keep the age of the first, the same request its number and approval, and a machine its hold window.
    fn continue_earlier_entry(&mut self) {
        let Some(entry) = &mut self.entry else { return };
        entry.since = self.earlier.iter().map(|(_, waiting)| waiting.since).fold(entry.since, UnixSeconds::min);

        let is_same = |(_, waiting): &&Numbered| {
            (waiting.version, waiting.digest, waiting.publisher) == (entry.version, entry.digest, entry.publisher)
                && (&waiting.order, &waiting.hubs, &waiting.questions) == (&entry.order, &entry.hubs, &entry.questions)
                && waiting.cause_names() == entry.cause_names()
        };
        let Some((number, waiting)) = self.earlier.iter().find(is_same) else { return };

        self.number = Some(*number);
        entry.position = waiting.position;
        entry.destroy_by = waiting.destroy_by;
        entry.approval = entry.approval.take().or_else(|| waiting.approval.clone());
        if entry.publisher.is_none() {
            entry.causes.clone_from(&waiting.causes);
        }
    }

    /// The entries that this version ends: a withdrawn label or recipient must not leave with its predecessor.
    pub(super) fn list_replaced_entries(&self) -> Vec<Numbered> {
        let others = self.earlier.iter().filter(|(number, _)| Some(*number) != self.number);
        others.filter(|(number, waiting)| Some(*number) == self.leaves || self.replaces(waiting)).cloned().collect()
    }

    fn replaces(&self, earlier: &Waiting) -> bool {
        let plan = &self.planned.plan;
        if earlier.version > plan.version {
            return false;
        }
        if earlier.is_stored {
            return earlier.version < plan.version && !self.waits();
        }

        // Sending a stored file again answers nothing.
        let Some(entry) = &self.entry else {
            let is_clear = !plan.releases_nothing() && plan.unclear().is_empty();
            return earlier.version < plan.version || earlier.is_unsent() || is_clear;
        };

        // A feed that is polled more often than its hold window lasts would never leave.
        let follows = self.planned.is_edition
            && earlier.version < entry.version
            && [earlier, entry].iter().all(|waiting| matches!(waiting.causes[..], [Cause::Hold(_)]))
            && (&earlier.order, &earlier.hubs) == (&entry.order, &entry.hubs)
            && (earlier.tlp, earlier.pap) == (entry.tlp, entry.pap);
        !follows
    }

    /// Describes an object that is not committed: it is refused, waits, or is part of a dry run.
    pub(in crate::publish) fn describe(&self, service: &Publisher) -> PublishedObject {
        let mut object = describe_planned_object(service, &self.planned);
        if let Some(error) = &self.refusal {
            return object.into_refused(error);
        }

        if self.is_repeat {
            object.outcome = Outcome::Unchanged;
        }
        add_entry_to_report(&mut object, self.number, self.entry.as_ref());
        object
    }
}

/// Says in an object's report what waits of it.
pub(in crate::publish) fn add_entry_to_report(
    object: &mut PublishedObject,
    number: Option<QueueNumber>,
    entry: Option<&Waiting>,
) {
    let Some(entry) = entry else { return };
    object.causes = entry.cause_names();
    object.waiting = number.map(|number| number.0);
    if !entry.causes.is_empty() || object.hubs.iter().all(|hub| hub.released.is_empty()) {
        object.outcome = Outcome::Waiting;
    }

    if let Some(number) = number
        && let Some(command) = object.not_released.as_mut().and_then(|reason| reason.command.as_mut())
    {
        *command = command.replace(" ID ", &format!(" {} ", number.0));
    }
}

/// The entry for a version that has causes or open questions.
pub(in crate::publish) fn build_entry(
    service: &Publisher,
    planned: &PlannedPublish,
    submission: Submission<'_>,
) -> Result<Option<Waiting>, StoreError> {
    let object = &planned.parsed.object;
    let mut causes = planned.causes.clone();
    let mut questions = Vec::new();

    // What is delayed or only planned asks its questions when it leaves, because it may never do so.
    if causes.iter().all(|cause| cause.ends_at().is_none() && *cause != Cause::Saved) {
        questions = list_questions(service, planned, submission.user)?;
    }
    causes.extend(find_embargo(service, planned)?);
    if causes.is_empty() && questions.is_empty() {
        return Ok(None);
    }

    // Classified content is never copied, not even into the waiting room.
    if planned.causes.is_empty() && object.units.markings().any(is_classified) {
        return Ok(None);
    }

    let schema = service.catalog.formats.schema(&object.media_type);
    let order = submission.parameters.without_amendments();
    Ok(Some(Waiting {
        title: extract_short_title(schema, &object.units),
        source: creator_organisation_name(schema, &object.units),
        questions,
        causes,
        overrides: planned.overrides,
        publisher: submission.user,
        tlp: object.units.markings().map(|marking| marking.tlp).max(),
        pap: Some(object.marking.pap),
        hubs: BTreeSet::from_iter(planned.plan.views.iter().flat_map(|view| &view.hubs).copied()),
        approval: planned.plan.audit.approval.clone(),
        outline: CatalogSummary::from_units(&object.units, schema).map(CatalogSummary::into_outline),
        digest: Some(object.native_digest),
        destroy_by: object.marking.destroy_by,
        terms: planned.terms_after_release(service).map(Box::new),
        ..Waiting::new((object.uuid, object.version), order, service.log.now())
    }))
}

fn is_classified(marking: &Marking) -> bool {
    marking.held == Some(HeldReason::Classified) || !marking.classifications.is_empty()
}

/// One question for each rule that holds units for review, and one about a MISP distribution that keeps the object here.
fn list_questions(
    service: &Publisher,
    planned: &PlannedPublish,
    user: Option<u32>,
) -> Result<Vec<RuleQuestion>, StoreError> {
    let plan = &planned.plan;
    let mut questions = Vec::new();
    for unclear in plan.unclear() {
        let rule = &unclear.rule;
        questions.push(RuleQuestion { rule: rule.id.clone(), words: rule.words.clone(), units: unclear.units });
    }

    // Only for operators' files: accounts choose their distribution, and MISP servers have many such events.
    if let Some(level) = planned.obstacle.as_ref().and_then(|obstacle| obstacle.distribution)
        && user.is_some()
        && planned.terms.as_ref().is_none_or(|terms| terms.source() == OPERATORS)
    {
        let words = describe_misp_distribution(level);
        questions.push(RuleQuestion { rule: DISTRIBUTION.to_owned(), words, units: vec![0] });
    }

    if questions.is_empty() || review::is_reviewed(&service.review, &plan.object, plan.version)? {
        return Ok(Vec::new());
    }

    // A file that is sent again without its options asks nothing new, and nor does an outdated one.
    let waiting = service.review.find_waiting(&plan.object)?.into_iter().map(|(_, waiting)| waiting.version).max();
    let stored = load_own_versions(&service.catalog, &plan.object)?.pop().map(|copy| copy.object.version);
    let is_known = plan.releases_nothing() && stored >= Some(plan.version) && waiting != Some(plan.version);
    if is_known || waiting > Some(plan.version) {
        return Ok(Vec::new());
    }
    Ok(questions)
}

/// The embargo of an object whose format [waits for its end](cresset_interop::Format::waits_for_embargo).
fn find_embargo(service: &Publisher, planned: &PlannedPublish) -> Result<Option<Cause>, StoreError> {
    let object = &planned.parsed.object;
    let Some(end) = object.marking.not_before else { return Ok(None) };
    let is_waiting = end > service.log.now()
        && planned.plan.releases_nothing()
        && planned.causes.is_empty()
        && service.find_format(Some(&object.media_type)).waits_for_embargo()
        && !review::is_reviewed(&service.review, &object.uuid, object.version)?;
    Ok(is_waiting.then_some(Cause::Embargo(end)))
}
