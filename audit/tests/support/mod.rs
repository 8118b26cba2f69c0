//! A consortium of four hubs that share one event, all in memory.
#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "tests and benches use parts of it, and fail loudly"
)]

pub mod bridge;
pub mod log;
pub mod mutation;
pub mod second;
pub mod signers;
pub mod story;
pub mod traffic;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::source::{BundleSource, InMemoryBundle};
use cresset_audit::verdict::Verdict;
use cresset_crypto::Verifier;
use cresset_federation::Partners;
use cresset_policy::PolicyBundle;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, Country, HubId, KeyPeriod, RosterVersion, SpkiDigest, UnixSeconds};
use cresset_protocol::log::bundle::{
    BundleManifest, BundledFile, LAYOUT_VERSION, MANIFEST_PATH, policy_path, roster_path, twin_path,
};
use cresset_protocol::log::bundle_signature::SIGNATURE_PATH;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::digest::{consortium_id, roster_digest, roster_signing_bytes};
use cresset_protocol::membership::roster::{
    EncryptionKeyEntry, HubEntry, HubStatus, LogEntry, Officer, PqCustody, RosterBody, RosterSignature, SignedRoster,
    VersionRange,
};
use cresset_protocol::signing::{EncryptionPublicKey, MlDsa65PublicKey};
use cresset_protocol::suite::Suite;

use log::{Log, START};
#[allow(unused_imports, reason = "not every test replays")]
pub use second::replay;
use signers::Signer;

/// A fixture with fewer hubs takes the first ones.
pub const COUNTRIES: [&str; 27] = [
    "AT", "LU", "EE", "FI", "BE", "BG", "CY", "CZ", "DE", "DK", "ES", "FR", "GR", "HR", "HU", "IE", "IT", "LT", "LV",
    "MT", "NL", "PL", "PT", "RO", "SE", "SI", "SK",
];

pub struct Consortium {
    pub id: ConsortiumId,
    pub officers: Vec<Signer>,
    pub rosters: Vec<SignedRoster>,
    /// The policy bundles that every export has.
    pub policies: Vec<PolicyBundle>,
}

impl Consortium {
    pub fn found() -> Self {
        let officers: Vec<Signer> = (0..3).map(|_| Signer::officer()).collect();
        let body = RosterBody {
            version: RosterVersion(0),
            name: "test consortium".to_owned(),
            nonce: [9; 32],
            consortium: None,
            predecessors: Vec::new(),
            issued: UnixSeconds(START - 1_000),
            expires: UnixSeconds(START + 86_400),
            officers: (0u8..)
                .zip(&officers)
                .map(|(n, signer)| Officer {
                    role: format!("officer-{n}"),
                    keys: signer.officer_keys(),
                    encryption: EncryptionPublicKey::from([200 + n; 1665]),
                })
                .collect(),
            quorum: 2,
            suites: vec![Suite::Hybrid2026],
            root_certificate: [1; 32],
            hubs: Vec::new(),
            groups: Vec::new(),
            policy: None,
            versions: VersionRange { min: 1, max: 1 },
            exceptions: Vec::new(),
            associates: Vec::new(),
        };
        let id = consortium_id(&codec::encode(&body));
        let mut consortium = Self { id, officers, rosters: Vec::new(), policies: vec![PolicyBundle::baseline()] };
        consortium.rosters.push(consortium.sign(&body, 3));
        consortium
    }

    /// Builds a replay request for these bundles with the default requirements.
    pub fn request<'s>(&self, bundles: &[&'s InMemoryBundle]) -> ReplayRequest<'s> {
        ReplayRequest {
            sources: bundles.iter().map(|bundle| *bundle as &dyn BundleSource).collect(),
            consortium: Some(self.id),
            demand: ConfirmationRequirement::Fraction(QuorumFraction::Majority),
            public_only: false,
            until: None,
            hubs: Vec::new(),
        }
    }

    pub fn sign(&self, body: &RosterBody, officers: usize) -> SignedRoster {
        self.sign_bytes(codec::encode(body), body.version, officers)
    }

    fn sign_bytes(&self, bytes: Vec<u8>, version: RosterVersion, officers: usize) -> SignedRoster {
        let message = roster_signing_bytes(&self.id, version, &roster_digest(&bytes));
        let signatures = self.officers.iter().enumerate().take(officers);
        let signatures = signatures
            .map(|(n, signer)| RosterSignature {
                role: format!("officer-{n}"),
                signatures: signer.sign_officer(&message),
            })
            .collect();
        SignedRoster::new(bytes, signatures)
    }

    /// Issues the next roster, with one hub for each slice of logs.
    pub fn admit(&mut self, logs: &[&[&Log]]) {
        self.change(|body| body.hubs = (0u8..).zip(logs).map(|(n, logs)| hub_entry(n, logs)).collect());
    }

    /// Issues the next roster with `change` applied.
    pub fn change(&mut self, change: impl FnOnce(&mut RosterBody)) {
        self.change_with(&Partners::default(), change);
    }

    /// Like `change`, and also sets the partner entries.
    pub fn change_with(&mut self, partners: &Partners, change: impl FnOnce(&mut RosterBody)) {
        self.change_extended(|body| partners.replace_in_roster_body(body).unwrap(), change);
    }

    /// Like `change`. `extend` adds extension fields to the encoded body.
    pub fn change_extended(&mut self, extend: impl FnOnce(&[u8]) -> Vec<u8>, change: impl FnOnce(&mut RosterBody)) {
        let before: RosterBody = codec::decode(&self.rosters.last().unwrap().body, 1 << 20).unwrap();
        let mut body = RosterBody {
            version: RosterVersion(before.version.0 + 1),
            consortium: Some(self.id),
            predecessors: vec![roster_digest(&self.rosters.last().unwrap().body)],
            issued: UnixSeconds(before.issued.0 + 1),
            ..before
        };
        change(&mut body);
        let signed = self.sign_bytes(extend(&codec::encode(&body)), body.version, 2);
        self.rosters.push(signed);
    }

    pub fn chain(&self) -> RosterChain {
        let mut chain = RosterChain::found(&self.id, &self.rosters[0], &Verifier).unwrap();
        for roster in &self.rosters[1..] {
            chain.accept(roster, UnixSeconds(START + 3_600), &Verifier).unwrap();
        }
        chain
    }

    /// A bundle of these logs: (log, size, own).
    pub fn bundle(&self, logs: &[(&Log, u64, bool)]) -> InMemoryBundle {
        let mut files = BTreeMap::new();
        let version = |roster: &SignedRoster| codec::decode::<RosterBody>(&roster.body, 1 << 20).unwrap().version;
        for twins in self.rosters.chunk_by(|a, b| version(a) == version(b)) {
            for (number, roster) in twins.iter().enumerate() {
                let version = version(roster);
                let path = if number == 0 { roster_path(version) } else { twin_path(version, number) };
                files.insert(path, codec::encode(roster));
            }
        }
        files.extend(self.policies.iter().map(|policy| (policy_path(&policy.digest()), policy.to_bytes())));
        for (log, size, own) in logs {
            log.files(*size, *own, &mut files);
        }
        let mut listed: Vec<_> = logs.iter().map(|(log, size, own)| log.listed(*size, *own)).collect();
        listed.sort_by_key(|listed| listed.log);
        let manifest = BundleManifest {
            layout: LAYOUT_VERSION,
            consortium: self.id,
            created: UnixSeconds(START + 600),
            logs: listed,
            files: files.iter().map(|(path, content)| BundledFile::of(path, content)).collect(),
        };
        files.insert(MANIFEST_PATH.to_owned(), manifest.to_bytes());
        InMemoryBundle(files)
    }
}

/// Asserts the verdict, and that a finding with that verdict contains `words`.
#[track_caller]
pub fn expect(report: &Report, verdict: Verdict, words: &str) {
    let found = report.findings.iter().any(|finding| finding.verdict == verdict && finding.what.contains(words));
    assert!(report.verdict == verdict && found, "expected {verdict} with `{words}`:\n{}", report.to_text());
}

/// Asserts a verdict without any finding.
#[track_caller]
pub fn expect_clean(report: &Report, verdict: Verdict) {
    assert!(report.verdict == verdict && report.findings.is_empty(), "expected {verdict}:\n{}", report.to_text());
}

pub fn hub_id(n: u8) -> HubId {
    HubId([n + 1; 16])
}

pub fn domain(n: u8) -> String {
    format!("hub.{}.example", COUNTRIES[usize::from(n)].to_lowercase())
}

fn hub_entry(n: u8, logs: &[&Log]) -> HubEntry {
    let country = Country::parse(COUNTRIES[usize::from(n)]).unwrap();
    HubEntry {
        id: hub_id(n),
        country,
        jurisdiction: country,
        domain: domain(n),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        tls_keys: vec![SpkiDigest([n + 1; 32])],
        authentication_key: MlDsa65PublicKey::from([n + 1; 1952]),
        logs: logs
            .iter()
            .map(|log| LogEntry {
                id: log.id,
                origin: log.origin.to_string(),
                keys: vec![LogKeyPeriod { from: UnixSeconds(START), until: None, keys: log.signer.log_keys() }],
            })
            .collect(),
        encryption_keys: vec![EncryptionKeyEntry {
            period: KeyPeriod(1),
            active_from: UnixSeconds(START),
            key: EncryptionPublicKey::from([100 + n; 1665]),
        }],
        recovery_key: EncryptionPublicKey::from([50 + n; 1665]),
        endpoints: Vec::new(),
        pq: PqCustody::Software,
        vet_again: None,
    }
}

/// Recomputes the manifest's digests after a change, as a forger would.
pub fn reseal(bundle: &mut InMemoryBundle) {
    let mut manifest = BundleManifest::decode(&bundle.0[MANIFEST_PATH]).unwrap();
    manifest.files = bundle
        .0
        .iter()
        .filter(|(path, _)| ![MANIFEST_PATH, SIGNATURE_PATH].contains(&path.as_str()))
        .map(|(path, content)| BundledFile::of(path, content))
        .collect();
    bundle.0.insert(MANIFEST_PATH.to_owned(), manifest.to_bytes());
}

/// Writes a bundle as a tar file, with the manifest last, as a hub does.
pub fn write_archive(bundle: &InMemoryBundle, path: &Path) {
    let mut builder = tar::Builder::new(std::io::BufWriter::new(std::fs::File::create(path).unwrap()));
    let (manifest, others): (Vec<_>, Vec<_>) = bundle.0.iter().partition(|(name, _)| *name == MANIFEST_PATH);
    for (name, content) in others.into_iter().chain(manifest) {
        let mut header = tar::Header::new_ustar();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        builder.append_data(&mut header, format!("bundle/{name}"), content.as_slice()).unwrap();
    }
    builder.into_inner().unwrap().into_inner().unwrap();
}

/// Changes the manifest, as a forger would.
pub fn with_manifest(bundle: &mut InMemoryBundle, change: impl FnOnce(&mut BundleManifest)) {
    let mut manifest = BundleManifest::decode(&bundle.0[MANIFEST_PATH]).unwrap();
    change(&mut manifest);
    bundle.0.insert(MANIFEST_PATH.to_owned(), manifest.to_bytes());
}
