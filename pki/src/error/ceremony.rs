//! Ceremony errors.

use cresset_protocol::codec::CodecError;
use cresset_protocol::membership::rules::RosterBodyError;
use cresset_protocol::membership::verify::RosterError;
use thiserror::Error;

use crate::certificate::CertificateError;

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
