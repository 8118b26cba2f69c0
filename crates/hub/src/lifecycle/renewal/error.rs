//! Why keys or certificates could not be renewed.

use cresset_token::KeyStoreError;
use thiserror::Error;

use crate::state::data_dir::DataDirError;

/// Why keys cannot be changed.
#[derive(Debug, Error)]
pub enum RenewalError {
    #[error("the roster does not list this hub")]
    NotListed,
    /// The writer did not accept the leaf.
    #[error("the log writer returned {0}")]
    NotWritten(String),
    /// The roster claims stronger key protection than the key store has.
    #[error("the roster says that this hub's post-quantum keys are on a token, but the configured token has no ML-DSA")]
    WeakerCustody,
    /// The key store lacks a key that is in use.
    #[error("the key store lacks {0}")]
    KeyMissing(&'static str),
    /// The requested recovery key is not new.
    #[error("a roster has listed this recovery key before; choose a new path for --recovery-key-out")]
    RecoveryKeyUsed,
    /// A renewal after a leak would have to destroy the keys of an earlier request.
    #[error("the keys of an earlier request wait for the officers, and may have leaked too")]
    KeysWait,
    /// An ordinary renewal would take the place of one after a leak, and keep leaked keys.
    #[error(
        "no roster lists the keys of the renewal after the leak yet, and an ordinary renewal would keep leaked ones"
    )]
    LeakPending,
    /// The escrow has no key to be sealed to.
    #[error("the roster lists a recovery key that this hub did not ask for")]
    ForeignRecoveryKey,
    #[error("peers would reject the certificate: {0}")]
    Refused(#[from] rustls::Error),
    /// The certificate does not match the key store.
    #[error(transparent)]
    Tls(#[from] cresset_network::transport::TlsError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] cresset_provenance::StoreError),
    /// An encryption error.
    #[error(transparent)]
    Hpke(#[from] cresset_crypto::HpkeError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] cresset_crypto::RandomnessError),
}
