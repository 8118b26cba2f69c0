//! Checks and describes a new root for the people who sign for it.

use std::path::Path;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CERTIFICATE_BYTES_MAX;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::digest::p384_spki;
use cresset_protocol::membership::extensions::RosterExtensions;
use cresset_protocol::membership::root_handover::{CaCertificates, ROOT_OVERLAP_SECONDS, RootHandover};
use cresset_protocol::membership::root_key::{
    HandoverFile, check_root_change_with_both_keys, find_ml_dsa_87_key, ml_dsa_87_spki,
};
use cresset_protocol::membership::roster::RosterBody;
use cresset_protocol::membership::verify::RosterError;
use cresset_protocol::signing::P384PublicKey;
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::certificate::{not_after, parse, public_key, verify_issuer_and_validity};
use crate::clock;
use crate::error::{PkiError, Result};
use crate::report::InspectResult;

/// Room for the four certificates of a handover and its signatures.
pub(crate) const FILE_BYTES_MAX: usize = 6 * CERTIFICATE_BYTES_MAX;

pub(crate) fn parse_offer(bytes: &[u8]) -> Option<CaCertificates> {
    codec::decode::<CaCertificates>(bytes, FILE_BYTES_MAX).ok().filter(|offer| parse(&offer.root).is_ok())
}

pub(crate) fn parse_handover(bytes: &[u8]) -> Option<HandoverFile> {
    codec::decode(bytes, FILE_BYTES_MAX).ok()
}

/// The key of a DER certificate.
pub(crate) fn parse_certificate_key(certificate: &[u8]) -> Result<P384PublicKey> {
    Ok(public_key(&parse(certificate)?)?)
}

/// Whether `key` belongs to a root that has been replaced.
pub(crate) fn is_retired_root_key(chain: &RosterChain, key: &P384PublicKey) -> bool {
    chain
        .root_replacements()
        .iter()
        .any(|(_, terms)| parse_certificate_key(&terms.old.root).is_ok_and(|old| old == *key))
}

/// Checks that `new` has a fresh root key, under which the hubs' certificates stay valid.
pub(crate) fn check_offer(chain: &RosterChain, old: &CaCertificates, new: &CaCertificates) -> Result<()> {
    let root = parse(&new.root)?;
    let issuing = parse(&new.issuing)?;
    verify_issuer_and_validity(&root, &root, clock::now())?;
    verify_issuer_and_validity(&issuing, &root, clock::now())?;

    let key = public_key(&root)?;
    if key == parse_certificate_key(&old.root)? || is_retired_root_key(chain, &key) {
        return Err(PkiError::RootKeyReused);
    }

    let known = parse(&old.issuing)?;
    let has_same_name = issuing.tbs_certificate().subject() == known.tbs_certificate().subject();
    if !has_same_name || public_key(&issuing)? != public_key(&known)? {
        return Err(PkiError::RootOfferMismatch);
    }
    Ok(())
}

/// Checks the root of a proposed version. A signature under a version that hubs refuse would block its number in the journal.
pub(crate) fn check_proposed_root(chain: &RosterChain, body: &RosterBody, bytes: &[u8]) -> Result<()> {
    let extensions = RosterExtensions::of(bytes);
    check_root_change_with_both_keys(&chain.effective(), body, &extensions, &Verifier).map_err(RosterError::from)?;
    extensions.root.map_or(Ok(()), |handover| check_offer(chain, &handover.terms.old, &handover.terms.new))
}

/// The digest of a certificate's keys, which people compare by telephone. That of a hybrid root covers both.
pub(crate) fn fingerprint(certificate: &[u8]) -> String {
    let Ok(key) = parse_certificate_key(certificate) else { return "invalid".to_owned() };
    let ml_dsa = find_ml_dsa_87_key(certificate).map(|key| ml_dsa_87_spki(&key)).unwrap_or_default();
    HEXLOWER.encode(&Sha256::new_with_prefix(p384_spki(&key)).chain_update(ml_dsa).finalize())
}

/// Says whether a root withstands a quantum computer.
pub(crate) fn describe_root_kind(certificate: &[u8]) -> &'static str {
    match find_ml_dsa_87_key(certificate) {
        Some(_) => "hybrid (ECDSA P-384 and ML-DSA-87)",
        None => "classical (ECDSA P-384 alone)",
    }
}

pub(crate) fn describe_ca_keys(new: &CaCertificates) -> Vec<String> {
    let line = |what: &str, der: &[u8]| {
        let until = parse(der).map(|certificate| clock::format_date(not_after(&certificate))).unwrap_or_default();
        format!("    {what} {}, certified until {until}", fingerprint(der))
    };
    let kind = format!("    the new root is {}", describe_root_kind(&new.root));
    vec![line("new root key:  ", &new.root), line("issuing CA key:", &new.issuing), kind]
}

/// The entry in the change list of the version that is issued at `issued`.
pub(crate) fn describe_root_change(handover: &RootHandover, issued: UnixSeconds) -> Vec<String> {
    let overlap_end = clock::format_date(UnixSeconds(issued.0.saturating_add(ROOT_OVERLAP_SECONDS)));
    let mut lines = vec!["~ root key: replaced, with the old root's signature".to_owned()];
    lines.extend(describe_ca_keys(&handover.terms.new));
    lines.push(format!("    hubs accept the old root for connections until {overlap_end}"));
    lines.push(
        "! hubs that run 0.3.0 or earlier are CUT OFF until they upgrade: ask every operator for `cresset --version`"
            .to_owned(),
    );
    lines
}

pub(crate) fn inspect_offer_or_handover(_: &Path, bytes: &[u8]) -> InspectResult {
    let (kind, title, new) = match (parse_offer(bytes), parse_handover(bytes)) {
        (Some(offer), _) => ("root-offer", "Offer of a new root".to_owned(), offer),
        (None, Some(HandoverFile { terms, .. })) => {
            let title = format!(
                "Handover to a new root, usable until {} (checked by `roster next`)",
                clock::format_date(terms.expires)
            );
            ("root-handover", title, terms.new)
        }
        (None, None) => return Ok(None),
    };
    Ok(Some((kind, [vec![title], describe_ca_keys(&new)].concat())))
}
