//! The certificate profile. The parts of the input are a hub's certificate, the issuing CA's, and the root's.
#![no_main]

mod lenient_ecdsa;
mod parts;
// The profile is private to its crate, which allows only real signatures.
#[path = "../../../crates/network/src/transport/profile.rs"]
mod profile;
mod seeds;

use std::time::Duration;

use cresset_network::transport::ShownCertificate;
use cresset_network::transport::fixture::{Consortium, NOW};
use libfuzzer_sys::fuzz_target;
use profile::{CertificateProfile, Roots, has_only_dns_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::ext::pkix::SubjectAltName;

const DOMAIN: &str = "hub-0.example";

fuzz_target!(init: seeds::write("certificate", &[build_seed()]), |data: &[u8]| {
    is_accepted(data);
});

fn build_seed() -> Vec<u8> {
    let consortium = Consortium::found(1);
    let seed = parts::join(&[&consortium.hubs[0].chain[0], &consortium.issuing, &consortium.root]);
    assert!(is_accepted(&seed), "the seed is valid");
    seed
}

fn is_accepted(input: &[u8]) -> bool {
    let [leaf, issuing, root] = parts::split(input).map(CertificateDer::from);
    let now = UnixTime::since_unix_epoch(Duration::from_secs(NOW.0));
    let names_hub = |names: &SubjectAltName| has_only_dns_name(names, DOMAIN);
    let profile = CertificateProfile::new_for_hub(lenient_ecdsa::ALGORITHMS, &names_hub);

    let Ok(certificate) = EndEntityCert::try_from(&leaf) else { return false };
    ShownCertificate::read(&leaf).expect("the hello reads what the handshake has read");
    if profile.check_leaf(&leaf, now).is_err() {
        return false;
    }

    let Ok(anchor) = webpki::anchor_from_trusted_cert(&root) else { return false };
    let roots = Roots { certificates: std::slice::from_ref(&root), anchors: &[anchor] };
    if profile.verify_path_to_root(&certificate, &[issuing], &roots, now, KeyUsage::server_auth()).is_err() {
        return false;
    }

    // Two libraries parse each certificate, and must agree on its name.
    let name = ServerName::try_from(DOMAIN).expect("a domain");
    certificate.verify_is_valid_for_subject_name(&name).expect("webpki finds the same name");
    true
}
