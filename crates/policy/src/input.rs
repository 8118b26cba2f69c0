//! The inputs of policy decisions: the principals (hubs, carriers and clients) that they concern, and the marking
//! class, which is everything about a unit that policy looks at.
//!
//! The inputs have a canonical encoding and contain no attribute values.

mod situation;
pub(crate) mod words;

use std::collections::BTreeSet;
use std::ops::Not;

use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::limits::{MARKING_LIST_MAX, MARKING_TEXT_BYTES_MAX};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Encode};

pub use cresset_protocol::object::sector::Sector;
pub use situation::{Anchoring, DecisionContext, ExportSurface, Lane, ObjectFacts, OriginHub};

cresset_protocol::states! {
    /// The action that a decision is about, with its name in Cedar.
    #[derive(PartialOrd, Ord, Hash, Encode, Decode)]
    #[cbor(index_only)]
    PolicyAction {
        /// May the content be sent to this hub?
        #[n(0)]
        Release = "release",
        /// May hubs in these jurisdictions relay the encrypted content?
        #[n(1)]
        Relay = "relay",
        /// May our hub accept the content from this hub?
        #[n(2)]
        Admit = "admit",
        /// May this client of our hub read the content?
        #[n(3)]
        Serve = "serve",
        /// May this hub withdraw the object?
        #[n(4)]
        Withdraw = "withdraw",
        /// May this client export the content for automated use? The situation names the [`ExportSurface`].
        #[n(5)]
        Export = "export",
        /// May the content train a model whose output goes to this client?
        #[n(6)]
        Train = "train",
        /// May this client, an auditor, read the log records about the content?
        #[n(7)]
        Read = "read",
    }
}

impl PolicyAction {
    pub const ALL: [Self; 8] =
        [Self::Release, Self::Relay, Self::Admit, Self::Serve, Self::Withdraw, Self::Export, Self::Train, Self::Read];

    /// Whether a permit discloses content, so that obligations apply.
    pub(crate) const fn discloses_content(self) -> bool {
        matches!(self, Self::Release | Self::Serve | Self::Export | Self::Train)
    }
}

/// Everything that a decision depends on, apart from the policies themselves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct DecisionInput {
    #[n(0)]
    pub question: PolicyAction,
    /// The marking class of the content.
    #[n(1)]
    pub marking: MarkingClass,
    /// The hub, carrier or client concerned.
    #[n(2)]
    pub principal: Principal,
    #[n(3)]
    pub situation: DecisionContext,
}

impl DecisionInput {
    /// The input for releasing content to a hub.
    pub fn release(marking: MarkingClass, hub: HubPrincipal, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Release, marking, principal: Principal::Hub(hub), situation }
    }

    /// The input for relaying ciphertext through a class of hubs.
    pub fn relay(marking: MarkingClass, carriers: CarrierScope, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Relay, marking, principal: Principal::Carrier(carriers), situation }
    }

    /// The input for accepting content from a hub. `situation` says whether it was delivered directly, and lists our groups.
    pub fn admit(marking: MarkingClass, from: HubPrincipal, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Admit, marking, principal: Principal::Hub(from), situation }
    }

    /// The input for showing content to a client of our hub.
    pub fn serve(marking: MarkingClass, client: Client, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Serve, marking, principal: Principal::Client(client), situation }
    }

    /// The input for exporting to a client. Content that may not be served may not be exported either. [`ExportSurface::Enrichment`]
    /// reveals values to an external service, so it is always decided as for the public.
    pub fn export(marking: MarkingClass, client: Client, surface: ExportSurface, situation: DecisionContext) -> Self {
        let client = if surface == ExportSurface::Enrichment { Client::new(ClientKind::Anyone) } else { client };
        let situation = DecisionContext { surface: Some(surface), ..situation };
        Self { question: PolicyAction::Export, marking, principal: Principal::Client(client), situation }
    }

    /// The input for training a model, which may repeat the content to `audience`.
    pub fn train(marking: MarkingClass, audience: Client, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Train, marking, principal: Principal::Client(audience), situation }
    }

    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Digest of the canonical bytes under the DECISION domain.
    pub fn digest(&self) -> [u8; 32] {
        domain::DECISION.digest(&[&self.to_bytes()])
    }

    /// Whether the principal's type suits the action, an export has a destination, and enrichment is decided for the public.
    pub(crate) fn is_well_formed(&self) -> bool {
        match (self.question, &self.principal) {
            (PolicyAction::Release | PolicyAction::Admit | PolicyAction::Withdraw, Principal::Hub(_))
            | (PolicyAction::Relay, Principal::Carrier(_))
            | (PolicyAction::Serve | PolicyAction::Train | PolicyAction::Read, Principal::Client(_)) => true,
            (PolicyAction::Export, Principal::Client(client)) => match self.situation.surface {
                Some(ExportSurface::Enrichment) => client.kind == ClientKind::Anyone,
                surface => surface.is_some(),
            },
            _ => false,
        }
    }
}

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

/// A marking and the detectors' findings, as rules see them. Equal classes have equal encodings and get equal decisions.
///
/// The text of classification marks is reduced to their presence, so that no record copies it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct MarkingClass {
    /// Who may see the content.
    #[n(0)]
    pub tlp: Tlp,
    /// What readers may do with the content.
    #[n(1)]
    pub pap: Pap,
    /// If set, the only countries that may receive the content.
    #[n(2)]
    pub releasable_to: Option<BTreeSet<Country>>,
    /// Countries that must not receive the content.
    #[cbor(n(3), skip_if = "BTreeSet::is_empty")]
    pub not_releasable_to: BTreeSet<Country>,
    /// Hubs that must not receive the content.
    #[cbor(n(4), skip_if = "BTreeSet::is_empty")]
    pub not_releasable_to_hubs: BTreeSet<HubId>,
    /// Sharing groups that it is limited to.
    #[n(5)]
    pub groups: Option<BTreeSet<GroupId>>,
    /// Purposes of processing.
    #[cbor(n(6), skip_if = "BTreeSet::is_empty")]
    pub purposes: BTreeSet<String>,
    /// Lawful bases of processing.
    #[cbor(n(7), skip_if = "BTreeSet::is_empty")]
    pub lawful_bases: BTreeSet<String>,
    /// It carries a classification mark.
    #[cbor(n(8), skip_if = "Not::not")]
    pub classified: bool,
    /// Exercise data.
    #[cbor(n(9), skip_if = "Not::not")]
    pub exercise: bool,
    /// Embargo.
    #[n(10)]
    pub not_before: Option<UnixSeconds>,
    /// Retention limit.
    #[n(11)]
    pub destroy_by: Option<UnixSeconds>,
    /// Feed licence terms.
    #[cbor(n(12), skip_if = "BTreeSet::is_empty")]
    pub licences: BTreeSet<String>,
    /// Attribution must be removed before release.
    #[cbor(n(13), skip_if = "Not::not")]
    pub strip_attribution: bool,
    /// Whether the unit's identifier belongs to an attacker, a victim or someone else.
    #[cbor(n(14), skip_if = "is_attacker")]
    pub identifier_role: IdentifierRole,
    /// The TLP is a default, because the content had no label.
    #[cbor(n(15), skip_if = "Not::not")]
    pub tlp_is_default: bool,
    /// Why the unit is held for review, if it is.
    #[n(16)]
    pub held: Option<HeldReason>,
    /// If set, the only hubs that may receive the content.
    #[n(17)]
    pub releasable_to_hubs: Option<BTreeSet<HubId>>,
    /// What detectors found in its values.
    #[cbor(n(18), skip_if = "DetectorFindings::is_empty")]
    pub findings: DetectorFindings,
}

impl From<&Marking> for MarkingClass {
    /// Copies what rules may see of a marking. The detectors' findings start empty.
    fn from(marking: &Marking) -> Self {
        Self {
            tlp: marking.tlp,
            pap: marking.pap,
            releasable_to: marking.releasable_to.clone(),
            not_releasable_to: marking.not_releasable_to.clone(),
            not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
            groups: marking.groups.clone(),
            purposes: marking.purposes.clone(),
            lawful_bases: marking.lawful_bases.clone(),
            // Only the presence of a mark is kept, so that no log record copies its text.
            classified: !marking.classifications.is_empty(),
            exercise: marking.exercise,
            not_before: marking.not_before,
            destroy_by: marking.destroy_by,
            licences: marking.licences.clone(),
            strip_attribution: marking.strip_attribution,
            identifier_role: marking.identifier_role.unwrap_or_default(),
            tlp_is_default: marking.tlp_is_default,
            held: marking.held,
            releasable_to_hubs: marking.releasable_to_hubs.clone(),
            findings: DetectorFindings::default(),
        }
    }
}

impl MarkingClass {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Whether the lists and strings respect the size limits of a `Marking`.
    pub(crate) fn is_within_limits(&self) -> bool {
        let texts = [&self.purposes, &self.lawful_bases, &self.licences];
        let lists = [
            self.releasable_to.as_ref().map_or(0, BTreeSet::len),
            self.not_releasable_to.len(),
            self.releasable_to_hubs.as_ref().map_or(0, BTreeSet::len),
            self.not_releasable_to_hubs.len(),
            self.groups.as_ref().map_or(0, BTreeSet::len),
        ];
        lists.into_iter().chain(texts.map(BTreeSet::len)).all(|len| len <= MARKING_LIST_MAX)
            && texts.into_iter().flatten().all(|text| text.len() <= MARKING_TEXT_BYTES_MAX)
    }
}

fn is_attacker(role: &IdentifierRole) -> bool {
    *role == IdentifierRole::Attacker
}

/// What detectors found in the values of a unit: classes, never values.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct DetectorFindings {
    #[cbor(n(0), skip_if = "BTreeSet::is_empty")]
    pub personal_data: BTreeSet<PersonalData>,
    #[cbor(n(1), skip_if = "BTreeSet::is_empty")]
    pub victim_countries: BTreeSet<Country>,
    #[cbor(n(2), skip_if = "BTreeSet::is_empty")]
    pub victim_sectors: BTreeSet<Sector>,
    /// The generalisations available for the unit's identifier, such as network or country. Empty for an attacker's identifier.
    #[cbor(n(3), skip_if = "BTreeSet::is_empty")]
    pub coarser: BTreeSet<CoarserForm>,
}

impl DetectorFindings {
    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A class of personal data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum PersonalData {
    /// An e-mail address.
    #[n(0)]
    EmailAddress,
    #[n(1)]
    IpAddress,
    /// A telephone number.
    #[n(2)]
    Telephone,
    /// A person's name.
    #[n(3)]
    Name,
    /// An account or user name.
    #[n(4)]
    Account,
    /// A bank account or payment card.
    #[n(5)]
    Payment,
    /// The number of an identity document.
    #[n(6)]
    IdentityDocument,
}
