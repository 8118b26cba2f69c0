//! Imports a certificate revocation list.

use std::collections::BTreeMap;

use cresset_network::transport::{ListError, RevocationList, Revocations, Serial};
use cresset_protocol::codec;
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::membership::VerifiedRoster;
use x509_cert::crl::CertificateList;
use x509_cert::der::{DecodePem, Encode as _};

use super::Membership;
use super::revocation::{
    KEPT_BYTES_MAX, RevocationError, StoredRevocationEntry, StoredRevocations, load_stored, verify_list,
};

/// The result of importing a list.
pub struct ImportedRevocationList {
    pub list: RevocationList,
    /// How many of its entries apply.
    pub entries_in_force: usize,
    /// The roster version in force, which overrules the other entries.
    pub roster: RosterVersion,
}

/// Verifies, stores and applies a certificate revocation list, PEM or DER. An entry applies until a newer roster
/// lists the hub's key again.
pub fn import_list(
    membership: &Membership,
    bytes: &[u8],
    now: UnixSeconds,
) -> Result<ImportedRevocationList, RevocationError> {
    let _import_lock = membership.importing.lock();
    let der = match <CertificateList>::from_pem(bytes) {
        Ok(list) => list.to_der().map_err(|_| ListError::Encoding)?,
        Err(_) => bytes.to_vec(),
    };
    let list = verify_list(&membership.data_dir, &der, now)?;

    // Replaying an old list must not undo a revocation.
    if let Some(stored) = load_stored(&membership.data_dir)?
        && verify_list(&membership.data_dir, &stored.list, now).is_ok_and(|stored| stored.follows(&list))
    {
        return Err(RevocationError::Older);
    }

    // Merge it with the earlier lists, and store the result before it applies.
    let roster = membership.snapshot().roster.clone();
    let entries = merge_entries(&list, &membership.revocations(), &roster);

    let rows =
        entries.iter().map(|(serial, last)| StoredRevocationEntry { serial: serial.as_bytes().to_vec(), last: *last });
    let encoded = codec::encode(&StoredRevocations { list: der, entries: rows.collect() });
    if encoded.len() > KEPT_BYTES_MAX {
        return Err(RevocationError::TooMany);
    }
    membership.data_dir.set_revocations(&encoded)?;

    let revocations = Revocations::new(entries);
    let counting = list.entries.iter().filter(|(serial, _)| revocations.refuses(serial, roster.version())).count();
    membership.set_revocations(revocations);
    Ok(ImportedRevocationList { list, entries_in_force: counting, roster: roster.version() })
}

/// Finds the last roster version under which each entry applies. A roster issued after a revocation overrules it.
fn merge_entries(
    list: &RevocationList,
    previous: &Revocations,
    roster: &VerifiedRoster,
) -> BTreeMap<Serial, RosterVersion> {
    let mut entries = BTreeMap::new();
    for (serial, revoked_at) in &list.entries {
        let last_version = match previous.counts_until(serial) {
            Some(version) => version,
            None if *revoked_at < roster.body().issued => RosterVersion(0),
            None => roster.version(),
        };
        entries.insert(serial.clone(), last_version);
    }

    // An entry that left the list never applies again, or a stolen CA key could remove and re-add entries.
    for serial in previous.serials() {
        entries.entry(serial.clone()).or_insert(RosterVersion(0));
    }
    entries
}
