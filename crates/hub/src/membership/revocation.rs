//! The revocation list, imported by an operator or fetched from the issuing service.
//!
//! If the file is lost or edited, no entry applies until the next list arrives.

use std::collections::BTreeMap;

use cresset_network::transport::{ListError, RevocationList, Revocations, SIGNATURES, Serial};
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use minicbor::{Decode, Encode};
use rustls::pki_types::CertificateDer;
use thiserror::Error;
use x509_cert::crl::CertificateList;
use x509_cert::der::{DecodePem, Encode as _};

use crate::membership::Membership;
use crate::state::data_dir::{DataDir, DataDirError};

/// Room for the list, and for a row of at most 32 bytes per certificate that was ever revoked.
const KEPT_BYTES_MAX: usize = 2 * REVOCATION_LIST_BYTES_MAX;

#[derive(Encode, Decode)]
#[cbor(map)]
struct StoredRevocations {
    /// The newest list, DER.
    #[cbor(n(0), with = "minicbor::bytes")]
    list: Vec<u8>,
    /// The last roster version under which each entry applies.
    #[n(1)]
    entries: Vec<StoredRevocationEntry>,
}

#[derive(Encode, Decode)]
#[cbor(array)]
struct StoredRevocationEntry {
    #[cbor(n(0), with = "minicbor::bytes")]
    serial: Vec<u8>,
    #[n(1)]
    last: RosterVersion,
}

/// The result of importing a list.
pub struct ImportedRevocationList {
    /// The list.
    pub list: RevocationList,
    /// How many of its entries apply.
    pub counting: usize,
    /// The roster version in force, which overrules the other entries.
    pub roster: RosterVersion,
}

/// Loads the stored revocations. An unusable list counts as empty.
pub fn load(data_dir: &DataDir) -> Revocations {
    match kept(data_dir) {
        Ok(Some(kept)) => Revocations::new(kept.entries.into_iter().map(|one| (Serial::new(&one.serial), one.last))),
        Ok(None) => Revocations::default(),
        Err(error) => {
            tracing::warn!(%error, "the revocation list cannot be read; import it again");
            Revocations::default()
        }
    }
}

/// When the next list is due; `None` without a list.
pub fn next_update(data_dir: &DataDir, now: UnixSeconds) -> Option<UnixSeconds> {
    let kept = kept(data_dir).ok().flatten()?;
    Some(read(data_dir, &kept.list, now).ok()?.next_update)
}

/// Imports a list, PEM or DER. An entry applies until a newer roster lists the hub's key again; entries older than the
/// newest roster are already overruled.
pub fn take_in(
    membership: &Membership,
    bytes: &[u8],
    now: UnixSeconds,
) -> Result<ImportedRevocationList, RevocationError> {
    let _alone = membership.importing.lock();
    let der = match <CertificateList>::from_pem(bytes) {
        Ok(list) => list.to_der().map_err(|_| ListError::Encoding)?,
        Err(_) => bytes.to_vec(),
    };
    let list = read(&membership.data_dir, &der, now)?;
    let known = kept(&membership.data_dir)?.and_then(|kept| read(&membership.data_dir, &kept.list, now).ok());
    if known.is_some_and(|known| known.follows(&list)) {
        return Err(RevocationError::Older);
    }
    let roster = membership.snapshot().roster.clone();
    let before = membership.revocations();
    let last = |serial: &Serial, at: UnixSeconds| {
        let first_seen = if at < roster.body().issued { RosterVersion(0) } else { roster.version() };
        before.counts_until(serial).unwrap_or(first_seen)
    };
    let mut entries: BTreeMap<_, _> =
        list.entries.iter().map(|(serial, at)| (serial.clone(), last(serial, *at))).collect();
    // An entry that left the list never applies again, or a stolen CA key could remove and re-add entries.
    for gone in before.serials() {
        entries.entry(gone.clone()).or_insert(RosterVersion(0));
    }
    let rows =
        entries.iter().map(|(serial, last)| StoredRevocationEntry { serial: serial.as_bytes().to_vec(), last: *last });
    let kept = codec::encode(&StoredRevocations { list: der, entries: rows.collect() });
    if kept.len() > KEPT_BYTES_MAX {
        return Err(RevocationError::TooMany);
    }
    membership.data_dir.set_revocations(&kept)?;
    let revocations = Revocations::new(entries);
    let counts = |(serial, _): &&(Serial, UnixSeconds)| revocations.refuses(serial, roster.version());
    let counting = list.entries.iter().filter(counts).count();
    membership.set_revocations(revocations);
    Ok(ImportedRevocationList { list, counting, roster: roster.version() })
}

fn kept(data_dir: &DataDir) -> Result<Option<StoredRevocations>, RevocationError> {
    Ok(data_dir.revocations(KEPT_BYTES_MAX)?.map(|bytes| codec::decode(&bytes, KEPT_BYTES_MAX)).transpose()?)
}

fn read(data_dir: &DataDir, der: &[u8], now: UnixSeconds) -> Result<RevocationList, RevocationError> {
    let certificates = data_dir.certificates()?;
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
