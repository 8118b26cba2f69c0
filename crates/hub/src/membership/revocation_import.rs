//! Imports a certificate revocation list.

use std::collections::BTreeMap;

use cresset_network::transport::{ListError, RevocationList, Revocations, Serial};
use cresset_protocol::codec;
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use x509_cert::crl::CertificateList;
use x509_cert::der::{DecodePem, Encode as _};

use super::Membership;
use super::revocation::{KEPT_BYTES_MAX, RevocationError, StoredRevocationEntry, StoredRevocations, kept, read};

/// The result of importing a list.
pub struct ImportedRevocationList {
    /// The list.
    pub list: RevocationList,
    /// How many of its entries apply.
    pub counting: usize,
    /// The roster version in force, which overrules the other entries.
    pub roster: RosterVersion,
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
