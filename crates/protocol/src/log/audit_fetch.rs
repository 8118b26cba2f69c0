//! The messages with which a listed auditor fetches a hub's records (`protocol-spec/26-audit-fetch.md`).

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::domain;
use crate::ids::{ConsortiumId, LogId, RosterVersion};
use crate::limits::{AUDIT_ARCHIVE_BYTES_MAX, AUDIT_ARCHIVES_PER_HOUR_MAX};
use crate::log::bundle_signature::Period;

/// Selects this exchange at a hub's endpoint.
pub const AUDIT_ALPN: &[u8] = b"cresset-audit/1";
/// The label of the TLS exporter value (RFC 8446 section 7.5) that ties a challenge to its connection.
pub const AUDIT_EXPORTER_LABEL: &[u8] = b"EXPORTER-cresset-audit-1";
/// The length of the exporter value, and of the secret in a challenge.
pub const CHALLENGE_BYTES: usize = 32;
/// The file of a fetched archive that holds the [`ExportPosition`] after it. The manifest does not list it.
pub const POSITION_PATH: &str = "position.cbor";

/// The HPKE info of a challenge.
pub fn challenge_info(consortium: &ConsortiumId, exporter: &[u8; CHALLENGE_BYTES]) -> Vec<u8> {
    domain::AUDIT_CHALLENGE.message(&[consortium.as_bytes(), exporter])
}

/// How far a series of incremental bundles has come. The default is its start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ExportPosition {
    /// The newest roster.
    #[n(0)]
    pub roster: RosterVersion,
    /// The number of leaves of each log.
    #[n(1)]
    pub sizes: Vec<(LogId, u64)>,
    /// The digest of the suspensions and the partners' rosters, which are exported only when they change.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub membership_files: [u8; 32],
}

impl ExportPosition {
    /// The number of leaves of `log` that the series has.
    pub fn size_of(&self, log: &LogId) -> u64 {
        self.sizes.iter().find(|(known, _)| known == log).map_or(0, |(_, size)| *size)
    }
}

/// What a hub says to an auditor.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum AuditResponse {
    /// A secret, sealed to the auditor's key.
    #[n(0)]
    Challenge(#[cbor(n(0), with = "minicbor::bytes")] Vec<u8>),
    /// An archive follows.
    #[n(1)]
    Archive(#[n(0)] ArchiveHead),
    /// Nothing follows.
    #[n(2)]
    Refused(#[n(0)] AuditRefusal),
}

/// Announces an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ArchiveHead {
    #[n(0)]
    pub bytes: u64,
    /// The period for which the hub has given its private records, and other hubs have confirmed them. Only advice.
    #[n(1)]
    pub period: Period,
    /// Whether the archive reaches the end of every log.
    #[n(2)]
    pub is_last: bool,
}

/// Why a hub sends no archive. The text is for the auditor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode, Error)]
#[cbor(index_only)]
pub enum AuditRefusal {
    #[n(0)]
    #[error("its roster does not list your key as an auditor's; ask an officer")]
    NotListed,
    #[n(1)]
    #[error("the answer to its challenge was wrong")]
    WrongAnswer,
    #[n(2)]
    #[error("it is busy, or has sent you its {AUDIT_ARCHIVES_PER_HOUR_MAX} archives of this hour; fetch again later")]
    Busy,
    #[n(3)]
    #[error(
        "it has stopped all sharing, is no longer a member, or waits for a confirmation of its roster or a restore; ask its operator"
    )]
    Stopped,
    #[n(4)]
    #[error("its next archive has more than {} MiB; ask its operator for an export", AUDIT_ARCHIVE_BYTES_MAX >> 20)]
    TooLarge,
    #[n(5)]
    #[error("it cannot write or sign an archive; its operator finds the cause in the service log")]
    Failed,
}
