//! Key holders on separate machines: no folder is shared, and every command and file delivery is counted.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use assert_cmd::Command;
use cresset_crypto::{Verifier, hpke_open};
use cresset_protocol::ids::{KeyPeriod, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::enrolment::PossessionProofs;
use cresset_protocol::membership::packet::Packet;
use cresset_protocol::membership::recovery::{RecoveryBody, RecoveryRequest};
use cresset_protocol::membership::welcome::{WelcomeBundle, WelcomeContent};
use cresset_protocol::membership::{RosterChain, RosterFile};
use cresset_protocol::signing::LogSignatures;
use cresset_protocol::suite::Suite;
use cresset_token::KeyStore;
use cresset_token::csr::HubKeyNames;
use serde_json::Value;
use x509_cert::Certificate;
use x509_cert::der::Decode;

use super::{Consortium, Hub, now};

pub(crate) const PLAN: &str = "name = \"Test\"\nofficers = [\"officer-1\", \"officer-2\", \"officer-3\"]\n";

pub(crate) struct Machines {
    pub(crate) consortium: Consortium,
    /// The path of the file that was written last, relative to any holder's directory.
    pub(crate) last_file: String,
    /// The reader that the last command named first.
    pub(crate) next_reader: Option<String>,
    commands: usize,
    files: usize,
    day: u64,
}

impl Machines {
    /// The first officer has started a founding.
    pub(crate) fn start() -> Self {
        let consortium = Consortium::empty();
        fs::write(consortium.path("plan.toml"), PLAN).unwrap();
        let mut this = Self { consortium, last_file: String::new(), next_reader: None, commands: 0, files: 0, day: 0 };
        this.run("officer-1", "init ../plan.toml --role officer-1 --key-files --desk manual");
        this
    }

    pub(crate) fn founded() -> Self {
        let mut this = Self::start();
        for role in ["officer-2", "officer-3", "issuing", "root"] {
            this.pass(role, &format!("init --role {role} --key-files"));
        }
        this.pass_along(&["officer-1", "officer-2", "officer-3"]);
        // The id travels by telephone.
        fs::create_dir(this.consortium.path("public")).unwrap();
        fs::copy(this.consortium.path("officer-1/consortium.id"), this.consortium.path("public/consortium.id"))
            .unwrap();
        let shown = this.pass("issuing", "continue --consortium ../public/consortium.id");
        assert!(shown.contains("has certified your key"), "{shown}");
        this
    }

    /// Admits a hub, and returns it with everything that the key holders were shown.
    pub(crate) fn join(&mut self, country: &str) -> (Hub, String) {
        let hub = self.consortium.hub(country, self.now());
        let name = format!("{country}.request");
        self.consortium.write_request(&hub, &name);
        self.hub_wrote(&name);
        let shown = self.pass_along(&["officer-3", "officer-1"]);
        // Any officer can give the last signature.
        self.next_reader = None;
        let rest = self.pass_along(&["officer-3", "issuing"]);
        assert_eq!(self.next_reader.as_ref(), Some(&hub.body.domain));
        (hub, shown + &rest)
    }

    /// Writes and counts a recovery request.
    pub(crate) fn write_recovery(
        &mut self,
        old: &Hub,
        name: &str,
        change: impl FnOnce(&mut RecoveryBody),
    ) -> (Hub, RecoveryRequest) {
        let written = self.consortium.write_recovery(old, name, self.now(), change);
        self.hub_wrote(name);
        written
    }

    /// Runs a command, answers every question with yes, and returns stdout and stderr.
    pub(crate) fn expect(&self, holder: &str, arguments: &str, code: i32) -> (String, String) {
        fs::create_dir_all(self.consortium.path(holder)).unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-pki"));
        command.current_dir(self.consortium.path(holder)).args(arguments.split_whitespace());
        if self.day > 0 {
            command
                .env("LD_PRELOAD", self.consortium.path("clock.so"))
                .env("SHIFTED_CLOCK", self.consortium.path("clock"));
        }
        let output = command.write_stdin("yes\n".repeat(8)).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(output.status.code(), Some(code), "{holder}: {arguments}: {stdout}{stderr}");
        (stdout, stderr)
    }

    /// Runs and counts `init` or `continue`, and returns both outputs.
    pub(crate) fn run(&mut self, holder: &str, arguments: &str) -> String {
        let (stdout, stderr) = self.expect(holder, &format!("--json {arguments}"), 0);
        let report: Value = serde_json::from_str(&stdout).unwrap();
        self.commands += 1;
        self.last_file = format!("../{holder}/{}", report["packet"].as_str().unwrap());
        self.next_reader = report["readers"][0].as_str().map(str::to_owned);
        stdout + &stderr
    }

    /// Delivers the last file to `holder`, who must be the reader that the last command named, if it named one.
    pub(crate) fn pass(&mut self, holder: &str, arguments: &str) -> String {
        assert_eq!(self.next_reader.as_deref().unwrap_or(holder), holder);
        self.files += 1;
        let arguments = format!("{arguments} {}", self.last_file);
        self.run(holder, &arguments)
    }

    pub(crate) fn pass_along(&mut self, holders: &[&str]) -> String {
        holders.iter().map(|holder| self.pass(holder, "continue")).collect()
    }

    /// Counts the hub's command that wrote this request.
    pub(crate) fn hub_wrote(&mut self, name: &str) {
        self.commands += 1;
        self.last_file = format!("../{name}");
        self.next_reader = None;
    }

    pub(crate) fn last_packet(&self) -> Packet {
        Packet::from_bytes(&fs::read(self.consortium.path("officer-1").join(&self.last_file)).unwrap()).unwrap()
    }

    /// Stands for `cresset roster import`: verifies the chain in the last packet.
    pub(crate) fn hub_imports(&mut self) -> RosterChain {
        self.commands += 1;
        self.files += 1;
        let file = RosterFile::from_bytes(self.last_packet().rosters().unwrap()).unwrap();
        RosterChain::verify_file(&self.consortium.id(), &file, self.now(), &Verifier).unwrap()
    }

    /// Stands for `cresset hub enrol finish`: returns the hub's certificate from the last packet, which must be a fresh one.
    pub(crate) fn hub_finishes(&mut self, hub: &Hub) -> Certificate {
        assert!(self.hub_imports().effective().is_active(&hub.body.hub));
        let welcome = WelcomeBundle::from_bytes(self.last_packet().welcome(&hub.body.hub).unwrap()).unwrap();
        let info = WelcomeBundle::info(Suite::Hybrid2026, &self.consortium.id(), &hub.body.hub, &welcome.key);
        let content = WelcomeContent::from_bytes(&hpke_open(&hub.encryption, &info, &[], &welcome.sealed).unwrap());
        let certificate = Certificate::from_der(&content.unwrap().certificates[0].0).unwrap();
        assert!(
            certificate.tbs_certificate().validity().not_after.to_unix_duration().as_secs()
                > self.now().0 + 89 * SECONDS_PER_DAY
        );
        certificate
    }

    /// The commands and file deliveries since the last call.
    pub(crate) fn take_counts(&mut self) -> (usize, usize) {
        (std::mem::take(&mut self.commands), std::mem::take(&mut self.files))
    }

    /// Sets everybody's clock this many days ahead.
    pub(crate) fn go_to_day(&mut self, day: u64) {
        if self.day == 0 {
            fs::write(self.consortium.path("clock.c"), include_str!("../../../../testnet/shim/shifted_clock.c"))
                .unwrap();
            let arguments = ["-shared", "-fPIC", "-o", "clock.so", "clock.c", "-ldl"];
            Command::new("cc").current_dir(self.consortium.path(".")).args(arguments).assert().success();
        }
        fs::write(self.consortium.path("clock"), (day * SECONDS_PER_DAY).to_ne_bytes()).unwrap();
        self.day = day;
    }

    pub(crate) fn now(&self) -> UnixSeconds {
        UnixSeconds(now().0 + self.day * SECONDS_PER_DAY)
    }

    /// The files in a holder's directory and exchange folder.
    pub(crate) fn snapshot(&self, holder: &str) -> BTreeMap<PathBuf, Vec<u8>> {
        let directory = self.consortium.path(holder);
        let entries = [directory.join("exchange"), directory].into_iter().flat_map(|path| fs::read_dir(path).unwrap());
        let paths = entries.map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
        paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }
}

impl Consortium {
    /// Stands for `cresset hub recover --new-token`: writes a request after a `change`, and returns it with the new keys.
    pub(crate) fn write_recovery(
        &self,
        old: &Hub,
        name: &str,
        created: UnixSeconds,
        change: impl FnOnce(&mut RecoveryBody),
    ) -> (Hub, RecoveryRequest) {
        let mut new = self.hub_named(name, old.body.country.as_str(), created);
        new.body.hub = old.body.hub;
        new.body.encryption_keys[0].period = KeyPeriod(100);
        let keys = new.body.clone();
        let log = LogManifest::decode(&keys.log_manifest).unwrap().into_value().keys;
        let mut body = RecoveryBody::new(
            keys.consortium,
            keys.hub,
            keys.created,
            keys.tls_key,
            keys.authentication_key,
            log,
            keys.pq,
        )
        .with_encryption_keys(keys.encryption_keys);
        change(&mut body);

        let names = HubKeyNames::standard().unwrap();
        let message = body.signing_bytes();
        let request = body.with_possession(PossessionProofs {
            tls: new.store.sign_p384(&names.tls, &message).unwrap(),
            authentication: new.store.sign_ml_dsa_65(&names.authentication, &message).unwrap(),
            log: LogSignatures {
                p384: new.store.sign_p384(&names.log_p384, &message).unwrap(),
                ml_dsa_65: new.store.sign_ml_dsa_65(&names.log_ml_dsa, &message).unwrap(),
            },
        });
        fs::write(self.path(name), request.to_bytes()).unwrap();
        (new, request)
    }
}
