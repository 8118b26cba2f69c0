//! Admission: checks a verified view against the ingress policy and the stored objects.

use std::collections::BTreeSet;

use cresset_policy::detectors::{Victims, stated_kind_in};
use cresset_policy::history;
use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::{DecisionContext, DecisionInput, Engine, HubPrincipal, MarkingClass, ObjectFacts};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectRoot};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotStatement};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::{ObjectRef, ObjectStatus};
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::open::{ErasedValues, OpenedView};
use super::origin::{self, OriginCheckOutcome};
use super::{IngestBatch, IngestOutcome, IngestService, ReceiveError, ReceivedEnvelope, checks};
use crate::catalog::{ownership, superseded};
use crate::policy::principal_of;
use crate::publish::redaction::has_value;
use crate::review::not_taken::NotAcceptedReason;
use crate::review::{ReceivedCase, ReviewQueueCase};
use crate::{sightings, withdrawal};

/// Limit on distinct markings in one object. Each costs a policy decision, which blocks other envelopes.
const CLASSES_MAX: usize = 1 << 12;
/// The object's owner is sent only the code `policy`, and so learns nothing of the erasure.
const HAS_ERASED_VALUE: &str = "it has a value that was erased here for a data subject";

enum AdmissionDecision {
    Admit,
    Hold(NotAcceptedReason, String),
    Refuse(NotAcceptedReason, String),
}

impl IngestBatch<'_> {
    pub(super) fn admit(
        &mut self,
        received: &ReceivedEnvelope,
        opened: OpenedView,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        let OpenedView { view, object, opening, format_fault, classified, erased } = opened;
        let mut object = object?;
        let origin = object.record.origin;
        object.record.stored = self.ingest.log.now();
        if origin == self.ingest.me {
            // This hub's own view, recovered from another hub. Policy already ran when it was published.
            self.sightings.extend(sightings::received(origin, self.ingest.log.now(), &view));
            origin::remember(self.ingest, view.share())?;
            object.record.standing = ObjectStatus::Own;
            reception.object = Some(object);
            reception.opening = Some(opening);
            return Ok(IngestOutcome::Admitted);
        }
        if let Some(words) = classified {
            // Store only the rejection. Keep neither the envelope for relaying nor the decrypted commitment opening.
            reception.destroyed = Some(received.digest());
            let reason = (NotAcceptedReason::Classified, words);
            return Ok(refuse(self.ingest, received, ReceiptOutcome::RefusedByPolicy, reason, reception));
        }
        let share = view.share();
        if !self.uuids.insert(share.uuid) {
            self.settle()?;
            self.uuids.insert(share.uuid);
        }
        let decision = match contradiction(self.ingest, origin, &object.record.object, share.object_root)? {
            Some((reason, words)) => AdmissionDecision::Hold(reason, words.to_owned()),
            None => by_policy(self.ingest, origin, &received.leaf, &view),
        };
        let decision = match decision {
            _ if erased == ErasedValues::Inseparable => {
                AdmissionDecision::Refuse(NotAcceptedReason::Policy, HAS_ERASED_VALUE.to_owned())
            }
            AdmissionDecision::Admit => check(self.ingest, share, view.units().len() as u64, format_fault),
            decision => decision,
        };
        let decision = match decision {
            AdmissionDecision::Admit => match origin::check(self.ingest, &object.record, share)? {
                OriginCheckOutcome::Verified => AdmissionDecision::Admit,
                OriginCheckOutcome::Waits => return Ok(IngestOutcome::Postponed),
                OriginCheckOutcome::Failed(words) => AdmissionDecision::Hold(NotAcceptedReason::Origin, words),
            },
            decision => decision,
        };
        let stored = self.ingest.store.objects.object(&object.record.object)?;
        let is_outdated =
            stored.as_ref().map_or(Ok(false), |record| superseded::is_hidden(&self.ingest.store, record))?;
        let before = stored.map(|record| record.standing);
        // The object may arrive again after a repair; a person's earlier decision still applies.
        let decision = match (decision, before) {
            (_, Some(ObjectStatus::Dropped)) => {
                AdmissionDecision::Refuse(NotAcceptedReason::Policy, "a reviewer dropped it".to_owned())
            }
            (AdmissionDecision::Hold(reason, _), Some(ObjectStatus::Admitted)) if reason.remedy().is_none() => {
                AdmissionDecision::Admit
            }
            (decision, _) => decision,
        };
        if matches!(decision, AdmissionDecision::Hold(..)) && !self.has_room(&received.log)? {
            return Err(ReceiveError::ReviewFull);
        }
        if erased != ErasedValues::Absent {
            tracing::info!(object = share.uuid.hyphenated(), "a received object has a value that was erased here");
            // The envelope has the value too, so other hubs must fetch it elsewhere.
            reception.destroyed = Some(received.digest());
        }
        let first_released = history::first_released(&opening.share);
        // From here on the envelope counts as handled, whatever the outcome.
        reception.opening = Some(opening);
        let (standing, outcome, disposition, held) = match decision {
            // A repair must not serve a hidden version again. It is stored because a waiting patch may build on it.
            AdmissionDecision::Admit | AdmissionDecision::Hold(..) if is_outdated => {
                (ObjectStatus::Withdrawn, ReceiptOutcome::Admitted, IngestOutcome::Admitted, None)
            }
            AdmissionDecision::Admit => {
                (ObjectStatus::Admitted, ReceiptOutcome::Admitted, IngestOutcome::Admitted, None)
            }
            AdmissionDecision::Hold(reason, words) => {
                (ObjectStatus::Held, ReceiptOutcome::Held, IngestOutcome::Held, Some((reason, words)))
            }
            AdmissionDecision::Refuse(reason, words) => {
                return Ok(refuse(self.ingest, received, ReceiptOutcome::RefusedByPolicy, (reason, words), reception));
            }
        };
        if standing == ObjectStatus::Admitted {
            self.sightings.extend(sightings::received(origin, self.ingest.log.now(), &view));
        }
        if let Some(time) = first_released
            && self.ingest.store.catalog.object_records(&share.uuid)?.is_empty()
        {
            self.history.entry(origin).or_default().push(time);
        }
        if received.leaf.kind == LeafKind::Private {
            withdrawal::expect_direct(&self.ingest.store, &received.log, received.index)?;
        }
        object.record.standing = standing;
        reception.statement = Some(statement(self.ingest, received, outcome, held.as_ref()));
        if let Some((reason, words)) = held {
            self.ingest.not_taken.count(reason);
            let case = ReceivedCase { object: object.record.object, reason, words, since: self.ingest.log.now() };
            reception.review = Some(ReviewQueueCase::Received(case).to_bytes());
        }
        reception.object = Some(object);
        Ok(disposition)
    }
}

/// The conflict, if any, between an object and what is stored: a forked log, another owner, or other content for its
/// version.
pub fn contradiction(
    ingest: &IngestService,
    origin: HubId,
    object: &ObjectRef,
    root: ObjectRoot,
) -> Result<Option<(NotAcceptedReason, &'static str)>, StoreError> {
    if ingest.store.logs.is_behind_fork(&object.log, object.index)? {
        return Ok(Some((NotAcceptedReason::Fork, "its owner's log has forked, and the object is in only one branch")));
    }
    let versions = ownership::accepted_versions(&ingest.store, &object.uuid)?;
    if versions.iter().any(|record| record.origin != origin) {
        return Ok(Some((NotAcceptedReason::OtherOwner, "another hub owns this uuid")));
    }
    let same_version = versions.iter().find(|record| record.object.version == object.version);
    let has_other = same_version.is_some_and(|record| record.object_root != root);
    Ok(has_other.then_some((NotAcceptedReason::OtherContent, "this version is already stored with different content")))
}

/// The reason, if the policy in force or an erasure now refuses an object that is held for review.
pub fn refusal(ingest: &IngestService, origin: HubId, leaf: &Leaf, view: &VerifiedView) -> Option<String> {
    if has_value(&ingest.catalog.formats, view, &ingest.suppressions.erased_values()) {
        return Some(HAS_ERASED_VALUE.to_owned());
    }
    match by_policy(ingest, origin, leaf, view) {
        AdmissionDecision::Refuse(_, words) => Some(words),
        AdmissionDecision::Admit | AdmissionDecision::Hold(..) => None,
    }
}

fn by_policy(ingest: &IngestService, origin: HubId, leaf: &Leaf, view: &VerifiedView) -> AdmissionDecision {
    let snapshot = ingest.membership.snapshot();
    let (Some(hub), Some(own)) = (snapshot.roster.hub(&origin), snapshot.roster.hub(&ingest.me)) else {
        return AdmissionDecision::Refuse(NotAcceptedReason::UnknownOrigin, "the origin is not in the roster".into());
    };
    let principal = HubPrincipal {
        groups: snapshot.groups_of(hub),
        refused_by: snapshot.groups_refusing(hub),
        ..principal_of(hub)
    };
    let schema = ingest.catalog.formats.schema(&view.share().media_type);
    let situation = DecisionContext {
        own_groups: snapshot.groups_of(own),
        // Only a private leaf is delivered directly. An announced envelope is relayed, whatever its header says.
        direct: leaf.kind == LeafKind::Private,
        owner: true,
        own_hub: Some(ingest.me),
        object: ObjectFacts {
            origin: Some(OriginHub { hub: hub.id, country: hub.country }),
            logged: Some(leaf.time),
            kind: stated_kind_in(schema, view.units()),
            // The leaf is covered by its owner's verified checkpoint; other hubs witness it only later.
            anchoring: Some(Anchoring::Signed),
        },
        ..DecisionContext::new(ingest.log.now(), own.country)
    };
    ask(schema, &ingest.policy.current(), view.units(), &principal, &situation)
}

/// Evaluates each class of units, as the owner's hub did, because rules may not match a merged marking. One refused
/// unit refuses the object, since units cannot be removed from it.
fn ask(
    schema: &dyn Schema,
    engine: &Engine,
    units: &Units,
    principal: &HubPrincipal,
    situation: &DecisionContext,
) -> AdmissionDecision {
    let victims = Victims::of_in(schema, units);
    let mut classes = BTreeSet::new();
    for unit in units.iter() {
        classes.insert(MarkingClass::of_unit_in(schema, &unit, &unit.marking, &victims));
        if classes.len() > CLASSES_MAX {
            let words = format!("more than {CLASSES_MAX} different markings");
            return AdmissionDecision::Refuse(NotAcceptedReason::Marking, words);
        }
    }
    let mut answer = AdmissionDecision::Admit;
    for class in classes {
        let decision = engine.decide(&DecisionInput::admit(class, principal.clone(), situation.clone()));
        if decision.is_permit() {
            continue;
        }
        let waits = decision.waits_for_review();
        // Report the rule that refuses, in preference to one that asks for review.
        let rule = decision.rules.iter().find(|rule| waits || !rule.review);
        let words = rule.map_or_else(String::new, |rule| format!("{}: {}", rule.id, rule.words));
        if !waits {
            return AdmissionDecision::Refuse(NotAcceptedReason::Policy, words);
        }
        if matches!(answer, AdmissionDecision::Admit) {
            answer = AdmissionDecision::Hold(NotAcceptedReason::Policy, words);
        }
    }
    answer
}

fn check(ingest: &IngestService, share: &PublishShare, units: u64, format_fault: Option<String>) -> AdmissionDecision {
    if let Some(fault) = checks::marking_fault(&share.marking, ingest.log.now()) {
        return AdmissionDecision::Hold(NotAcceptedReason::Marking, fault.to_owned());
    }
    if units > ingest.review.config.units_max {
        return AdmissionDecision::Hold(NotAcceptedReason::Size, format!("it has {units} units"));
    }
    format_fault.map_or(AdmissionDecision::Admit, |fault| AdmissionDecision::Hold(NotAcceptedReason::Format, fault))
}

pub(super) fn refuse(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    outcome: ReceiptOutcome,
    reason: (NotAcceptedReason, String),
    reception: &mut ProcessedLeaf,
) -> IngestOutcome {
    let code = reason.0.code();
    let words = &reason.1;
    tracing::warn!(log = %received.log, index = %received.index, code, %words, "rejected a received object");
    ingest.not_taken.count(reason.0);
    reception.statement = Some(statement(ingest, received, outcome, Some(&reason)));
    IngestOutcome::Refused
}

/// Encodes the receipt for an envelope. Receipts are logged together, in the next periodic time-slot leaf.
fn statement(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    outcome: ReceiptOutcome,
    reason: Option<&(NotAcceptedReason, String)>,
) -> Vec<u8> {
    let target = LeafRef { log: received.log, index: received.index, leaf: received.leaf.hash() };
    // Only the code: the text of a national rule is not shared.
    let reason = reason.map(|(reason, _)| reason.code().to_owned());
    codec::encode(&SlotStatement::Receive { target, outcome, at: ingest.log.now(), reason })
}
