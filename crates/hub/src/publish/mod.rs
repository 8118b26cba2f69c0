//! Publishing: a document is parsed into units, policy plans who gets which, and each per-recipient view is encrypted and logged.

mod affected;
mod again;
pub mod approvals;
mod attachment;
pub(crate) mod derived;
mod destroy_by;
mod dispatch;
mod document;
pub mod embargo;
pub(crate) mod eraser;
mod error;
pub mod file;
mod follow_up;
mod gateways;
pub mod history;
pub mod hold;
pub mod imported;
pub mod intake;
mod limits;
mod make;
mod marks;
mod matchable;
mod minted;
pub(crate) mod narrowing;
mod numbering;
mod obstacle;
mod owners;
pub(crate) mod redaction;
mod related;
pub mod report;
pub(crate) mod republish;
pub mod request;
pub(crate) mod requeue;
mod respelled;
pub mod response;
pub(crate) mod returning;
pub(crate) mod revise;
mod rounds;
pub mod submit;
mod supersede;
pub mod unconfirmed;
mod under_way;

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_interop::{Format, ParseError, ParsedObject, Warning};
use cresset_policy::detectors::Detectors;
use cresset_policy::plan::ReleaseOrigin;
use cresset_policy::{Engine, Interventions, Lane, Overrides, Recipient, ReleasePlan, plan_release_in};
use cresset_protocol::ids::{HubId, LeafIndex, ObjectVersion, RosterDigest};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::{AppendResponse, Store};

use self::derived::Derivation;
use self::hold::HoldCoordinator;
use crate::benign::BenignValueService;
use crate::catalog::Catalog;
use crate::config::RetentionPeriod;
use crate::log::LocalLog;
use crate::membership::first_contact::FirstContactCheck;
use crate::membership::{Membership, MembershipSnapshot};
use crate::order::PublishParameters;
use crate::policy::PolicyService;
use crate::review::quality::QualityChecks;
use crate::review::quality::report::QualityFindings;
use crate::review::{RememberedAnswers, ReviewCandidate, ReviewQueue};
use crate::suppression::{SuppressionMatch, SuppressionService};
use crate::{parallel, review};

pub(crate) use again::write_down;
pub use again::{ApprovedPlan, plan_again};
pub use document::PublishDocument;
pub use error::{InputError, InputErrorKind, PublishError};
pub use gateways::KnownVersion;
pub use obstacle::ReleaseObstacle;
pub use owners::OwnershipClaim;
pub use republish::MarkingAnswers;
pub use rounds::execute;
pub(crate) use rounds::{check_quality, check_second_person};
pub(crate) use supersede::preview;
pub use under_way::{ObjectLockGuard, ObjectLocks};

/// Plans, holds and releases the objects of this hub.
pub struct Publisher {
    /// This hub.
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    /// Roster and groups.
    pub membership: Arc<Membership>,
    /// The local log.
    pub log: Arc<LocalLog>,
    /// The policy in force.
    pub policy: Arc<PolicyService>,
    pub(crate) catalog: Arc<Catalog>,
    /// The review queue.
    pub review: Arc<ReviewQueue>,
    /// What must not be published again.
    pub suppressions: Arc<SuppressionService>,
    /// Blocks releases until the first roster is confirmed.
    pub first_contact: FirstContactCheck,
    /// Content detectors that run before the policy decision.
    pub detectors: Detectors,
    /// Quality checks, and the hold windows that follow from them.
    pub checks: QualityChecks,
    /// Values that must not be blocked.
    pub benign: Arc<BenignValueService>,
    /// Publishes on hold.
    pub holds: HoldCoordinator,
    /// `[publish] unread_text`.
    pub unread_text: Option<crate::config::UnreadTextAction>,
    /// `[publish.retention]`.
    pub(crate) retention_classes: BTreeMap<String, RetentionPeriod>,
    /// Objects that are being published right now.
    pub(crate) under_way: ObjectLocks,
    /// Caches and progress for propagating markings between STIX documents.
    pub(crate) related: related::PropagationState,
}

impl Publisher {
    /// The format of a document for which this media type was stated.
    pub fn format(&self, media_type: Option<&str>) -> &(dyn Format + Send + Sync) {
        self.catalog.formats.for_document(media_type)
    }
}

/// One object with its plan, not yet executed.
#[derive(Clone)]
pub struct PlannedPublish {
    /// The roster that it was planned under.
    pub roster: RosterDigest,
    /// The object.
    pub parsed: ParsedObject,
    /// The units that each hub receives.
    pub plan: ReleasePlan,
    pub(crate) overrides: Option<Overrides>,
    /// Quality findings: missing fields and likely false positives.
    pub quality: QualityFindings,
    /// The seed of its attribute tree, if this version was published before and is no longer stored.
    pub seed: Option<AttributeSeed>,
    /// The imported view, if the object came by transfer.
    pub(crate) foreign: Option<Arc<imported::ForeignView>>,
    /// Why it releases nothing, if it was planned from a document.
    pub(crate) obstacle: Option<ReleaseObstacle>,
    /// Set if the object must be rejected because it contains erased or withdrawn content.
    pub(crate) suppressed: Option<SuppressionMatch>,
    pub(crate) derivation: Derivation,
    /// Whether to store it locally even if nothing is released and no earlier version is stored.
    pub keep_at_home: bool,
    /// Hubs that hold an earlier version and get nothing of this one. Known after `preview` or [`execute`].
    pub earlier: Vec<EarlierVersionHolders>,
}

impl PlannedPublish {
    fn interventions(&self) -> Option<Interventions> {
        let answered_signs = self.parsed.warnings.iter().find_map(|warning| match warning {
            Warning::AnsweredSigns(signs) => Some(*signs as u64),
            _ => None,
        });
        Interventions::new(self.overrides, answered_signs)
    }
}

/// Hubs whose newest version of an object is an earlier one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlierVersionHolders {
    /// The version that they hold.
    pub version: ObjectVersion,
    /// The TLP of its top-level unit.
    pub tlp: Tlp,
    /// The hubs, sorted.
    pub hubs: Vec<HubId>,
    /// Whether they are told that it is superseded.
    pub notified: bool,
}

/// The result for one object of a document.
pub enum ExecutionOutcome {
    /// Submitted to the log writer, which has responded.
    Published(Box<SubmittedPublish>),
    /// It releases nothing and replaces nothing, so nothing was logged.
    Unreleased(Box<PlannedPublish>),
    /// Rejected; nothing was released.
    Refused(Box<PlannedPublish>, PublishError),
}

/// One object as it was published.
pub struct SubmittedPublish {
    /// What was planned.
    pub planned: PlannedPublish,
    /// The per-recipient views, in the plan's order, with the position of their leaves in the append.
    pub views: Vec<PublishedViewLeaf>,
    /// Position of the RELEASE leaf in the append.
    pub release: usize,
    pub(crate) leaf_hashes: Vec<String>,
    /// The writer's response.
    pub answer: AppendResponse,
}

impl SubmittedPublish {
    /// A publish that was accepted before.
    fn repeated(planned: PlannedPublish, first: Option<LeafIndex>) -> Self {
        let views = (0..planned.plan.views.len()).map(|view| PublishedViewLeaf { view, position: view, bytes: 0 });
        let views = views.collect();
        Self { planned, views, release: 0, leaf_hashes: Vec::new(), answer: AppendResponse::Repeated { first } }
    }
}

/// A per-recipient view's leaf.
pub struct PublishedViewLeaf {
    /// Index into the plan's views.
    pub view: usize,
    /// Position in the append.
    pub position: usize,
    /// Bytes of the envelope.
    pub bytes: u64,
}

/// Parses a document and marks its objects by their labels, source defaults, restriction hints in text, and the detectors.
///
/// Detectors split units, so unit numbers always refer to the result of this function.
fn read(
    service: &Publisher,
    engine: &Engine,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<Vec<ParsedObject>, PublishError> {
    if related::applies_to(format) {
        return related::read(service, engine, native, &[]);
    }
    let objects = format.parse_all(native).map_err(PublishError::Parse)?;
    let marked = parallel::PUBLISH.map(RememberedAnswers::beside(&service.store, objects)?, |(mut parsed, answers)| {
        marks::apply_labels(engine, format, &answers, &mut parsed)?;
        marks::apply_detectors(service, format, &answers, &mut parsed)?;
        Ok(parsed)
    });
    let restrict = |parsed: Result<ParsedObject, PublishError>| {
        let mut parsed = parsed?;
        format.restrict_dependents(&mut parsed.object).map_err(PublishError::Parse)?;
        Ok(parsed)
    };
    marked.into_iter().map(restrict).collect()
}

/// Parses a single-object document and marks it as a release would now.
pub fn read_one(service: &Publisher, format: &(dyn Format + Sync), native: &[u8]) -> Result<CtiObject, PublishError> {
    Ok(read_with_warnings(service, format, native)?.object)
}

/// Like [`read_one`], and also returns the warnings.
pub fn read_with_warnings(
    service: &Publisher,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<ParsedObject, PublishError> {
    let mut objects = read(service, &service.policy.current(), format, native)?;
    match (objects.pop(), objects.len()) {
        (Some(one), 0) => Ok(one),
        (one, others) => Err(PublishError::Parse(ParseError::Several(others + usize::from(one.is_some())))),
    }
}

/// Parses a document and plans each object in it.
pub fn plan(
    service: &Publisher,
    native: &[u8],
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.for_release(&snapshot)?;
    plan_document(service, &snapshot, &engine, native, order)
}

/// Plans a document with the given policy engine. Only dry runs may pass an engine other than the active one.
fn plan_document(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let objects = read(service, engine, service.format(order.media_type.as_deref()), native)?;
    plan_objects(service, snapshot, engine, native, objects, order)
}

fn plan_objects(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    native: &[u8],
    mut objects: Vec<ParsedObject>,
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let format = service.format(order.media_type.as_deref());
    objects.iter_mut().try_for_each(|parsed| destroy_by::apply(service, &mut parsed.object, order))?;
    for parsed in objects.iter_mut().filter(|parsed| matchable::is_asked(&parsed.object, order)) {
        matchable::mark(&mut parsed.object)?;
    }
    let mut plans = plan_under(service, snapshot, engine, objects, order)?;
    let schema = format.schema();
    let guard = service.benign.guard();
    parallel::PUBLISH.map(plans.iter_mut().collect(), |planned: &mut PlannedPublish| {
        planned.quality = service.checks.examine(&guard, schema, &planned.parsed.object, &planned.plan);
    });
    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        let events = plans.iter_mut().zip(format.summarise(native)?);
        for (planned, event) in events.filter(|(planned, _)| planned.plan.releases_nothing()) {
            let obstacle = obstacle::of(planned, &event, order);
            let is_matchable = matchable::is_asked(&planned.parsed.object, order);
            // A matchable object is meant to stay local, so do not ask a reviewer about its distribution.
            planned.obstacle =
                Some(ReleaseObstacle { distribution: obstacle.distribution.filter(|_| !is_matchable), ..obstacle });
            // Store unreleased STIX documents too: they may restrict other documents, or become releasable through them.
            planned.keep_at_home = is_matchable || related::applies_to(format);
        }
    }
    Ok(plans)
}

/// Plans an object that was marked before, as it is, under the roster and policy in force.
pub fn plan_as_marked(
    service: &Publisher,
    object: ParsedObject,
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let snapshot = service.membership.snapshot();
    let engine = service.policy.for_release(&snapshot)?;
    plan_under(service, &snapshot, &engine, vec![object], order)
}

fn plan_under(
    service: &Publisher,
    snapshot: &MembershipSnapshot,
    engine: &Engine,
    objects: Vec<ParsedObject>,
    order: &PublishParameters,
) -> Result<Vec<PlannedPublish>, PublishError> {
    let planner = Planner::new(service, snapshot, engine, order)?;
    let planned = parallel::PUBLISH.map(objects, |parsed| planner.plan(parsed, order));
    let mut plans = planned.into_iter().collect::<Result<Vec<PlannedPublish>, PublishError>>()?;
    derived::attach(service, &mut plans, order.derived_from.as_deref())?;
    Ok(plans)
}

struct Planner<'a> {
    service: &'a Publisher,
    engine: &'a Engine,
    roster: RosterDigest,
    recipients: Vec<Recipient>,
    origin: ReleaseOrigin,
}

impl<'a> Planner<'a> {
    fn new(
        service: &'a Publisher,
        snapshot: &MembershipSnapshot,
        engine: &'a Engine,
        order: &PublishParameters,
    ) -> Result<Self, PublishError> {
        let own = snapshot.roster.hub(&service.me).ok_or(PublishError::NotListed)?;
        if order.urgent {
            service.log.urgency.note();
        }
        let lane = if order.urgent { Lane::Urgent } else { Lane::Normal };
        let origin = ReleaseOrigin { hub: service.me, country: own.country, now: service.log.now(), lane };
        let recipients = recipients(snapshot, &service.me);
        Ok(Self { service, engine, roster: snapshot.roster.digest(), recipients, origin })
    }

    fn plan(&self, mut parsed: ParsedObject, order: &PublishParameters) -> Result<PlannedPublish, PublishError> {
        let Self { service, engine, roster, recipients, origin } = self;
        let schema = service.catalog.formats.schema(&parsed.object.media_type);
        let plan = plan_release_in(schema, engine, &parsed.object, recipients, &order.addressing, origin)?;
        let amended = order.amendments.get(&(plan.object, plan.version));
        parsed.warnings.extend(amended.and_then(|amended| amended.warning.clone()));
        Ok(PlannedPublish {
            roster: *roster,
            parsed,
            plan,
            overrides: amended.and_then(|amended| amended.overrides),
            quality: QualityFindings::default(),
            seed: None,
            foreign: None,
            obstacle: None,
            suppressed: None,
            derivation: Derivation::None,
            keep_at_home: false,
            earlier: Vec::new(),
        })
    }
}

/// Every hub that could be a recipient, as policy sees it.
pub fn recipients(snapshot: &MembershipSnapshot, me: &HubId) -> Vec<Recipient> {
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

/// Opens review cases for the plans with open questions. Returns the cases to close once the publish has succeeded.
fn open_review_cases(
    service: &Publisher,
    native: &[u8],
    plans: &[PlannedPublish],
    order: &PublishParameters,
    user: Option<u32>,
) -> Result<review::ResolvedCases, PublishError> {
    // The queue must not keep what was erased or withdrawn.
    let candidates = plans.iter().filter(|planned| returning::check(planned).is_ok()).map(|planned| ReviewCandidate {
        format: service.format(Some(&planned.parsed.object.media_type)),
        object: &planned.parsed.object,
        plan: &planned.plan,
        overrides: planned.overrides,
        distribution: planned.obstacle.as_ref().and_then(|obstacle| obstacle.distribution),
    });
    Ok(review::note(&service.review, native, &Vec::from_iter(candidates), order, user)?)
}
