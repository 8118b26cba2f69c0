//! The context of a decision, including facts about the object.

use std::collections::BTreeSet;

use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::object::cti::ObjectKind;
use minicbor::{Decode, Encode};

/// The circumstances of a decision, the same for every unit of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct DecisionContext {
    /// The time of the decision, as logged.
    #[n(0)]
    pub now: UnixSeconds,
    /// The priority of the publish.
    #[n(1)]
    pub lane: Lane,
    /// `--only`: addressed hubs only.
    #[n(2)]
    pub only: bool,
    /// The sharing groups addressed with `--group`.
    #[n(3)]
    pub addressed_groups: BTreeSet<GroupId>,
    /// Country of the hub that decides.
    #[n(4)]
    pub own_country: Country,
    /// Groups of the hub that decides (admit only; empty for a release).
    #[n(5)]
    pub own_groups: BTreeSet<GroupId>,
    /// Whether the whole object is marked as exercise data.
    #[n(6)]
    pub exercise: bool,
    /// One stored flag whose meaning depends on the action. Read it through [`Self::is_direct_delivery`] or
    /// [`Self::is_history`].
    #[n(7)]
    pub direct: bool,
    /// The requester owns the object (withdraw only).
    #[n(8)]
    pub owner: bool,
    /// Facts about the whole object.
    #[cbor(n(9), skip_if = "ObjectFacts::is_default")]
    pub object: ObjectFacts,
    /// The export channel (export only).
    #[n(10)]
    pub surface: Option<ExportSurface>,
    /// The hub that decides (admit only).
    #[n(11)]
    pub own_hub: Option<HubId>,
}

impl DecisionContext {
    /// The default context: no addressed recipients, normal priority, and an ordinary object published by this hub.
    pub fn new(now: UnixSeconds, own_country: Country) -> Self {
        Self {
            now,
            lane: Lane::Normal,
            only: false,
            addressed_groups: BTreeSet::new(),
            own_country,
            own_groups: BTreeSet::new(),
            exercise: false,
            direct: false,
            owner: false,
            object: ObjectFacts::default(),
            surface: None,
            own_hub: None,
        }
    }

    /// For `admit`: whether the object was delivered directly, and not relayed.
    pub const fn is_direct_delivery(&self) -> bool {
        self.direct
    }

    /// For `admit`: sets whether the object was delivered directly.
    #[must_use]
    pub fn with_direct_delivery(self, is_direct: bool) -> Self {
        Self { direct: is_direct, ..self }
    }

    /// For `release` and `relay`: whether the release is history for a new member.
    pub const fn is_history(&self) -> bool {
        self.direct
    }

    /// For `release` and `relay`: sets whether the release is history for a new member.
    pub(crate) fn with_history(self, is_history: bool) -> Self {
        Self { direct: is_history, ..self }
    }
}

/// The priority of a publish.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Lane {
    /// Ordinary.
    #[default]
    #[n(0)]
    Normal,
    /// Alerts.
    #[n(1)]
    Urgent,
}

/// Facts about an object other than its markings.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct ObjectFacts {
    /// What sort of information it is.
    #[cbor(n(0), skip_if = "is_intelligence")]
    pub kind: ObjectKind,
    /// The owning hub, or `None` if it is the deciding hub.
    #[n(1)]
    pub origin: Option<OriginHub>,
    /// When it was logged.
    #[n(2)]
    pub logged: Option<UnixSeconds>,
    /// How widely other Member States have confirmed the object's log entry.
    #[n(3)]
    pub anchoring: Option<Anchoring>,
    /// Where an own object came from, such as `feed:open`. Rules read `None` as `operators`.
    #[n(4)]
    pub source: Option<String>,
}

impl ObjectFacts {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

fn is_intelligence(kind: &ObjectKind) -> bool {
    *kind == ObjectKind::Intelligence
}

/// The owner of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(array)]
pub struct OriginHub {
    #[n(0)]
    pub hub: HubId,
    /// Its Member State.
    #[n(1)]
    pub country: Country,
}

/// How widely a log leaf is confirmed by other Member States, from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Anchoring {
    /// Not signed yet.
    #[n(0)]
    Pending,
    /// Under a signed checkpoint.
    #[n(1)]
    Signed,
    /// Confirmed by at least one other Member State.
    #[n(2)]
    Any,
    /// Confirmed by more than half of the other Member States.
    #[n(3)]
    Majority,
    /// Confirmed by more than two thirds of the other Member States.
    #[n(4)]
    Full,
}

/// A channel through which content is exported to automated systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum ExportSurface {
    /// Block lists: firewalls, resolvers, mail filters.
    #[n(0)]
    BlockList,
    /// Rules of intrusion detection systems.
    #[n(1)]
    IdsRules,
    /// Lookups in an external service.
    #[n(2)]
    Enrichment,
    /// CSV files.
    #[n(3)]
    Csv,
    #[n(4)]
    Feed,
    /// A MISP that pulls or is pushed to.
    #[n(5)]
    Misp,
    /// A TAXII client.
    #[n(6)]
    Taxii,
    /// CSAF documents.
    #[n(7)]
    Csaf,
    /// An IntelMQ pipeline.
    #[n(8)]
    Intelmq,
    /// An assistant, which passes what it reads to a language model.
    #[n(9)]
    Assistant,
    /// Mail, webhooks and early warnings.
    #[n(10)]
    Notify,
    /// A MISP server, which passes on what it gets.
    #[n(11)]
    MispServers,
    /// Private matching with another hub.
    #[n(12)]
    Matching,
    /// A partner consortium.
    #[n(13)]
    Bridges,
}

impl ExportSurface {
    /// The surfaces that name a way out of the organisation. Policy is asked about them besides the format.
    pub const EXITS: [Self; 5] = [Self::Assistant, Self::Notify, Self::MispServers, Self::Matching, Self::Bridges];

    /// The surfaces that name a format or a use.
    pub const ALL: [Self; 9] = [
        Self::BlockList,
        Self::IdsRules,
        Self::Enrichment,
        Self::Csv,
        Self::Feed,
        Self::Misp,
        Self::Taxii,
        Self::Csaf,
        Self::Intelmq,
    ];
}
