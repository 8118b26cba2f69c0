//! The certificate profile on x509-limbo, a public collection of certificate paths: `$CRESSET_TEST_DATA/vectors/x509-limbo`.
//!
//! The suite has web server certificates, so the test's profile allows other key types and names, and a single key purpose. All
//! other rules are the product's.

use std::collections::BTreeMap;
use std::io::Read;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CERTIFICATE_CHAIN_MAX;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, ServerName, UnixTime};
use serde::Deserialize;
use webpki::{ALL_VERIFICATION_ALGS, EndEntityCert, KeyUsage};
use x509_cert::der::asn1::ObjectIdentifier;
use x509_cert::spki::SubjectPublicKeyInfoOwned;

use super::membership::{RevocationList, Serial};
use super::profile::oid::{CLIENT_AUTH, EC_PUBLIC_KEY, SECP384R1, SERVER_AUTH};
use super::profile::{CertificateProfile, ProfileError, Roots};

const SECP256R1: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.10045.3.1.7");
const RSA: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.1.1");
/// DER length of a 2,048-bit RSA public key.
const RSA_2048_BYTES: usize = 270;
/// More than this many wrongly accepted paths would mean that rules are missing.
const ACCEPTED_MAX: usize = 10;

/// Paths that should fail and do not, with the reason.
const ACCEPTED: &[(&str, &str)] = &[
    ("rfc5280::san::underscore-dns", "names: a hub's is compared with the roster's, which has no such domains"),
    ("webpki::cn::ipv6-uncompressed-mismatch", COMMON_NAME),
    ("webpki::cn::ipv6-non-rfc5952-mismatch", COMMON_NAME),
    ("webpki::cn::utf8-vs-punycode-mismatch", COMMON_NAME),
    ("webpki::cn::case-mismatch", COMMON_NAME),
    ("webpki::san::public-suffix-private-namespace-wildcard-san", "names: a hub's has no wildcard"),
];
const COMMON_NAME: &str = "the common name counts for nothing: only subjectAltName is read";

/// Rules that reject paths which the suite expects to succeed, with the count and our reason for keeping the rule.
const REFUSED: &[(&str, usize, &str)] = &[
    (
        "an issuer in the certificate chain is not a valid CA",
        1,
        "a CA without keyUsage may sign anything, the web says; ours say what they sign",
    ),
    (
        "the certificate does not chain to the consortium's root",
        3,
        "webpki counts self-issued CAs against path lengths and name constraints, and knows no literal asterisk in mail addresses; there \
         are neither here",
    ),
    (
        "the certificate's key usage is not digitalSignature alone",
        8,
        "older web servers also encipher or agree keys; TLS 1.3 only signs",
    ),
];

#[derive(Deserialize)]
struct Suite {
    testcases: Vec<Case>,
}

#[derive(Deserialize)]
struct Case {
    id: String,
    validation_kind: String,
    trusted_certs: Vec<String>,
    untrusted_intermediates: Vec<String>,
    peer_certificate: String,
    validation_time: Option<String>,
    expected_result: String,
    expected_peer_name: Option<PeerName>,
    #[serde(default)]
    crls: Vec<String>,
}

#[derive(Deserialize)]
struct PeerName {
    kind: String,
    value: String,
}

#[test]
fn the_profile_judges_foreign_paths_as_expected() {
    let Some(suite) = suite() else { return };
    let mut accepted = Vec::new();
    let mut refused = BTreeMap::<String, Vec<&str>>::new();
    for case in &suite.testcases {
        match (judge(case), case.expected_result.as_str()) {
            (Ok(()), "FAILURE") => accepted.push(case.id.as_str()),
            (Err(rule), "SUCCESS") => refused.entry(rule).or_default().push(&case.id),
            _ => {}
        }
    }
    println!(
        "{} paths; should fail and do not: {accepted:#?}; should succeed and do not: {refused:#?}",
        suite.testcases.len()
    );
    assert!(accepted.len() <= ACCEPTED_MAX);
    assert_eq!(accepted, ACCEPTED.iter().map(|(id, _)| *id).collect::<Vec<_>>());
    let refused: Vec<_> = refused.iter().map(|(rule, cases)| (rule.as_str(), cases.len())).collect();
    assert_eq!(refused, REFUSED.iter().map(|(rule, count, _)| (*rule, *count)).collect::<Vec<_>>());
}

/// The first rule that a path breaks.
fn judge(case: &Case) -> Result<(), String> {
    let words = |error: &dyn std::fmt::Display| error.to_string();
    let certificate = |pem: &String| CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|_| "no PEM".to_owned());
    let leaf = certificate(&case.peer_certificate)?;
    let intermediates = case.untrusted_intermediates.iter().map(certificate).collect::<Result<Vec<_>, _>>()?;
    if intermediates.len() >= CERTIFICATE_CHAIN_MAX {
        return Err("the chain is too long".into());
    }
    let trusted = case.trusted_certs.iter().map(certificate).collect::<Result<Vec<_>, _>>()?;
    // As in the product, ignore roots that are not valid trust anchors.
    let anchored = trusted.iter().filter_map(|root| Some((root.clone(), webpki::anchor_from_trusted_cert(root).ok()?)));
    let (certificates, anchors): (Vec<_>, Vec<_>) = anchored.unzip();
    let moment = case.validation_time.as_ref().map(|time| time.parse::<jiff::Timestamp>().unwrap());
    let seconds = moment.unwrap_or_else(jiff::Timestamp::now).as_second();
    let now = UnixTime::since_unix_epoch(std::time::Duration::from_secs(seconds.unsigned_abs()));

    let end_entity = EndEntityCert::try_from(&leaf).map_err(|error| words(&error))?;
    let expected = case.expected_peer_name.as_ref();
    let is_name = |_: &x509_cert::ext::pkix::SubjectAltName| {
        expected.is_none_or(|name| {
            let (name, is_address) = (ServerName::try_from(name.value.as_str()), name.kind == "IP");
            name.is_ok_and(|name| {
                matches!(name, ServerName::IpAddress(_)) == is_address
                    && end_entity.verify_is_valid_for_subject_name(&name).is_ok()
            })
        })
    };
    let (role, purpose) = match case.validation_kind.as_str() {
        "CLIENT" => (KeyUsage::client_auth(), CLIENT_AUTH),
        _ => (KeyUsage::server_auth(), SERVER_AUTH),
    };
    let both = [SERVER_AUTH, CLIENT_AUTH];
    let one = [purpose];
    let mut profile = CertificateProfile {
        algorithms: ALL_VERIFICATION_ALGS,
        is_valid_key: is_key,
        is_valid_name: &is_name,
        purposes: &both,
    };
    if profile.check_leaf(&leaf, now) == Err(ProfileError::ExtendedKeyUsage) {
        profile.purposes = &one;
    }
    profile.check_leaf(&leaf, now).map_err(|rule| words(&rule))?;
    let roots = Roots { certificates: &certificates, anchors: &anchors };
    profile.verify_path_to_root(&end_entity, &intermediates, &roots, now, role).map_err(|rule| words(&rule))?;
    for list in &case.crls {
        let list = CertificateRevocationListDer::from_pem_slice(list.as_bytes()).map_err(|_| "no PEM")?;
        let issuer = trusted.first().ok_or("no issuer")?;
        let list = RevocationList::read(&list, issuer, ALL_VERIFICATION_ALGS, UnixSeconds(now.as_secs()));
        let list = list.map_err(|rule| words(&rule))?;
        if list.entries.iter().any(|(serial, _)| *serial == Serial::new(end_entity.serial())) {
            return Err("revoked".into());
        }
    }
    Ok(())
}

/// What the web allows: P-256, P-384, and RSA from 2,048 bits.
fn is_key(key: &SubjectPublicKeyInfoOwned) -> bool {
    let curve = key.algorithm.parameters.as_ref().and_then(|any| any.decode_as::<ObjectIdentifier>().ok());
    match key.algorithm.oid {
        EC_PUBLIC_KEY => [SECP256R1, SECP384R1].map(Some).contains(&curve),
        RSA => key.subject_public_key.raw_bytes().len() >= RSA_2048_BYTES,
        _ => false,
    }
}

/// Loads the suite. If it is missing, prints a notice and returns `None`, or fails if `CRESSET_REQUIRE` includes `data`.
fn suite() -> Option<Suite> {
    let packed =
        std::fs::File::open(cresset_test_support::find_test_data("vectors/x509-limbo/limbo.json.gz")?).unwrap();
    let mut text = String::new();
    flate2::read::GzDecoder::new(packed).read_to_string(&mut text).unwrap();
    Some(serde_json::from_str(&text).unwrap())
}
