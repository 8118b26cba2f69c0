//! Model-based test of certificate issuance: requests, approvals, drafts, signatures and issuing in random order, mixed with forged
//! files. A simple model without files or signatures predicts whether each command must succeed.
//!
//! For a longer run: `CRESSET_FUZZ_SECONDS=600 cargo test --release -p cresset-pki --test integration issuing_path -- --nocapture`.
//! `CRESSET_FUZZ_SEED` sets the first seed.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::{Duration, Instant};

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, SECONDS_PER_DAY};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::approval::ApprovalVerdict;
use cresset_protocol::membership::enrolment::EnrolmentBody;
use cresset_protocol::membership::roster::RosterBody;
use cresset_token::FileKeyStore;
use cresset_token::csr::{HubKeyNames, prove_possession};

use crate::support::forger::renamed;
use crate::support::{Consortium, now};

const STEPS_PER_WORLD: usize = 120;
const COUNTRIES: [&str; 4] = ["AT", "EE", "FI", "LU"];
const OFFICERS: [&str; 3] = ["officer-1", "officer-2", "officer-3"];
const QUORUM: usize = 2;

#[derive(Debug, Default)]
struct Tally {
    worlds: usize,
    agreed: usize,
    refused: usize,
    issued: usize,
    versions: usize,
}

/// What the model knows of a request.
struct Applicant {
    store: FileKeyStore,
    body: EnrolmentBody,
    country: &'static str,
    /// The first applicant with these keys.
    keys_of: usize,
    is_sound: bool,
}

struct Decision {
    about: usize,
    officer: usize,
    approves: bool,
    is_genuine: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum ModelHubStatus {
    Active,
    Suspended,
    Removed,
}

type Members = BTreeMap<usize, ModelHubStatus>;

struct Draft {
    /// Index of the preceding draft; `None` if the predecessor is version 0.
    follows: Option<usize>,
    version: usize,
    members: Members,
}

struct Signature {
    draft: usize,
    officer: usize,
    is_genuine: bool,
}

struct World {
    consortium: Consortium,
    tally: Tally,
    seed: u64,
    random: u64,
    applicants: Vec<Applicant>,
    decisions: Vec<Decision>,
    drafts: Vec<Draft>,
    signatures: Vec<Signature>,
    /// Drafts that became versions 1, 2, ...
    chain: Vec<usize>,
    /// What each officer's program signed, by version.
    journals: [BTreeMap<usize, usize>; OFFICERS.len()],
    /// The newest version that the issuing authority worked with.
    authority_knows: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        Self {
            consortium: Consortium::found(),
            tally: Tally::default(),
            seed,
            random: seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1,
            applicants: Vec::new(),
            decisions: Vec::new(),
            drafts: Vec::new(),
            signatures: Vec::new(),
            chain: Vec::new(),
            journals: Default::default(),
            authority_knows: 0,
        }
    }

    fn run(mut self, tally: &mut Tally) {
        fs::copy(self.consortium.path("public/roster.cbor"), self.consortium.path("chain-0")).unwrap();
        tally.worlds += 1;
        self.apply();
        for _ in 0..STEPS_PER_WORLD {
            match self.below(20) {
                0..=2 => self.apply(),
                3..=7 => self.decide(),
                8..=10 => self.draft(),
                11..=14 => self.sign(),
                15..=16 => self.assemble(),
                _ => self.issue(),
            }
        }
        tally.agreed += self.tally.agreed;
        tally.refused += self.tally.refused;
        tally.issued += self.tally.issued;
        tally.versions += self.chain.len();
    }

    /// Runs the command and asserts that it succeeds exactly if the model predicts so.
    fn check(&mut self, command: &str, model_agrees: bool) -> bool {
        let (agreed, text) = self.consortium.attempt(command);
        assert_eq!(agreed, model_agrees, "seed {}: {command}\n{text}", self.seed);
        self.tally.agreed += usize::from(agreed);
        self.tally.refused += usize::from(!agreed);
        agreed
    }

    fn below(&mut self, end: usize) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        (self.random % end as u64) as usize
    }

    fn one_in(&mut self, n: usize) -> bool {
        self.below(n) == 0
    }

    /// One of the last applicants, mostly the very last.
    fn recent(&mut self) -> usize {
        let back = if self.one_in(2) { self.below(self.applicants.len().min(4)) } else { 0 };
        self.applicants.len() - 1 - back
    }

    /// Whether enough officers have approved a sound request, so that it may be worth a draft.
    fn is_ready(&self, hub: usize) -> bool {
        let good = self.decisions.iter().filter(|decision| decision.about == hub && decision.is_genuine);
        let approved: BTreeSet<usize> =
            good.filter(|decision| decision.approves).map(|decision| decision.officer).collect();
        self.applicants[hub].is_sound && approved.len() >= QUORUM && !self.members().contains_key(&hub)
    }

    fn members(&self) -> Members {
        self.chain.last().map_or_else(Members::new, |draft| self.drafts[*draft].members.clone())
    }

    fn on_chain(command: &str) -> String {
        format!("{command} --roster public/roster.cbor --consortium public/consortium.id")
    }

    /// Whether these hubs can share a roster: no duplicate keys, and one active hub per country.
    fn are_compatible(&self, members: &Members) -> bool {
        let keys: BTreeSet<usize> = members.keys().map(|hub| self.applicants[*hub].keys_of).collect();
        let active: Vec<&str> = members
            .iter()
            .filter(|(_, standing)| **standing == ModelHubStatus::Active)
            .map(|(hub, _)| self.applicants[*hub].country)
            .collect();
        let countries: BTreeSet<&str> = active.iter().copied().collect();
        keys.len() == members.len() && countries.len() == active.len()
    }

    /// Creates a request. One in three is flawed, and some reuse earlier keys.
    fn apply(&mut self) {
        let number = self.applicants.len();
        let name = format!("h{number}");
        let thief = number > 0 && self.one_in(6);
        let earlier = self.below(number.max(1));
        let mut applicant = match self.applicants.get(earlier).filter(|earlier| thief && earlier.is_sound) {
            Some(Applicant { body, country, keys_of, .. }) => {
                let store = FileKeyStore::open(self.consortium.path(&format!("hub-h{keys_of}"))).unwrap();
                let mut body = renamed(body, &format!("{name}.hub.example"));
                body.created = now();
                Applicant { store, body, country, keys_of: *keys_of, is_sound: true }
            }
            None => {
                let country = COUNTRIES[self.below(COUNTRIES.len())];
                let hub = self.consortium.hub_named(&name, country, now());
                Applicant { store: hub.store, body: hub.body, country, keys_of: number, is_sound: true }
            }
        };
        let body = &mut applicant.body;
        let flaw = self.below(18);
        match flaw {
            0 => body.consortium = ConsortiumId([1; 32]),
            1 => body.created.0 -= 14 * SECONDS_PER_DAY,
            2 => body.created.0 += 3_600,
            3 => body.evidence.clear(),
            4 => body.csr.truncate(99),
            _ => {}
        }
        let names = HubKeyNames::standard().unwrap();
        let mut request = prove_possession(&applicant.store, &names, body).unwrap();
        if flaw == 5 {
            let other = renamed(body, "other.example");
            request.possession = prove_possession(&applicant.store, &names, &other).unwrap().possession;
        }
        applicant.is_sound = flaw > 5;
        fs::write(self.consortium.path(&format!("request-{number}")), request.to_bytes()).unwrap();
        self.applicants.push(applicant);
    }

    /// Creates an officer's decision, either with the program or forged, possibly in another officer's name.
    fn decide(&mut self) {
        let about = self.recent();
        let officer = self.below(OFFICERS.len());
        let approves = !self.one_in(10);
        let file = format!("decision-{}", self.decisions.len());
        if self.one_in(5) {
            let signer = if self.one_in(2) { officer } else { self.below(OFFICERS.len()) };
            let body = &self.applicants[about].body;
            let approval = self.consortium.approval(body, OFFICERS[signer], |body| {
                body.role = OFFICERS[officer].to_owned();
                if !approves {
                    body.verdict = ApprovalVerdict::Reject;
                    body.reason = Some("no".to_owned());
                }
            });
            fs::write(self.consortium.path(&file), approval.to_bytes()).unwrap();
            self.decisions.push(Decision { about, officer, approves, is_genuine: signer == officer });
            return;
        }
        let mut with = self.members();
        let is_new = with.insert(about, ModelHubStatus::Suspended).is_none();
        let fits = is_new && self.are_compatible(&with);
        let agrees = self.applicants[about].is_sound && (fits || !approves);
        let verb = if approves { "approve" } else { "reject --reason no" };
        let command = format!("{verb} request-{about} --officer {}/config.toml -o {file}", OFFICERS[officer]);
        if self.check(&Self::on_chain(&command), agrees) {
            self.decisions.push(Decision { about, officer, approves, is_genuine: true });
        }
    }

    /// Drafts the next version from some requests, most of their approvals, and a hub's status change.
    fn draft(&mut self) {
        let mut members = self.members();
        let mut arguments = String::new();
        let mut agrees = true;
        let mut admitted = BTreeSet::new();
        let ready = (0..self.applicants.len()).rfind(|hub| self.is_ready(*hub));
        for _ in 0..1 + self.below(5) / 4 {
            let hub = match ready {
                Some(hub) if !self.one_in(4) => hub,
                _ => self.recent(),
            };
            arguments += &format!(" --request request-{hub}");
            agrees &= self.applicants[hub].is_sound && admitted.insert(hub);
            agrees &= members.insert(hub, ModelHubStatus::Active).is_none();
        }
        let mut approved_by: BTreeMap<usize, BTreeSet<usize>> = BTreeMap::new();
        let stray = if self.one_in(6) { self.below(self.decisions.len().max(1)) } else { usize::MAX };
        for number in 0..self.decisions.len() {
            let decision = &self.decisions[number];
            let about = decision.about;
            let officer = decision.officer;
            let good = decision.approves && decision.is_genuine;
            let belongs = admitted.contains(&about);
            // Mostly pass matching, valid approvals; occasionally an unrelated, rejecting or forged one.
            let hands_in = belongs && if good { !self.one_in(12) } else { self.one_in(8) };
            if hands_in || number == stray {
                arguments += &format!(" --approval decision-{number}");
                agrees &= good && belongs;
                approved_by.entry(about).or_default().insert(officer);
            }
        }
        agrees &= admitted.iter().all(|hub| approved_by.get(hub).is_some_and(|officers| officers.len() >= QUORUM));
        let known = self.members();
        if !known.is_empty() && self.one_in(4) {
            let hub = *known.keys().nth(self.below(known.len())).unwrap();
            let (flag, standing) = [
                ("suspend", ModelHubStatus::Suspended),
                ("reinstate", ModelHubStatus::Active),
                ("remove", ModelHubStatus::Removed),
            ][self.below(3)];
            arguments += &format!(" --{flag} {}", self.applicants[hub].body.hub);
            agrees &= known[&hub] != ModelHubStatus::Removed;
            members.insert(hub, standing);
        }
        agrees &= members != known && self.are_compatible(&members);
        let draft = self.drafts.len();
        let command = Self::on_chain(&format!("roster next{arguments} -o draft-{draft}"));
        if !self.check(&command, agrees) {
            return;
        }
        // Within one second the same changes make the same version.
        let read = |number: usize| fs::read(self.consortium.path(&format!("draft-{number}"))).unwrap();
        if (draft.saturating_sub(9)..draft).all(|earlier| read(earlier) != read(draft)) {
            self.drafts.push(Draft { follows: self.chain.last().copied(), version: self.chain.len() + 1, members });
        }
    }

    /// An officer signs a draft with the program, or somebody forges a signature.
    fn sign(&mut self) {
        if self.drafts.is_empty() {
            return;
        }
        // Mostly sign the draft that another officer has signed; otherwise no draft would reach a quorum.
        let begun = self.journals.iter().find_map(|journal| journal.get(&(self.chain.len() + 1))).copied();
        let other = self.drafts.len() - 1 - self.below(self.drafts.len().min(2));
        let number = match begun {
            Some(number) if !self.one_in(6) => number,
            _ => other,
        };
        let officer = self.below(OFFICERS.len());
        let file = format!("signature-{}", self.signatures.len());
        if self.one_in(8) {
            let bytes = fs::read(self.consortium.path(&format!("draft-{number}"))).unwrap();
            let body: RosterBody = codec::decode(&bytes, ROSTER_BYTES_MAX).unwrap();
            let signer = self.below(OFFICERS.len());
            let mut forged = self.consortium.signed(&body, &[OFFICERS[signer]]).signatures.remove(0);
            forged.role = OFFICERS[officer].to_owned();
            fs::write(self.consortium.path(&file), codec::encode(&forged)).unwrap();
            self.signatures.push(Signature { draft: number, officer, is_genuine: signer == officer });
            return;
        }
        let draft = &self.drafts[number];
        let follows = draft.follows == self.chain.last().copied() && draft.version == self.chain.len() + 1;
        let signed = self.journals[officer].get(&draft.version).copied();
        let agrees = follows && signed.is_none_or(|signed| signed == number);
        let version = draft.version;
        let command = format!("roster sign draft-{number} --officer {}/config.toml --yes -o {file}", OFFICERS[officer]);
        if self.check(&Self::on_chain(&command), agrees) {
            self.journals[officer].insert(version, number);
            self.signatures.push(Signature { draft: number, officer, is_genuine: true });
        }
    }

    /// Somebody puts a draft and some signatures together.
    fn assemble(&mut self) {
        let Some(Signature { draft: number, .. }) = self.signatures.last() else { return };
        let number = *number;
        let mut arguments = String::new();
        let mut officers = BTreeSet::new();
        let mut agrees = true;
        let stray = if self.one_in(6) { self.below(self.signatures.len()) } else { usize::MAX };
        for signature in 0..self.signatures.len() {
            let Signature { draft, officer, is_genuine } = self.signatures[signature];
            let is_right = draft == number && is_genuine && !officers.contains(&officer);
            if (is_right && !self.one_in(8)) || signature == stray {
                arguments += &format!(" --signature signature-{signature}");
                agrees &= is_right;
                officers.insert(officer);
            }
        }
        if arguments.is_empty() {
            return;
        }
        let draft = &self.drafts[number];
        agrees &= officers.len() >= QUORUM;
        agrees &= draft.follows == self.chain.last().copied() && draft.version == self.chain.len() + 1;
        let newest = format!("chain-{}", self.chain.len() + 1);
        let command = Self::on_chain(&format!("roster assemble draft-{number}{arguments} -o {newest}"));
        if self.check(&command, agrees) {
            self.chain.push(number);
            fs::copy(self.consortium.path(&newest), self.consortium.path("public/roster.cbor")).unwrap();
        }
    }

    /// Somebody asks for a certificate, now and then with an older chain.
    fn issue(&mut self) {
        let listed = self.members().into_keys().next_back();
        let hub = match listed {
            Some(hub) if self.one_in(2) => hub,
            _ => self.below(self.applicants.len()),
        };
        let version = if self.one_in(5) { self.below(self.chain.len() + 1) } else { self.chain.len() };
        let members =
            version.checked_sub(1).map_or_else(Members::new, |at| self.drafts[self.chain[at]].members.clone());
        let entitled = self.applicants[hub].is_sound && members.get(&hub) == Some(&ModelHubStatus::Active);
        let agrees = entitled && version >= self.authority_knows;
        let command = format!(
            "issue --issuing issuing/config.toml --ceremony public --request request-{hub} --certificate certificate \
             --roster chain-{version} --consortium public/consortium.id"
        );
        if self.check(&command, agrees) {
            self.authority_knows = version;
            self.tally.issued += 1;
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn nothing_is_issued_that_the_model_would_not_issue() {
        let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
        let deadline = number("CRESSET_FUZZ_SECONDS").map(|seconds| Instant::now() + Duration::from_secs(seconds));
        let mut seed = number("CRESSET_FUZZ_SEED").unwrap_or(1);
        let mut tally = Tally::default();
        loop {
            World::new(seed).run(&mut tally);
            if deadline.is_none_or(|deadline| Instant::now() >= deadline) {
                break;
            }
            seed += 1;
        }
        println!("up to seed {seed}: {tally:?}");
        assert!(tally.issued > 0 && tally.refused > tally.issued, "{tally:?}");
    }
}
