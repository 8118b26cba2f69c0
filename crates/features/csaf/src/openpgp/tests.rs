//! Interoperability tests against GnuPG.

use std::process::Command;

use tempfile::TempDir;

use super::*;

const DOCUMENT: &[u8] = b"{\n  \"document\": {}\n}\n";
const NOW: u64 = 1_790_000_000;

/// A temporary GnuPG home directory that contains the file `document`.
struct Gpg(TempDir);

impl Gpg {
    fn new() -> Option<Self> {
        if Command::new("gpg").arg("--version").output().is_err() {
            cresset_test_support::report_skip_or_panic("gpg", "GnuPG");
            return None;
        }
        let gpg = Self(tempfile::tempdir().unwrap());
        gpg.write("document", DOCUMENT);
        Some(gpg)
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.0.path().join(name), content).unwrap();
    }

    fn run(&self, arguments: &str) -> Vec<u8> {
        let mut command = Command::new("gpg");
        command.current_dir(&self.0).env("GNUPGHOME", self.0.path());
        let output =
            command.args(["--batch", "--armor", "--passphrase", ""]).args(arguments.split(' ')).output().unwrap();
        assert!(output.status.success(), "gpg {arguments}: {}", String::from_utf8_lossy(&output.stderr));
        output.stdout
    }

    fn certificates(&self, user: &str) -> Vec<Certificate> {
        Certificate::read_all(&self.run(&format!("--export {user}"))).unwrap()
    }
}

impl Drop for Gpg {
    fn drop(&mut self) {
        // Ends the agent of this home directory.
        let _ = Command::new("gpgconf").env("GNUPGHOME", self.0.path()).args(["--kill", "gpg-agent"]).status();
    }
}

#[test]
fn gpg_verifies_our_key_and_signatures() {
    let Some(gpg) = Gpg::new() else { return };
    let key = SigningKey::from_seed(&[7; 32], 1_700_000_000).unwrap();
    gpg.write("key.asc", key.export_certificate("CSAF provider hub.example"));
    gpg.write("document.asc", key.sign(DOCUMENT, 0));
    gpg.run("--import key.asc");
    let status = String::from_utf8(gpg.run("--status-fd 1 --verify document.asc document")).unwrap();
    assert!(status.contains(&format!("VALIDSIG {}", key.fingerprint())), "{status}");
}

#[test]
fn signatures_of_gpg_verify_with_each_algorithm_and_in_text_mode() {
    let Some(gpg) = Gpg::new() else { return };
    for algorithm in ["rsa2048", "ed25519", "nistp256", "nistp384"] {
        gpg.run(&format!("--quick-generate-key {algorithm} {algorithm} sign never"));
        let certificates = gpg.certificates(algorithm);
        for mode in ["--no-textmode", "--textmode"] {
            let signature = gpg.run(&format!("{mode} --local-user {algorithm} --output - --detach-sign document"));
            assert_eq!(verify(DOCUMENT, &signature, &certificates, NOW), Ok(()), "{algorithm} {mode}");
            assert_eq!(verify(b"{}", &signature, &certificates, NOW), Err(PgpError::Mismatch));
        }
    }
    let weak = gpg.run("--digest-algo SHA1 --local-user rsa2048 --output - --detach-sign document");
    assert_eq!(verify(DOCUMENT, &weak, &gpg.certificates("rsa2048"), NOW), Err(PgpError::Unsupported));
}

#[test]
fn a_subkey_signs_only_while_it_is_bound_to_a_valid_key() {
    let Some(gpg) = Gpg::new() else { return };
    let at = |day: u8| format!("--faked-system-time 202601{day:02}T000000!");
    gpg.run(&format!("{} --quick-generate-key provider ed25519 cert never", at(1)));
    let fingerprint = gpg.certificates("provider").remove(0).fingerprint;
    gpg.run(&format!("{} --quick-add-key {fingerprint} ed25519 sign never", at(1)));
    let signature = gpg.run(&format!("{} --output - --detach-sign document", at(10)));
    let verdict = |certificates: &[Certificate]| verify(DOCUMENT, &signature, certificates, NOW);
    assert_eq!(verdict(&gpg.certificates("provider")), Ok(()));

    let exported = dearmor(&gpg.run("--export provider")).unwrap();
    let other = SigningKey::from_seed(&[7; 32], 1).unwrap().export_certificate("other");
    let mut grafted = dearmor(other.as_bytes()).unwrap();
    let subkey = parse_packets(&exported).unwrap().into_iter().skip_while(|(kind, _)| *kind != PUBLIC_SUBKEY);
    grafted.extend(subkey.flat_map(|(kind, body)| encode_packet(kind, body)));
    assert_eq!(verdict(&Certificate::read_all(&grafted).unwrap()), Err(PgpError::Mismatch));

    for (day, lifetime, expected) in [(2, "1d", Err(PgpError::Mismatch)), (3, "30d", Ok(()))] {
        gpg.run(&format!("{} --quick-set-expire {fingerprint} {lifetime}", at(day)));
        assert_eq!(verdict(&gpg.certificates("provider")), expected, "{lifetime}");
    }
    let revocation = std::fs::read_to_string(gpg.0.path().join(format!("openpgp-revocs.d/{fingerprint}.rev"))).unwrap();
    gpg.write("revocation", revocation.replace(":-----BEGIN", "-----BEGIN"));
    gpg.run("--import revocation");
    assert_eq!(verdict(&gpg.certificates("provider")), Err(PgpError::Mismatch));
}

#[test]
fn damaged_keys_and_signatures_never_verify_another_document() {
    let key = SigningKey::from_seed(&[7; 32], 1).unwrap();
    let certificate = dearmor(key.export_certificate("provider").as_bytes()).unwrap();
    let certificates = Certificate::read_all(&certificate).unwrap();
    // Integers lose their leading zeros in one signature of 128.
    for time in 0..400 {
        assert_eq!(verify(DOCUMENT, key.sign(DOCUMENT, time).as_bytes(), &certificates, NOW), Ok(()));
    }
    let signature = dearmor(key.sign(DOCUMENT, 1).as_bytes()).unwrap();
    let damaged =
        |bytes: &[u8], at: usize| [bytes[..at].to_vec(), [&bytes[..at], &[!bytes[at]], &bytes[at + 1..]].concat()];
    for signature in (0..signature.len()).flat_map(|at| damaged(&signature, at)) {
        assert!(verify(b"{}", &signature, &certificates, NOW).is_err());
    }
    for certificate in (0..certificate.len()).flat_map(|at| damaged(&certificate, at)) {
        assert!(verify(b"{}", &signature, &Certificate::read_all(&certificate).unwrap_or_default(), NOW).is_err());
    }
}
