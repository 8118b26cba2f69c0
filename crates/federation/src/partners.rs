//! The partners of a consortium: an extension of the roster body (18.1).

use std::collections::BTreeSet;
use std::fmt;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{ConsortiumId, HubId, UnixSeconds};
use cresset_protocol::membership::extensions::PARTNERS_KEY;
use cresset_protocol::membership::roster::{HubEntry, HubStatus, RosterBody};
use cresset_protocol::membership::syntax::is_role;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};
use cresset_protocol::object::marking::{Marking, Tlp};
use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::limits::{PARTNERS_BYTES_MAX, PARTNERS_MAX};

/// The roster role of a hub that exchanges files with other consortia.
pub const BRIDGE_ROLE: &str = "bridge";

/// The kind of link between two consortia.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum PartnerLinkKind {
    /// Two hubs with the role `bridge`, under an agreement.
    #[n(0)]
    Bridge,
    /// One way, from a hub to an isolated network of its own organisation.
    #[n(1)]
    AirGap,
}

impl PartnerLinkKind {
    /// The kind of link that this hub's roles allow.
    pub fn for_hub(hub: &HubEntry) -> Self {
        if hub.roles.contains(BRIDGE_ROLE) { Self::Bridge } else { Self::AirGap }
    }

    /// The strictest TLP label that this kind of link may carry.
    pub const fn max_allowed_tlp(self) -> Tlp {
        match self {
            Self::Bridge => Tlp::Amber,
            Self::AirGap => Tlp::AmberStrict,
        }
    }

    /// The lower-case display name.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bridge => "bridge",
            Self::AirGap => "air gap",
        }
    }
}

impl fmt::Display for PartnerLinkKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Another consortium, and the terms on which objects are exchanged with it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Partner {
    /// Our name for the partner, with the same syntax as a role name.
    #[n(0)]
    pub name: String,
    #[n(1)]
    pub consortium: ConsortiumId,
    /// Our hub that exchanges files with it.
    #[n(2)]
    pub hub: HubId,
    /// The kind of link. Explicit, so that a hub that loses the role `bridge` does not become the end of an air gap.
    #[n(3)]
    pub link: PartnerLinkKind,
    /// SHA-256 of the agreement.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub agreement: [u8; 32],
    /// The strictest TLP label that may be transferred.
    #[n(5)]
    pub ceiling: Tlp,
    /// When the agreement expires. From then on, only withdrawals are transferred.
    #[n(6)]
    pub until: UnixSeconds,
    /// If set, files are accepted only from this hub of the partner.
    #[n(7)]
    pub sender: Option<HubId>,
}

impl Partner {
    /// Whether the agreement has not yet expired.
    pub fn is_in_force(&self, now: UnixSeconds) -> bool {
        now < self.until
    }

    /// Checks that the roster lets the entry be used: our hub is active, and has the role that the link needs.
    ///
    /// # Errors
    /// The entry names our own consortium, or our hub is inactive or has the wrong role.
    pub fn check(&self, body: &RosterBody) -> Result<(), PartnersError> {
        if body.consortium == Some(self.consortium) {
            return Err(PartnersError::Ourselves(self.name.clone()));
        }
        match body.hubs.iter().find(|hub| hub.id == self.hub && hub.status == HubStatus::Active) {
            None => Err(PartnersError::HubNotActive { name: self.name.clone(), hub: self.hub }),
            Some(hub) if PartnerLinkKind::for_hub(hub) != self.link => {
                Err(PartnersError::Role { name: self.name.clone(), link: self.link, domain: hub.domain.clone() })
            }
            Some(_) => Ok(()),
        }
    }

    /// Returns why the agreement forbids transferring content with this marking, or `None` if it is allowed.
    pub fn denial_reason(&self, marking: &Marking, now: UnixSeconds) -> Option<TransferDenial> {
        let ceiling = self.ceiling.min(self.link.max_allowed_tlp());
        let names_members = marking.groups.is_some() || !marking.not_releasable_to_hubs.is_empty();
        if !self.is_in_force(now) {
            Some(TransferDenial::Ended)
        } else if marking.tlp > ceiling {
            Some(TransferDenial::AboveCeiling { tlp: marking.tlp, ceiling })
        } else if self.link == PartnerLinkKind::Bridge && names_members {
            Some(TransferDenial::NamesMembers)
        } else {
            None
        }
    }
}

/// Why an object may not be transferred, even in a valid file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TransferDenial {
    #[error("the agreement with the partner has ended")]
    Ended,
    /// The object's TLP label is stricter than the ceiling.
    #[error("{tlp} is above the partner's ceiling, {ceiling}")]
    AboveCeiling {
        /// Its label.
        tlp: Tlp,
        ceiling: Tlp,
    },
    /// The marking names hubs or sharing groups, whose ids have no meaning in the other consortium.
    #[error("its marking names hubs or groups of another consortium")]
    NamesMembers,
    /// The object was itself imported, and a bridge allows only one hop.
    #[error("it came from a third consortium")]
    SecondHop,
    /// The partner's newest known roster expired more than 14 days ago.
    #[error("the partner's roster has expired")]
    RosterExpired,
}

/// The partners of one roster version, sorted by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partners(Vec<Partner>);

impl Partners {
    /// A list from entries in any order.
    ///
    /// # Errors
    /// The first violated rule of section 18.1 of the specification.
    pub fn new(mut partners: Vec<Partner>) -> Result<Self, PartnersError> {
        partners.sort_by(|a, b| a.name.cmp(&b.name));
        Self::new_validated(partners)
    }

    /// The partners in the bytes of a roster body.
    ///
    /// # Errors
    /// The extension is malformed. The roster is still valid, but has no partners.
    pub fn from_roster_body(body: &[u8]) -> Result<Self, PartnersError> {
        match codec::map_entries(body)?.get(&PARTNERS_KEY) {
            Some(value) => Self::new_validated(codec::decode(value, PARTNERS_BYTES_MAX)?),
            None => Ok(Self::default()),
        }
    }

    /// The partners of one version.
    ///
    /// # Errors
    /// As [`Partners::from_roster_body`].
    pub fn from_roster(roster: &VerifiedRoster) -> Result<Self, PartnersError> {
        Self::from_roster_body(&roster.signed().body)
    }

    /// The partners in force. During a roster conflict, only those on which the previous and all conflicting versions agree.
    ///
    /// # Errors
    /// As [`Partners::from_roster_body`].
    pub fn from_chain(chain: &RosterChain) -> Result<Self, PartnersError> {
        let mut agreed = Self::from_roster(&chain.effective())?;
        if chain.is_disputed() {
            for twin in chain.newest() {
                let stated = Self::from_roster(&twin).unwrap_or_default();
                agreed.0.retain(|partner| stated.0.contains(partner) && partner.check(twin.body()).is_ok());
            }
        }
        Ok(agreed)
    }

    /// Finds the partner `name` and checks that `hub` may exchange files with it. Does not check whether the agreement has expired.
    ///
    /// # Errors
    /// There is no such entry, it is another hub's, or it fails [`Partner::check`].
    pub fn find_usable_entry(chain: &RosterChain, name: &str, hub: &HubId) -> Result<Partner, PartnersError> {
        let partners = Self::from_chain(chain)?;
        let partner = partners.find_by_name(name).ok_or_else(|| PartnersError::Unknown(name.to_owned()))?;
        if partner.hub != *hub {
            return Err(PartnersError::OtherHub { name: name.to_owned(), hub: partner.hub });
        }
        partner.check(chain.effective().body())?;
        Ok(partner.clone())
    }

    /// Returns the encoded roster body with its partners replaced by these. An empty list removes the extension.
    ///
    /// # Errors
    /// `body` is not a CBOR map.
    pub fn replace_in_roster_body(&self, body: &[u8]) -> Result<Vec<u8>, PartnersError> {
        let own = codec::encode(&self.0);
        let mut entries = codec::map_entries(body)?;
        entries.remove(&PARTNERS_KEY);
        if !self.0.is_empty() {
            entries.insert(PARTNERS_KEY, &own);
        }
        Ok(codec::encode_map_entries(&entries))
    }

    pub fn find_by_name(&self, name: &str) -> Option<&Partner> {
        self.0.iter().find(|partner| partner.name == name)
    }

    pub fn find_by_consortium(&self, consortium: &ConsortiumId) -> Option<&Partner> {
        self.0.iter().find(|partner| partner.consortium == *consortium)
    }

    /// All partners, sorted by name.
    pub fn all(&self) -> &[Partner] {
        &self.0
    }

    fn new_validated(partners: Vec<Partner>) -> Result<Self, PartnersError> {
        if partners.len() > PARTNERS_MAX {
            return Err(PartnersError::TooMany(partners.len()));
        }

        let mut consortia = BTreeSet::new();
        for Partner { name, consortium, link, ceiling, .. } in &partners {
            if !is_role(name) {
                return Err(PartnersError::Name(name.clone()));
            }
            if *ceiling > link.max_allowed_tlp() {
                return Err(PartnersError::Ceiling { name: name.clone(), link: *link });
            }
            if !consortia.insert(*consortium) {
                return Err(PartnersError::Twice(*consortium));
            }
        }

        if partners.is_sorted_by(|a, b| a.name < b.name) { Ok(Self(partners)) } else { Err(PartnersError::Order) }
    }
}

/// An invalid partner list, or an entry that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum PartnersError {
    /// Not a list of partners.
    #[error("the roster's list of partners cannot be read: {0}")]
    Codec(#[from] CodecError),
    /// Over the limit.
    #[error("the roster lists {0} partners, but the limit is {PARTNERS_MAX}")]
    TooMany(usize),
    /// A malformed name.
    #[error("invalid partner name {0:?}: use at most 32 lower-case letters, digits and inner hyphens")]
    Name(String),
    /// Names repeat or are out of order.
    #[error("partner names must be unique and sorted")]
    Order,
    /// Two entries for one consortium.
    #[error("consortium {0} is listed as a partner twice")]
    Twice(ConsortiumId),
    /// The partner's TLP ceiling is higher than its kind of link allows.
    #[error("the ceiling of partner `{name}` is above {}, the highest for its {link}", .link.max_allowed_tlp())]
    Ceiling { name: String, link: PartnerLinkKind },
    /// The entry names our own consortium.
    #[error("partner `{0}` has the id of this consortium")]
    Ourselves(String),
    /// No entry has this name.
    #[error("the roster in force lists no partner `{0}`")]
    Unknown(String),
    /// The entry is for another of our hubs.
    #[error("the roster names another hub, {hub}, for partner `{name}`")]
    OtherHub {
        name: String,
        /// The hub that the entry names.
        hub: HubId,
    },
    /// Our hub for this partner is unknown, suspended or removed.
    #[error("hub {hub}, which the roster names for partner `{name}`, is not active")]
    HubNotActive {
        name: String,
        /// The hub that the entry names.
        hub: HubId,
    },
    /// Our hub's role contradicts the link.
    #[error(
        "`{domain}` cannot serve the {link} to partner `{name}`: a bridge requires the role `bridge`, and an air gap forbids it"
    )]
    Role {
        name: String,
        link: PartnerLinkKind,
        /// Our hub.
        domain: String,
    },
}
