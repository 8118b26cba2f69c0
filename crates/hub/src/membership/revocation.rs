//! The revocation list, imported by an operator or fetched from the issuing service.
//!
//! If the file is lost or edited, no entry applies until the next list arrives.

use cresset_network::transport::{ListError, RevocationList, Revocations, SIGNATURES, Serial};
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use minicbor::{Decode, Encode};
use rustls::pki_types::CertificateDer;
use thiserror::Error;

pub use super::accept::{ImportedRevocationList, import_list};
use crate::state::data_dir::{DataDir, DataDirError};

/// Room for the list, and for a row of at most 32 bytes per certificate that was ever revoked.
pub(super) const KEPT_BYTES_MAX: usize = 2 * REVOCATION_LIST_BYTES_MAX;

#[derive(Encode, Decode)]
#[cbor(map)]
pub(super) struct StoredRevocations {
    /// The newest list, DER.
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) list: Vec<u8>,
    /// The last roster version under which each entry applies.
    #[n(1)]
    pub(super) entries: Vec<StoredRevocationEntry>,
}

#[derive(Encode, Decode)]
#[cbor(array)]
pub(super) struct StoredRevocationEntry {
    #[cbor(n(0), with = "minicbor::bytes")]
    pub(super) serial: Vec<u8>,
    #[n(1)]
    pub(super) last: RosterVersion,
}

/// Loads the stored revocations. An unusable list counts as empty.
pub fn load(data_dir: &DataDir) -> Revocations {
    match load_stored(data_dir) {
        Ok(Some(stored)) => {
            Revocations::new(stored.entries.into_iter().map(|entry| (Serial::new(&entry.serial), entry.last)))
        }
        Ok(None) => Revocations::default(),
        Err(error) => {
            tracing::warn!(%error, "the revocation list cannot be read; import it again");
            Revocations::default()
        }
    }
}

/// When the next list is due; `None` without a list.
pub fn next_update_time(data_dir: &DataDir, now: UnixSeconds) -> Option<UnixSeconds> {
    let Ok(Some(stored)) = load_stored(data_dir) else { return None };
    Some(verify_list(data_dir, &stored.list, now).ok()?.next_update)
}

pub(super) fn load_stored(data_dir: &DataDir) -> Result<Option<StoredRevocations>, RevocationError> {
    let Some(bytes) = data_dir.load_revocations(KEPT_BYTES_MAX)? else { return Ok(None) };
    Ok(Some(codec::decode(&bytes, KEPT_BYTES_MAX)?))
}

pub(super) fn verify_list(data_dir: &DataDir, der: &[u8], now: UnixSeconds) -> Result<RevocationList, RevocationError> {
    let certificates = data_dir.load_certificates()?;
    let issuing = certificates.chain.get(1).ok_or(ListError::Issuer)?;
    Ok(RevocationList::read(der, &CertificateDer::from(issuing.as_slice()), SIGNATURES, now)?)
}

/// Why a revocation list cannot be imported.
#[derive(Debug, Error)]
pub enum RevocationError {
    /// The list is invalid or violates the CRL profile.
    #[error(transparent)]
    List(#[from] ListError),
    /// Its number is below that of the stored list.
    #[error("this hub has a newer revocation list")]
    Older,
    /// Too many entries.
    #[error("the issuing CA has revoked more certificates than this hub can store; ask the officers to check the CA")]
    TooMany,
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The stored file is damaged.
    #[error(transparent)]
    Codec(#[from] CodecError),
}
