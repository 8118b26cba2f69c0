//! Admission: the ingress policy and the stored objects decide whether a verified view is admitted, held for review or refused.
//!
//! An object that came by transfer from a partner consortium must also prove its origin.

use std::collections::BTreeSet;

use cresset_federation::OriginProof;
use cresset_policy::detectors::{Victims, stated_kind_in};
use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::{DecisionContext, DecisionInput, Engine, HubPrincipal, MarkingClass, ObjectFacts, history};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectRoot, ObjectUuid};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotStatement};
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::payload::{self, ErasedValues, OpenedView};
use super::periods::{Period, Standing};
use super::{ArrivalRoute, IngestBatch, IngestOutcome, IngestService, ReceiveError, ReceivedEnvelope};
use crate::catalog::OriginVerificationError;
use crate::catalog::ownership::{self, ImportRecord};
use crate::policy::to_hub_principal;
use crate::publish::erasure::search_view;
use crate::review::not_accepted::NotAcceptedReason;
use crate::review::{ReceivedCase, ReviewQueueCase};
use crate::serving::{Cause, Update, find_exclusion};
use crate::suppression::SearchOutcome;
use crate::tables::Table;
use crate::{sightings, withdrawal};

/// The object's owner is sent only the code `policy`, and so learns nothing of the erasure.
const HAS_ERASED_VALUE: &str = "it has a value that was erased here for a data subject";
const HAS_UNSEARCHED_FILE: &str = "the parser failed on an embedded file, which may have a value that was erased here";

/// Limit on distinct markings in one object. Each costs a policy decision, which blocks other envelopes.
const CLASSES_MAX: usize = 1 << 12;

/// Attempts (about two minutes in total) to wait for this consortium's roster to list the partner.
const ATTEMPTS_FOR_PARTNER: u32 = 6;
/// Attempts (about a day in total) to wait for the partner's roster.
const ATTEMPTS_FOR_ROSTER: u32 = 300;

/// Another hub's view, with the final decision on it.
struct DecidedView {
    view: VerifiedView,
    object: NewObject,
    opening: Opening,
    decision: AdmissionDecision,
}

impl IngestBatch<'_> {
    /// Decides what becomes of an object from another hub, once it is decrypted and verified: it is admitted, held
    /// for a person to review, or refused. What must be stored is put into `reception`, which the caller commits.
    /// The view is the part of the object that we were sent, and the envelope its encrypted form.
    pub(super) fn admit_hold_or_refuse(
        &mut self,
        received: &ReceivedEnvelope,
        opened: OpenedView,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        let OpenedView { view, object, opening, format_fault, classified, erased } = opened;
        let ingest = self.ingest;
        let uuid = view.share().uuid;
        let mut object = object?;
        object.record.stored = ingest.log.now();

        // This hub's own view, recovered from another hub. Policy already ran when it was published.
        if object.record.origin == ingest.me {
            self.restore_own_view(&view, object, reception)?;
            reception.opening = Some(opening);
            return Ok(IngestOutcome::Admitted);
        }

        // Of content with a classification mark, keep only the refusal: neither the envelope nor the decrypted log
        // record.
        if let Some(mark) = classified {
            reception.destroyed = Some(received.digest());
            return Ok(record_refusal(ingest, received, NotAcceptedReason::Classified, &mark, reception));
        }

        // The checks compare with the store, so first write any other version of this object that waits in the
        // batch.
        if !self.uuids.insert(uuid) {
            self.commit()?;
            self.uuids.insert(uuid);
        }

        // Check the content, then its origin. An import from a partner may have to wait for that partner's member
        // list.
        let decision = decide_content_admission(ingest, received, &object.record, &view, erased, format_fault)?;
        let Some(decision) = hold_if_origin_unproven(ingest, decision, &object.record, &view, &mut self.exclusions)?
        else {
            return Ok(IngestOutcome::Postponed);
        };
        let decision = apply_earlier_review(ingest, decision, &object.record.object)?;

        // Each sender has limited room in the review queue. If it is full, the envelope is retried later.
        if matches!(decision, AdmissionDecision::Hold(..)) && !self.try_reserve_review_slot(&received.log)? {
            return Err(ReceiveError::ReviewFull);
        }

        if erased.is_found() {
            tracing::info!(object = uuid.hyphenated(), "a received object has a value that was erased here");
            // The envelope has the value too, so other hubs must fetch it elsewhere.
            reception.destroyed = Some(received.digest());
        }

        self.record_decision(received, DecidedView { view, object, opening, decision }, reception)
    }

    fn restore_own_view(
        &mut self,
        view: &VerifiedView,
        mut object: NewObject,
        reception: &mut ProcessedLeaf,
    ) -> Result<(), StoreError> {
        self.sightings.extend(sightings::extract_received_sightings(self.ingest.me, self.ingest.log.now(), view));
        restore_import_record(self.ingest, view.share())?;

        object.record.standing = ObjectStatus::Own;
        reception.object = Some(object);
        Ok(())
    }

    /// Turns the decision on a received object into what must be stored, and puts that into `reception` for the
    /// caller to commit: a receipt that tells the sender the outcome, the object unless it is refused, and a case
    /// for a human reviewer if it is held.
    fn record_decision(
        &mut self,
        received: &ReceivedEnvelope,
        decided: DecidedView,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        let DecidedView { view, mut object, opening, decision } = decided;
        let ingest = self.ingest;
        let first_released = history::first_released(&opening.share);

        // Storing the decrypted log record (the opening) marks the envelope as handled, whatever the outcome.
        reception.opening = Some(opening);

        object.record.standing = match &decision {
            AdmissionDecision::Refuse(reason, explanation) => {
                return Ok(record_refusal(ingest, received, *reason, explanation, reception));
            }
            AdmissionDecision::Admit => ObjectStatus::Admitted,
            AdmissionDecision::Hold(..) => ObjectStatus::Held,
        };

        if object.record.standing == ObjectStatus::Admitted {
            yield_unshared_copies(ingest, &view.share().uuid, &mut self.exclusions)?;
            self.sightings.extend(sightings::extract_sightings_with_leaf(&object.record, ingest.log.now(), &view));
        }

        // Count an object that is sent as history towards the progress of its origin, unless it is stored already.
        if let Some(time) = first_released
            && ingest.store.catalog.object_records(&view.share().uuid)?.is_empty()
        {
            self.history.entry(object.record.origin).or_default().push(time);
        }

        // A private log entry means that it was delivered directly to us, which a later withdrawal needs to know.
        if received.leaf.kind == LeafKind::Private {
            withdrawal::register_direct_view(&ingest.store, &received.log, received.index)?;
        }

        // Store the object, and tell its origin whether it is held or admitted.
        let object_ref = object.record.object;
        reception.object = Some(object);
        if let AdmissionDecision::Hold(reason, explanation) = decision {
            reception.statement = Some(encode_receipt(ingest, received.leaf_ref(), ReceiptOutcome::Held, Some(reason)));
            ingest.not_accepted.increment(reason);

            let case = ReceivedCase { object: object_ref, reason, words: explanation, since: ingest.log.now() };
            reception.review = Some(ReviewQueueCase::Received(case).to_bytes());
            return Ok(IngestOutcome::Held);
        }

        reception.statement = Some(encode_receipt(ingest, received.leaf_ref(), ReceiptOutcome::Admitted, None));
        Ok(IngestOutcome::Admitted)
    }
}

/// Holds an otherwise admissible view if its claimed origin does not verify. `None` if that cannot be checked yet.
fn hold_if_origin_unproven(
    ingest: &IngestService,
    decision: AdmissionDecision,
    record: &ObjectRecord,
    view: &VerifiedView,
    update: &mut Update,
) -> Result<Option<AdmissionDecision>, ReceiveError> {
    if !matches!(decision, AdmissionDecision::Admit) {
        return Ok(Some(decision));
    }

    Ok(match verify_origin_and_drop_replaced(ingest, record, view.share(), update)? {
        OriginCheckOutcome::Verified => Some(AdmissionDecision::Admit),
        OriginCheckOutcome::Waits => None,
        OriginCheckOutcome::Failed(fault) => Some(AdmissionDecision::Hold(NotAcceptedReason::Origin, fault)),
    })
}

/// Checks a view against the stored objects, the ingress policy, the erased values and this hub's limits.
fn decide_content_admission(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    record: &ObjectRecord,
    view: &VerifiedView,
    erased: ErasedValues,
    format_fault: Option<String>,
) -> Result<AdmissionDecision, StoreError> {
    // A direct delivery comes only once, and may be slower than its leaf.
    let period =
        ingest.periods.find(&received.log, received.index).filter(|_| received.arrival != ArrivalRoute::Delivered);

    let share = view.share();
    let decision = match find_conflict_with_stored(ingest, record.origin, &record.object, share.object_root)? {
        Some((reason, explanation)) => AdmissionDecision::Hold(reason, explanation.to_owned()),
        None => evaluate_ingress_policy(ingest, record.origin, &received.leaf, view, period.as_deref()),
    };

    // This overrides a hold, because a held object is stored too.
    if erased == ErasedValues::Inseparable {
        return Ok(AdmissionDecision::Refuse(NotAcceptedReason::Policy, HAS_ERASED_VALUE.to_owned()));
    }

    let decision = match decision {
        AdmissionDecision::Admit => {
            check_marking_size_and_format(ingest, share, view.units().len() as u64, format_fault)
        }
        other => other,
    };
    Ok(if erased == ErasedValues::Unknown { hold_for_unsearched_file(decision) } else { decision })
}

/// The reviewer must learn of the file, whatever else the view is held for.
fn hold_for_unsearched_file(decision: AdmissionDecision) -> AdmissionDecision {
    match decision {
        AdmissionDecision::Admit => AdmissionDecision::Hold(NotAcceptedReason::Format, HAS_UNSEARCHED_FILE.to_owned()),
        AdmissionDecision::Hold(reason, explanation) => {
            AdmissionDecision::Hold(reason, format!("{explanation}; {HAS_UNSEARCHED_FILE}"))
        }
        refusal @ AdmissionDecision::Refuse(..) => refusal,
    }
}

/// Keeps a reviewer's decision on an object that arrives again, after a restore or a repair.
fn apply_earlier_review(
    ingest: &IngestService,
    decision: AdmissionDecision,
    copy: &ObjectRef,
) -> Result<AdmissionDecision, StoreError> {
    if find_exclusion(&ingest.store, copy, Cause::Rejected)?.is_some() {
        return Ok(AdmissionDecision::Refuse(NotAcceptedReason::Policy, "a reviewer dropped it".to_owned()));
    }

    // A reason that has a remedy cannot be waived by a reviewer.
    if !matches!(&decision, AdmissionDecision::Hold(reason, _) if reason.remedy().is_none()) {
        return Ok(decision);
    }
    let was_admitted = find_exclusion(&ingest.store, copy, Cause::HoldLifted)?.is_some()
        || ingest.store.objects.object(copy)?.is_some_and(|stored| stored.standing == ObjectStatus::Admitted);
    Ok(if was_admitted { AdmissionDecision::Admit } else { decision })
}

/// A reviewer's decision about another hub's object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldObjectDecision {
    /// Serve the object from now on.
    Admit,
    /// Destroy the object.
    Drop,
}

/// Applies a reviewer's decision, and tells the object's owner. The caller holds the ingest lock.
pub fn rule_on_held_object(
    ingest: &IngestService,
    number: QueueNumber,
    case: &ReceivedCase,
    decision: HeldObjectDecision,
) -> Result<(), StoreError> {
    let mut update = Update::default();
    let (cause, outcome, reason) = match decision {
        HeldObjectDecision::Admit => (Cause::HoldLifted, ReceiptOutcome::Admitted, None),
        HeldObjectDecision::Drop => (Cause::Rejected, ReceiptOutcome::RefusedByPolicy, Some(case.reason)),
    };
    if decision == HeldObjectDecision::Admit {
        prepare_admission(ingest, &case.object)?;
        yield_unshared_copies(ingest, &case.object.uuid, &mut update)?;
    }
    update.exclude(case.object, cause);

    let ObjectRef { log, index, .. } = case.object;
    let target = LeafRef { log, index, leaf: ingest.store.logs.entry(&log, index)?.leaf.hash() };
    update.statements.push(encode_receipt(ingest, target, outcome, reason));
    update.decided_case = Some(number);
    ingest.serving.apply(update)
}

/// Stores the sightings of a held copy that is about to be admitted, and the time from which readers have it.
pub(crate) fn prepare_admission(ingest: &IngestService, copy: &ObjectRef) -> Result<(), StoreError> {
    let copies = ingest.store.catalog.object_records(&copy.uuid)?;
    let Some(record) = copies.iter().find(|record| record.object == *copy) else { return Ok(()) };
    let Some(view) = ingest.catalog.open_if_readable(copy)? else { return Ok(()) };

    let now = ingest.log.now();
    sightings::add(&ingest.store, &sightings::extract_sightings_with_leaf(record, now, &view))?;
    Table::Admissions.open(&ingest.store).set_number(copy.uuid.hyphenated(), now.0)
}

/// Drops the local copies that no hub got, because another hub's object with their UUID is about to be admitted.
fn yield_unshared_copies(ingest: &IngestService, uuid: &ObjectUuid, update: &mut Update) -> Result<(), StoreError> {
    let copies = ownership::load_accepted_versions(&ingest.store, uuid)?;
    if !copies.is_empty() && ownership::are_unshared_copies(&ingest.catalog, &copies)? {
        tracing::warn!(object = uuid.hyphenated(), "another hub's object replaces an unshared one with its UUID");
        copies.iter().for_each(|copy| update.exclude(copy.object, Cause::Replaced));
    }
    Ok(())
}

/// The conflict, if any, between an object and what is stored: a forked log, another owner, or other content for its
/// version.
pub fn find_conflict_with_stored(
    ingest: &IngestService,
    origin: HubId,
    object: &ObjectRef,
    root: ObjectRoot,
) -> Result<Option<(NotAcceptedReason, &'static str)>, StoreError> {
    if ingest.store.logs.is_behind_fork(&object.log, object.index)? {
        return Ok(Some((NotAcceptedReason::Fork, "its owner's log has forked, and the object is in only one branch")));
    }

    let mut versions = ownership::load_accepted_versions(&ingest.store, &object.uuid)?;
    if ownership::are_unshared_copies(&ingest.catalog, &versions)? {
        versions.clear();
    }
    if versions.iter().any(|record| record.origin != origin) {
        return Ok(Some((NotAcceptedReason::OtherOwner, "another hub owns this uuid")));
    }

    let same_version = versions.iter().find(|record| record.object.version == object.version);
    let has_other = same_version.is_some_and(|record| record.object_root != root);
    Ok(has_other.then_some((NotAcceptedReason::OtherContent, "this version is already stored with different content")))
}

/// The reason, if the policy in force or an erasure now refuses an object that is held for review.
pub fn find_refusal_reason(ingest: &IngestService, origin: HubId, leaf: &Leaf, view: &VerifiedView) -> Option<String> {
    // A file that cannot be searched is named in the case, and the reviewer decides on it.
    if search_view(&ingest.catalog.formats, view, &ingest.suppressions.erased_values()) == SearchOutcome::Found {
        return Some(HAS_ERASED_VALUE.to_owned());
    }
    match evaluate_ingress_policy(ingest, origin, leaf, view, None) {
        AdmissionDecision::Refuse(_, explanation) => Some(explanation),
        AdmissionDecision::Admit | AdmissionDecision::Hold(..) => None,
    }
}

fn check_marking_size_and_format(
    ingest: &IngestService,
    share: &PublishShare,
    units: u64,
    format_fault: Option<String>,
) -> AdmissionDecision {
    if let Some(fault) = payload::find_marking_fault(&share.marking, ingest.log.now()) {
        return AdmissionDecision::Hold(NotAcceptedReason::Marking, fault.to_owned());
    }
    if units > ingest.review.config.units_max {
        return AdmissionDecision::Hold(NotAcceptedReason::Size, format!("it has {units} units"));
    }
    match format_fault {
        Some(fault) => AdmissionDecision::Hold(NotAcceptedReason::Format, fault),
        None => AdmissionDecision::Admit,
    }
}

/// Logs and counts a refusal, and puts its receipt into `reception`.
pub(super) fn record_refusal(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    reason: NotAcceptedReason,
    explanation: &str,
    reception: &mut ProcessedLeaf,
) -> IngestOutcome {
    let code = reason.code();
    tracing::warn!(log = %received.log, index = %received.index, code, words = %explanation, "rejected a received object");
    ingest.not_accepted.increment(reason);

    let outcome = match reason {
        NotAcceptedReason::NotVerified => ReceiptOutcome::RefusedInvalid,
        _ => ReceiptOutcome::RefusedByPolicy,
    };
    reception.statement = Some(encode_receipt(ingest, received.leaf_ref(), outcome, Some(reason)));
    IngestOutcome::Refused
}

/// Encodes the receipt for an envelope. Receipts are logged together, in the next periodic time-slot leaf.
fn encode_receipt(
    ingest: &IngestService,
    target: LeafRef,
    outcome: ReceiptOutcome,
    reason: Option<NotAcceptedReason>,
) -> Vec<u8> {
    // Only the code: the text of a national rule is not shared.
    let reason = reason.map(|reason| reason.code().to_owned());
    codec::encode(&SlotStatement::Receive { target, outcome, at: ingest.log.now(), reason })
}

/// What becomes of a view. The text explains the reason to this hub's operators.
enum AdmissionDecision {
    Admit,
    Hold(NotAcceptedReason, String),
    Refuse(NotAcceptedReason, String),
}

/// Asks this hub's policy for incoming data whether to admit an object, hold it for review or refuse it. `view` is
/// the content that the hub `origin` sent, and `leaf` the entry for it in that hub's log. This gathers the facts
/// that rules can test: who sent it, when, and by which route. A leaf of an earlier `period` gets the terms of that.
fn evaluate_ingress_policy(
    ingest: &IngestService,
    origin: HubId,
    leaf: &Leaf,
    view: &VerifiedView,
    period: Option<&Period>,
) -> AdmissionDecision {
    let snapshot = ingest.membership.snapshot();
    let (Some(hub), Some(this_hub)) = (snapshot.roster.hub(&origin), snapshot.roster.hub(&ingest.me)) else {
        return AdmissionDecision::Refuse(NotAcceptedReason::UnknownOrigin, "the origin is not in the roster".into());
    };

    let standing = |hub: &HubEntry| match period.and_then(|period| period.hubs.get(&hub.id)) {
        // Nothing is decided during a suspension, so the leaf is from before it.
        Some(earlier) if earlier.status == HubStatus::Suspended => {
            Standing { status: HubStatus::Active, ..earlier.clone() }
        }
        Some(earlier) => earlier.clone(),
        None => Standing::new(&snapshot, hub),
    };
    let Standing { status, groups, .. } = standing(hub);
    let refused_by = snapshot.groups_rejecting_hub_key_storage(hub);
    let principal = HubPrincipal { status, groups, refused_by, ..to_hub_principal(hub) };

    let schema = ingest.catalog.formats.schema(&view.share().media_type);
    // Describe the delivery. The kind of log entry tells whether it came directly or was relayed; the envelope's
    // header is not trusted for that.
    let is_direct = leaf.kind == LeafKind::Private;
    let context = DecisionContext {
        own_groups: standing(this_hub).groups,
        owner: true,
        own_hub: Some(ingest.me),
        object: ObjectFacts {
            origin: Some(OriginHub { hub: hub.id, country: hub.country }),
            logged: Some(leaf.time),
            kind: stated_kind_in(schema, view.units()),
            // So far only the sender has signed this entry. Other hubs confirm it later.
            anchoring: Some(Anchoring::Signed),
            source: None,
        },
        // A refusal is final, so a clock that is ahead must not make the object look expired.
        ..DecisionContext::new(ingest.log.confirmed_now(), this_hub.country).with_direct_delivery(is_direct)
    };

    let engine = period.map_or_else(|| ingest.policy.current_engine(), |period| ingest.periods.load_engine(period));
    decide_strictest_admission(schema, &engine, view.units(), &principal, &context)
}

/// Asks policy about all parts (units) of an object received from the hub `principal`, once for each class of
/// equally marked parts. The strictest answer wins: refuse, then hold for review, then admit. One refused part
/// refuses the whole object, since parts cannot be removed from it.
fn decide_strictest_admission(
    schema: &dyn Schema,
    engine: &Engine,
    units: &Units,
    principal: &HubPrincipal,
    context: &DecisionContext,
) -> AdmissionDecision {
    // Judge the classes separately, as the owner's hub did: a rule may not match a merged marking.
    let Some(classes) = collect_marking_classes(schema, units) else {
        let explanation = format!("more than {CLASSES_MAX} different markings");
        return AdmissionDecision::Refuse(NotAcceptedReason::Marking, explanation);
    };

    let mut admission = AdmissionDecision::Admit;
    for class in classes {
        let decision = decide_class_admission(engine, &DecisionInput::admit(class, principal.clone(), context.clone()));
        if matches!(decision, AdmissionDecision::Refuse(..)) {
            return decision;
        }

        // Keep the first reason to hold it, but go on, because a later class may be refused.
        if matches!(admission, AdmissionDecision::Admit) {
            admission = decision;
        }
    }
    admission
}

/// The distinct marking classes of the units. `None` if there are more than [`CLASSES_MAX`].
fn collect_marking_classes(schema: &dyn Schema, units: &Units) -> Option<BTreeSet<MarkingClass>> {
    let victims = Victims::of_in(schema, units);
    let mut classes = BTreeSet::new();
    let mut settled = None;
    for unit in units.iter() {
        if settled.as_ref() == Some(&unit.marking) {
            continue;
        }

        let class = MarkingClass::of_unit_in(schema, &unit, &unit.marking, &victims);
        settled = class.depends_only_on_marking().then(|| unit.marking.clone());
        classes.insert(class);
        if classes.len() > CLASSES_MAX {
            return None;
        }
    }
    Some(classes)
}

/// Asks the ingress policy about one marking class.
fn decide_class_admission(engine: &Engine, input: &DecisionInput) -> AdmissionDecision {
    let decision = engine.decide(input);
    if decision.is_permit() {
        return AdmissionDecision::Admit;
    }

    // Report the rule that refuses, in preference to one that asks for review.
    let needs_review = decision.waits_for_review();
    let explanation = match decision.rules.iter().find(|rule| needs_review || !rule.review) {
        Some(rule) => format!("{}: {}", rule.id, rule.words),
        None => String::new(),
    };

    if needs_review {
        AdmissionDecision::Hold(NotAcceptedReason::Policy, explanation)
    } else {
        AdmissionDecision::Refuse(NotAcceptedReason::Policy, explanation)
    }
}

/// The result of checking the origin of an object that policy admits.
enum OriginCheckOutcome {
    Verified,
    /// Retry from the inbox. Unlike the review queue, the inbox needs no person and has room for a whole import.
    Waits,
    /// Hold the object for review, with this reason.
    Failed(String),
}

/// Verifies the origin that another hub claims for a view, if any, and drops the withdrawn copies that it replaces.
fn verify_origin_and_drop_replaced(
    ingest: &IngestService,
    record: &ObjectRecord,
    share: &PublishShare,
    update: &mut Update,
) -> Result<OriginCheckOutcome, StoreError> {
    let fault = match ingest.catalog.verify_origin(&ingest.membership.snapshot().roster, &record.origin, share) {
        // The object does not claim to be an import.
        Ok(None) => return Ok(OriginCheckOutcome::Verified),
        Ok(Some(_)) => {
            // A re-import replaces withdrawn copies, but only after all earlier withdrawals are applied.
            let is_ready = withdrawal::drop_reimported_copies(&ingest.store, record, update)?;
            return Ok(if is_ready { OriginCheckOutcome::Verified } else { OriginCheckOutcome::Waits });
        }
        Err(fault) => fault,
    };

    // Decide whether an unverified origin is tried again. A missing roster may still arrive; any other fault is final.
    let attempts_max = match fault {
        OriginVerificationError::Store(error) => return Err(error),
        OriginVerificationError::NoPartner(_) => ATTEMPTS_FOR_PARTNER,
        OriginVerificationError::NoRoster => ATTEMPTS_FOR_ROSTER,
        _ => 0,
    };

    let inbox_entry = ingest.store.queues.inbox_entry(&record.object.log, record.object.index)?;
    let attempts = inbox_entry.map_or(0, |entry| entry.attempts);
    Ok(if attempts < attempts_max { OriginCheckOutcome::Waits } else { OriginCheckOutcome::Failed(fault.to_string()) })
}

/// Restores the import record of an object when this hub recovers its own view from another hub.
fn restore_import_record(ingest: &IngestService, share: &PublishShare) -> Result<(), StoreError> {
    let Ok(Some(proof)) = OriginProof::from_share(share) else { return Ok(()) };
    if ingest.catalog.is_imported(&share.uuid)? {
        return Ok(());
    }

    let verified = ingest.catalog.verify_origin(&ingest.membership.snapshot().roster, &ingest.me, share);
    let origin = verified.ok().flatten().map(|(_, origin)| origin.hub);
    let import = ImportRecord { partner: proof.consortium(), origin, root: share.object_root };
    // Not synced: storing the view syncs it.
    Table::Imports.open(&ingest.store).set_cbor(share.uuid, &import)
}
