//! The answers about rules against what the hubs really did, with all records and with some removed.

use std::collections::BTreeMap;
use std::path::Path;

use cresset_audit::questions::{AuditQuery, RuleCheck};
use cresset_audit::replay::{ReplayOptions, ReplayRequest, examine};
use cresset_audit::rule::RuleAnswer;
use cresset_audit::source::{DirectoryBundle, InMemoryBundle};
use cresset_protocol::ids::{LeafIndex, TreeSize, UnixSeconds};
use cresset_protocol::log::bundle::{LogPaths, Sidecar, leaf_bundles};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::{Marking, Tlp};
use proptest::prelude::Rng;
use proptest::test_runner::{RngAlgorithm, TestRng};

use crate::support::bridge::{BRIDGE, Bridge};
use crate::support::log::Log;
use crate::support::traffic::sign;
use crate::support::{COUNTRIES, reseal, write_archive};

const ROUNDS: usize = 3;
const STEPS_IN_ROUND: usize = 2;
const SENDERS: [usize; 2] = [0, BRIDGE];
const LABELS: [(Tlp, &str); 3] = [(Tlp::Green, "green"), (Tlp::Amber, "amber"), (Tlp::Red, "red")];
/// The recipient of transfers and early warnings.
const OUTSIDE: usize = 4;

/// Random traffic, and each hub's archive of each round. An archive has the private records of its round alone.
struct Series {
    bridge: Bridge,
    /// Sender, recipient and strictest label of all that left.
    exits: Vec<(usize, usize, Tlp)>,
    archives: BTreeMap<(usize, usize), InMemoryBundle>,
    until: UnixSeconds,
}

impl Series {
    fn generate(seed: u8) -> Self {
        let mut random = TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]);
        let mut below = |end: usize| random.next_u32() as usize % end;
        let mut series =
            Self { bridge: Bridge::build(), exits: Vec::new(), archives: BTreeMap::new(), until: UnixSeconds(0) };

        let mut exported = [0; 4];
        for round in 0..ROUNDS {
            for _ in 0..STEPS_IN_ROUND {
                let sender = SENDERS[below(2)];
                series.act(below(5), sender, (sender + 1 + below(3)) % 4, LABELS[below(3)].0);
            }
            series.until = UnixSeconds(series.bridge.north.now);
            series.bridge.set_clocks(series.until.0 + 60);
            series.bridge.north.heartbeat();

            for (hub, size) in exported.iter_mut().enumerate() {
                let log = &series.bridge.north.story.logs[hub];
                let mut bundle = series.bridge.north.export(hub);
                remove_openings(&mut bundle, log, |index| index < *size);
                series.archives.insert((round, hub), bundle);
                *size = log.size();
            }
        }
        series
    }

    fn act(&mut self, action: usize, sender: usize, named: usize, tlp: Tlp) {
        let north = &mut self.bridge.north;
        let to_all = (0..4).filter(|hub| *hub != sender).map(|hub| (sender, hub, Tlp::Green));
        match action {
            0 => {
                let object = north.attach(sender, &[named as u8]).object;
                north.serve(sender, object, named);
                self.exits.push((sender, named, Tlp::Amber));
            }
            1 => {
                let object = north.share(sender, &[Marking::new(Tlp::Amber)], &[]).object;
                north.deliver_warning(sender, object);
                self.exits.push((sender, OUTSIDE, Tlp::Amber));
            }
            2 => {
                let shared = self.bridge.share(sender, Tlp::Green);
                self.bridge.send(&shared);
                self.exits.extend(to_all.chain([(BRIDGE, OUTSIDE, Tlp::Green)]));
            }
            _ => {
                north.share(sender, &[Marking::new(Tlp::Green), Marking::new(tlp)], &[named as u8]);
                self.exits.extend(to_all.chain([(sender, named, tlp)]));
            }
        }
    }

    /// Every rule that keeps a label from one hub, or only from the outside, with its true answer.
    fn list_rules(&self, sender: usize) -> Vec<(String, RuleAnswer)> {
        let mut rules = Vec::new();
        for (tlp, label) in LABELS {
            for closed in 0..=OUTSIDE {
                let open: Vec<&str> = (0..4).filter(|hub| *hub != closed).map(|hub| COUNTRIES[hub]).collect();
                let mut exits = self.exits.iter();
                let is_broken =
                    exits.any(|exit| exit.0 == sender && [closed, OUTSIDE].contains(&exit.1) && exit.2 >= tlp);
                let text = format!("from={} tlp={label} only-to={}", COUNTRIES[sender], open.join(","));
                rules.push((text, if is_broken { RuleAnswer::Broken } else { RuleAnswer::Holds }));
            }
        }
        rules
    }

    /// Returns the true and the given answer about each rule of `sender`. Without any answer, each is UNKNOWN.
    fn ask(&self, directory: &Path, sender: usize) -> Vec<(String, RuleAnswer, RuleAnswer)> {
        let rules = self.list_rules(sender);
        let query = AuditQuery::Check(RuleCheck {
            rules: rules.iter().map(|(text, _)| text.parse().unwrap()).collect(),
            period: Period { since: None, until: Some(self.until) },
            now: UnixSeconds(0),
            required: None,
        });

        let source = DirectoryBundle::of_archives(directory).unwrap();
        let request = ReplayRequest {
            sources: vec![&source],
            until: Some(self.until),
            hubs: vec![COUNTRIES[sender].to_owned()],
            ..self.bridge.north.story.consortium.request(&[])
        };
        let replay = examine(&request, &ReplayOptions { keep: query.needs(), ..ReplayOptions::default() }).unwrap();

        let given = query.answer(&replay, false).unwrap().rules;
        let answer = |at: usize| given.get(at).map_or(RuleAnswer::Unknown, |outcome| outcome.answer);
        rules.into_iter().enumerate().map(|(at, (text, truth))| (text, truth, answer(at))).collect()
    }

    /// Writes the archives, each after `change`, unless that returns false.
    fn write(&self, change: impl Fn(usize, usize, &mut InMemoryBundle) -> bool) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        for (&(round, hub), bundle) in &self.archives {
            let mut bundle = bundle.clone();
            if change(round, hub, &mut bundle) {
                write_archive(&bundle, &directory.path().join(format!("{hub}-{round}.tar")));
            }
        }
        directory
    }

    /// Asserts that no answer is wrong. Returns how many broken rules are now UNKNOWN.
    fn count_lost_breaches(&self, case: &str, directory: &Path) -> usize {
        let mut lost = 0;
        for (rule, truth, given) in SENDERS.into_iter().flat_map(|sender| self.ask(directory, sender)) {
            assert!(given == truth || given == RuleAnswer::Unknown, "{case}: `{rule}` is {truth}, not {given}");
            lost += usize::from(truth == RuleAnswer::Broken && given == RuleAnswer::Unknown);
        }
        lost
    }
}

/// Removes private records from a hub's own bundle, which the hub then signs.
fn remove_openings(bundle: &mut InMemoryBundle, log: &Log, is_removed: impl Fn(u64) -> bool) {
    let paths = LogPaths(log.id);
    let is_hidden = |index: u64| is_removed(index) && !log.leaves[index as usize].kind.opening_is_public();
    for index in (0..log.size()).filter(|index| is_hidden(*index)) {
        bundle.0.remove(&paths.audit(LeafIndex(index)));
    }

    // The logs of these tests fit into one file of leaves.
    assert_eq!(leaf_bundles(TreeSize(log.size())).count(), 1);
    let prefix = format!("logs/{}/beside/", log.id);
    let (_, file) = bundle.0.iter_mut().find(|(path, _)| path.starts_with(&prefix)).unwrap();
    let mut sidecar = Sidecar::decode(file).unwrap();
    sidecar.items.iter_mut().filter(|item| is_hidden(item.position.into())).for_each(|item| item.opening = None);
    sidecar.items.retain(|item| item.header.is_some() || item.opening.is_some());
    *file = sidecar.to_bytes();

    reseal(bundle);
    sign(bundle, log, Period::default(), &[]);
}

#[test]
fn complete_records_give_the_true_answer() {
    let mut seen = BTreeMap::<RuleAnswer, usize>::new();
    for seed in 0..12 {
        let series = Series::generate(seed);
        let directory = series.write(|_, _, _| true);
        for (rule, truth, given) in SENDERS.into_iter().flat_map(|sender| series.ask(directory.path(), sender)) {
            assert_eq!(given, truth, "seed {seed}: {rule}");
            *seen.entry(given).or_default() += 1;
        }
    }
    assert!(seen[&RuleAnswer::Holds] > 50 && seen[&RuleAnswer::Broken] > 50, "{seen:?}");
}

#[test]
fn removing_archives_never_turns_broken_into_holds() {
    let mut lost = 0;
    for seed in 0..3 {
        let series = Series::generate(seed);
        let mut remove = |case: String, is_removed: &dyn Fn(usize, usize) -> bool| {
            let directory = series.write(|round, hub, _| !is_removed(round, hub));
            lost += series.count_lost_breaches(&format!("seed {seed} without {case}"), directory.path());
        };

        for archive in series.archives.keys() {
            remove(format!("archive {archive:?}"), &|round, hub| (round, hub) == *archive);
        }
        for first in 1..ROUNDS {
            remove(format!("the rounds from {first} on"), &|round, _| round >= first);
        }
        for sender in SENDERS {
            remove(format!("hub {sender}"), &|_, hub| hub == sender);
        }
    }
    assert!(lost > 0, "no removal has hidden a breach");
}

#[test]
fn removing_an_opening_never_turns_broken_into_holds() {
    let mut lost = 0;
    for seed in 3..5 {
        let series = Series::generate(seed);
        for sender in SENDERS {
            let log = &series.bridge.north.story.logs[sender];
            for removed in (0..log.size()).filter(|index| !log.leaves[*index as usize].kind.opening_is_public()) {
                let directory = series.write(|_, hub, bundle| {
                    if hub == sender {
                        remove_openings(bundle, log, |index| index == removed);
                    }
                    true
                });
                let case = format!("seed {seed} without opening {removed} of hub {sender}");
                lost += series.count_lost_breaches(&case, directory.path());
            }
        }
    }
    assert!(lost > 0, "no removal has hidden a breach");
}
