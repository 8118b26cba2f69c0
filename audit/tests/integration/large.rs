//! What makes a large replay fast changes no result: threads, caches, and reading each file once.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::sync::Mutex;

use cresset_audit::replay::{ReplayOptions, ReplayRequest, RetainedData, examine, replay};
use cresset_audit::source::{BundleSource, DirectoryBundle, InMemoryBundle, SourceError};
use cresset_audit::verdict::Verdict;
use cresset_policy::Engine;
use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::support::story::{Event, UUID, plan_event};
use crate::support::traffic::TrafficFixture;
use crate::support::{expect, expect_clean, reseal, write_archive};

const ROUNDS: usize = 4;

/// Austria's log fills several files of leaves. It ends each round with `more`.
fn share_in_rounds(more: impl Fn(&mut TrafficFixture)) -> TrafficFixture {
    let mut traffic = TrafficFixture::begin();
    for _ in 0..ROUNDS {
        // Two such reasons are more than is checked ahead in one file.
        for _ in 0..2 {
            let shared = traffic.share(0, &[Marking::new(Tlp::Green)], &[]);
            traffic.withdraw(&shared, WithdrawReason::Error, &"r".repeat(1_100_000));
        }
        for number in 0..100 {
            traffic.share(0, &[Marking::new(Tlp::Green), Marking::new(Tlp::ALL[number % 5])], &[1]);
        }
        more(&mut traffic);
        traffic.heartbeat();
    }
    traffic
}

/// Logs the answers of a TLP:GREEN event, which the replay has confirmed before, for a TLP:RED one.
fn forge_decisions(traffic: &mut TrafficFixture) {
    let roster = traffic.story.roster();
    let event = Event { sender: 0, object: UUID, markings: &[Marking::new(Tlp::Green)], named: &[], time: traffic.now };
    let mut plan = plan_event(&Engine::baseline().unwrap(), &roster, &event);
    plan.audit.classes[0].tlp = Tlp::Red;

    traffic.story.object = UUID;
    traffic.story.decide(&plan, &plan.audit.to_bytes().unwrap(), 0, &roster);
}

#[test]
fn the_report_does_not_depend_on_the_number_of_threads() {
    let traffic = share_in_rounds(forge_decisions);
    let bundles = [traffic.export(0), traffic.export(1)];
    let request = traffic.story.consortium.request(&[&bundles[0], &bundles[1]]);

    let reports = [1, 2, 3, 8].map(|threads| {
        let threads = NonZeroUsize::new(threads);
        let options = ReplayOptions { threads, keep: RetainedData::Releases, ..ReplayOptions::default() };
        examine(&request, &options).unwrap().report
    });

    expect(&reports[0], Verdict::Invalid, "but evaluates to");
    assert_eq!(reports[0].findings.len(), ROUNDS, "{}", reports[0].to_text());
    for report in &reports[1..] {
        assert_eq!(report.digest(), reports[0].digest());
    }
}

struct CountedSource(InMemoryBundle, Mutex<BTreeMap<String, u32>>);

impl BundleSource for CountedSource {
    fn paths(&self, max: usize) -> Result<BTreeSet<String>, SourceError> {
        self.0.paths(max)
    }

    fn read(&self, path: &str, max: usize) -> Result<Vec<u8>, SourceError> {
        *self.1.lock().unwrap().entry(path.to_owned()).or_default() += 1;
        self.0.read(path, max)
    }
}

#[test]
fn every_file_is_read_and_records_and_checkpoints_only_once() {
    let traffic = share_in_rounds(|_| ());
    let source = CountedSource(traffic.export(0), Mutex::default());
    let request = ReplayRequest { sources: vec![&source], ..traffic.story.consortium.request(&[]) };
    expect_clean(&replay(&request), Verdict::Witnessed);

    let reads = source.1.lock().unwrap();
    for path in source.0.0.keys() {
        let count = reads[path];
        assert!(count == 1 || !(path.contains("/audit/") || path.contains("/checkpoints/")), "{path}: {count} reads");
    }
}

#[test]
fn a_damaged_file_voids_the_replay_even_if_nothing_needs_it() {
    let traffic = share_in_rounds(|_| ());
    let paths = LogPaths(traffic.story.logs[0].id);
    let backup = paths.backup(LeafIndex(5));
    let mut intact = traffic.story.export(0);
    intact.0.insert(backup.clone(), vec![1; 100]);
    reseal(&mut intact);

    for path in [backup, paths.audit(LeafIndex(700))] {
        let mut damaged = intact.clone();
        damaged.0.get_mut(&path).unwrap()[9] ^= 1;
        let directory = tempfile::tempdir().unwrap();
        write_archive(&damaged, &directory.path().join("at.tar"));
        let archives = DirectoryBundle::of_archives(directory.path()).unwrap();

        let cases: [Vec<&dyn BundleSource>; 3] = [vec![&damaged], vec![&intact, &damaged], vec![&archives]];
        for sources in cases {
            let report = replay(&ReplayRequest { sources, ..traffic.story.consortium.request(&[]) });
            expect(&report, Verdict::Invalid, &format!("`{path}` does not match its digest"));
            assert!(report.logs.is_empty() && report.objects.is_empty());
        }
    }
}
