//! What can go wrong, with the exit code that it has in every Cresset program.

use std::path::PathBuf;

use cresset_crypto::group::GroupError;
use cresset_crypto::{HpkeError, RandomnessError};
use cresset_policy::{EngineError, SourceError};
use cresset_protocol::codec::CodecError;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use cresset_protocol::log::bundle::BundleError;
use cresset_protocol::membership::approval::ApprovalError;
use cresset_protocol::membership::associate::AssociateError;
use cresset_protocol::membership::chain::ChainError;
use cresset_protocol::membership::contacts::ContactError;
use cresset_protocol::membership::enrolment::EnrolmentError;
use cresset_protocol::membership::group::GroupFault;
use cresset_protocol::membership::officer_offer::OfferError;
use cresset_protocol::membership::proven_leaf::LeafFault;
use cresset_protocol::membership::renewal::RenewalError;
use cresset_protocol::membership::rescue::RescueError;
use cresset_protocol::membership::rules::RosterFault;
use cresset_protocol::membership::snapshot::FindHubError;
use cresset_protocol::membership::spoken::SpokenError;
use cresset_protocol::membership::succession::SuccessionError;
use cresset_protocol::membership::suspension::SuspensionError;
use cresset_protocol::membership::verify::RosterError;
use cresset_token::KeyStoreError;
use thiserror::Error;

use crate::ceremony::CeremonyError;
use crate::certificate::CertificateError;

const FAILURE: u8 = 1;
const USAGE: u8 = 2;
const NOT_FOUND: u8 = 5;
pub(crate) const TOKEN: u8 = 7;
pub(crate) const INTEGRITY: u8 = 9;

/// A command failed.
#[derive(Debug, Error)]
pub(crate) enum PkiError {
    #[error("cannot read `{path}`")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("cannot write `{path}`")]
    Write { path: PathBuf, source: std::io::Error },
    #[error("`{path}` exists already")]
    Exists { path: PathBuf },
    #[error("`{path}` has {len} bytes where at most {max} are allowed")]
    TooLarge { path: PathBuf, len: u64, max: usize },
    #[error("configuration `{path}`")]
    Config { path: PathBuf, source: Box<toml::de::Error> },
    #[error("configuration `{path}` names no officer role")]
    NoRole { path: PathBuf },
    #[error("`{path}` holds no document that this program knows")]
    UnknownDocument { path: PathBuf },
    #[error("`{value}` is not a valid {what}")]
    BadValue { what: &'static str, value: String },
    #[error("{0} is needed once sharing groups exist")]
    Needs(&'static str),
    #[error("not confirmed; pass --yes after reading the changes")]
    NotConfirmed,
    #[error("nothing would change")]
    NoChange,
    #[error("no sharing group `{0}`")]
    UnknownGroup(String),
    #[error("no associate `{0}`")]
    UnknownAssociate(String),
    #[error("only `{role}`, who suspended the hub, can lift that\nhint: a quorum can give that role other keys")]
    OthersSuspension { role: String },
    #[error("`{role}` is no officer of this roster, or holds other keys")]
    NotAnOfficer { role: String },
    #[error("`{0}` has a seat already")]
    Seated(String),
    #[error("`{0}` has no seat")]
    NoSeat(String),
    #[error("there is a sharing group `{0}` already")]
    GroupExists(String),
    #[error("--group-uuid names `{0}`, which this version does not create; a sharing group keeps its UUID for life")]
    GroupNotNew(String),
    #[error("another sharing group has or had the UUID {0}; use a new sharing group in MISP")]
    GroupUuidTaken(String),
    #[error("the chain has no version {0}")]
    NoVersion(RosterVersion),
    #[error("this key holder knows version {known} already, which the chain up to version {offered} does not have")]
    OldChain { known: RosterVersion, offered: RosterVersion },
    #[error(
        "the histories differ: this key holder knows version {version} with digest {known} (noted in {}), the chain has {offered}",
        note.display()
    )]
    OtherHistory { version: RosterVersion, known: RosterDigest, offered: RosterDigest, note: PathBuf },
    #[error("roster version {0} expired more than 14 days ago")]
    RosterExpired(RosterVersion),
    #[error("this officer has already signed version {version} with digest {signed}")]
    SecondDigest { version: RosterVersion, signed: RosterDigest },
    #[error("this officer has signed version {version} with digest {signed}, which is not the rescue")]
    SignedBeforeRescue { version: RosterVersion, signed: RosterDigest },
    #[error("hub {0} is not active in the newest roster with this TLS key")]
    NotListed(String),
    #[error("the register has no certificate of hub {0}; revoke each by its file")]
    NothingIssued(String),
    #[error("the register has no certificate with serial number {0}")]
    NotRegistered(String),
    #[error("a certificate of hub {0} for this key is revoked")]
    Revoked(String),
    #[error("too many requests; try again later")]
    Busy,
    #[error("the issuing desk cannot answer at `{address}`")]
    Serve { address: std::net::SocketAddr, source: std::io::Error },
    #[error("the key in the store is not the key of `{0}`")]
    WrongAuthority(&'static str),
    #[error("the chain belongs to consortium {found}, not {expected}")]
    OtherConsortium { expected: String, found: String },
    #[error("certificate could not be made: {0}")]
    Issue(rcgen::Error),
    #[error(transparent)]
    Token(#[from] KeyStoreError),
    #[error(transparent)]
    FindHub(#[from] FindHubError),
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    #[error(transparent)]
    Hpke(#[from] HpkeError),
    #[error(transparent)]
    Group(#[from] GroupError),
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Roster(#[from] RosterError),
    #[error(transparent)]
    Fault(#[from] RosterFault),
    #[error(transparent)]
    Chain(#[from] ChainError),
    #[error(transparent)]
    Enrolment(#[from] EnrolmentError),
    #[error(transparent)]
    Approval(#[from] ApprovalError),
    #[error(transparent)]
    Associate(#[from] AssociateError),
    #[error(transparent)]
    Contacts(#[from] ContactError),
    #[error("the bundle has no backup of {hub} that this key opens, and {closed} that it does not")]
    NoBackups { hub: String, closed: usize },
    #[error("`{path}` is not the file that the bundle's manifest digests")]
    Altered { path: String },
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Offer(#[from] OfferError),
    #[error(transparent)]
    Rescue(#[from] RescueError),
    #[error(transparent)]
    Departure(#[from] LeafFault),
    #[error(transparent)]
    Succession(#[from] SuccessionError),
    #[error(transparent)]
    Renewal(#[from] RenewalError),
    #[error(transparent)]
    Suspension(#[from] SuspensionError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Policies(#[from] EngineError),
    #[error("consortium id")]
    ConsortiumId(#[from] SpokenError),
    #[error(transparent)]
    Ceremony(#[from] CeremonyError),
    #[error("the keys of `{role}` have signed a roster already")]
    InOffice { role: String },
}

impl PkiError {
    /// 1 failure, 2 usage, 5 not found, 7 token, 9 integrity.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Read { source, .. } | Self::Source(SourceError::Read { source, .. })
                if source.kind() == std::io::ErrorKind::NotFound =>
            {
                NOT_FOUND
            }
            Self::FindHub(_)
            | Self::UnknownGroup(_)
            | Self::UnknownAssociate(_)
            | Self::NoBackups { .. }
            | Self::NoSeat(_)
            | Self::NoVersion(_)
            | Self::NothingIssued(_)
            | Self::NotRegistered(_) => NOT_FOUND,
            Self::ConsortiumId(_)
            | Self::Seated(_)
            | Self::GroupExists(_)
            | Self::GroupNotNew(_)
            | Self::GroupUuidTaken(_)
            | Self::Config { .. }
            | Self::NoRole { .. }
            | Self::BadValue { .. }
            | Self::Needs(_)
            | Self::Source(_)
            | Self::Policies(_)
            | Self::NotConfirmed => USAGE,
            Self::NoChange => USAGE,
            Self::Token(_) | Self::InOffice { .. } => TOKEN,
            Self::Ceremony(CeremonyError::Plan(_) | CeremonyError::Term { .. } | CeremonyError::OtherOfficers) => USAGE,
            Self::Ceremony(CeremonyError::Missing { .. }) => NOT_FOUND,
            Self::Read { .. } | Self::Write { .. } | Self::Exists { .. } | Self::Issue(_) | Self::Randomness(_) => {
                FAILURE
            }
            Self::Busy | Self::Serve { .. } => FAILURE,
            _ => INTEGRITY,
        }
    }

    /// What the reader can do about it.
    pub(crate) fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Token(KeyStoreError::PinRefused) => {
                Some("check the PIN; it is not tried again, so that the token does not lock")
            }
            Self::Token(KeyStoreError::NotFound { .. }) => {
                Some("the key store has no such key; is this the right token?")
            }
            Self::SecondDigest { .. } => {
                Some("two rosters of one version would split the consortium; make the next version instead")
            }
            Self::SignedBeforeRescue { .. } => {
                Some("a rescue has no other number: see `If something goes wrong` in the guide lose-the-quorum.md")
            }
            Self::OtherHistory { .. } => Some(
                "compare both digests with hubs and officers over a second channel; only if the chain is right, move the note away",
            ),
            Self::Roster(RosterError::RescueNeeded) => {
                Some("hubs, root key and new officers agree to the resolution: see the guide lose-the-quorum.md")
            }
            Self::NotListed(_) => {
                Some("first put the hub into the roster: `cresset-pki roster next`, `sign`, `assemble`")
            }
            Self::OtherConsortium { .. } => Some("compare the consortium id over a second channel before you go on"),
            Self::Roster(RosterError::Fault(RosterFault::Quorum { .. })) => {
                Some("set another quorum with `--quorum`: more than half of the officers")
            }
            Self::Roster(RosterError::UnresolvedTwin(_)) => {
                Some("`cresset-pki roster next` makes the version that resolves the twins; sign and assemble it first")
            }
            Self::NoBackups { .. } => Some(
                "ask another keeper of the hub's backups for a bundle; they hold something for you from your listing on",
            ),
            Self::Seated(_) => Some("`--replace-officer` gives it other keys"),
            Self::Group(GroupError::Fault(GroupFault::RefusedMember(_))) => {
                Some("leave it out with `--group NAME=HUBS`, or let such hubs in with `--accept-software-keys NAME`")
            }
            Self::OldChain { .. } => Some("get the newest chain from any hub or officer"),
            Self::RosterExpired(_) => Some("renew it first: `cresset-pki roster next --renew`, `sign`, `assemble`"),
            Self::Exists { .. } => Some("choose a new path; nothing is overwritten"),
            Self::InOffice { .. } => Some("an officer of another consortium needs a token and a directory of its own"),
            Self::Ceremony(error) => error.hint(),
            Self::Enrolment(EnrolmentError::Expired) | Self::Renewal(RenewalError::Overtaken) => {
                Some("ask the hub for a new request")
            }
            Self::NotRegistered(_) => {
                Some("name the certificate's file instead of its number, so that the desk gives its key no other one")
            }
            _ => None,
        }
    }
}
