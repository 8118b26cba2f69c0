//! The revocation list that this hub was given, by an operator or by the issuing desk.
//!
//! Lost: nothing but the desk's or the operator's next one brings it back, and until then no entry counts. Edited: it is not read.

use std::collections::BTreeMap;
use std::sync::PoisonError;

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

/// The list, and a row of at most 32 octets for each certificate that was ever on one.
const KEPT_BYTES_MAX: usize = 2 * REVOCATION_LIST_BYTES_MAX;

/// What is on disk.
#[derive(Encode, Decode)]
#[cbor(map)]
struct Kept {
    /// The newest list, DER.
    #[cbor(n(0), with = "minicbor::bytes")]
    list: Vec<u8>,
    /// The last roster version under which each entry counts.
    #[n(1)]
    entries: Vec<Entry>,
}

#[derive(Encode, Decode)]
#[cbor(array)]
struct Entry {
    #[cbor(n(0), with = "minicbor::bytes")]
    serial: Vec<u8>,
    #[n(1)]
    last: RosterVersion,
}

/// A list that this hub has now.
pub struct TakenIn {
    /// The list.
    pub list: RevocationList,
    /// How many of its entries count.
    pub counting: usize,
    /// The roster version that overrules the others, or came after one that did.
    pub roster: RosterVersion,
}

/// What a running hub starts from. A list that cannot be used is as good as none.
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

/// When the list that this hub has should have been followed by the next one; `None` without a list.
pub fn next_update(data_dir: &DataDir, now: UnixSeconds) -> Option<UnixSeconds> {
    let kept = kept(data_dir).ok().flatten()?;
    Some(read(data_dir, &kept.list, now).ok()?.next_update)
}

/// Takes in a list, PEM or DER. What it names counts until a newer roster lists the hub's key all the same; an entry from before the
/// newest roster has been overruled already.
pub fn take_in(membership: &Membership, bytes: &[u8], now: UnixSeconds) -> Result<TakenIn, RevocationError> {
    let _alone = membership.importing.lock().unwrap_or_else(PoisonError::into_inner);
    let der = match <CertificateList>::from_pem(bytes) {
        Ok(list) => list.to_der().map_err(|_| ListError::Encoding)?,
        Err(_) => bytes.to_vec(),
    };
    let list = read(&membership.data_dir, &der, now)?;
    let known = kept(&membership.data_dir)?.and_then(|kept| read(&membership.data_dir, &kept.list, now).ok());
    if known.is_some_and(|known| known.follows(&list)) {
        return Err(RevocationError::Older);
    }
    let (roster, before) = (membership.snapshot().roster.clone(), membership.revocations());
    let last = |serial: &Serial, at: UnixSeconds| {
        let first_seen = if at < roster.body().issued { RosterVersion(0) } else { roster.version() };
        before.counts_until(serial).unwrap_or(first_seen)
    };
    let mut entries: BTreeMap<_, _> =
        list.entries.iter().map(|(serial, at)| (serial.clone(), last(serial, *at))).collect();
    // What left the list never counts again: else a thief of the CA would take entries off and put them on anew.
    for gone in before.serials() {
        entries.entry(gone.clone()).or_insert(RosterVersion(0));
    }
    let rows = entries.iter().map(|(serial, last)| Entry { serial: serial.as_bytes().to_vec(), last: *last });
    let kept = codec::encode(&Kept { list: der, entries: rows.collect() });
    if kept.len() > KEPT_BYTES_MAX {
        return Err(RevocationError::TooMany);
    }
    membership.data_dir.set_revocations(&kept)?;
    let revocations = Revocations::new(entries);
    let counts = |(serial, _): &&(Serial, UnixSeconds)| revocations.refuses(serial, roster.version());
    let counting = list.entries.iter().filter(counts).count();
    membership.set_revocations(revocations);
    Ok(TakenIn { list, counting, roster: roster.version() })
}

fn kept(data_dir: &DataDir) -> Result<Option<Kept>, RevocationError> {
    match data_dir.revocations(KEPT_BYTES_MAX) {
        Ok(bytes) => Ok(Some(codec::decode(&bytes, KEPT_BYTES_MAX)?)),
        Err(DataDirError::Missing { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn read(data_dir: &DataDir, der: &[u8], now: UnixSeconds) -> Result<RevocationList, RevocationError> {
    let certificates = data_dir.certificates()?;
    let issuing = certificates.chain.get(1).ok_or(ListError::Issuer)?;
    Ok(RevocationList::read(der, &CertificateDer::from(issuing.as_slice()), SIGNATURES, now)?)
}

/// Why a list is not taken in.
#[derive(Debug, Error)]
pub enum RevocationError {
    /// Against the profile.
    #[error(transparent)]
    List(#[from] ListError),
    /// A number below that of the list before.
    #[error("this hub has a newer revocation list")]
    Older,
    /// No end of entries.
    #[error(
        "the issuing CA has revoked more certificates than this hub remembers; ask the officers what happened to it"
    )]
    TooMany,
    /// The hub's files.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The file on disk.
    #[error(transparent)]
    Codec(#[from] CodecError),
}
