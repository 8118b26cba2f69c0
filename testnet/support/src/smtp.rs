//! A real SMTP server on loopback: Debian's `python3-aiosmtpd`.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use serde_json::Value;

/// What a skip names as missing.
pub const NEEDS: &str = "the packages python3-aiosmtpd and openssl";

/// The interpreter that sees Debian's packages.
const PYTHON: &str = "/usr/bin/python3";
const SERVER: &str = include_str!("smtp_server.py");

/// The server; it ends when this is dropped. Its user is `hub`, and it has every mailbox but `unknown`.
#[derive(Debug)]
pub struct SmtpServer {
    directory: PathBuf,
    security: &'static str,
    port: u16,
    child: Option<Child>,
}

impl SmtpServer {
    /// Starts it with its files in a new directory; `security` is `starttls`, `tls` or `none`. `None` without [`NEEDS`].
    ///
    /// # Panics
    /// If it is installed and does not start.
    pub fn start(directory: &Path, security: &'static str) -> Option<Self> {
        fs::create_dir_all(directory).expect("the directory is writable");
        if !try_run(directory, PYTHON, "-c __import__('aiosmtpd')") || !try_run(directory, "openssl", "version") {
            return None;
        }
        create_certificates(directory);

        let port = crate::ports::reserve_free_port().expect("a port is free");
        let mut server = Self { directory: directory.to_owned(), security, port, child: None };
        fs::write(server.password_file(), "a password for tests").expect("the directory is writable");
        server.spawn_process();
        Some(server)
    }

    /// Ends the process, as in an outage.
    pub fn stop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Starts it again on the same port.
    ///
    /// # Panics
    /// If it does not start.
    pub fn spawn_process(&mut self) {
        let mut command = Command::new(PYTHON);
        command
            .args(["-W", "ignore", "-c", SERVER, &self.port.to_string(), self.security])
            .current_dir(&self.directory);
        let log = fs::File::create(self.directory.join("server.log")).expect("the directory is writable");
        let child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(log).spawn().expect("Python starts");
        let stdout = self.child.insert(child).stdout.take().expect("the output is piped");
        let greeting = BufReader::new(stdout).lines().next().and_then(Result::ok);
        assert_eq!(greeting.as_deref(), Some("listening"), "see server.log");
    }

    /// The `[[notify]]` settings for this server, without `to`.
    pub fn format_notification_config(&self) -> String {
        let security = self.security;
        let port = self.port;
        let ca = self.directory.join("ca.pem");
        let password = self.password_file();
        format!(
            "smtp = \"127.0.0.1:{port}\"\ntls = \"{security}\"\nfrom = \"Cresset <hub@cert.example>\"\nuser = \"hub\"\n\
             key_file = {password:?}\nca = {ca:?}\nnetworks = [\"127.0.0.1\"]\n"
        )
    }

    /// The file with the password that it expects.
    pub fn password_file(&self) -> PathBuf {
        self.directory.join("password")
    }

    /// What it accepted, oldest first: `to`, `authenticated`, `headers` by lower-case name, and `body`.
    pub fn read_received_messages(&self) -> Vec<Value> {
        let inbox = fs::read_to_string(self.directory.join("inbox.jsonl")).unwrap_or_default();
        inbox.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }
}

impl Drop for SmtpServer {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Creates a root certificate for the hub to trust, and the server's certificate under it.
fn create_certificates(directory: &Path) {
    let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    let root = format!("{request} -subj /CN=root -keyout ca.key -out ca.pem");
    let leaf = format!(
        "{request} -subj /CN=mail -keyout server.key -out server.pem -CA ca.pem -CAkey ca.key \
         -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
    );
    assert!(
        try_run(directory, "openssl", &root) && try_run(directory, "openssl", &leaf),
        "openssl makes no certificate"
    );
}

/// Runs a program in `directory`, and returns whether it succeeded.
fn try_run(directory: &Path, program: &str, arguments: &str) -> bool {
    let output = Command::new(program).args(arguments.split_whitespace()).current_dir(directory).output();
    output.is_ok_and(|output| output.status.success())
}
