//! Joining a consortium: the enrolment request to the officers, and the welcome bundle that they return.

pub mod finish;
#[cfg(test)]
mod finish_tests;
pub mod recovery;
pub mod request;

use cresset_crypto::{HpkeError, RandomnessError};
use cresset_network::transport::MembershipError;
use cresset_protocol::codec::CodecError;
use cresset_protocol::ids::{ConsortiumId, EncryptionKeyId, HubId, RosterVersion};
use cresset_protocol::log::checkpoint::OriginError;
use cresset_protocol::membership::chain::ChainError;
use cresset_protocol::membership::enrolment::EnrolmentError;
use cresset_protocol::membership::verify::RosterError;
use cresset_token::KeyStoreError;
use thiserror::Error;

use self::recovery::RecoveryError;
use crate::state::data_dir::DataDirError;

/// Why a hub cannot be enrolled.
#[derive(Debug, Error)]
pub enum EnrolError {
    /// An invalid argument.
    #[error("`{value}` is not a {what}")]
    Argument {
        /// What was given.
        value: String,
        /// What was expected.
        what: &'static str,
    },
    /// The data directory holds the log of another domain.
    #[error("this data directory belongs to `{held}`, not `{asked}`")]
    OtherDomain {
        /// Domain of the log in the data directory.
        held: String,
        /// Domain asked for.
        asked: String,
    },
    /// The HSM token lost or changed the log's keys since the manifest was made.
    #[error("the token does not hold the keys of log `{0}`")]
    OtherLogKeys(String),
    /// The welcome file is for another consortium.
    #[error("the welcome file is for consortium {found}, but this hub is joining {expected}")]
    OtherConsortium {
        /// The id given to `cresset hub init`.
        expected: ConsortiumId,
        /// The id in the welcome file.
        found: ConsortiumId,
    },
    /// The welcome file is for another hub.
    #[error("the welcome file is for hub {found}, but this is hub {expected}")]
    OtherHub {
        expected: HubId,
        /// The id in the welcome file.
        found: HubId,
    },
    /// The welcome file is encrypted to a key that this hub lacks.
    #[error("the welcome file is encrypted to key {0}, which this hub does not hold")]
    NoSuchKey(EncryptionKeyId),
    /// The packet has no welcome bundle for this hub.
    #[error("the packet has no certificate for this hub")]
    NotInPacket,
    /// The packet cannot be decoded.
    #[error("the packet is damaged or incomplete")]
    DamagedPacket,
    /// A recovery file has another key than the roster or the request.
    #[error("the file has the recovery key {found}, but this hub's is {expected}")]
    OtherRecoveryKey {
        /// The fingerprint of the hub's key.
        expected: String,
        /// The fingerprint of the file's key.
        found: String,
    },
    #[error("roster version {0} does not list this hub as active")]
    NotActive(RosterVersion),
    /// The roster is too old.
    #[error("roster version {0} has expired")]
    Expired(RosterVersion),
    /// The roster entry does not match this hub's keys or settings.
    #[error("the {0} in the roster does not match this hub's")]
    Mismatch(&'static str),
    #[error("the welcome file has {0} certificates; expected leaf, issuing CA and root")]
    CertificateCount(usize),
    #[error("peers would refuse the certificate: {0}")]
    Certificate(rustls::Error),
    /// The log's name is invalid.
    #[error(transparent)]
    Origin(#[from] OriginError),
    /// The request breaks a rule.
    #[error(transparent)]
    Request(#[from] EnrolmentError),
    /// Rosters do not verify.
    #[error(transparent)]
    Chain(#[from] ChainError),
    /// A roster breaks a rule.
    #[error(transparent)]
    Roster(#[from] RosterError),
    /// The roster and the certificates do not match.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// A file is not in canonical form.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The welcome cannot be decrypted.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
    /// The recovery file cannot be used.
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
}

impl EnrolError {
    /// What to do next.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::OtherDomain { .. } => {
                Some("a data directory belongs to one hub; use another data_dir for another domain")
            }
            Self::OtherLogKeys(_) => {
                Some("check that this is the right token; the keys in a log's manifest cannot change")
            }
            Self::OtherConsortium { .. } => Some("compare the consortium id with the officers over a second channel"),
            Self::OtherHub { .. } | Self::NoSuchKey(_) => {
                Some("ask the officers for the welcome file that answers this hub's newest request")
            }
            Self::NotActive(_) | Self::Expired(_) => Some("ask the officers for a welcome file with the newest roster"),
            Self::DamagedPacket => Some("ask the sender for the file again"),
            Self::NotInPacket => Some("ask the issuing CA for the packet that its `cresset-pki continue` writes"),
            Self::OtherRecoveryKey { .. } => Some(
                "if this file is from `cresset hub renew --keys recovery`, keep it until the officers have signed; otherwise find the \
                 hub's newest recovery file",
            ),
            Self::Mismatch(_) => Some("the officers approved another request; send them the current one"),
            Self::Request(EnrolmentError::FromTheFuture) => Some("set the clock of this machine"),
            Self::Recovery(error) => Some(error.hint()),
            _ => None,
        }
    }
}
