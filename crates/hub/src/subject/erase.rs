//! Erases or corrects a value. This hub's own versions are signed whole, so they are destroyed whole; the rest can be republished.
//!
//! A background job keeps the erasures in force.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::log::public::EraseCause;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::received::{CopyErasureOutcome, ErasureTrigger};
use super::{
    DataSubjectService, ErasedObject, ErasureReport, RemainderAction, SubjectAllowRequest, SubjectDataItem,
    SubjectEraseRequest, SubjectValueMatcher,
};
use crate::catalog::ownership::are_unshared_copies;
use crate::catalog::{Change, Follower};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next};
use crate::publish::erasure::{ErasureMethod, ValueEraser};
use crate::publish::response::PublishedObject;
use crate::publish::revise::revision::{self, RevisedDocument};
use crate::serving::Cause;
use crate::tables::Table;
use crate::withdrawal::{Class, DestructionOutcome, LocalWithdrawalRequest};

const REPLACEMENT_BYTES_MAX: usize = 2_048;

/// How often work that failed, or that a legal hold keeps waiting, is tried again.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
/// Coalesces a burst of new objects into one pass.
const GATHER_PAUSE: Duration = Duration::from_millis(200);
const CHANGES_PAGE: usize = 1_024;

impl RemainderAction {
    pub(super) fn validate_replacement(&self, needle: &SubjectValueMatcher) -> Result<(), ServiceError> {
        match self {
            Self::Replace(replacement)
                if replacement.trim().is_empty() || replacement.len() > REPLACEMENT_BYTES_MAX =>
            {
                Err(ServiceError::usage_error(format!(
                    "the correct value must have 1 to {REPLACEMENT_BYTES_MAX} bytes"
                )))
            }
            Self::Replace(replacement) if needle.is_in_text(replacement) => {
                Err(ServiceError::usage_error("the correct value contains the wrong one")
                    .with_hint("give more of the wrong text"))
            }
            _ => Ok(()),
        }
    }
}

impl DataSubjectService {
    /// Erases the value from the objects and items of a request, for the Unix user `user`. It can be repeated after an error.
    ///
    /// The value is personal data, such as an address. A request with a replacement is a correction. Suppressing a
    /// value keeps it from entering the hub again.
    pub fn erase_or_correct_value(
        &self,
        request: &SubjectEraseRequest,
        user: u32,
    ) -> Result<ErasureReport, ServiceError> {
        // Validate the value, the reason and the object ids first. `rest` says what becomes of the remainder of
        // each affected object.
        let needle = SubjectValueMatcher::new(&request.value)?;
        request.rest.validate_replacement(&needle)?;
        check_reason_omits_value(&request.reason, &needle)?;
        let objects = parse_object_ids(request)?;

        let is_correction = matches!(request.rest, RemainderAction::Replace(_));
        if !is_correction {
            // Suppress the value first, so that its source cannot send it again during the erasure. `true` marks it
            // as erased, and `false` below as only corrected.
            let _intake = self.intake.lock();
            self.publisher.suppressions().suppress_value(&request.value, true)?;
        }

        // Erase it from what the operator has selected: items such as queued documents, then stored objects.
        let mut report = ErasureReport::default();
        self.erase_items(&request.items, &needle, &mut report)?;
        for uuid in objects {
            report.objects.push(self.erase_value_from_object(&uuid, &needle, request, user)?);
        }

        if !is_correction {
            // The selection came from an earlier search, so also cover what has arrived since then.
            self.erase_value_received_since_search(&request.value)?;
        } else if report.objects.iter().any(|object| object.withdrawn) {
            // A wrong value is suppressed only once a correction has succeeded.
            self.publisher.suppressions().suppress_value(&request.value, false)?;
        }
        Ok(report)
    }

    /// Erases the chosen items that are not stored objects, except those under a legal hold.
    ///
    /// An item is another place that holds the personal data `needle`, such as a queued publish or a review case.
    /// `report` receives both the erased items and those that had to be kept.
    fn erase_items(
        &self,
        items: &BTreeSet<SubjectDataItem>,
        needle: &SubjectValueMatcher,
        report: &mut ErasureReport,
    ) -> Result<(), ServiceError> {
        if items.is_empty() {
            return Ok(());
        }

        // Search again. The search erases each item for which this closure returns `true`.
        let chosen: BTreeSet<_> = items.iter().map(SubjectDataItem::key).collect();
        self.search_and_erase_selected_items(needle, &mut |item| {
            if !chosen.contains(&item.key()) {
                return Ok(false);
            }

            // A legal hold is a duty to keep the data, and overrides the request.
            if self.is_under_legal_hold(&item)? {
                report.held_items.push(item);
                return Ok(false);
            }

            report.items.push(item);
            Ok(true)
        })?;

        // Deleted rows would otherwise stay in the database's files.
        self.publisher.store.keys.purge_deleted_rows()?;
        Ok(())
    }

    /// Lets an erased or corrected value be published and received again.
    pub fn lift_value_suppression(&self, request: &SubjectAllowRequest) -> Result<(), ServiceError> {
        check_reason_omits_value(&request.reason, &SubjectValueMatcher::new(&request.value)?)?;
        match self.publisher.suppressions().allow_value(&request.value)? {
            true => Ok(()),
            false => Err(ServiceError::not_found_with_message("this value was not erased or corrected here")
                .with_hint("give all of it, as it was given to `cresset subject erase`")),
        }
    }

    /// Erases or corrects the value in one object. Own versions are withdrawn and destroyed, after the rest is
    /// republished if the request asks for that. Received copies are redacted or destroyed.
    ///
    /// This serves a person's request about their data, which `needle` finds. The result reports what was done, and
    /// any obstacle.
    fn erase_value_from_object(
        &self,
        uuid: &ObjectUuid,
        needle: &SubjectValueMatcher,
        request: &SubjectEraseRequest,
        user: u32,
    ) -> Result<ErasedObject, ServiceError> {
        let publisher = &*self.publisher;
        let is_correction = matches!(request.rest, RemainderAction::Replace(_));
        let mut erased = ErasedObject { uuid: uuid.hyphenated(), ..ErasedObject::default() };

        // Find the versions that contain the value, and separate this hub's own from received ones.
        let mut unreadable_copies = 0;
        let hits = self.find_matching_versions(uuid, needle, &mut unreadable_copies)?;
        if hits.is_empty() && unreadable_copies > 0 {
            let error = ServiceError::retryable_error(format!("object {} cannot be searched whole now", erased.uuid));
            return Err(error.with_hint("run `cresset doctor`, and repeat the command"));
        }
        let is_served = self.is_any_match_served(uuid, &hits)?;
        let (own, received): (Vec<ObjectRecord>, Vec<_>) =
            hits.into_iter().map(|hit| hit.record).partition(|record| record.origin == publisher.me());

        if let Some(newest) = own.iter().map(|record| record.object.version).max() {
            // The rest of a kept version may wait already, with the terms that it was published under.
            let waiting = publisher.review().find_waiting(uuid)?;
            let is_rest_waiting = waiting.iter().any(|(_, entry)| entry.version > newest)
                && are_unshared_copies(&publisher.catalog, &own)?;

            // If the version that readers get has the value, publish a clean one. Do that before withdrawing, so
            // that the rest is never lost and no MISP server permanently deletes the event in between.
            if is_served && !is_rest_waiting {
                let result = self.republish(uuid, needle, &request.rest, user, &mut erased);

                // These errors concern one object, whose input this request may just have erased. Others end the request.
                match result {
                    Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound) => {
                        erased.obstacle = Some(error.message);
                    }
                    result => result?,
                }
            }

            // A failed correction must not destroy the object.
            if is_correction && erased.obstacle.is_some() {
                return Ok(erased);
            }

            // Tell the other hubs to drop the affected versions, and destroy our own copies.
            let withdrawal =
                LocalWithdrawalRequest::new(*uuid, Class::PersonalData, &request.reason, &format!("user {user}"));
            self.withdrawals.withdraw_up_to(&withdrawal, self.last_possibly_affected_version(uuid, newest)?)?;

            erased.withdrawn = true;
            self.destroy_own_versions(uuid, newest, &mut erased)?;
        }

        // Only its owner corrects an object.
        if !is_correction {
            self.erase_received_copies(&received, needle, &mut erased)?;
        }
        Ok(erased)
    }

    /// Destroys this hub's versions up to `last` now, without waiting for the deadline of their withdrawal.
    fn destroy_own_versions(
        &self,
        uuid: &ObjectUuid,
        last: ObjectVersion,
        erased: &mut ErasedObject,
    ) -> Result<(), ServiceError> {
        let mut copies = self.publisher.store.catalog.object_records(uuid)?;
        copies.retain(|copy| {
            copy.origin == self.publisher.me() && copy.object.version <= last && copy.data_key.is_some()
        });
        self.publisher.serving.exclude(&copies, Cause::Erased)?;

        let outcomes = self.withdrawals.destroy_unless_held(&copies, EraseCause::DataSubject)?;
        for (copy, outcome) in copies.iter().zip(outcomes) {
            erased.record_destruction(copy, outcome);
        }
        Ok(())
    }

    fn erase_received_copies(
        &self,
        copies: &[ObjectRecord],
        needle: &SubjectValueMatcher,
        erased: &mut ErasedObject,
    ) -> Result<(), ServiceError> {
        for copy in copies {
            match self.redact_or_destroy_copy(&copy.object, needle, ErasureTrigger::Operator)? {
                Some(CopyErasureOutcome::Redacted) => {
                    erased.redacted.insert(copy.object.version.0);
                }
                Some(CopyErasureOutcome::Whole(destruction)) => erased.record_destruction(copy, destruction),
                Some(CopyErasureOutcome::Replaced) | None => {}
            }
        }
        Ok(())
    }

    /// The last version that may have a value which `found_in` has. Versions whose content is lost cannot be searched, so those that
    /// follow it directly count too: other hubs still hold them.
    fn last_possibly_affected_version(
        &self,
        uuid: &ObjectUuid,
        found_in: ObjectVersion,
    ) -> Result<ObjectVersion, ServiceError> {
        let versions = self.publisher.catalog.load_version_history(uuid)?;
        let later = versions.iter().skip_while(|record| record.object.version <= found_in);
        let last_lost = later.take_while(|record| record.is_content_lost()).last();
        Ok(last_lost.map_or(found_in, |record| record.object.version))
    }

    /// Whether the rest of an object is published as this hub's site declaration, which cannot be made from a document.
    pub(super) fn should_republish_site_declaration(&self, uuid: &ObjectUuid, rest: &RemainderAction) -> bool {
        matches!(rest, RemainderAction::Republish)
            && self.publisher.benign().own_declaration().is_some_and(|own| own.record.object.uuid == *uuid)
    }

    /// Publishes the next version of an own object, if one is asked for, and records it in `erased`.
    fn republish(
        &self,
        uuid: &ObjectUuid,
        needle: &SubjectValueMatcher,
        rest: &RemainderAction,
        user: u32,
        erased: &mut ErasedObject,
    ) -> Result<(), ServiceError> {
        if self.should_republish_site_declaration(uuid, rest) {
            erased.shared_with = self.sites.retract_matching_sites(needle)?;
            let declaration = self.publisher.benign().own_declaration();
            erased.republished = declaration.map(|own| (uuid.hyphenated(), own.record.object.version.0));
        } else if let Some(revised) = self.prepare_next_version(uuid, needle, rest)? {
            erased.record_republication(revised.publish(&self.publisher, Some(user))?);
        }
        Ok(())
    }

    /// The next version of an own object; `None` if none is asked for.
    pub(super) fn prepare_next_version(
        &self,
        uuid: &ObjectUuid,
        needle: &SubjectValueMatcher,
        rest: &RemainderAction,
    ) -> Result<Option<RevisedDocument>, ServiceError> {
        let revised = match rest {
            RemainderAction::Withdraw => return Ok(None),
            RemainderAction::Replace(replacement) => {
                self.build_revision_without_value(uuid, needle, ErasureMethod::Replace(replacement.trim()))?
            }
            RemainderAction::Republish => match self.build_revision_without_value(uuid, needle, ErasureMethod::Blank) {
                // Blanking keeps more, so removing is only the fallback. If both fail, the first error is reported.
                Err(error) if error.kind == ErrorKind::Invalid => {
                    self.build_revision_without_value(uuid, needle, ErasureMethod::Remove).map_err(|_| error)?
                }
                blanked => blanked?,
            },
        };
        Ok(Some(revised))
    }

    /// Builds a document from the current version of an own object, with the value erased by `method`.
    ///
    /// When a person's data (`needle`) must go, this document can be published as the next version, so that the
    /// rest of the object survives. Nothing is published here. An error tells the operator why that is impossible.
    fn build_revision_without_value(
        &self,
        uuid: &ObjectUuid,
        needle: &SubjectValueMatcher,
        method: ErasureMethod<'_>,
    ) -> Result<RevisedDocument, ServiceError> {
        let publisher = &*self.publisher;
        if publisher.catalog.is_imported(uuid)? {
            return Err(ServiceError::usage_error("it came by transfer, and only its origin can publish it again"));
        }

        // Open the stored content (the view), and work out how each of its parts (units) must change.
        let (_, view) =
            publisher.open_local_version(uuid)?.ok_or_else(|| ServiceError::usage_error("it is withdrawn"))?;
        let view = view.ok_or_else(|| ServiceError::usage_error("only a part of it was recovered after a restore"))?;
        let stored = view.share().version;
        let schema = publisher.catalog.formats.schema(&view.share().media_type);
        let eraser = ValueEraser::new(schema, view.units(), needle, method);
        // The view may be large, and the revision loads the object again.
        drop(view);

        // Apply the edits, then search the result once more, so that the value is never published again.
        let revised = revision::prepare_revision(publisher, uuid, |_, unit| eraser.plan_unit_edit(unit))?;
        if needle.is_in_document(&revised.document) {
            return Err(ServiceError::usage_error("the value is in a part of the object that this hub cannot edit"));
        }

        // The revision is made from the stored version, so it must not replace a waiting edit that leaves no number below it.
        let waiting = publisher.review().find_unsent(uuid)?;
        if waiting.is_some_and(|(_, edit)| edit.version > stored && Some(edit.version) <= revised.version) {
            return Err(ServiceError::usage_error(
                "its next version waits; reject that first, and send it again after the erasure",
            ));
        }
        Ok(revised)
    }

    /// Runs three jobs in one task, so that their steps never overlap.
    pub(crate) async fn enforce_erasures(self: Arc<Self>, job: Job<'_>) {
        let failures = &self.publisher.log().jobs;
        let arrivals = Follower::new(self.publisher.catalog.clone(), "erased-values");
        let erase_arrivals = arrivals.follow_changes(job, |changes| self.erase_values_from_arrivals(changes));
        let withdraw_outdated = Job::new(failures, "rejected successors")
            .woken_by(&self.publisher.suppressions().outdated)
            .repeat(Next::NoticeOrAfter(RETRY_PERIOD), || self.withdraw_versions_with_rejected_successor());
        let reapply_ledger = self.reapply_ledger_on_changes(Job::new(failures, "erasure ledger"));
        tokio::join!(reapply_ledger, erase_arrivals, withdraw_outdated);
    }

    /// Erases listed versions that arrive again, or whose legal hold has ended.
    async fn reapply_ledger_on_changes(&self, job: Job<'_>) {
        let mut job = job.watching(self.publisher.catalog.subscribe());
        loop {
            job.wait(Next::NoticeOrAfter(RETRY_PERIOD)).await;
            job.record(cresset_tasks::block_in_place(|| self.reapply_pending_erasures()));
            job.wait(Next::After(GATHER_PAUSE)).await;
        }
    }

    /// Erases a value from the objects that arrived while the operator read the plan.
    fn erase_value_received_since_search(&self, value: &str) -> Result<(), ServiceError> {
        let key = self.hash_searched_value(value);
        let Some(after) = self.searches.get(&key) else { return Ok(()) };

        let end = self.publisher.catalog.feed_head()?;
        for page in self.publisher.catalog.changes_after(after, CHANGES_PAGE) {
            let page = page?;
            self.erase_values_from_arrivals(&page.items)?;
            if page.next >= end {
                break;
            }
        }

        self.searches.invalidate(&key);
        Ok(())
    }

    /// Erases listed values from objects that were admitted before the listing, such as those restored from a backup.
    fn erase_values_from_arrivals(&self, changes: &[Change]) -> Result<(), ServiceError> {
        let needle = self.publisher.suppressions().erased_values();
        if needle.is_empty() {
            return Ok(());
        }

        let stored = changes.iter().filter_map(Change::stored_record);
        for record in stored.filter(|record| record.standing == ObjectStatus::Admitted) {
            if let Some(outcome) = self.redact_or_destroy_copy(&record.object, &needle, ErasureTrigger::Automatic)? {
                let object = record.object.uuid.hyphenated();
                let is_whole = matches!(outcome, CopyErasureOutcome::Whole(_));
                tracing::warn!(object, is_whole, "removed an erased value from a received object");
            }
        }
        Ok(())
    }

    /// Withdraws the served versions of objects whose next version is stricter, but was rejected.
    fn withdraw_versions_with_rejected_successor(&self) -> Result<(), ServiceError> {
        let store = &self.publisher.store;
        for (name, version) in Table::OutdatedObjects.open(store).read_range("", "", usize::MAX)? {
            if let (Ok(uuid), Ok(version)) = (ObjectUuid::parse_hyphenated(&name), version.try_into()) {
                let reason = "a later version has a stricter marking, and cannot be published";
                let request = LocalWithdrawalRequest::new(uuid, Class::SourceProtection, reason, "a stricter version");
                match self.withdrawals.withdraw_up_to(&request, ObjectVersion(u64::from_be_bytes(version))) {
                    Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
                    _ => tracing::warn!(
                        object = name,
                        "an object is withdrawn, because its stricter version was refused"
                    ),
                }
            }

            Table::OutdatedObjects.open(store).remove(name)?;
        }
        Ok(())
    }
}

impl ErasedObject {
    fn record_republication(&mut self, published: PublishedObject) {
        self.shared_with = published.views.into_iter().flat_map(|view| view.recipients).collect();
        self.not_released = published.not_released.map(|why| why.reason);
        self.awaits_review = !published.unclear.is_empty();
        self.republished = Some((published.uuid, published.version));
    }

    fn record_destruction(&mut self, record: &ObjectRecord, outcome: DestructionOutcome) {
        match outcome {
            DestructionOutcome::Destroyed => drop(self.destroyed.insert(record.object.version.0)),
            DestructionOutcome::Held(ground) => self.legal_hold = Some(ground),
        }
    }
}

fn check_reason_omits_value(reason: &str, needle: &SubjectValueMatcher) -> Result<(), ServiceError> {
    match needle.is_in_text(reason) {
        true => Err(ServiceError::usage_error("the reason is recorded permanently, and must not contain the value")
            .with_hint("give the number of the request instead")),
        false => Ok(()),
    }
}

/// Parses the UUIDs of the objects that `request` selects.
fn parse_object_ids(request: &SubjectEraseRequest) -> Result<Vec<ObjectUuid>, ServiceError> {
    let parse =
        |uuid: &String| ObjectUuid::parse_hyphenated(uuid).map_err(|_| ServiceError::usage_error("invalid UUID"));
    request.objects.iter().map(parse).collect()
}
