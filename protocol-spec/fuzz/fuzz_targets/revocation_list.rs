//! Certificate revocation lists. The parts of the input are the list and its issuer's certificate.
#![no_main]

mod lenient_ecdsa;
mod parts;
mod seeds;

use cresset_network::transport::RevocationList;
use cresset_network::transport::fixture::{Consortium, NOW};
use libfuzzer_sys::fuzz_target;
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevocationReason, RevokedCertParams, date_time_ymd};

fuzz_target!(init: seeds::write("revocation_list", &[build_seed()]), |data: &[u8]| {
    let Some(list) = read(data) else { return };
    assert!(!list.follows(&list));

    // With a leading zero, a serial number would not match that of the certificate.
    assert!(list.entries.iter().all(|(serial, _)| !serial.as_bytes().starts_with(&[0])));
});

fn read(input: &[u8]) -> Option<RevocationList> {
    let [list, issuer] = parts::split(input);
    RevocationList::read(list, &issuer.into(), lenient_ecdsa::ALGORITHMS, NOW).ok()
}

fn build_seed() -> Vec<u8> {
    let revoke = |serial: u64| RevokedCertParams {
        serial_number: serial.into(),
        revocation_time: date_time_ymd(2026, 6, 1),
        reason_code: Some(RevocationReason::KeyCompromise),
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: date_time_ymd(2026, 12, 1),
        next_update: date_time_ymd(2027, 6, 1),
        crl_number: 300.into(),
        issuing_distribution_point: None,
        revoked_certs: vec![revoke(7), revoke(u64::MAX)],
        key_identifier_method: KeyIdMethod::Sha256,
    };

    let consortium = Consortium::found(0);
    let seed = parts::join(&[&consortium.revocation_list(&list), &consortium.issuing]);
    assert!(read(&seed).is_some(), "the seed is valid");
    seed
}
