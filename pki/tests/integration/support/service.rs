//! An issuing service on loopback, and a consortium whose officers use it.

use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::invitation::{Invitation, JoinMessage, JoinProgress};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalPossession, RenewalRequest};
use cresset_protocol::membership::spoken::format_code;
use cresset_token::KeyStore;
use cresset_token::csr::{HubKeyNames, prove_possession};
use serde_json::Value;

use super::machines::PLAN;
use super::{Consortium, Hub, now};

pub(crate) const AUTHORITY: &str = "--issuing issuing/config.toml --ceremony public";
const DESK_DEADLINE: Duration = Duration::from_secs(60);

/// Three officers with a quorum of two, founded in one room, and their issuing service.
pub(crate) struct Connected {
    pub(crate) consortium: Consortium,
    pub(crate) service: IssuingServiceProcess,
}

/// A hub that has answered an invitation.
pub(crate) struct InvitedHub {
    pub(crate) hub: Hub,
    pub(crate) message: JoinMessage,
    pub(crate) code: String,
}

impl Connected {
    pub(crate) fn found() -> Self {
        let consortium = Consortium::empty();
        let address = reserve_address();
        fs::write(consortium.path("plan.toml"), format!("{PLAN}desk = \"{address}\"\n")).unwrap();
        consortium.run("found plan.toml --key-files --out .", 0);
        fs::rename(consortium.path("public.files"), consortium.path("public")).unwrap();

        let service = IssuingServiceProcess::start(&consortium, "issuing", "", address);
        Self { consortium, service }
    }

    pub(crate) fn restart_service(&mut self) {
        self.service.stop();
        self.service = IssuingServiceProcess::start(&self.consortium, "issuing", "", self.service.1);
    }

    /// Runs a command of officer `number`, and returns both outputs.
    pub(crate) fn run(&self, number: u8, arguments: &str, answers: &str, code: i32) -> String {
        let (stdout, stderr) = self.consortium.run_as(&format!("officer-{number}"), arguments, answers, code);
        stderr + &stdout
    }

    /// Like `run`, but leaves the first question that contains `question` open until `meanwhile` has returned.
    pub(crate) fn run_with_pause(
        &self,
        number: u8,
        arguments: &str,
        question: &str,
        meanwhile: impl FnOnce(),
        answers: &str,
    ) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-pki"));
        command.current_dir(self.consortium.path(&format!("officer-{number}"))).args(arguments.split_whitespace());
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();

        let mut shown = Vec::new();
        while !shown.ends_with(question.as_bytes()) {
            let read = child.stderr.as_mut().unwrap().take(1).read_to_end(&mut shown).unwrap();
            assert_eq!(read, 1, "{}", String::from_utf8_lossy(&shown));
        }
        meanwhile();
        child.stdin.take().unwrap().write_all(answers.as_bytes()).unwrap();

        let output = child.wait_with_output().unwrap();
        let shown = String::from_utf8([shown, output.stderr, output.stdout].concat()).unwrap();
        assert!(output.status.success(), "{shown}");
        shown
    }

    pub(crate) fn check_in(&self, hub: &Hub) {
        assert_eq!(self.service.ask("POST", "/v1/check-in", &renewal(hub, now()).to_bytes()).0, 200);
    }

    pub(crate) fn json(&self, number: u8, arguments: &str) -> Value {
        let (stdout, _) = self.consortium.run_as(&format!("officer-{number}"), &format!("--json {arguments}"), "", 0);
        serde_json::from_str(&stdout).unwrap()
    }

    pub(crate) fn invite(&self, number: u8, country: &str) -> Invitation {
        let report =
            self.json(number, &format!("invite {country}.hub.example --country {country} --evidence ../plan.toml"));
        report["invitation"].as_str().unwrap().parse().unwrap()
    }

    /// Stands for the first half of `cresset hub join`, on a machine called `name`.
    pub(crate) fn answer(&self, invitation: &Invitation, name: &str) -> InvitedHub {
        let terms = &invitation.terms;
        let mut hub = self.consortium.hub_with_domain(name, &terms.domain, terms.country.as_str(), now());
        hub.body.evidence = invitation.evidence();

        let request = prove_possession(&hub.store, &HubKeyNames::standard().unwrap(), &hub.body).unwrap().to_bytes();
        let code = format_code(&hub.body.digest()).replace(' ', "-");
        InvitedHub { hub, message: JoinMessage { invitation: invitation.clone(), request }, code }
    }

    /// The service's answer to the hub, or the text of its refusal.
    pub(crate) fn join(&self, invited: &InvitedHub) -> Result<JoinProgress, String> {
        match self.service.ask("POST", "/v1/join", &codec::encode(&invited.message)) {
            (200, body) => Ok(codec::decode(&body, body.len()).unwrap()),
            (403, body) => Err(String::from_utf8(body).unwrap()),
            (status, _) => panic!("status {status}"),
        }
    }

    pub(crate) fn admit(&self, country: &str) -> Hub {
        let invited = self.answer(&self.invite(1, country), country);
        self.join(&invited).unwrap();
        for officer in [1, 2] {
            self.run(officer, &format!("continue --code {}", invited.code), "yes\n", 0);
        }
        assert_eq!(self.join(&invited), Ok(JoinProgress::Admitted));
        invited.hub
    }

    pub(crate) fn version(&self) -> u64 {
        self.service.status()["roster_version"].as_u64().unwrap()
    }
}

fn reserve_address() -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], cresset_test_support::ports::reserve_free_port().unwrap()))
}

/// A running issuing service.
pub(crate) struct IssuingServiceProcess(Child, pub(crate) SocketAddr);

impl Drop for IssuingServiceProcess {
    fn drop(&mut self) {
        self.stop();
    }
}

impl IssuingServiceProcess {
    /// For a consortium without working directories.
    pub(crate) fn open(consortium: &Consortium) -> Self {
        let options = format!("{AUTHORITY} --roster public/roster.cbor --consortium public/consortium.id");
        Self::start(consortium, ".", &options, reserve_address())
    }

    fn start(consortium: &Consortium, directory: &str, options: &str, address: SocketAddr) -> Self {
        let arguments = format!("desk {options} --listen {address}");
        let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-pki"));
        command.current_dir(consortium.path(directory)).args(arguments.split_whitespace()).stderr(Stdio::null());
        let desk = Self(command.spawn().unwrap(), address);
        let start = Instant::now();
        while TcpStream::connect(address).is_err() {
            assert!(start.elapsed() < DESK_DEADLINE, "the desk does not open");
            std::thread::yield_now();
        }
        desk
    }

    pub(crate) fn stop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }

    /// Status and body of one request.
    pub(crate) fn ask(&self, method: &str, path: &str, body: &[u8]) -> (u16, Vec<u8>) {
        let mut stream = TcpStream::connect(self.1).unwrap();
        let head = format!(
            "{method} {path} HTTP/1.1\r\nhost: desk\r\nconnection: close\r\ncontent-length: {}\r\n\r\n",
            body.len()
        );
        // It may refuse before it has read everything.
        let _ = stream.write_all(&[head.as_bytes(), body].concat());
        let mut answer = Vec::new();
        let _ = stream.read_to_end(&mut answer);
        let end = answer.windows(4).position(|window| window == b"\r\n\r\n").unwrap();
        let status = String::from_utf8_lossy(&answer[9..12]).parse().unwrap();
        (status, answer[end + 4..].to_vec())
    }

    pub(crate) fn status(&self) -> Value {
        serde_json::from_slice(&self.ask("GET", "/v1/status", b"").1).unwrap()
    }

    pub(crate) fn certificates(&self, request: &RenewalRequest) -> (u16, Vec<u8>) {
        self.ask("POST", "/v1/certificate", &request.to_bytes())
    }
}

pub(crate) fn renewal(hub: &Hub, created: UnixSeconds) -> RenewalRequest {
    let names = HubKeyNames::standard().unwrap();
    let body = RenewalBody {
        consortium: hub.body.consortium,
        hub: hub.body.hub,
        created,
        tls_key: hub.store.p384(&names.tls).unwrap(),
        log: None,
        encryption_keys: vec![],
        next_tls_key: None,
        next_authentication_key: None,
    };
    let message = body.signing_bytes();
    body.with_possession(RenewalPossession {
        tls: hub.store.sign_p384(&names.tls, &message).unwrap(),
        authentication: hub.store.sign_ml_dsa_65(&names.authentication, &message).unwrap(),
        log: None,
        next_tls: None,
        next_authentication: None,
    })
}
