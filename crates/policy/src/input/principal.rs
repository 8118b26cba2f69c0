//! Principals: the hubs, carriers and clients that decisions concern.

use std::collections::BTreeSet;

use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{Country, GroupId, HubId};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::sector::Sector;
use minicbor::{Decode, Encode};

/// The party that a decision concerns.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Principal {
    /// A hub, for the actions `release`, `admit` and `withdraw`.
    #[n(0)]
    Hub(#[n(0)] HubPrincipal),
    /// The hubs that would forward ciphertext, for the action `relay`.
    #[n(1)]
    Carrier(#[n(0)] CarrierScope),
    /// A client of this hub, for the actions `serve`, `export`, `train` and `read`.
    #[n(2)]
    Client(#[n(0)] Client),
}

/// A hub as policy sees it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct HubPrincipal {
    /// Identity.
    #[n(0)]
    pub hub: HubId,
    /// Member State.
    #[n(1)]
    pub country: Country,
    #[n(2)]
    pub jurisdiction: Country,
    /// Membership status in the roster.
    #[n(3)]
    pub status: HubStatus,
    /// Roster roles.
    #[n(4)]
    pub roles: BTreeSet<String>,
    /// The hub's sharing groups, limited to those that the object's addressing or markings name.
    #[n(5)]
    pub groups: BTreeSet<GroupId>,
    /// Whether the publisher addressed this hub with `--to`.
    #[n(6)]
    pub named: bool,
    /// Where its post-quantum signature keys live.
    #[n(7)]
    pub pq: PqCustody,
    /// Groups that list the hub but exclude it because its post-quantum keys are in software. Disjoint from `groups`.
    #[cbor(n(8), skip_if = "BTreeSet::is_empty")]
    pub refused_by: BTreeSet<GroupId>,
}

/// The highest contribution tier. Also the default for hubs whose roster entry has no tier.
pub const CONTRIBUTION_TIER_MAX: u8 = 3;

impl HubPrincipal {
    /// The contribution tier from the roster roles `contribution-0` to `contribution-3`; the lowest if there are several.
    pub fn contribution(&self) -> u8 {
        contribution_tier(&self.roles)
    }

    /// The hub's roster roles, excluding the `contribution-N` tier roles.
    pub(crate) fn roles_without_tier(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(String::as_str).filter(|role| parse_tier(role).is_none())
    }
}

/// [`HubPrincipal::contribution`] for the roles of a roster entry.
pub fn contribution_tier(roles: &BTreeSet<String>) -> u8 {
    roles.iter().filter_map(|role| parse_tier(role)).min().unwrap_or(CONTRIBUTION_TIER_MAX)
}

fn parse_tier(role: &str) -> Option<u8> {
    let tier = role.strip_prefix("contribution-")?.parse().ok()?;
    (tier <= CONTRIBUTION_TIER_MAX).then_some(tier)
}

/// Which hubs may relay encrypted content, by jurisdiction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum CarrierScope {
    /// Nobody: direct delivery only.
    #[n(0)]
    Nobody,
    /// Hubs of EU or EEA jurisdiction.
    #[n(1)]
    Eea,
    /// Every member.
    #[n(2)]
    All,
}

impl CarrierScope {
    /// A human-readable description.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Eea => "EU/EEA hubs",
            Self::All => "all members",
        }
    }
}

impl From<CarrierScope> for RelayScope {
    fn from(scope: CarrierScope) -> Self {
        match scope {
            CarrierScope::Nobody => Self::Nobody,
            CarrierScope::Eea => Self::Europe,
            CarrierScope::All => Self::Members,
        }
    }
}

/// The kind of client that accesses our hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum ClientKind {
    /// Our own organisation's systems (its internal MISP among them).
    #[n(0)]
    Organisation,
    /// A person of our own organisation.
    #[n(1)]
    Person,
    /// An authenticated constituent.
    #[n(2)]
    Constituent,
    /// Nobody in particular: the public.
    #[n(3)]
    Anyone,
    #[n(4)]
    Auditor,
}

impl ClientKind {
    /// Whether it belongs to our own organisation.
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Organisation | Self::Person)
    }
}

/// A client of our hub.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct Client {
    #[n(0)]
    pub kind: ClientKind,
    /// Whether the client may read TLP:RED content. Such reads are logged.
    #[n(1)]
    pub cleared: bool,
    #[n(2)]
    pub need_to_know: bool,
    #[n(3)]
    pub sector: Option<Sector>,
    /// The client's sharing groups. For an auditor, the groups within the audit's scope.
    #[n(4)]
    pub groups: BTreeSet<GroupId>,
    /// A public body rather than a private one.
    #[n(5)]
    pub public_body: bool,
}

impl Client {
    /// Our own organisation's systems.
    pub const ORGANISATION: Self = Self::new(ClientKind::Organisation);

    /// A client with defaults: not cleared for TLP:RED, and with a need to know only if it is in our own organisation.
    pub const fn new(kind: ClientKind) -> Self {
        let need_to_know = kind.is_own();
        Self { kind, cleared: false, need_to_know, sector: None, groups: BTreeSet::new(), public_body: false }
    }
}
