//! An RFC 3161 time-stamp authority that is `openssl ts`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Arguments of `openssl req -newkey` for an RSA key.
pub const RSA: &str = "rsa:2048";
/// Arguments of `openssl req -newkey` for a P-384 key.
pub const P384: &str = "ec -pkeyopt ec_paramgen_curve:P-384";

const SIGNER_EXTENSIONS: &str =
    "-addext extendedKeyUsage=critical,timeStamping -addext basicConstraints=critical,CA:FALSE";
const CONFIGURATION: &str = "\
[tsa]
default_tsa = authority
[authority]
serial = serial
signer_cert = tsa.pem
signer_key = tsa.key
signer_digest = sha384
default_policy = 1.2.3.4.1
digests = sha256
accuracy = secs:1
clock_precision_digits = 3
";

/// A root, and a certificate for time stamping under it.
#[derive(Clone, Debug)]
pub struct OpensslAuthority(PathBuf);

impl OpensslAuthority {
    /// Makes keys and certificates in a directory. Reports a skip if there is no `openssl`.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn create(directory: &Path, key: &str) -> Option<Self> {
        if Command::new("openssl").arg("version").output().is_err() {
            crate::report_skip_or_panic("openssl", "the program openssl");
            return None;
        }
        fs::create_dir_all(directory).expect("the directory is writable");
        let this = Self(directory.to_owned());
        this.write_file("tsa.cnf", CONFIGURATION.as_bytes());
        this.write_file("serial", b"01\n");
        this.run_or_panic(&format!("req -x509 -newkey {P384} -nodes -subj /CN=root -keyout root.key -out root.pem"));
        this.issue_certificate_with_key_type("tsa", key, "root", SIGNER_EXTENSIONS);
        Some(this)
    }

    /// Creates an authority with an intermediate CA, which its tokens include. `extensions` are extra `openssl req` arguments for
    /// that CA.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn with_intermediate(directory: &Path, extensions: &str) -> Option<Self> {
        let this = Self::create(directory, P384)?;
        this.issue_certificate_and_key(
            "intermediate",
            "root",
            &format!("-addext basicConstraints=critical,CA:TRUE {extensions}"),
        );
        this.issue_certificate_and_key("tsa", "intermediate", SIGNER_EXTENSIONS);
        this.write_file("tsa.cnf", format!("{CONFIGURATION}certs = intermediate.pem\n").as_bytes());
        Some(this)
    }

    /// Makes `NAME.pem` and `NAME.key`.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn issue_certificate_and_key(&self, name: &str, issuer: &str, extensions: &str) {
        self.issue_certificate_with_key_type(name, P384, issuer, extensions);
    }

    fn issue_certificate_with_key_type(&self, name: &str, key: &str, issuer: &str, extensions: &str) {
        self.run_or_panic(&format!(
            "req -x509 -newkey {key} -nodes -subj /CN={name} -keyout {name}.key -out {name}.pem \
             -CA {issuer}.pem -CAkey {issuer}.key {extensions}"
        ));
    }

    /// The root certificate, PEM.
    pub fn root_certificate_path(&self) -> PathBuf {
        self.0.join("root.pem")
    }

    /// The certificate that signs tokens, PEM.
    pub fn signing_certificate_path(&self) -> PathBuf {
        self.0.join("tsa.pem")
    }

    /// The response to a request. One at a time.
    ///
    /// # Panics
    /// If `openssl` fails.
    pub fn respond(&self, request: &[u8]) -> Vec<u8> {
        self.write_file("request.tsq", request);
        self.run_or_panic("ts -reply -config tsa.cnf -queryfile request.tsq -out response.tsr");
        fs::read(self.0.join("response.tsr")).expect("openssl wrote a response")
    }

    /// Whether `openssl ts -verify` accepts a response for these data.
    pub fn is_valid_response(&self, response: &[u8], data: &[u8]) -> bool {
        self.write_file("checked.tsr", response);
        self.write_file("data", data);
        self.run_openssl("ts -verify -in checked.tsr -data data -CAfile root.pem").is_ok()
    }

    fn write_file(&self, name: &str, content: &[u8]) {
        fs::write(self.0.join(name), content).expect("the directory is writable");
    }

    fn run_or_panic(&self, arguments: &str) {
        self.run_openssl(arguments).unwrap_or_else(|error| panic!("openssl {arguments}: {error}"));
    }

    fn run_openssl(&self, arguments: &str) -> Result<(), String> {
        let output = Command::new("openssl").args(arguments.split_whitespace()).current_dir(&self.0).output();
        let output = output.map_err(|error| error.to_string())?;
        output.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
    }
}
