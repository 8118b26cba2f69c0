//! An operator omits or swaps things in a bundle and rewrites the manifest to match. None of it keeps the clean verdict.
//!
//! Set `CRESSET_OMISSIONS_SEED` to manipulate other records.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::source::InMemoryBundle;
use cresset_audit::verdict::Verdict::{self, Incomplete, Invalid, Unanchored};
use cresset_policy::PolicyBundle;
use cresset_protocol::ids::{LeafIndex, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::bundle::{
    BundledLog, LogPaths, Sidecar, SidecarItem, encode_leaves, policy_path, roster_path,
};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::slot::{LeafRef, SlotStatement};
use sha2::{Digest, Sha256};

use crate::support::log::START;
use crate::support::story::AuditFixture;
use crate::support::{expect_clean, replay, reseal, with_manifest};

/// The number of seeds tried for each manipulation.
const SEEDS: u64 = 2;

/// A dishonest operator who manipulates Austria's bundle.
struct DishonestOperator<'s> {
    story: &'s AuditFixture,
    bundle: InMemoryBundle,
    seed: u64,
}

impl DishonestOperator<'_> {
    fn pick<T>(&mut self, choices: impl IntoIterator<Item = T>) -> T {
        self.seed = u64::from_be_bytes(Sha256::digest(self.seed.to_be_bytes())[..8].try_into().unwrap());
        let mut choices: Vec<T> = choices.into_iter().collect();
        choices.swap_remove((self.seed % choices.len() as u64) as usize)
    }

    fn paths(&self, log: usize) -> LogPaths {
        LogPaths(self.story.logs[log].id)
    }

    fn other_hub(&mut self) -> usize {
        self.pick(1..4)
    }

    /// Austria's opened leaves of one record kind.
    fn records(&self, kind: RecordKind) -> Vec<u64> {
        let is_it = |item: &SidecarItem| {
            item.opening.as_ref().and_then(|opening| RecordKind::of_share(&opening.share)) == Some(kind)
        };
        self.story.logs[0].beside.iter().filter(|(_, item)| is_it(item)).map(|(index, _)| *index).collect()
    }

    fn one(&mut self, kind: RecordKind) -> u64 {
        self.pick(self.records(kind))
    }

    fn sidecar(&mut self, log: usize, change: impl FnOnce(&mut Vec<SidecarItem>)) {
        let file = self.bundle.0.get_mut(&self.paths(log).sidecar(0, self.story.logs[log].size())).unwrap();
        let mut sidecar = Sidecar::decode(file).unwrap();
        change(&mut sidecar.items);
        sidecar.items.retain(|item| item.header.is_some() || item.opening.is_some());
        *file = sidecar.to_bytes();
    }

    fn item(&mut self, log: usize, index: u64, change: impl FnOnce(&mut SidecarItem)) {
        self.sidecar(log, |items| change(items.iter_mut().find(|item| u64::from(item.position) == index).unwrap()));
    }

    fn drop_record(&mut self, index: u64) {
        self.item(0, index, |item| item.opening = None);
        self.drop_audit_part(index);
    }

    fn drop_one(&mut self, kind: RecordKind) {
        let index = self.one(kind);
        self.drop_record(index);
    }

    fn drop_audit_part(&mut self, index: u64) {
        self.bundle.0.remove(&self.paths(0).audit(LeafIndex(index))).unwrap();
    }

    fn drop_audit_part_of(&mut self, kind: RecordKind) {
        let index = self.one(kind);
        self.drop_audit_part(index);
    }

    fn drop_files(&mut self, part: &str) {
        self.bundle.0.retain(|path, _| !path.contains(part));
    }

    fn swap_files(&mut self, a: &str, b: &str) {
        let first = self.bundle.0[a].clone();
        let second = self.bundle.0[b].clone();
        self.bundle.0.extend([(a.to_owned(), second), (b.to_owned(), first)]);
    }

    /// Two leaves of one record kind.
    fn two(&mut self, kind: RecordKind) -> (u64, u64) {
        let first = self.one(kind);
        (first, self.pick(self.records(kind).into_iter().filter(|index| *index != first)))
    }

    fn listed(&mut self, change: impl FnOnce(&mut Vec<BundledLog>)) {
        with_manifest(&mut self.bundle, |manifest| change(&mut manifest.logs));
    }

    /// Removes every private record, and marks this log as the exporter's.
    fn strip(&mut self, own: Option<usize>) {
        let story = self.story;
        let leaves = &story.logs[0].leaves;
        self.sidecar(0, |items| {
            let private = items.iter_mut().filter(|item| !leaves[usize::from(item.position)].kind.opening_is_public());
            private.for_each(|item| item.opening = None);
        });
        self.drop_files("/audit/");
        let own = own.map(|n| story.logs[n].id);
        self.listed(|logs| logs.iter_mut().for_each(|listed| listed.own = Some(listed.log) == own));
    }

    /// A size at which the log has a checkpoint, well before its end.
    fn earlier_size(&mut self, log: usize) -> u64 {
        let story = self.story;
        self.pick(story.logs[log].notes.keys().copied().rev().skip(2))
    }

    /// Exports again with some logs at other sizes; size 0 leaves a log out.
    fn resize(&mut self, sizes: &[(usize, u64)]) {
        let size =
            |n: usize| sizes.iter().find(|(log, _)| *log == n).map_or(self.story.logs[n].size(), |(_, size)| *size);
        let logs: Vec<_> = (0..4).map(|n| (&self.story.logs[n], size(n), n == 0)).filter(|log| log.1 > 0).collect();
        self.bundle = self.story.consortium.bundle(&logs);
    }
}

/// A test case: name, expected verdict, expected text of a finding, and the manipulation.
type TamperingCase = (&'static str, Verdict, &'static str, fn(&mut DishonestOperator<'_>));

const MISSING: &str = "neither shown nor erased: leaves ";
const NO_RECORDS: &str = "has no private records of the hub that exported it";

const OMISSIONS: &[TamperingCase] = &[
    ("all private records, with the own flag", Incomplete, NO_RECORDS, |o| o.strip(None)),
    ("all private records, own flag kept", Incomplete, MISSING, |o| o.strip(Some(0))),
    ("a RELEASE", Incomplete, MISSING, |o| o.drop_one(RecordKind::Release)),
    ("a view", Incomplete, MISSING, |o| o.drop_one(RecordKind::Publish)),
    ("a key grant", Incomplete, "its audience is unknown", |o| o.drop_one(RecordKind::KeyGrant)),
    ("a withdrawal", Incomplete, MISSING, |o| o.drop_one(RecordKind::Withdraw)),
    ("a slot", Incomplete, MISSING, |o| o.drop_one(RecordKind::Slot)),
    ("a RELEASE with its grant and views", Incomplete, MISSING, |o| {
        let release = o.pick(o.records(RecordKind::Release).into_iter().skip(1));
        (release..release + 4).for_each(|index| o.drop_record(index));
    }),
    ("a decision table", Incomplete, "decision table", |o| o.drop_audit_part_of(RecordKind::Release)),
    ("the link from a view to its RELEASE", Incomplete, "names its RELEASE", |o| {
        o.drop_audit_part_of(RecordKind::Publish)
    }),
    ("the receipts of a slot", Incomplete, "time slot's statements", |o| o.drop_audit_part_of(RecordKind::Slot)),
    ("the audit part of a grant", Incomplete, "KeyGrant record", |o| o.drop_audit_part_of(RecordKind::KeyGrant)),
    ("the header that names an audience", Invalid, "header", |o| {
        let story = o.story;
        let index = o.pick((0..).zip(&story.logs[0].leaves).filter(|(_, leaf)| leaf.kind == LeafKind::Publish)).0;
        o.item(0, index, |item| item.header = None);
    }),
    ("what a POLICY leaf says", Invalid, "opening", |o| o.drop_one(RecordKind::Policy)),
    ("what a witness confirmed", Invalid, "opening", |o| {
        let hub = o.other_hub();
        o.item(hub, o.story.logs[hub].size() - 1, |item| item.opening = None);
    }),
    ("the end of the own log", Incomplete, "but the bundle ends at", |o| {
        let size = o.earlier_size(0);
        o.resize(&[(0, size)]);
    }),
    ("the end of the own log, and the witnesses of it", Incomplete, "leaves of log", |o| {
        let size = *o.story.logs[0].notes.keys().rev().nth(2).unwrap();
        o.resize(&[(0, size), (1, 4), (2, 4), (3, 4)]);
    }),
    ("the whole own log", Incomplete, NO_RECORDS, |o| o.resize(&[(0, 0)])),
    ("one witness's log", Incomplete, "the bundles have 0", |o| {
        let hub = o.other_hub();
        o.resize(&[(hub, 0)]);
    }),
    ("the end of one witness's log", Incomplete, "leaves of log", |o| {
        let hub = o.other_hub();
        let size = o.earlier_size(hub);
        o.resize(&[(hub, size)]);
    }),
    ("a tile of a witness's log", Incomplete, "is missing", |o| {
        let hub = o.other_hub();
        o.drop_files(&format!("{}/tile/0/", o.story.logs[hub].id));
    }),
    ("the newest signature", Invalid, "newest checkpoint", |o| {
        o.drop_files(&o.paths(0).checkpoint_at(TreeSize(o.story.logs[0].size())));
    }),
    ("the newest roster, which only a witness names", Incomplete, "roster version 3", |o| {
        o.drop_files(&roster_path(RosterVersion(3)))
    }),
    ("a roster in the middle", Incomplete, "roster version 2", |o| o.drop_files(&roster_path(RosterVersion(2)))),
    ("all rosters", Unanchored, "has no roster chain", |o| o.drop_files("roster/")),
];

const SWAPS: &[TamperingCase] = &[
    ("the own flag, to another hub", Incomplete, NO_RECORDS, |o| {
        let hub = o.other_hub();
        o.strip(Some(hub));
    }),
    ("the own flag, to a log cut before its first private leaf, in a back-dated bundle", Incomplete, NO_RECORDS, |o| {
        let hub = o.other_hub();
        o.resize(&[(hub, 4)]);
        o.strip(Some(hub));
        with_manifest(&mut o.bundle, |manifest| manifest.created = UnixSeconds(START + 20));
    }),
    ("the own flag, with an own audit part as its proof", Invalid, "inner MAC", |o| {
        let hub = o.other_hub();
        let part = o.bundle.0[&o.paths(0).audit(LeafIndex(0))].clone();
        o.strip(Some(hub));
        o.bundle.0.insert(o.paths(hub).audit(LeafIndex(0)), part);
    }),
    ("two decision tables", Invalid, "inner MAC", |o| {
        let (a, b) = o.two(RecordKind::Release);
        o.swap_files(&o.paths(0).audit(LeafIndex(a)), &o.paths(0).audit(LeafIndex(b)));
    }),
    ("one view's opening for another's", Invalid, "commitment", |o| {
        let (a, b) = o.two(RecordKind::Publish);
        let opening = o.story.logs[0].beside[&b].opening.clone();
        o.item(0, a, |item| item.opening = opening);
    }),
    ("one grant's header for another's", Invalid, "header", |o| {
        let (a, b) = o.two(RecordKind::KeyGrant);
        let header = o.story.logs[0].beside[&b].header.clone();
        o.item(0, a, |item| item.header = header);
    }),
    ("the order of two leaves", Invalid, "the root of the leaves", |o| {
        let (a, b) = o.two(RecordKind::Release);
        let path = o.paths(0).leaves(0, o.story.logs[0].size());
        let mut leaves = o.story.logs[0].leaves.clone();
        leaves.swap(a as usize, b as usize);
        o.bundle.0.insert(path, encode_leaves(&leaves));
    }),
    ("two witnesses' signatures", Invalid, "checkpoint", |o| {
        let hub = o.pick(2..4);
        o.swap_files(&o.paths(1).checkpoint_at(TreeSize(4)), &o.paths(hub).checkpoint_at(TreeSize(4)));
    }),
    ("two rosters", Invalid, "roster/", |o| {
        o.swap_files(&roster_path(RosterVersion(2)), &roster_path(RosterVersion(3)))
    }),
    ("the policy bundle", Invalid, "the digest in its name", |o| {
        let other = PolicyBundle { version: 99, ..PolicyBundle::baseline() };
        o.bundle.0.insert(policy_path(&PolicyBundle::baseline().digest()), other.to_bytes());
    }),
    ("the name of the own log", Invalid, "does not match its origin", |o| {
        let hub = o.other_hub();
        let origin = o.story.logs[hub].origin.clone();
        o.listed(|logs| logs.iter_mut().find(|listed| listed.own).unwrap().origin = origin);
    }),
];

/// Three releases, a withdrawal, an erasure, slots, and two roster changes of which Austria has named one.
fn history() -> AuditFixture {
    let mut story = AuditFixture::told();
    story.consortium.change(|body| body.name = "second".to_owned());
    for _ in 0..2 {
        story.publish();
        let target = LeafRef { log: story.logs[1].id, index: LeafIndex(4), leaf: story.logs[1].hash(4) };
        story.state(0, vec![SlotStatement::Ack { target, at: UnixSeconds(START + 100) }]);
        story.logs[0].checkpoint();
        story.confirm();
    }
    story.consortium.change(|body| body.name = "third".to_owned());
    let roster = story.roster();
    story.logs[3].heads(&[], &roster);
    story.logs[3].checkpoint();
    story
}

fn try_all(ways: &[TamperingCase]) {
    let first = std::env::var("CRESSET_OMISSIONS_SEED").map_or(1, |seed| seed.parse().unwrap());
    let story = history();
    let honest = story.export(0);
    expect_clean(&replay(&story.consortium.request(&[&honest])), Verdict::Witnessed);
    for ((name, verdict, words, manipulate), seed) in
        ways.iter().flat_map(|way| (first..first + SEEDS).map(move |seed| (way, seed)))
    {
        let mut operator = DishonestOperator { story: &story, bundle: honest.clone(), seed };
        manipulate(&mut operator);
        reseal(&mut operator.bundle);
        let report = replay(&story.consortium.request(&[&operator.bundle]));
        let named = report.findings.iter().any(|finding| finding.what.contains(words));
        assert!(report.verdict == *verdict && named, "{name}, seed {seed}:\n{}", report.to_text());
    }
}

#[test]
fn no_swap_keeps_the_clean_verdict() {
    try_all(SWAPS);
}

#[test]
fn a_stripped_bundle_does_not_hide_behind_honest_ones() {
    let story = history();
    let mut operator = DishonestOperator { story: &story, bundle: story.export(0), seed: 0 };
    operator.strip(None);
    reseal(&mut operator.bundle);
    let report = replay(&story.consortium.request(&[&operator.bundle, &story.export(1), &story.export(2)]));
    let austria = report.logs.iter().find(|log| log.country.as_deref() == Some("AT")).unwrap();
    assert_eq!((report.verdict, austria.in_scope, austria.verdict), (Incomplete, true, Incomplete));
}

mod slow {
    use super::*;

    #[test]
    fn no_omission_keeps_the_clean_verdict() {
        try_all(OMISSIONS);
    }
}
