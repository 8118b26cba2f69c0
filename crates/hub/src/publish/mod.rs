//! Publishing: a document is parsed into units, policy plans who gets which, and each per-recipient view is encrypted and logged.
//!
//! A document enters through `api`. `release` then takes it through `intake` and `plan`, and either lets it wait, or goes on
//! to `supersede` and `commit`. `revise` starts the same way from a stored object.
//!
//! Start reading at `release/dispatch.rs`, which lists the steps and what each of them refuses.

pub(crate) mod api;
mod class_index;
pub(crate) mod commit;
pub(crate) mod derived;
pub(crate) mod erasure;
mod error;
pub mod exhibit;
pub mod intake;
mod locks;
pub(crate) mod plan;
pub mod queued;
pub(crate) mod rebuild;
pub(crate) mod release;
pub mod request;
pub mod response;
pub(crate) mod revise;
pub(crate) mod supersede;
mod terms;
pub(crate) mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use aws_lc_rs::hmac;
use cresset_interop::{Format, ParsedObject, Warning};
use cresset_network::NetworkHandle;
use cresset_policy::detectors::{AssetIndex, Detectors};
use cresset_policy::history::HistoryRecord;
use cresset_policy::{Interventions, Lane, MarkingClass, Overrides, ReleasePlan};
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, ObjectVersion, RosterDigest};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::proven::ViewDigest;
use cresset_protocol::object::sector::Sectors;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{AppendResponse, Store};
use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;

use crate::benign::BenignValueService;
use crate::catalog::Catalog;
use crate::catalog::lineage::LineageSource;
use crate::catalog::superseded::{SupersededScope, SupersededViews};
use crate::config::RetentionPeriod;
use crate::log::LocalLog;
use crate::membership::{FirstContactCheck, Membership, MembershipSnapshot};
use crate::order::{PublishParameters, Terms};
use crate::policy::PolicyService;
use crate::review::quality::{QualityChecks, QualityFindings};
use crate::review::{Cause, ReviewQueue};
use crate::serving::Serving;
use crate::suppression::{SuppressionMatch, SuppressionService};

pub use self::intake::normalise::{parse_and_mark_single_object, parse_single_object_with_warnings};
pub use self::plan::imported;
pub use self::plan::planner::{list_possible_recipients, parse_and_plan, plan_already_marked_object};
pub use self::plan::saved_plan::{self, ApprovedPlan, replan_and_require_unchanged};
pub use self::request::PublishDocument;
pub use self::revise::policy_change::PolicyEffects;
pub use api::contributions::NewContribution;
pub use api::gateways::{DraftBase, KnownVersion, OwnershipClaim};
pub use api::{feed, file, submit};
pub(crate) use commit::execute::check_quality;
pub use commit::execute::execute_plans;
pub use derived::may_quote;
pub use error::{InputError, InputErrorKind, PublishError};
pub use locks::{ObjectLockGuard, ObjectLocks};
pub(crate) use plan::saved_plan::build_plan_file;
pub use release::{forecast, report, waiting};
pub use revise::republish::MarkingAnswers;
pub use versions::history;

/// An imported view, which this hub stores and redacts for other hubs. Its share contains the origin proof.
pub(crate) struct ForeignView {
    pub(crate) view: VerifiedView,
    payload: Vec<u8>,
    /// Digest of the share and payload.
    digest: ViewDigest,
    /// Whether this hub serves exactly this view already.
    pub(crate) is_stored: bool,
    /// Number of withdrawn local copies of this version. It makes a re-import after a withdrawal count as a new publish.
    pub(crate) withdrawn_copies: usize,
}

#[derive(Clone, Debug)]
pub(crate) enum Derivation {
    None,
    /// The object is derived from these sources, and satisfies their restrictions.
    From(Arc<BTreeSet<LineageSource>>),
    /// The object is rejected because of an inherited input. Other objects in its document are unaffected.
    Refused(InputError),
}

/// Sources that are not withdrawn, and the markings that they require of a derived object.
#[derive(Default)]
struct ValidatedSources {
    sources: BTreeSet<LineageSource>,
    /// Each distinct marking, with the first input that has it.
    floors: BTreeMap<MarkingClass, ObjectUuid>,
    /// What later versions of each input restrict.
    raised: Vec<(ObjectUuid, derived::RaisedParts)>,
}

/// Why no other hub gets any part of an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleaseObstacle {
    /// The reason, as a clause without a full stop.
    pub reason: String,
    /// A suggested command, with the placeholders `FILE`, `ID`, `HUB`, `COLOUR` and `TEXT`.
    pub command: Option<String>,
    /// The MISP distribution level that prevents the release, if the operator can override it.
    pub distribution: Option<u8>,
    /// The TLP of its tags.
    pub stated: Option<Tlp>,
}

/// Orders the decisions about what waits.
#[derive(Default)]
struct RoomCoordinator {
    /// Held from the decision on an object until its entries are up to date.
    locks: ObjectLocks,
    /// Held while a contribution is published or rejected, so that it is never both.
    contributions: ObjectLocks,
    /// Notified when something is added that leaves by itself.
    changed: Notify,
    /// Lists whether each account is enabled, by its user number.
    accounts: OnceLock<Box<dyn Fn() -> BTreeMap<u32, bool> + Send + Sync>>,
}

/// All that decided on a feed's last edition. While none of it changes, the same list need not be planned again.
struct SharedEdition {
    version: ObjectVersion,
    /// They include the version that stands for the list's content.
    parameters: PublishParameters,
    rules: Vec<Vec<u8>>,
    membership: Arc<MembershipSnapshot>,
    /// Whether it has TLP:RED views, which an operator's repeat delivers again.
    has_direct_views: bool,
}

/// Plans, holds and releases the objects of this hub.
pub struct Publisher {
    me: HubId,
    pub(crate) store: Arc<Store>,
    /// Roster and groups.
    membership: Arc<Membership>,
    log: Arc<LocalLog>,
    /// The policy in force.
    policy: Arc<PolicyService>,
    pub(crate) catalog: Arc<Catalog>,
    review: Arc<ReviewQueue>,
    /// What must not be published again.
    suppressions: Arc<SuppressionService>,
    pub(crate) serving: Arc<Serving>,
    pub(crate) network: NetworkHandle,
    outbox_indexes: Mutex<BTreeMap<HubId, crate::log::outbox::OutboxIndex>>,
    /// Blocks releases until the first roster is confirmed.
    first_contact: FirstContactCheck,
    /// Content detectors that run before the policy decision.
    detectors: Detectors,
    asset_source: RwLock<AssetSource>,
    /// Quality checks, and the hold windows that follow from them.
    checks: QualityChecks,
    /// Values that must not be blocked.
    benign: Arc<BenignValueService>,
    secrets: PublishSecrets,
    room: RoomCoordinator,
    /// How long a publish waits for the start-up check, before it goes to the waiting room.
    signing_wait: Duration,
    /// `[publish.retention]`.
    retention_classes: BTreeMap<String, RetentionPeriod>,
    /// Objects that are being published right now.
    pub(crate) under_way: ObjectLocks,
    /// Notified when a supersession is journaled whose leaves are not all in the log yet.
    pub(crate) superseding: Notify,
    /// The supersessions that could not be journaled yet.
    unjournaled: Mutex<BTreeMap<ObjectUuid, SupersededScope>>,
    /// Held from the comparison of an edition with the last one until its release.
    editions: tokio::sync::Mutex<BTreeMap<ObjectUuid, SharedEdition>>,
    /// Caches and progress for propagating markings between STIX documents.
    related: intake::related::PropagationState,
}

/// Adds the constituents' assets to the internal ones. It is called for every object.
pub type AssetSource = Box<dyn Fn(&Arc<AssetIndex>) -> Arc<AssetIndex> + Send + Sync>;

/// The services and settings that a [`Publisher`] is made of.
pub(crate) struct PublisherParts {
    pub(crate) log: Arc<LocalLog>,
    pub(crate) policy: Arc<PolicyService>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) review: Arc<ReviewQueue>,
    pub(crate) suppressions: Arc<SuppressionService>,
    pub(crate) network: NetworkHandle,
    pub(crate) first_contact: FirstContactCheck,
    pub(crate) detectors: Detectors,
    pub(crate) asset_source: AssetSource,
    pub(crate) checks: QualityChecks,
    pub(crate) benign: Arc<BenignValueService>,
    pub(crate) secrets: PublishSecrets,
    pub(crate) signing_wait: Duration,
    pub(crate) retention_classes: BTreeMap<String, RetentionPeriod>,
}

impl Publisher {
    /// Creates a publisher with no work in progress.
    pub(crate) fn new(parts: PublisherParts) -> Self {
        Self {
            me: parts.log.me,
            store: parts.log.store.clone(),
            membership: parts.log.membership.clone(),
            log: parts.log,
            policy: parts.policy,
            catalog: parts.catalog,
            serving: Serving::new(parts.review.clone()).into(),
            review: parts.review,
            suppressions: parts.suppressions,
            network: parts.network,
            first_contact: parts.first_contact,
            detectors: parts.detectors,
            asset_source: RwLock::new(parts.asset_source),
            checks: parts.checks,
            benign: parts.benign,
            secrets: parts.secrets,
            signing_wait: parts.signing_wait,
            retention_classes: parts.retention_classes,

            // Locks, signals and caches start empty.
            room: Default::default(),
            outbox_indexes: Default::default(),
            under_way: Default::default(),
            superseding: Default::default(),
            unjournaled: Default::default(),
            editions: Default::default(),
            related: Default::default(),
        }
    }

    /// Blocks releases until the first roster is confirmed.
    pub fn first_contact(&self) -> &FirstContactCheck {
        &self.first_contact
    }

    pub fn me(&self) -> HubId {
        self.me
    }

    /// Roster and groups.
    pub fn membership(&self) -> &Arc<Membership> {
        &self.membership
    }

    pub fn log(&self) -> &Arc<LocalLog> {
        &self.log
    }

    /// The policy in force.
    pub fn policy(&self) -> &Arc<PolicyService> {
        &self.policy
    }

    pub fn review(&self) -> &Arc<ReviewQueue> {
        &self.review
    }

    /// What must not be published again.
    pub fn suppressions(&self) -> &Arc<SuppressionService> {
        &self.suppressions
    }

    /// Content detectors that run before the policy decision, with the assets that are registered now.
    pub fn detectors(&self) -> Detectors {
        let assets = (*self.asset_source.read())(&self.detectors.assets);
        Detectors { assets, ..self.detectors.clone() }
    }

    /// Replaces the [`AssetSource`] that the hub started with.
    pub fn set_asset_source(&self, source: impl Fn(&Arc<AssetIndex>) -> Arc<AssetIndex> + Send + Sync + 'static) {
        *self.asset_source.write() = Box::new(source);
    }

    /// Values that must not be blocked.
    pub fn benign(&self) -> &Arc<BenignValueService> {
        &self.benign
    }

    /// The format of a document for which this media type was stated.
    pub fn find_format(&self, media_type: Option<&str>) -> &(dyn Format + Send + Sync) {
        self.catalog.formats.for_document(media_type)
    }
}

/// One object with its plan, not yet executed.
#[derive(Clone)]
pub struct PlannedPublish {
    /// The roster that it was planned under.
    pub roster: RosterDigest,
    pub parsed: ParsedObject,
    /// The units that each hub receives.
    pub plan: ReleasePlan,
    pub(crate) overrides: Option<Overrides>,
    /// Quality findings: missing fields and likely false positives.
    pub quality: QualityFindings,
    /// The seed of its attribute tree, if this version was published before and is no longer stored.
    pub seed: Option<AttributeSeed>,
    /// The imported view, if the object came by transfer.
    pub(crate) foreign: Option<Arc<ForeignView>>,
    /// Why it releases nothing, if it was planned from a document.
    pub(crate) obstacle: Option<ReleaseObstacle>,
    /// Set if the object must be rejected because it contains erased or withdrawn content.
    pub(crate) suppressed: Option<SuppressionMatch>,
    derivation: Derivation,
    /// Why none of it leaves now.
    pub causes: Vec<Cause>,
    /// Whether it is an edition of a feed.
    pub(crate) is_edition: bool,
    /// The sectors that its inputs are about.
    input_sectors: Sectors,
    /// For a release of history: its record, and the key under which the catalog finds it.
    pub(crate) history: Option<Box<(HistoryRecord, PublishKey)>>,
    /// Whether to store it locally even if nothing is released and no earlier version is stored.
    pub store_unreleased: bool,
    /// Whether it is stored for its author and this hub's own people only, whatever its terms say.
    pub is_kept: bool,
    /// What is stored with it, for its readers and its next version.
    pub(crate) terms: Option<Box<Terms>>,
    /// Hubs that hold an earlier version and get nothing of this one. Known once it is rehearsed or executed.
    pub earlier_holders: Vec<EarlierVersionHolders>,
    /// A restore has lost the record of who got an earlier release. Known together with `earlier_holders`.
    has_unknown_holders: bool,
    /// The earlier views that end whether or not this version arrives. Known once it is rehearsed or executed.
    superseded: Option<Box<SupersededViews>>,
    /// Set if it has a direct view whose openings could not be journaled.
    has_unjournaled_openings: bool,
    /// Whether executing it stores the version or sends a notice, although no hub gets it. Known once it is rehearsed.
    is_kept_here: bool,
}

impl PlannedPublish {
    fn waits(&self) -> bool {
        !self.causes.is_empty()
    }

    /// An auditor compares the flag of its leaves with its decision table, so nothing else may set that flag.
    fn is_urgent(&self) -> bool {
        self.plan.audit.situation.lane == Lane::Urgent
    }

    fn collect_interventions(&self) -> Option<Interventions> {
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
    pub planned: PlannedPublish,
    /// The per-recipient views, in the plan's order, with the position of their leaves in the append.
    pub views: Vec<PublishedViewLeaf>,
    /// Position of the RELEASE leaf in the append.
    pub release: usize,
    leaf_hashes: Vec<String>,
    /// The writer's response.
    pub answer: AppendResponse,
}

impl SubmittedPublish {
    /// A publish that was accepted before.
    fn new_repeat(planned: PlannedPublish, first: Option<LeafIndex>) -> Self {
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

/// Derives secrets from the pseudonym key. Every backup has that, so a restored hub arrives at the same ones.
pub(crate) struct PublishSecrets(hmac::Key);

impl PublishSecrets {
    pub(crate) fn new(pseudonym_key: &[u8]) -> Self {
        let derived = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, pseudonym_key), b"cresset/publish-secrets/1\n");
        Self(hmac::Key::new(hmac::HMAC_SHA256, derived.as_ref()))
    }

    /// The secret behind the UUIDs that this hub assigns, such as those of feeds.
    fn derive_uuid_secret(&self) -> [u8; 32] {
        self.derive_hmac_secret(b"uuids\0")
    }

    /// The root of a version's seed tree. If a restore has lost the version, the same document gets the root that its
    /// recipients know. It covers the digest of the whole document, so the key alone opens nothing that was withheld
    /// or destroyed.
    fn derive_tree_seed(&self, object: &CtiObject) -> AttributeSeed {
        let version = object.version.0.to_be_bytes();
        let input = [b"tree\0".as_slice(), &object.uuid.0, &version, &object.native_digest].concat();
        AttributeSeed::tree(self.derive_hmac_secret(&input))
    }

    fn derive_hmac_secret(&self, input: &[u8]) -> [u8; 32] {
        let mut secret = [0; 32];
        secret.copy_from_slice(hmac::sign(&self.0, input).as_ref());
        secret
    }
}
