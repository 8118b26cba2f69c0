//! Asks this hub's ingress policy whether to admit a received view, hold it for review or refuse it.

use std::collections::BTreeSet;

use cresset_policy::detectors::{Victims, stated_kind_in};
use cresset_policy::input::{Anchoring, OriginHub};
use cresset_policy::{DecisionContext, DecisionInput, Engine, HubPrincipal, MarkingClass, ObjectFacts};
use cresset_protocol::ids::HubId;
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use super::IngestService;
use crate::policy::to_hub_principal;
use crate::review::not_accepted::NotAcceptedReason;

/// Limit on distinct markings in one object. Each costs a policy decision, which blocks other envelopes.
const CLASSES_MAX: usize = 1 << 12;

/// What becomes of a view. The text explains the reason to this hub's operators.
pub(super) enum AdmissionDecision {
    Admit,
    Hold(NotAcceptedReason, String),
    Refuse(NotAcceptedReason, String),
}

/// Asks this hub's policy for incoming data whether to admit an object, hold it for review or refuse it. `view` is
/// the content that the hub `origin` sent, and `leaf` the entry for it in that hub's log. This gathers the facts
/// that rules can test: who sent it, when, and by which route.
pub(super) fn evaluate_ingress_policy(
    ingest: &IngestService,
    origin: HubId,
    leaf: &Leaf,
    view: &VerifiedView,
) -> AdmissionDecision {
    let snapshot = ingest.membership.snapshot();
    let (Some(hub), Some(this_hub)) = (snapshot.roster.hub(&origin), snapshot.roster.hub(&ingest.me)) else {
        return AdmissionDecision::Refuse(NotAcceptedReason::UnknownOrigin, "the origin is not in the roster".into());
    };

    // Describe the sender, with the sharing groups that it is known to be in.
    let principal = HubPrincipal {
        groups: snapshot.groups_of(hub),
        refused_by: snapshot.groups_rejecting_hub_key_storage(hub),
        ..to_hub_principal(hub)
    };

    let schema = ingest.catalog.formats.schema(&view.share().media_type);
    // Describe the delivery. The kind of log entry tells whether it came directly or was relayed; the envelope's
    // header is not trusted for that.
    let is_direct = leaf.kind == LeafKind::Private;
    let context = DecisionContext {
        own_groups: snapshot.groups_of(this_hub),
        owner: true,
        own_hub: Some(ingest.me),
        object: ObjectFacts {
            origin: Some(OriginHub { hub: hub.id, country: hub.country }),
            logged: Some(leaf.time),
            kind: stated_kind_in(schema, view.units()),
            // So far only the sender has signed this entry. Other hubs confirm it later.
            anchoring: Some(Anchoring::Signed),
        },
        // A refusal is final, so a clock that is ahead must not make the object look expired.
        ..DecisionContext::new(ingest.log.confirmed_now(), this_hub.country).with_direct_delivery(is_direct)
    };

    decide_strictest_admission(schema, &ingest.policy.current_engine(), view.units(), &principal, &context)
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
