//! An officer: hybrid signing keys in the key store, an encryption key wrapped by it, a signing journal.

use cresset_protocol::ids::{ConsortiumId, RosterDigest, RosterVersion};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::roster_signing_bytes;
use cresset_protocol::membership::roster::{Officer, RosterSignature};
use cresset_protocol::signing::{OfficerKeys, OfficerSignatures};
use cresset_token::{KeyName, KeyStoreError};

use crate::encryption_key;
use crate::error::{PkiError, Result};
use crate::journal::SigningJournal;
use crate::keyholder::Keyholder;

const P384: &str = "officer-p384";
const ML_DSA: &str = "officer-ml-dsa";

/// Creates an officer's keys, or reuses those of an interrupted ceremony. Fails if they have already signed a roster.
pub(crate) fn ensure_keys(holder: &Keyholder) -> Result<Officer> {
    let role = holder.role()?.to_owned();
    if !SigningJournal::open(&holder.directory)?.is_empty() {
        return Err(PkiError::InOffice { role });
    }
    let store = holder.get_or_open_key_store()?;
    let p384 = KeyName::new(P384)?;
    let ml_dsa = KeyName::new(ML_DSA)?;
    let keys = OfficerKeys {
        p384: generate_if_missing(store.p384(&p384), || store.generate_p384(&p384))?,
        ml_dsa_87: generate_if_missing(store.ml_dsa_87(&ml_dsa), || store.generate_ml_dsa_87(&ml_dsa))?,
    };
    Ok(Officer { role, keys, encryption: encryption_key::open_or_create(holder)?.public().clone() })
}

pub(crate) fn generate_if_missing<K>(
    found: Result<K, KeyStoreError>,
    generate: impl FnOnce() -> Result<K, KeyStoreError>,
) -> Result<K, KeyStoreError> {
    match found {
        Err(KeyStoreError::NotFound { .. }) => generate(),
        found => found,
    }
}

/// Records a roster version in the signing journal, then signs it.
pub(crate) fn record_and_sign_roster(
    holder: &Keyholder,
    consortium: &ConsortiumId,
    version: RosterVersion,
    digest: RosterDigest,
) -> Result<RosterSignature> {
    let role = holder.role()?.to_owned();
    // Log in before writing the journal: a mistyped PIN must not commit the officer to a digest.
    holder.get_or_open_key_store()?;
    let mut journal = SigningJournal::open(&holder.directory)?;
    journal.record_before_signing(version, digest)?;
    let signatures = sign(holder, &roster_signing_bytes(consortium, version, &digest))?;
    // Hold the journal lock until signing is done, to exclude concurrent signers.
    drop(journal);
    Ok(RosterSignature { role, signatures })
}

/// Signs with both P-384 and ML-DSA-87. The message must start with a domain separator.
pub(crate) fn sign(holder: &Keyholder, message: &[u8]) -> Result<OfficerSignatures> {
    Ok(OfficerSignatures {
        p384: holder.get_or_open_key_store()?.sign_p384(&KeyName::new(P384)?, message)?,
        ml_dsa_87: holder.get_or_open_key_store()?.sign_ml_dsa_87(&KeyName::new(ML_DSA)?, message)?,
    })
}

/// Checks that the roster lists this officer with the keys in this key store.
pub(crate) fn check_is_officer(holder: &Keyholder, roster: &VerifiedRoster) -> Result<()> {
    check_is_among_officers(holder, &roster.body().officers)
}

/// Checks that `officers` lists this officer with the keys in this key store.
pub(crate) fn check_is_among_officers(holder: &Keyholder, officers: &[Officer]) -> Result<()> {
    let role = holder.role()?;
    let not_an_officer = || PkiError::NotAnOfficer { role: role.to_owned() };
    let officer = officers.iter().find(|officer| officer.role == role).ok_or_else(not_an_officer)?;
    if officer.keys == load_public_keys(holder)? { Ok(()) } else { Err(not_an_officer()) }
}

pub(crate) fn load_public_keys(holder: &Keyholder) -> Result<OfficerKeys> {
    let p384 = holder.get_or_open_key_store()?.p384(&KeyName::new(P384)?)?;
    let ml_dsa_87 = holder.get_or_open_key_store()?.ml_dsa_87(&KeyName::new(ML_DSA)?)?;
    Ok(OfficerKeys { p384, ml_dsa_87 })
}
