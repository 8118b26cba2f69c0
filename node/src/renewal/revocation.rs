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

use crate::home::{Home, HomeError};
use crate::parts::Parts;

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
pub(crate) struct TakenIn {
    pub(crate) list: RevocationList,
    /// How many of its entries count.
    pub(crate) counting: usize,
    /// The roster version that overrules the others, or came after one that did.
    pub(crate) roster: RosterVersion,
}

/// What a running hub starts from. A list that cannot be used is as good as none.
pub(crate) fn load(home: &Home) -> Revocations {
    match kept(home) {
        Ok(Some(kept)) => Revocations::new(kept.entries.into_iter().map(|one| (Serial::new(&one.serial), one.last))),
        Ok(None) => Revocations::default(),
        Err(error) => {
            tracing::warn!(%error, "the revocation list cannot be read; import it again");
            Revocations::default()
        }
    }
}

/// When the list that this hub has should have been followed by the next one; `None` without a list.
pub(crate) fn next_update(home: &Home, now: UnixSeconds) -> Option<UnixSeconds> {
    let kept = kept(home).ok().flatten()?;
    Some(read(home, &kept.list, now).ok()?.next_update)
}

/// Takes in a list, PEM or DER. What it names counts until a newer roster lists the hub's key all the same; an entry from before the
/// newest roster has been overruled already.
pub(crate) fn take_in(parts: &Parts, bytes: &[u8]) -> Result<TakenIn, RevocationFault> {
    let _alone = parts.renewal.importing.lock().unwrap_or_else(PoisonError::into_inner);
    let der = match <CertificateList>::from_pem(bytes) {
        Ok(list) => list.to_der().map_err(|_| ListError::Encoding)?,
        Err(_) => bytes.to_vec(),
    };
    let now = parts.now();
    let list = read(&parts.home, &der, now)?;
    let known = kept(&parts.home)?.and_then(|kept| read(&parts.home, &kept.list, now).ok());
    if known.is_some_and(|known| known.follows(&list)) {
        return Err(RevocationFault::Older);
    }
    let (roster, before) = (parts.membership.snapshot().roster.clone(), parts.membership.revocations());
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
        return Err(RevocationFault::TooMany);
    }
    parts.home.set_revocations(&kept)?;
    let revocations = Revocations::new(entries);
    let counts = |(serial, _): &&(Serial, UnixSeconds)| revocations.refuses(serial, roster.version());
    let counting = list.entries.iter().filter(counts).count();
    parts.membership.set_revocations(revocations);
    Ok(TakenIn { list, counting, roster: roster.version() })
}

fn kept(home: &Home) -> Result<Option<Kept>, RevocationFault> {
    match home.revocations(KEPT_BYTES_MAX) {
        Ok(bytes) => Ok(Some(codec::decode(&bytes, KEPT_BYTES_MAX)?)),
        Err(HomeError::Missing { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn read(home: &Home, der: &[u8], now: UnixSeconds) -> Result<RevocationList, RevocationFault> {
    let certificates = home.certificates()?;
    let issuing = certificates.chain.get(1).ok_or(ListError::Issuer)?;
    Ok(RevocationList::read(der, &CertificateDer::from(issuing.as_slice()), SIGNATURES, now)?)
}

/// Why a list is not taken in.
#[derive(Debug, Error)]
pub(crate) enum RevocationFault {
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
    Home(#[from] HomeError),
    /// The file on disk.
    #[error(transparent)]
    Codec(#[from] CodecError),
}
