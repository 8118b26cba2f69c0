//! Errors, with their hints and the exit codes shared by all Cresset programs.

use std::path::PathBuf;

use cresset_crypto::group::GroupError;
use cresset_crypto::{HpkeError, RandomnessError};
use cresset_federation::PartnersError;
use cresset_policy::{EngineError, SourceError};
use cresset_protocol::codec::CodecError;
use cresset_protocol::ids::{RosterDigest, RosterVersion};
use cresset_protocol::log::bundle::BundleError;
use cresset_protocol::membership::approval::ApprovalError;
use cresset_protocol::membership::associate::AssociateError;
use cresset_protocol::membership::chain::ChainError;
use cresset_protocol::membership::contacts::ContactError;
use cresset_protocol::membership::enrolment::EnrolmentError;
use cresset_protocol::membership::group::GroupDocumentError;
use cresset_protocol::membership::invitation::InvitationError;
use cresset_protocol::membership::officer_offer::OfferError;
use cresset_protocol::membership::proven_leaf::ProvenLeafError;
use cresset_protocol::membership::recovery::RecoveryRequestError;
use cresset_protocol::membership::renewal::{RenewalError, SuccessionError};
use cresset_protocol::membership::rescue::RescueError;
use cresset_protocol::membership::rules::RosterBodyError;
use cresset_protocol::membership::snapshot::FindHubError;
use cresset_protocol::membership::spoken::SpokenIdError;
use cresset_protocol::membership::suspension::SuspensionError;
use cresset_protocol::membership::verify::RosterError;
use cresset_token::KeyStoreError;
use thiserror::Error;

use crate::certificate::CertificateError;

const FAILURE: u8 = 1;
const USAGE: u8 = 2;
const NOT_FOUND: u8 = 5;
pub(crate) const TOKEN: u8 = 7;
pub(crate) const INTEGRITY: u8 = 9;

pub(crate) type Result<T, E = PkiError> = std::result::Result<T, E>;

#[derive(Debug, Error)]
pub(crate) enum PkiError {
    #[error("cannot read `{path}`")]
    Read { path: PathBuf, source: std::io::Error },
    #[error("`{path}` is {found}; this command needs {expected}")]
    WrongKind { path: PathBuf, found: &'static str, expected: &'static str },
    #[error("more than {max} {what}; remove those that are no longer needed")]
    TooMany { what: &'static str, max: usize },
    #[error("this is not a working directory of cresset-pki")]
    NoWorkdir,
    #[error("this working directory has no roster yet")]
    NoSavedRoster,
    #[error("cresset-pki.toml belongs to another user, or others can access it")]
    ForeignWorkdir,
    #[error("this working directory is already set up for {0}")]
    OtherWorkdir(String),
    #[error("the consortium id must not come from the exchange folder")]
    IdFromExchange,
    #[error("cannot use the roster `{path}`")]
    UnusableRoster { path: PathBuf, source: Box<PkiError> },
    #[error("cannot use {path}, so nothing was changed")]
    UnusableFile { path: String, source: Box<PkiError> },
    #[error(transparent)]
    Packet(#[from] PacketError),
    #[error("a quorum has signed two different rosters of one version: {first} and {second}")]
    SignedTwins { first: RosterDigest, second: RosterDigest },
    #[error("the two PINs differ; the token was not changed")]
    PinsDiffer,
    #[error("`{0}` and `{1}` would have the same PIN; no token was changed")]
    SharedPin(String, String),
    #[error("a token with the label `{0}` already exists")]
    LabelTaken(String),
    #[error("cannot write `{path}`")]
    Write { path: PathBuf, source: std::io::Error },
    #[error("`{path}` already exists")]
    Exists { path: PathBuf },
    #[error("`{path}` is too large: at least {len} bytes, and at most {max} are allowed")]
    TooLarge { path: PathBuf, len: u64, max: usize },
    #[error("invalid configuration `{path}`")]
    Config { path: PathBuf, source: Box<toml::de::Error> },
    #[error("configuration `{path}` has no `role`; this command needs an officer's configuration")]
    NoRole { path: PathBuf },
    #[error("`{path}` is not a file of any kind that cresset-pki knows")]
    UnknownDocument { path: PathBuf },
    #[error("`{value}` is not a valid {what}")]
    BadValue { what: &'static str, value: String },
    /// The issuing service tells the caller this reason.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Invitation(#[from] InvitationError),
    #[error("`{0}` is neither a file nor a domain with an open invitation")]
    NoInvitation(String),
    #[error("an invited hub is admitted by its code, not by approvals")]
    NeedsCode,
    #[error("the code is mistyped, so nothing was signed: {0}")]
    MistypedCode(String),
    #[error("the code belongs to no request that waits for you; nothing was signed")]
    OtherCode,
    #[error("{0} is needed")]
    Needs(&'static str),
    #[error("not confirmed; nothing was signed")]
    NotConfirmed,
    #[error("nothing would change")]
    NoChange,
    #[error("no sharing group `{0}`")]
    UnknownGroup(String),
    #[error("no associate `{0}`")]
    UnknownAssociate(String),
    #[error("the new partner `{name}` needs `{option} {name}=...`")]
    PartnerTerm { name: String, option: &'static str },
    #[error(transparent)]
    Partners(#[from] PartnersError),
    #[error("only `{role}`, who suspended the hub, can lift the suspension")]
    OthersSuspension { role: String },
    #[error("`{role}` is not an officer in this roster, or the roster lists other keys for this role")]
    NotAnOfficer { role: String },
    #[error("`{0}` is already an officer")]
    Seated(String),
    #[error("`{0}` is not an officer")]
    NoSeat(String),
    #[error("sharing group `{0}` already exists")]
    GroupExists(String),
    #[error(
        "--group-uuid names `{0}`, which this version does not create; the UUID of an existing sharing group cannot change"
    )]
    GroupNotNew(String),
    #[error("another sharing group has or had the UUID {0}; use a new sharing group in MISP")]
    GroupUuidTaken(String),
    #[error("the chain has no version {0}")]
    NoVersion(RosterVersion),
    #[error("this roster is out of date: it ends at version {offered}, and you have already used version {known}")]
    OldChain { known: RosterVersion, offered: RosterVersion },
    #[error(
        "the histories differ: you know version {version} with digest {known} (stored in {}), but this roster has {offered}",
        note.display()
    )]
    OtherHistory { version: RosterVersion, known: RosterDigest, offered: RosterDigest, note: PathBuf },
    #[error("roster version {0} expired more than 14 days ago")]
    RosterExpired(RosterVersion),
    #[error("this officer has already signed version {version} with digest {signed}")]
    SecondDigest { version: RosterVersion, signed: RosterDigest },
    #[error("this officer has signed version {version} with digest {signed}, so cannot sign a different rescue roster")]
    SignedBeforeRescue { version: RosterVersion, signed: RosterDigest },
    #[error("you have already signed a proposal for version {version} ({signed}), so you cannot make another")]
    SecondDraft { version: RosterVersion, signed: RosterDigest },
    #[error("hub {0} is not active in the newest roster with this TLS key")]
    NotListed(String),
    #[error("the register has no certificate of hub {0}; name each certificate file instead")]
    NothingIssued(String),
    #[error("the register has no certificate with serial number {0}")]
    NotRegistered(String),
    #[error("a certificate of hub {0} for this key is revoked")]
    Revoked(String),
    #[error("too many requests; try again later")]
    Busy,
    #[error("cannot listen on `{address}`")]
    Serve { address: std::net::SocketAddr, source: std::io::Error },
    #[error("the token or the certificate file does not match the {0}")]
    WrongAuthority(&'static str),
    #[error(
        "this key store lacks the root's ML-DSA key; if the token has no ML-DSA, restore the root's directory `software_keys`"
    )]
    RootMlDsaKeyMissing,
    #[error("the new root's key is or was the consortium's root key; use an empty token in a new directory")]
    RootKeyReused,
    #[error("the root certificate has expired; replace the root as docs/guides/replace-the-root.md describes")]
    RootExpired,
    #[error(
        "the offer of a new root certifies a different issuing CA than your issuing.pem; both root holders need the issuing CA's current files"
    )]
    RootOfferMismatch,
    #[error("the offer has expired; the new root's holder repeats `cresset-pki init PACKET --role root`")]
    RootOfferExpired,
    #[error("the chain belongs to consortium {found}, not {expected}")]
    OtherConsortium { expected: String, found: String },
    #[error("cannot create the certificate: {0}")]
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
    Fault(#[from] RosterBodyError),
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
    #[error("this key decrypts none of the {closed} backups of {hub} in the bundle")]
    NoBackups { hub: String, closed: usize },
    #[error("`{path}` does not match its digest in the bundle's manifest")]
    Altered { path: String },
    #[error("cannot read the bundle `{path}`")]
    UnreadableBundle { path: PathBuf, source: Box<dyn std::error::Error + Send + Sync> },
    #[error(transparent)]
    Bundle(#[from] BundleError),
    #[error(transparent)]
    Offer(#[from] OfferError),
    #[error(transparent)]
    Rescue(#[from] RescueError),
    #[error(transparent)]
    Departure(#[from] ProvenLeafError),
    #[error("the hub ended its log at {ended}, but this machine's clock shows {now}")]
    LogEndsInFuture { ended: String, now: String },
    #[error(transparent)]
    Succession(#[from] SuccessionError),
    #[error(transparent)]
    Renewal(#[from] RenewalError),
    #[error(transparent)]
    Recovery(#[from] RecoveryRequestError),
    #[error("a version that recovers {0} cannot also apply another request of that hub")]
    RivalRequests(String),
    #[error("the takeover of {0} needs its recovery digest; nothing was signed")]
    TakeoverNotConfirmed(String),
    #[error("no takeover in this proposal has the recovery digest `{0}`; nothing was signed")]
    OtherRecoveryDigest(String),
    #[error("the roster does not list the keys of this recovery request for {0}")]
    RecoveryNotListed(String),
    #[error(transparent)]
    Suspension(#[from] SuspensionError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Policies(#[from] EngineError),
    #[error("invalid consortium id")]
    ConsortiumId(#[from] SpokenIdError),
    #[error(transparent)]
    Ceremony(#[from] CeremonyError),
    #[error("the keys of `{role}` have signed a roster already")]
    InOffice { role: String },
}

impl PkiError {
    pub(crate) fn bad_value(what: &'static str, value: impl ToString) -> Self {
        Self::BadValue { what, value: value.to_string() }
    }

    /// Returns the exit code that tells a script what kind of error this is: 1 failure, 2 usage, 5 not found, 7
    /// token, 9 integrity. All Cresset programs share these numbers. The order of the arms matters, because special
    /// cases, such as a missing file, come before the general case of the same variant.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            // A file, or something that the user named, does not exist.
            Self::Read { source, .. } | Self::Source(SourceError::Read { source, .. })
                if source.kind() == std::io::ErrorKind::NotFound =>
            {
                NOT_FOUND
            }
            Self::FindHub(_)
            | Self::UnknownGroup(_)
            | Self::UnknownAssociate(_)
            | Self::Partners(PartnersError::Unknown(_))
            | Self::NoBackups { .. }
            | Self::NoSeat(_)
            | Self::NoInvitation(_)
            | Self::NoSavedRoster
            | Self::NoVersion(_)
            | Self::NothingIssued(_)
            | Self::NotRegistered(_)
            | Self::Packet(PacketError::NoRoster | PacketError::NoPlan | PacketError::NoRequest { .. })
            | Self::Ceremony(CeremonyError::Missing { .. }) => NOT_FOUND,

            // The command line, or a file that the user wrote, is wrong.
            Self::ConsortiumId(_)
            | Self::SharedPin(..)
            | Self::NeedsCode
            | Self::MistypedCode(_)
            | Self::Seated(_)
            | Self::GroupExists(_)
            | Self::GroupNotNew(_)
            | Self::GroupUuidTaken(_)
            | Self::Config { .. }
            | Self::NoRole { .. }
            | Self::BadValue { .. }
            | Self::Needs(_)
            | Self::PartnerTerm { .. }
            | Self::Partners(_)
            | Self::Source(_)
            | Self::Policies(_)
            | Self::NotConfirmed
            | Self::IdFromExchange
            | Self::NoChange
            | Self::RivalRequests(_)
            | Self::TakeoverNotConfirmed(_)
            | Self::OtherRecoveryDigest(_)
            | Self::NoWorkdir
            | Self::ForeignWorkdir
            | Self::OtherWorkdir(_)
            | Self::Packet(PacketError::NoConsortium)
            | Self::Ceremony(CeremonyError::Plan(_) | CeremonyError::Term { .. } | CeremonyError::OtherOfficers) => {
                USAGE
            }

            // The device that holds the keys (token) failed, or cannot be used for this.
            Self::Token(_) | Self::InOffice { .. } | Self::PinsDiffer | Self::LabelTaken(_) => TOKEN,

            // The environment failed or is in the way: the disk, the network or a limit.
            Self::Read { .. }
            | Self::Write { .. }
            | Self::Exists { .. }
            | Self::Issue(_)
            | Self::Randomness(_)
            | Self::Busy
            | Self::Serve { .. }
            | Self::TooMany { .. } => FAILURE,

            // These only add a path to another error.
            Self::UnusableRoster { source, .. } | Self::UnusableFile { source, .. } => source.exit_code(),

            // What remains is an input that failed verification.
            _ => INTEGRITY,
        }
    }

    /// Advice on what to do next, which is printed below the error message.
    pub(crate) fn hint(&self) -> Option<&'static str> {
        let hint = match self {
            // Nested errors bring their own advice.
            Self::Ceremony(error) => return error.hint(),
            Self::Packet(error) => error.hint(),
            Self::UnusableFile { source, .. } => return source.hint(),

            // Reaching the token.
            Self::Token(KeyStoreError::PinRefused) => {
                "run the command again with the right PIN; this counted as one failed login"
            }
            Self::Token(KeyStoreError::NotFound { .. }) => "the key store has no such key; is this the right token?",
            Self::Token(KeyStoreError::Module { .. } | KeyStoreError::NoToken { .. }) => {
                "`cresset-pki token doctor --module FILE --no-login` lists the module's tokens"
            }
            Self::SharedPin(..) => {
                "omit the PIN files and let each holder type, or name a file such as `pin` that each holder's directory has"
            }

            // Invitations.
            Self::NoInvitation(_) => "`cresset-pki status` lists what is open",
            Self::NeedsCode => "run `cresset-pki continue`, and call the hub's operator",
            Self::MistypedCode(_) => "correct --code, or omit it to be asked",
            Self::OtherCode => {
                "if `cresset-pki status` shows that the hub still waits, somebody else may have used the invitation: run \
                 `cresset-pki reject DOMAIN`, and invite again"
            }

            // The working directory and its files.
            Self::NoWorkdir => "change to your working directory, or create one with `cresset-pki init`",
            Self::NoSavedRoster => {
                "get the packet of an officer or of the issuing CA, and run `cresset-pki continue PACKET` first"
            }

            // The consortium id is what exchanged files are verified against, so it must arrive by another way.
            Self::IdFromExchange => "ask an officer to read it to you: `cresset-pki ceremony id` shows the digits",
            Self::ForeignWorkdir => "if you created this directory yourself: chmod 600 cresset-pki.toml",
            Self::OtherWorkdir(_) => "each role in each consortium needs its own directory",
            Self::UnusableRoster { .. } => {
                "get the file again from an officer; until then, `--roster FILE` names another one"
            }

            // Twins are two different member lists (rosters) with the same version number.
            Self::SignedTwins { .. } => "keep all files and tell the other officers: somebody signed twice",
            Self::WrongKind { .. } => "`cresset-pki inspect FILE` shows what a file contains",

            Self::NotConfirmed => "answer `yes` at a terminal; in a script, pass --yes",
            Self::TakeoverNotConfirmed(_) => {
                "call the hub's operator, and pass the digest that they read to you as --recovery-digest"
            }
            Self::OtherRecoveryDigest(_) => {
                "check all 64 digits; if they are what the hub's operator read out, warn the other officers"
            }
            Self::OthersSuspension { .. } => "a quorum can replace that officer's keys",
            Self::Approval(ApprovalError::Quorum { .. }) => {
                "in a working directory, `cresset-pki status` shows whose approval is missing"
            }

            // The officer was stopped from signing a twin. A rescue is the emergency procedure for a lost quorum.
            Self::SecondDigest { .. } => {
                "two rosters of one version would split the consortium; make the next version instead"
            }
            Self::SecondDraft { .. } => {
                "let the others complete that version, run `cresset-pki continue PACKET` with the last signer's packet, then repeat this command"
            }
            Self::RecoveryNotListed(_) => {
                "a quorum of officers must sign it first; if they have, run `cresset-pki continue PACKET` with the last signer's packet"
            }
            Self::SignedBeforeRescue { .. } => {
                "a rescue cannot use another version number; see docs/guides/lose-a-token.md"
            }

            // The roster contradicts one that this user saw earlier, so either could be forged.
            Self::OtherHistory { .. } => {
                "compare both digests with hubs and officers over a second channel; only if this roster is right, move the named file away"
            }
            Self::Roster(RosterError::RescueNeeded) => {
                "the resolving version needs approval by the hubs, the root key and the new officers: see docs/guides/lose-a-token.md"
            }
            Self::NotListed(_) => "first put the hub into the roster: `cresset-pki roster next`, `sign`, `assemble`",
            Self::OtherConsortium { .. } => "compare the consortium id over a second channel before you go on",
            Self::Roster(RosterError::Fault(RosterBodyError::Quorum { .. })) => {
                "set another quorum with `--quorum`: more than half of the officers"
            }
            Self::Roster(RosterError::UnresolvedTwin(_)) => {
                "`cresset-pki roster next` proposes the version that resolves the conflicting rosters; sign and assemble it first"
            }

            Self::NoBackups { .. } => {
                "ask for a bundle from another hub that keeps this hub's backups; you can open those made since you joined"
            }

            // A ceiling is the strictest confidentiality label that may be sent to a partner consortium.
            Self::Partners(PartnersError::Ceiling { .. }) => "set a lower ceiling with `--ceiling`",
            Self::LogEndsInFuture { .. } => "correct this machine's clock; if it is right, wait until that time",
            Self::Seated(_) => "use `--replace-officer` to change an officer's keys",
            Self::Group(GroupError::Fault(GroupDocumentError::RefusedMember(_))) => {
                "omit the hub from `--group NAME=HUBS`, or allow such hubs with `--accept-software-keys NAME`"
            }

            // The user's roster is out of date. A packet is the file in which officers pass rosters around.
            Self::OldChain { .. } => "get the newest roster from any hub or officer",
            Self::RosterExpired(_) => {
                "get the newest packet from an officer; if there is none, their `cresset-pki continue` renews the roster"
            }

            // The path or the keys are already in use.
            Self::Exists { .. } => "choose a new path; nothing is overwritten",
            Self::InOffice { .. } => "use a separate token and directory for each consortium",

            // A hub's request to join or to renew its keys is no longer current.
            Self::Enrolment(EnrolmentError::Expired)
            | Self::Renewal(RenewalError::Overtaken)
            | Self::Recovery(RecoveryRequestError::Keys(RenewalError::Age)) => "ask the hub for a new request",
            Self::NotRegistered(_) => {
                "pass the certificate file instead of its serial number, so that the issuing service stops certifying its key"
            }
            _ => return None,
        };

        Some(hint)
    }
}

impl From<x509_cert::der::Error> for PkiError {
    fn from(error: x509_cert::der::Error) -> Self {
        Self::Certificate(error.into())
    }
}

#[derive(Debug, Error)]
pub(crate) enum CeremonyError {
    #[error("invalid plan.toml")]
    Plan(#[source] Box<toml::de::Error>),
    #[error("invalid {what} in the plan: `{value}`")]
    Term { what: &'static str, value: String },
    #[error("the officers given are not those of the plan")]
    OtherOfficers,
    #[error("{what} missing from: {}", who.join(", "))]
    Missing { what: &'static str, who: Vec<String> },
    #[error("the file for `{expected}` holds a step of `{found}`")]
    Role { expected: String, found: String },
    #[error("the step of `{0}` is based on a different plan or different earlier steps")]
    OtherBefore(String),
    #[error("the step of `{0}` is of the wrong kind for this round")]
    Act(String),
    #[error("the signature on the step of `{0}` does not verify")]
    Signature(String),
    #[error("the folder has a step of `{0}` that was not made with your keys")]
    NotYours(String),
    #[error("a step contains invalid text")]
    Text,
    #[error("the certificate of the issuing CA is not for the key that the issuing CA made")]
    OtherIssuingKey,
    #[error("version 0 of the roster does not match the plan and the keys")]
    NotAsPlanned,
    #[error(transparent)]
    Codec(#[from] CodecError),
    #[error(transparent)]
    Fault(#[from] RosterBodyError),
    #[error(transparent)]
    Roster(#[from] RosterError),
    #[error(transparent)]
    Certificate(#[from] CertificateError),
}

impl CeremonyError {
    pub(crate) fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Plan(_) | Self::Term { .. } | Self::OtherOfficers => Some(
                "name, officers (roles such as `officer-1`), quorum and days: agree on them again before any key is made",
            ),
            Self::Missing { .. } => Some("`cresset-pki ceremony status DIRECTORY` says whose turn it is"),
            Self::OtherBefore(_) => {
                Some("somebody used different files: compare them, delete the step and have it repeated")
            }
            Self::NotYours(_) => Some(
                "somebody else did your step: tell all others, delete the file and any packet with it, and repeat the command",
            ),
            Self::Signature(_) | Self::Role { .. } | Self::Act(_) | Self::OtherIssuingKey | Self::NotAsPlanned => Some(
                "a file was changed, or somebody is cheating: keep the files, and start again with everybody present",
            ),
            _ => None,
        }
    }
}

/// Why a packet, or a file that stands in for one, cannot be used.
#[derive(Debug, Error)]
pub(crate) enum PacketError {
    #[error("the packet is damaged or incomplete")]
    Damaged(#[source] CodecError),
    #[error("it is {0}, not a packet or a part of one")]
    WrongKind(&'static str),
    #[error("the consortium id is missing")]
    NoConsortium,
    #[error("the signed roster is missing")]
    NoRoster,
    #[error("the founding plan is missing")]
    NoPlan,
    #[error("the request that `{role}` decided on is missing (digest {digest})")]
    NoRequest { role: String, digest: String },
    #[error("the proposal that `{0}` signed is missing, or the signature is damaged")]
    NoProposal(String),
    #[error("it belongs to a founding with a different plan")]
    OtherPlan,
    #[error("its founding step of `{0}` differs from the one that you have")]
    OtherStep(String),
    #[error("the packet has {0} open proposals; this command needs exactly one")]
    ProposalCount(usize),
}

impl PacketError {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Damaged(_) => "ask the sender for the file again",
            Self::WrongKind(_) => "`cresset-pki inspect FILE` shows what a file contains; acts go after --evidence",
            Self::NoConsortium => "ask an officer to read it to you, and repeat the command with --consortium ID",
            Self::NoRoster => "also pass the packet of the officer who signed last, or that of the issuing CA",
            Self::NoPlan | Self::NoRequest { .. } | Self::NoProposal(_) => {
                "also pass that file, or ask the sender for the packet that `cresset-pki continue` writes"
            }
            Self::OtherPlan | Self::OtherStep(_) => {
                "compare your files with the sender's by telephone; `cresset-pki inspect FILE` shows them"
            }
            Self::ProposalCount(_) => "`cresset-pki continue PACKET` shows what is open",
        }
    }
}
