//! Why a file is refused.

use std::io;

use cresset_protocol::codec::CodecError;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, ObjectUuid, RosterVersion, TreeSize};
use cresset_protocol::membership::verify::RosterError;
use thiserror::Error;

use crate::key::Fingerprint;
use crate::origin::{OriginError, ProofError};
use crate::partners::PartnerLinkKind;
use crate::record::{ReceivingHub, RecordError};

/// Why a transfer file was rejected. None of its content may be used.
#[derive(Debug, Error)]
pub enum FileError {
    /// The file system failed.
    #[error("the file cannot be read: {0}")]
    Unreadable(io::Error),
    /// The file is shorter than its header declares; it may still be arriving.
    #[error("the file ends too soon")]
    Incomplete,
    /// The file was modified, or its sender violated the format.
    #[error("the file is damaged: {0}")]
    Damaged(#[from] DamagedFileError),
    /// The file was not sent by this partner to this hub.
    #[error("the file does not belong to this import: {0}")]
    Foreign(#[from] ForeignFileError),
    /// The file or one of its parts exceeds a limit.
    #[error("the file is too large: {what}: {len} exceeds the limit of {max}")]
    TooLarge {
        /// What was counted.
        what: &'static str,
        /// How many there are.
        len: u64,
        /// The limit.
        max: u64,
    },
    /// The known roster versions cannot verify the file. Anyone can forge such a file, so limit how many are kept.
    #[error("the file needs version {0} of the partner's roster, which has not arrived")]
    MissingRoster(RosterVersion),
    /// The file contains a roster version whose issue time is in the future.
    #[error("version {0} of the partner's roster has an issue time in the future")]
    EarlyRoster(RosterVersion),
    /// A log of the partner has forked: it signed two inconsistent checkpoints.
    #[error(
        "log `{origin}` of the partner has two histories: its first {size} leaves differ from those of an earlier file"
    )]
    TwoHistories {
        log: LogId,
        /// Its name.
        origin: String,
        /// Size of the checkpoint that was known.
        size: TreeSize,
    },
}

/// The kinds of [`FileError`], by what the importer does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FileErrorKind {
    /// Try again.
    Unreadable,
    /// Retry while the file grows, then quarantine it.
    Incomplete,
    /// Quarantine the file.
    Damaged,
    /// Quarantine the file.
    Foreign,
    /// Quarantine the file.
    TooLarge,
    /// Keep the file, and retry later or when more versions of the partner's roster have arrived.
    MissingRoster,
    /// Stop the import.
    TwoHistories,
}

impl FileError {
    pub const fn kind(&self) -> FileErrorKind {
        match self {
            Self::Unreadable(_) => FileErrorKind::Unreadable,
            Self::Incomplete => FileErrorKind::Incomplete,
            Self::Damaged(_) => FileErrorKind::Damaged,
            Self::Foreign(_) => FileErrorKind::Foreign,
            Self::TooLarge { .. } => FileErrorKind::TooLarge,
            Self::MissingRoster(_) | Self::EarlyRoster(_) => FileErrorKind::MissingRoster,
            Self::TwoHistories { .. } => FileErrorKind::TwoHistories,
        }
    }

    pub(crate) fn check_limit(what: &'static str, len: u64, max: u64) -> Result<(), Self> {
        if len > max { Err(Self::TooLarge { what, len, max }) } else { Ok(()) }
    }
}

/// Recovers a `FileError` that passed through [`io::Read`] wrapped in an I/O error.
impl From<io::Error> for FileError {
    fn from(error: io::Error) -> Self {
        match error.downcast::<Self>() {
            Ok(refusal) => refusal,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Self::Incomplete,
            Err(error) => Self::Unreadable(error),
        }
    }
}

impl Diagnostic for FileError {
    fn problem(&self) -> Problem {
        let hint = match self {
            Self::Unreadable(_) => "check the directory's permissions and its disk",
            Self::Incomplete | Self::Damaged(_) => {
                "check the program that moves the files, then copy the file again or ask the sender to run `cresset transfer resend`"
            }
            Self::Foreign(ForeignFileError::Key(_)) => {
                "compare the fingerprint of the sender's key file with that of `cresset transfer key`"
            }
            Self::Foreign(_) => {
                "check that the directory gets this partner's files only, and the partner's entry in the roster"
            }
            Self::TooLarge { .. } => "no hub writes a file this large; find out who put it there",
            Self::MissingRoster(_) => {
                "wait for the sender's next copy of its roster, or ask it to run `cresset transfer resend`"
            }
            Self::EarlyRoster(_) => "check this hub's clock",
            Self::TwoHistories { .. } => "keep the file as evidence, and tell the officers of both consortia",
        };
        Problem::hinted(self, hint)
    }
}

/// What is wrong with a damaged file.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DamagedFileError {
    /// The file key cannot be decrypted.
    #[error("its header does not decrypt")]
    Header,
    /// A segment cannot be decrypted.
    #[error("segment {0} does not decrypt")]
    Segment(u32),
    /// Bytes follow the last segment, or the last part.
    #[error("it has unexpected trailing data")]
    Surplus,
    /// A part is missing or is not a CBOR byte string.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A part is not canonical CBOR of the expected type.
    #[error("{0} cannot be read: {1}")]
    Codec(&'static str, CodecError),
    /// A roster version is refused.
    #[error("a version of the partner's roster is invalid: {0}")]
    Roster(RosterError),
    /// A checkpoint or inclusion proof fails verification.
    #[error(transparent)]
    Proof(#[from] ProofError),
    /// A record is malformed.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// A part is not the one that the sender logged.
    #[error("{0} is not what the sender logged")]
    NotLogged(&'static str),
    /// A consistency proof does not match the file's checkpoint, or a log is listed twice.
    #[error("the proofs for log {0} do not match its checkpoint")]
    Consistency(LogId),
    /// Keys that were replaced have signed further leaves.
    #[error("log {0} was continued with retired keys")]
    RetiredKeys(LogId),
    #[error("object {} is not what the sender logged", .0.hyphenated())]
    Object(ObjectUuid),
    /// An object's origin is not proven.
    #[error("object {}: {}", .0.hyphenated(), .1)]
    Origin(ObjectUuid, OriginError),
}

/// Why a file does not belong to this import.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ForeignFileError {
    /// The file does not start with this version's magic bytes.
    #[error("it is not a transfer file")]
    Format,
    /// It is encrypted to another key.
    #[error("it is encrypted to the key with the fingerprint {0}")]
    Key(Fingerprint),
    /// It is from another consortium.
    #[error("it is from consortium {0}")]
    Consortium(ConsortiumId),
    /// Its sender logged it for another hub.
    #[error("it was written for hub {} of consortium {}", .0.hub, .0.consortium)]
    Receiver(ReceivingHub),
    /// Sender and receiver disagree on whether the link is a bridge or an air gap.
    #[error("its link type ({0}) differs from the one in our roster")]
    Link(PartnerLinkKind),
    /// Its sender is not active, has the wrong role, or is not the one that our roster names.
    #[error("hub {0} of the partner may not send over this link")]
    Sender(HubId),
}
