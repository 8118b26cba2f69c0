//! Whom a decision is about.

use std::collections::BTreeSet;

use cresset_protocol::envelope::Relay;
use cresset_protocol::ids::{Country, GroupId, HubId};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use minicbor::{Decode, Encode};

use super::Sector;

/// Whom the question is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
pub enum Principal {
    /// A hub: release, admit, withdraw.
    #[n(0)]
    Hub(#[n(0)] HubPrincipal),
    /// A class of carriers: relay.
    #[n(1)]
    Carrier(#[n(0)] CarrierScope),
    /// A client of ours: serve, export, train, read.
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
    /// Jurisdiction.
    #[n(2)]
    pub jurisdiction: Country,
    /// Standing in the roster.
    #[n(3)]
    pub status: HubStatus,
    /// Roster roles.
    #[n(4)]
    pub roles: BTreeSet<String>,
    /// Groups that it is in, among those that addressing or a marking of this object names.
    #[n(5)]
    pub groups: BTreeSet<GroupId>,
    /// Named with `--to`.
    #[n(6)]
    pub named: bool,
    /// Where its post-quantum signature keys live.
    #[n(7)]
    pub pq: PqCustody,
    /// Those groups that list it and refuse it all the same, since its post-quantum keys live in software. None of them is in `groups`.
    #[cbor(n(8), skip_if = "BTreeSet::is_empty")]
    pub refused_by: BTreeSet<GroupId>,
}

/// The highest contribution tier, and that of every hub for which the roster states none.
pub const CONTRIBUTION_TIER_MAX: u8 = 3;

impl HubPrincipal {
    /// The contribution tier that the officers state as a roster role, `contribution-0` to `contribution-3`. Of several the
    /// lowest counts.
    pub fn contribution(&self) -> u8 {
        contribution_tier(&self.roles)
    }

    /// Roles that state no contribution tier.
    pub(crate) fn plain_roles(&self) -> impl Iterator<Item = &str> {
        self.roles.iter().map(String::as_str).filter(|role| tier_of(role).is_none())
    }
}

/// [`HubPrincipal::contribution`] for the roles of a roster entry.
pub fn contribution_tier(roles: &BTreeSet<String>) -> u8 {
    roles.iter().filter_map(|role| tier_of(role)).min().unwrap_or(CONTRIBUTION_TIER_MAX)
}

fn tier_of(role: &str) -> Option<u8> {
    let tier = role.strip_prefix("contribution-")?.parse().ok()?;
    (tier <= CONTRIBUTION_TIER_MAX).then_some(tier)
}

/// A class of jurisdictions that may carry ciphertext.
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
    /// For people.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Nobody => "nobody",
            Self::Eea => "EU/EEA hubs",
            Self::All => "all members",
        }
    }
}

impl From<CarrierScope> for Relay {
    fn from(scope: CarrierScope) -> Self {
        match scope {
            CarrierScope::Nobody => Self::Nobody,
            CarrierScope::Eea => Self::Europe,
            CarrierScope::All => Self::Members,
        }
    }
}

/// Who asks behind our own hub.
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
    /// An auditor.
    #[n(4)]
    Auditor,
}

impl ClientKind {
    /// Whether it belongs to our own organisation.
    pub const fn is_own(self) -> bool {
        matches!(self, Self::Organisation | Self::Person)
    }
}

/// A client behind our own hub.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct Client {
    /// What it is.
    #[n(0)]
    pub kind: ClientKind,
    /// Cleared for TLP:RED, with a reading log.
    #[n(1)]
    pub cleared: bool,
    /// Has a need to know.
    #[n(2)]
    pub need_to_know: bool,
    /// Its sector.
    #[n(3)]
    pub sector: Option<Sector>,
    /// Sharing groups that it is in; of an auditor: those that the audit is about.
    #[n(4)]
    pub groups: BTreeSet<GroupId>,
    /// A public body rather than a private one.
    #[n(5)]
    pub public_body: bool,
}

impl Client {
    /// Our own organisation's systems.
    pub const ORGANISATION: Self = Self::new(ClientKind::Organisation);

    /// A client of whom nothing else is known: neither cleared nor, outside our own organisation, in need to know.
    pub const fn new(kind: ClientKind) -> Self {
        let need_to_know = kind.is_own();
        Self { kind, cleared: false, need_to_know, sector: None, groups: BTreeSet::new(), public_body: false }
    }
}
