use cresset_protocol::ids::NodeHash;
use cresset_protocol::log::checkpoint::Origin;
use cresset_test_support::timestamps::{OpensslAuthority, P384, RSA};

use super::*;

fn checkpoint(size: u64) -> Checkpoint {
    Checkpoint {
        origin: Origin::parse("hub.at.example/prov/1").unwrap(),
        size: TreeSize(size),
        root: NodeHash([1; 32]),
    }
}

fn trusted(file: &std::path::Path) -> TimestampAuthorities {
    TimestampAuthorities::parse(&std::fs::read(file).unwrap()).unwrap()
}

#[test]
fn tokens_of_openssl_verify_under_their_authority_and_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let Some(other) = OpensslAuthority::create(&directory.path().join("other"), P384) else { return };
    for (name, key) in [("rsa", RSA), ("ecdsa", P384)] {
        let authority = OpensslAuthority::create(&directory.path().join(name), key).unwrap();
        let response = authority.respond(&encode_request(&checkpoint(9), u64::MAX).unwrap());
        assert!(authority.is_valid_response(&response, checkpoint(9).to_text().as_bytes()));
        let token = TimestampToken::from_response(&response).unwrap();
        assert!(token.time.0.abs_diff(std::time::UNIX_EPOCH.elapsed().unwrap().as_secs()) < 3_600);
        assert_eq!((token.nonce, token.check_covers_checkpoint(&checkpoint(9))), (Some(u64::MAX), Ok(())));
        assert_eq!(token.check_covers_checkpoint(&checkpoint(8)), Err(TimestampError::OtherData));
        assert_eq!(token.check_signer(&trusted(&authority.root_certificate_path())), Ok(()));
        assert_eq!(token.check_signer(&trusted(&authority.signing_certificate_path())), Ok(()));
        assert!(matches!(
            token.check_signer(&trusted(&other.root_certificate_path())),
            Err(TimestampError::Untrusted(_))
        ));
        let before_its_certificate = TimestampToken { time: UnixSeconds(token.time.0 - 86_400), ..token };
        assert!(before_its_certificate.check_signer(&trusted(&authority.root_certificate_path())).is_err());
    }
}

#[test]
fn the_key_usage_of_an_intermediate_does_not_matter_as_in_openssl() {
    for usage in ["", "-addext extendedKeyUsage=timeStamping", "-addext extendedKeyUsage=codeSigning"] {
        let directory = tempfile::tempdir().unwrap();
        let Some(authority) = OpensslAuthority::with_intermediate(directory.path(), usage) else { return };
        let response = authority.respond(&encode_request(&checkpoint(9), 7).unwrap());
        assert!(authority.is_valid_response(&response, checkpoint(9).to_text().as_bytes()), "{usage}");
        assert_eq!(
            TimestampToken::from_response(&response)
                .unwrap()
                .check_signer(&trusted(&authority.root_certificate_path())),
            Ok(()),
            "{usage}"
        );
    }
}

#[test]
fn no_changed_byte_changes_what_a_token_proves() {
    let directory = tempfile::tempdir().unwrap();
    let Some(authority) = OpensslAuthority::create(directory.path(), RSA) else { return };
    let response = authority.respond(&encode_request(&checkpoint(9), 7).unwrap());
    let root = trusted(&authority.root_certificate_path());
    let honest = TimestampToken::from_response(&response).unwrap();
    let mut refused = 0;
    for at in 0..response.len() {
        let mut changed = response.clone();
        changed[at] ^= 1 << (at % 8);
        match TimestampToken::from_response(&changed).and_then(|token| token.check_signer(&root).map(|()| token)) {
            Ok(token) => assert_eq!((token.time, &token.imprint), (honest.time, &honest.imprint), "byte {at}"),
            Err(_) => refused += 1,
        }
        assert!(TimestampToken::from_response(&response[..at]).is_err());
    }
    assert!(refused > response.len() * 3 / 4, "only hints and parameters are unsigned: {refused}");
}

#[test]
fn a_refusal_is_quoted_and_a_web_page_is_not_a_response() {
    let directory = tempfile::tempdir().unwrap();
    let Some(authority) = OpensslAuthority::create(directory.path(), P384) else { return };
    let refusal = TimestampToken::from_response(&authority.respond(b"not a request")).unwrap_err();
    assert!(refusal.to_string().contains("status 2: Bad request format"), "{refusal}");
    assert_eq!(TimestampToken::from_response(b"<html>").unwrap_err(), TimestampError::Malformed);
    assert!(TimestampAuthorities::parse(b"<html>").is_none());
}

#[test]
fn a_checkpoint_has_one_path() {
    let log = LogId([2; 32]);
    let size = TreeSize(300);
    assert_eq!(parse_response_path(&response_path(&log, size)), Some((log, size)));
    assert_eq!(parse_response_path(&format!("timestamps/{log}/300.tsr")), None);
}

#[test]
fn only_the_signer_needs_the_key_usage() {
    let directory = tempfile::tempdir().unwrap();
    let Some(authority) = OpensslAuthority::with_intermediate(directory.path(), "") else { return };
    let root = TimestampAuthorities::parse(&std::fs::read(authority.root_certificate_path()).unwrap()).unwrap();
    let read = |name: &str| CertificateDer::from_pem_file(directory.path().join(name)).unwrap();
    for (usage, is_accepted) in
        [("-addext extendedKeyUsage=timeStamping", true), ("-addext extendedKeyUsage=serverAuth", false), ("", false)]
    {
        authority.issue_certificate_and_key(
            "leaf",
            "intermediate",
            &format!("-addext basicConstraints=CA:FALSE {usage}"),
        );
        let signer = TimestampSigner { certificate: read("leaf.pem"), others: vec![read("intermediate.pem")] };
        let now = UnixSeconds(UnixTime::now().as_secs() + 60);
        assert_eq!(signer.verify_chain(&root, now).is_ok(), is_accepted, "{usage}");
    }
}
