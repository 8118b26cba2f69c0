//! Why the hub could not start.

use cresset_crypto::{RandomnessError, SelfTestError};
use cresset_network::NetworkError;
use cresset_policy::EngineError;
use cresset_provenance::StoreError;
use cresset_token::KeyStoreError;
use thiserror::Error;

use crate::membership::MembershipError;
use crate::state::data_dir::DataDirError;
use crate::state::journal::JournalError;

/// Why a node does not start.
#[derive(Debug, Error)]
pub enum StartError {
    /// A cryptographic self-test failed.
    #[error(transparent)]
    SelfTest(#[from] SelfTestError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The journal cannot be read or written.
    #[error(transparent)]
    Journal(#[from] JournalError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// The membership cannot be loaded.
    #[error(transparent)]
    Membership(#[from] MembershipError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The network cannot be started.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The proxy settings are unusable.
    #[error(transparent)]
    Proxy(#[from] cresset_network::proxy::ProxyError),
    /// The policy does not load.
    #[error(transparent)]
    Policy(#[from] EngineError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// The roster does not name this log's keys.
    #[error("the roster names no keys for this hub's log now\nhint: import the roster that enrols it")]
    LogNotListed,
    /// The keys on a new token have no certificate yet.
    #[error(
        "the recovery on a new token is not finished\nhint: when the officers have signed, run `cresset hub recover` with --welcome or --desk"
    )]
    TokenRecoveryPending,
}
