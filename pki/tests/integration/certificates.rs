//! Tests the issuing CA's certificates and CRLs with OpenSSL and with invalid requests.

use std::fs;
use std::process::Command;

use cresset_protocol::codec;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::welcome::CertificateDer;

use crate::support::service::{AUTHORITY, IssuingServiceProcess, renewal};
use crate::support::{Consortium, Hub, now, openssl};

fn enrolled() -> (Consortium, [Hub; 3]) {
    let consortium = Consortium::found();
    let hubs = ["AT", "EE", "LU"].map(|country| consortium.request(country));
    let requests: Vec<_> = ["AT", "EE", "LU"].iter().map(|country| consortium.approve(country)).collect();
    consortium.next(&requests.join(" "));
    (consortium, hubs)
}

fn issue(consortium: &Consortium, country: &str) {
    consortium.on_chain(&format!("issue {AUTHORITY} --request {country}.request --certificate {country}.pem"), 0);
}

/// A certificate is valid until revoked. CRL numbers increase, and entries carry over.
#[test]
fn openssl_accepts_chain_and_revocation_list() {
    let (consortium, _) = enrolled();
    issue(&consortium, "AT");
    issue(&consortium, "EE");
    let number = || {
        let shown = consortium.run("inspect public/issuing.crl", 0);
        shown.split_whitespace().nth(2).unwrap().parse::<u64>().unwrap()
    };
    let verify = |country: &str| {
        format!(
            "verify -x509_strict -crl_check -CAfile public/root.pem -untrusted public/issuing.pem -CRLfile public/issuing.crl {country}.pem"
        )
    };
    consortium.on_chain(&format!("crl {AUTHORITY}"), 0);
    let first = number();
    openssl(&consortium.path("."), &verify("AT"));
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke AT --reason key-compromise"), 0);
    consortium.on_chain(&format!("crl {AUTHORITY}"), 0);
    assert!(number() > first + 1);
    let shown = consortium.run("inspect public/issuing.crl", 0);
    assert!(shown.contains("KeyCompromise") && shown.matches("revoked").count() == 1, "{shown}");
    openssl(&consortium.path("."), &verify("EE"));
    if let Ok(output) =
        Command::new("openssl").current_dir(consortium.path(".")).args(verify("AT").split_whitespace()).output()
    {
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && text.contains("certificate revoked"), "{text}");
    }
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke nowhere.example"), 2);
    // A certificate missing from the register must be revoked by file, which registers it again.
    fs::remove_dir_all(consortium.path("issuing/issued")).unwrap();
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke 0102"), 5);
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke EE"), 5);
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke EE.pem"), 0);
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke EE"), 0);
    // A list that somebody changed is not continued.
    let list = fs::read_to_string(consortium.path("public/issuing.crl")).unwrap();
    let middle = list.len() / 2;
    let other = if &list[middle..=middle] == "A" { "B" } else { "A" };
    fs::write(consortium.path("public/issuing.crl"), [&list[..middle], other, &list[middle + 1..]].concat()).unwrap();
    consortium.on_chain(&format!("crl {AUTHORITY}"), 9);
}

/// An active hub gets a certificate, and the same one when it asks again; nobody else gets any.
#[test]
fn the_desk_serves_active_hubs_only() {
    let (consortium, hubs) = enrolled();
    let desk = IssuingServiceProcess::open(&consortium);
    let request = renewal(&hubs[0], now());
    let (status, answer) = desk.certificates(&request);
    assert_eq!(status, 200, "{}", String::from_utf8_lossy(&answer));
    let certificates: Vec<CertificateDer> = codec::decode(&answer, 64 << 10).unwrap();
    assert_eq!(certificates.len(), 3);
    assert_eq!(desk.certificates(&request), (200, answer));
    fs::write(consortium.path("leaf.der"), &certificates[0].0).unwrap();
    openssl(
        &consortium.path("."),
        "verify -x509_strict -verify_hostname at.hub.example -CAfile public/root.pem -untrusted public/issuing.pem leaf.der",
    );

    let mut forged = renewal(&hubs[0], now());
    forged.possession = renewal(&hubs[1], now()).possession;
    assert_eq!(desk.certificates(&forged).0, 403);
    assert_eq!(desk.certificates(&renewal(&hubs[0], UnixSeconds(now().0 - 15 * SECONDS_PER_DAY))).0, 403);
    assert_eq!(desk.ask("POST", "/v1/certificate", b"none").0, 403);
    assert_eq!(desk.ask("POST", "/v1/certificate", &vec![0; 1 << 20]).0, 400);
    assert_eq!(desk.ask("GET", "/v1/crl", b"").0, 200);

    // The issuing service does not renew a revoked certificate.
    consortium.on_chain(&format!("crl {AUTHORITY} --revoke AT"), 0);
    assert_eq!(desk.certificates(&request).0, 403);
    assert_eq!(desk.ask("GET", "/v1/crl", b"").0, 200);
    // Losing the published list lifts no revocation.
    fs::remove_file(consortium.path("public/issuing.crl")).unwrap();
    assert_eq!(desk.certificates(&request).0, 403);
    assert_eq!(desk.ask("POST", "/v1/welcome", &request.to_bytes()).0, 403);
    assert_eq!(desk.ask("GET", "/v1/crl", b"").0, 200);
    assert_eq!(consortium.run("inspect public/issuing.crl", 0).matches("revoked").count(), 1);
    // The hub is removed while the service is running.
    assert_eq!(desk.certificates(&renewal(&hubs[2], now())).0, 200);
    consortium.next("--remove LU --officer officer-1/config.toml");
    assert_eq!(desk.certificates(&renewal(&hubs[2], now())).0, 403);
}

#[test]
fn the_desk_keeps_signed_rosters_and_shows_them_to_members_only() {
    let (consortium, hubs) = enrolled();
    let path = consortium.path("public/roster.cbor");
    let stale = fs::read(&path).unwrap();
    consortium.next("--remove LU --officer officer-1/config.toml");
    let mut newest = RosterFile::from_bytes(&fs::read(&path).unwrap()).unwrap();
    newest.rosters.drain(..2);
    fs::write(&path, stale).unwrap();
    let desk = IssuingServiceProcess::open(&consortium);

    let mut without_quorum = newest.clone();
    without_quorum.rosters[0].signatures.truncate(1);
    assert_eq!(desk.ask("POST", "/v1/rosters", &without_quorum.to_bytes()).0, 403);
    assert_eq!(desk.status()["roster_version"], 1);

    // A removal applies even if it cannot be saved, and a later request saves it.
    let obstacle = consortium.path("issuing/roster.cbor.new");
    fs::create_dir(&obstacle).unwrap();
    assert_ne!(desk.ask("POST", "/v1/rosters", &newest.to_bytes()).0, 200);
    assert_eq!(desk.status()["roster_version"], 2);
    fs::remove_dir(&obstacle).unwrap();
    assert_eq!(desk.status()["roster_version"], 2);

    drop(desk);
    let desk = IssuingServiceProcess::open(&consortium);
    assert_eq!(desk.status()["roster_version"], 2);
    assert_eq!(desk.ask("POST", "/v1/rosters", &newest.to_bytes()).0, 200);
    assert_eq!(desk.ask("POST", "/v1/rosters/2", &renewal(&hubs[0], now()).to_bytes()), (200, newest.to_bytes()));
    for route in ["/v1/rosters/2", "/v1/certificate", "/v1/welcome"] {
        assert_eq!(desk.ask("POST", route, &renewal(&hubs[2], now()).to_bytes()).0, 403, "{route}");
        assert_eq!(desk.ask("POST", route, b"").0, 403, "{route}");
    }

    assert!(desk.status()["problem"].is_null());
    fs::write(consortium.path("public/issuing.crl"), "damaged").unwrap();
    assert!(desk.status()["problem"].as_str().unwrap().contains("issuing.crl"));
}

/// After renewing the issuing CA's certificate and replacing its key, old and new hub certificates still chain to the root.
#[test]
fn the_issuing_ca_is_renewed_and_replaced() {
    let (consortium, _) = enrolled();
    issue(&consortium, "AT");
    let verify = |issuing: &str, country: &str| {
        openssl(
            &consortium.path("."),
            &format!("verify -x509_strict -CAfile public/root.pem -untrusted {issuing} {country}.pem"),
        );
    };
    let certify = |holder: &str, code: i32| {
        consortium.run(&format!("issuing request --issuing {holder}/config.toml -o issuing.csr"), 0);
        let certify = "issuing certify issuing.csr --root root/config.toml --ceremony public --yes -o next.pem";
        consortium.on_chain(certify, code)
    };
    fs::copy(consortium.path("public/issuing.pem"), consortium.path("first.pem")).unwrap();
    certify("issuing", 0);
    verify("next.pem", "AT");
    fs::rename(consortium.path("next.pem"), consortium.path("public/issuing.pem")).unwrap();
    issue(&consortium, "EE");
    verify("first.pem", "EE");

    consortium.write_config("issuing-2");
    assert!(certify("issuing-2", 0).contains("The root certifies"));
    fs::rename(consortium.path("next.pem"), consortium.path("public/issuing.pem")).unwrap();
    // The old token can no longer issue certificates.
    consortium.on_chain(&format!("issue {AUTHORITY} --request LU.request --certificate LU.pem"), 9);
    let second = AUTHORITY.replace("issuing/", "issuing-2/");
    consortium.on_chain(&format!("issue {second} --request LU.request --certificate LU.pem"), 0);
    verify("public/issuing.pem", "LU");
    verify("first.pem", "AT");

    // Certification fails with a key other than the root's, or with a tampered request.
    let other = "issuing certify issuing.csr --root issuing-2/config.toml --ceremony public --yes -o x";
    consortium.on_chain(other, 7);
    let mut request = fs::read(consortium.path("issuing.csr")).unwrap();
    let last = request.len() - 1;
    request[last] ^= 1;
    fs::write(consortium.path("issuing.csr"), request).unwrap();
    consortium.on_chain(&other.replace("issuing-2/", "root/"), 9);
}
