//! Publishing: native bytes become units, units a plan, the plan's views envelopes, and all of one object leaves of one append.

mod again;
mod error;
pub(crate) mod group_ids;
pub(crate) mod hold;
pub(crate) mod intake;
mod make;
mod obstacle;
mod ownership;
mod respelled;
mod rounds;
mod supersede;
mod under_way;

use cresset_interop::misp::MispFormat;
use cresset_interop::misp::intake::summarise;
use cresset_interop::{Format, ParseError, Parsed, Warning};
use cresset_policy::detectors::Repeat;
use cresset_policy::plan::Origin;
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Addressing, Engine, Lane, Recipient, ReleasePlan, plan_release};
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, ObjectVersion, RosterDigest};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::AppendAnswer;
use minicbor::{Decode, Encode};

use crate::api::quality::Quality;
use crate::membership::Snapshot;
use crate::parts::Parts;

pub(crate) use again::{ApprovedPlan, plan_again, write_down};
pub(crate) use error::PublishError;
use intake::{Amended, Amendments};
pub(crate) use obstacle::{Obstacle, distribution_words};
pub(crate) use ownership::{versions_taken, was_addressed, was_kept_at_home};
pub(crate) use rounds::{check_quality, check_second_person, execute, is_durable, is_kept};
pub(crate) use supersede::preview;
pub(crate) use under_way::UnderWay;

/// What the caller asks for, resolved against the roster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct PublishOrder {
    /// Addressed groups and hubs.
    #[n(0)]
    pub(crate) addressing: Addressing,
    /// The URGENT lane.
    #[n(1)]
    pub(crate) urgent: bool,
    /// What the operator's options did to the document. Stored with each decision table, not with the order.
    #[cbor(skip)]
    pub(crate) amendments: Amendments,
}

impl PublishOrder {
    /// What was asked for when a decision table was made.
    pub(crate) fn of(table: &ReleaseAudit) -> Self {
        let asked = &table.situation;
        let addressing =
            Addressing { groups: asked.addressed_groups.clone(), to: table.named.clone(), only: asked.only };
        Self { addressing, urgent: asked.lane == Lane::Urgent, amendments: Self::amendments_of(table).collect() }
    }

    fn amendments_of(table: &ReleaseAudit) -> impl Iterator<Item = ((ObjectUuid, ObjectVersion), Amended)> {
        let amended = table.overrides.map(|overrides| Amended { overrides: Some(overrides), warning: None });
        amended.map(|amended| ((table.object, table.version), amended)).into_iter()
    }
}

/// One object with its plan, not yet executed.
#[derive(Clone)]
pub(crate) struct Planned {
    /// The roster that it was planned under.
    pub(crate) roster: RosterDigest,
    /// The object.
    pub(crate) parsed: Parsed,
    /// Who gets what.
    pub(crate) plan: ReleasePlan,
    /// What its readers would miss in it, and which of its values are likely false positives.
    pub(crate) quality: Quality,
    /// Seed of its attribute tree, where this version was published before and the store does not know it any more.
    pub(crate) seed: Option<AttributeSeed>,
    /// Why it releases nothing, if it was planned from a document.
    pub(crate) obstacle: Option<Obstacle>,
    /// Store it even if it releases nothing and follows no stored version.
    pub(crate) keep_at_home: bool,
    /// Hubs that hold an earlier version and get nothing of this one. Known after [`preview`] or [`execute`].
    pub(crate) earlier: Vec<Holders>,
}

/// Hubs whose newest version of an object is an earlier one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Holders {
    /// That version.
    pub(crate) version: ObjectVersion,
    /// The TLP of its container.
    pub(crate) tlp: Tlp,
    /// Ascending.
    pub(crate) hubs: Vec<HubId>,
    /// Whether they are told that it is superseded.
    pub(crate) notified: bool,
}

/// What became of one object of a document.
pub(crate) enum Outcome {
    /// The writer has answered.
    Published(Box<Published>),
    /// It releases nothing and replaces nothing, so nothing was logged.
    Unreleased(Box<Planned>),
    /// Nothing of it was released.
    Refused(Box<Planned>, PublishError),
}

/// One object as it was published.
pub(crate) struct Published {
    /// What was planned.
    pub(crate) planned: Planned,
    /// The views, in the plan's order, with the position of their leaves in the append.
    pub(crate) views: Vec<PublishedViewLeaf>,
    /// Position of the RELEASE leaf in the append.
    pub(crate) release: usize,
    /// Leaf hashes, by position.
    pub(crate) leaf_hashes: Vec<String>,
    /// What the writer said.
    pub(crate) answer: AppendAnswer,
}

impl Published {
    /// A publish that was accepted before.
    fn repeated(planned: Planned, first: Option<LeafIndex>) -> Self {
        let views = (0..planned.plan.views.len()).map(|view| PublishedViewLeaf { view, position: view, bytes: 0 });
        let views = views.collect();
        Self { planned, views, release: 0, leaf_hashes: Vec::new(), answer: AppendAnswer::Repeated { first } }
    }
}

/// A view's leaf.
pub(crate) struct PublishedViewLeaf {
    /// Index into the plan's views.
    pub(crate) view: usize,
    /// Position in the append.
    pub(crate) position: usize,
    /// Bytes of the envelope.
    pub(crate) bytes: u64,
}

/// Parses a document and marks its objects: by their labels, by what was agreed for their source, and by what detectors find in them.
///
/// Detectors cut units, so whoever speaks of a unit by its number means one that comes out here.
fn read(parts: &Parts, engine: &Engine, native: &[u8]) -> Result<Vec<Parsed>, PublishError> {
    let mut objects = MispFormat.parse_all(native).map_err(PublishError::Parse)?;
    for parsed in &mut objects {
        engine.label(&mut parsed.object);
        let repeats = parts.detectors.examine_with_report(&mut parsed.object)?;
        parsed.warnings.extend(repeats.listed.into_iter().map(|Repeat { unit, type_name, source, restriction }| {
            Warning::Repeats { unit, type_name, source_unit: source, restriction }
        }));
        parsed.warnings.extend((repeats.further > 0).then_some(Warning::MoreRepeats(repeats.further)));
    }
    Ok(objects)
}

/// The object of a document that holds one, marked as it would be for a release now.
pub(crate) fn read_one(parts: &Parts, native: &[u8]) -> Result<CtiObject, PublishError> {
    let mut objects = read(parts, &parts.policy.current(), native)?;
    match (objects.pop(), objects.len()) {
        (Some(one), 0) => Ok(one.object),
        (one, others) => Err(PublishError::Parse(ParseError::Several(others + usize::from(one.is_some())))),
    }
}

/// Parses a document and plans each object in it.
pub(crate) fn plan(parts: &Parts, native: &[u8], order: &PublishOrder) -> Result<Vec<Planned>, PublishError> {
    let snapshot = parts.membership.snapshot();
    let engine = parts.policy.for_release(&snapshot)?;
    plan_document(parts, &snapshot, &engine, native, order)
}

/// Plans as if the policies of this engine were in force. Of such a plan nothing is released.
pub(crate) fn plan_as_if(
    parts: &Parts,
    engine: &Engine,
    native: &[u8],
    order: &PublishOrder,
) -> Result<Vec<Planned>, PublishError> {
    plan_document(parts, &parts.membership.snapshot(), engine, native, order)
}

fn plan_document(
    parts: &Parts,
    snapshot: &Snapshot,
    engine: &Engine,
    native: &[u8],
    order: &PublishOrder,
) -> Result<Vec<Planned>, PublishError> {
    let mut plans = plan_under(parts, snapshot, engine, read(parts, engine, native)?, order)?;
    for planned in &mut plans {
        planned.quality = parts.checks.examine(&planned.parsed.object, &planned.plan);
    }
    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        let events = plans.iter_mut().zip(summarise(native)?);
        for (planned, event) in events.filter(|(planned, _)| planned.plan.releases_nothing()) {
            planned.obstacle = Some(obstacle::of(planned, &event, order));
        }
    }
    Ok(plans)
}

/// Plans an object that was marked before, as it is, under the roster and policy in force.
pub(crate) fn plan_as_marked(
    parts: &Parts,
    object: Parsed,
    order: &PublishOrder,
) -> Result<Vec<Planned>, PublishError> {
    let snapshot = parts.membership.snapshot();
    let engine = parts.policy.for_release(&snapshot)?;
    plan_under(parts, &snapshot, &engine, vec![object], order)
}

fn plan_under(
    parts: &Parts,
    snapshot: &Snapshot,
    engine: &Engine,
    objects: Vec<Parsed>,
    order: &PublishOrder,
) -> Result<Vec<Planned>, PublishError> {
    let own = snapshot.roster.hub(&parts.me).ok_or(PublishError::NotListed)?;
    let recipients = recipients(snapshot, &parts.me);
    let lane = if order.urgent { Lane::Urgent } else { Lane::Normal };
    let origin = Origin { hub: parts.me, country: own.country, now: parts.now(), lane };
    let planned = objects.into_iter().map(|mut parsed| {
        let mut plan = plan_release(engine, &parsed.object, &recipients, &order.addressing, &origin)?;
        if let Some(amended) = order.amendments.get(&(plan.object, plan.version)) {
            plan.audit.overrides = amended.overrides;
            parsed.warnings.extend(amended.warning.clone());
        }
        Ok(Planned {
            roster: snapshot.roster.digest(),
            parsed,
            plan,
            quality: Quality::default(),
            seed: None,
            obstacle: None,
            keep_at_home: false,
            earlier: Vec::new(),
        })
    });
    planned.collect()
}

/// Every hub that could be a recipient, as policy sees it.
pub(crate) fn recipients(snapshot: &Snapshot, me: &HubId) -> Vec<Recipient> {
    let others = snapshot.roster.hubs().iter().filter(|hub| hub.id != *me);
    others
        .map(|hub| Recipient {
            hub: hub.id,
            country: hub.country,
            jurisdiction: hub.jurisdiction,
            domain: hub.domain.clone(),
            status: snapshot.status(hub),
            roles: hub.roles.clone(),
            groups: snapshot.groups_of(hub),
            pq: hub.pq,
            refused_by: snapshot.groups_refusing(hub),
        })
        .collect()
}
