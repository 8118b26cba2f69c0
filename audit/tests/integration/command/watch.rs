//! Tests of `cresset-audit watch`. Every check is a new process, so each also tests a restart.

use std::path::PathBuf;

use assert_cmd::Command;
use cresset_audit::source::InMemoryBundle;
use cresset_protocol::ids::{LogId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::months::{AT, EE, FI, LU, Run};
use crate::support::traffic::{TrafficFixture, sign};
use crate::support::{reseal, second, with_manifest, write_archive};

struct WatchFixture {
    traffic: TrafficFixture,
    directory: tempfile::TempDir,
}

impl WatchFixture {
    /// A watcher that has verified one release of AT.
    fn start() -> Self {
        let mut fixture = Self { traffic: TrafficFixture::begin(), directory: tempfile::tempdir().unwrap() };
        std::fs::create_dir(fixture.path("in")).unwrap();
        fixture.check(11, &["no recent signed bundle"]);
        fixture.share();
        fixture.deliver("1", &fixture.traffic.export(AT));
        fixture.check(0, &["CONSISTENT", "\"releases\":1"]);
        fixture
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn pass(&mut self, seconds: u64) {
        self.traffic.set_clocks(self.traffic.now + seconds);
    }

    fn share(&mut self) {
        self.pass(60);
        self.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
        self.traffic.heartbeat();
    }

    /// AT's signed bundle after a change of its files.
    fn altered(&self, change: impl FnOnce(&mut InMemoryBundle)) -> InMemoryBundle {
        let mut bundle = self.traffic.export(AT);
        change(&mut bundle);
        reseal(&mut bundle);
        sign(&mut bundle, &self.traffic.story.logs[AT], Period::default(), &[]);
        bundle
    }

    /// AT's bundle without the founding roster and LU's first 256 leaves.
    fn increment(&self) -> InMemoryBundle {
        let paths = LogPaths(self.traffic.story.logs[LU].id);
        let omitted = [paths.leaves(0, 256), paths.sidecar(0, 256), "roster/00000000.cbor".to_owned()];
        self.altered(|bundle| bundle.0.retain(|path, _| !omitted.contains(path) && !path.contains("/tile/0/")))
    }

    fn deliver(&self, name: &str, bundle: &InMemoryBundle) {
        write_archive(bundle, &self.path(&format!("in/{name}.tar")));
    }

    fn arguments(&self) -> String {
        format!("in --consortium {} --now {}", self.traffic.story.consortium.id, self.traffic.now)
    }

    fn run(&self, options: &str) -> Run {
        let line = format!("watch --once --state state --metrics audit.prom {} {options}", self.arguments());
        Run::of(
            Command::cargo_bin("cresset-audit")
                .unwrap()
                .current_dir(self.directory.path())
                .args(line.split_whitespace()),
        )
    }

    #[track_caller]
    fn check(&self, code: i32, texts: &[&str]) {
        let status = self.run("--json").expect(code, texts).json();
        second::compare_watch(self.directory.path(), &format!("{} --json", self.arguments()), &status);
    }
}

#[test]
fn missing_half_written_late_and_repeated_files_are_tolerated() {
    let mut fixture = WatchFixture::start();
    fixture.traffic.story.logs[LU].noise(300);
    fixture.share();
    let late = fixture.traffic.export(AT);
    fixture.share();
    fixture.deliver("2", &fixture.increment());
    fixture.check(12, &["to 255 of hub.lu.example/prov/1 is missing"]);

    fixture.deliver("3", &late);
    std::fs::File::options().write(true).open(fixture.path("in/3.tar")).unwrap().set_len(9_000).unwrap();
    fixture.check(12, &["cut short"]);
    fixture.deliver("3", &late);
    fixture.check(0, &["\"releases\":3"]);
    fixture.deliver("4", &late);
    fixture.run("").expect(0, &["CONSISTENT: 0 new leaves", "3 releases checked"]);
}

#[test]
fn leaves_stay_confirmed_when_too_few_states_remain_for_a_majority() {
    let mut fixture = WatchFixture::start();
    let confirmed =
        |fixture: &WatchFixture| fixture.run("--json").json()["logs"][0]["confirmed_size"].as_u64().unwrap();
    let before = confirmed(&fixture);

    let issued = UnixSeconds(fixture.traffic.now);
    fixture.traffic.story.consortium.change(|body| {
        body.issued = issued;
        body.hubs[EE].status = HubStatus::Suspended;
        body.hubs[FI].status = HubStatus::Suspended;
    });
    let size_at_change = fixture.run("--json").json()["logs"][0]["size"].as_u64().unwrap();
    fixture.share();
    fixture.deliver("2", &fixture.traffic.export(AT));
    fixture.check(0, &["\"releases\":2"]);
    assert!(0 < before && before <= size_at_change);
    assert_eq!(confirmed(&fixture), size_at_change);

    // A new watcher finds the same.
    std::fs::remove_dir_all(fixture.path("state")).unwrap();
    std::fs::remove_file(fixture.path("in/1.tar")).unwrap();
    assert_eq!(confirmed(&fixture), size_at_change);
}

#[test]
fn leaves_that_were_verified_are_not_read_again() {
    let mut fixture = WatchFixture::start();
    fixture.traffic.story.logs[LU].noise(300);
    fixture.share();
    fixture.deliver("1", &fixture.traffic.export(AT));
    fixture.check(0, &[]);
    fixture.traffic.heartbeat();
    let mut bundle = fixture.traffic.export(AT);
    bundle.0.get_mut(&LogPaths(fixture.traffic.story.logs[LU].id).leaves(0, 256)).unwrap().clear();
    fixture.deliver("1", &bundle);
    fixture.run("").expect(0, &["CONSISTENT: 8 new leaves"]);
}

#[test]
fn a_rewritten_log_is_a_fork_even_if_the_bundle_lacks_the_changed_leaves() {
    for new_leaves in [299, 400] {
        let mut fixture = WatchFixture::start();
        let size = fixture.traffic.story.logs[LU].size();
        fixture.traffic.story.logs[LU].noise(300);
        fixture.traffic.story.logs[LU].checkpoint();
        fixture.deliver("2", &fixture.traffic.export(AT));
        fixture.traffic.story.logs[LU].truncate(size);
        fixture.traffic.story.state(LU, Vec::new());
        fixture.traffic.story.logs[LU].noise(new_leaves);
        fixture.traffic.story.logs[LU].checkpoint();
        fixture.deliver("3", &fixture.increment());
        fixture.check(30, &["two different histories"]);

        std::fs::remove_file(fixture.path("in/3.tar")).unwrap();
        fixture.run("").expect(30, &["FORK hub.lu.example/prov/1"]);
        let metrics = std::fs::read_to_string(fixture.path("audit.prom")).unwrap();
        assert!(metrics.contains("cresset_audit_findings{kind=\"fork\"} 1\n"), "{metrics}");
    }
}

#[test]
fn another_root_at_a_witness_is_a_fork() {
    let mut fixture = WatchFixture::start();
    let story = &mut fixture.traffic.story;
    let roster = story.roster();
    let head = LogHead { log: story.logs[AT].id, size: TreeSize(story.logs[AT].size()), root: NodeHash([9; 32]) };
    story.logs[EE].state_heads(vec![head], &roster);
    story.logs[EE].checkpoint();
    fixture.deliver("2", &fixture.traffic.export(EE));
    fixture.check(30, &["hub.ee.example has recorded a different history"]);
}

#[test]
fn false_leaves_count_against_the_bundle_and_do_not_block_the_true_ones() {
    let mut fixture = WatchFixture::start();
    let log = &mut fixture.traffic.story.logs[LU];
    log.noise(1);
    log.checkpoint();
    let path = LogPaths(log.id).leaves(0, log.size());
    fixture.deliver("2", &fixture.altered(|bundle| *bundle.0.get_mut(&path).unwrap().last_mut().unwrap() ^= 1));
    fixture.deliver("3", &fixture.traffic.export(EE));
    fixture.check(40, &["do not match their checkpoint"]);
    fixture.run("").expect(40, &["1 finding\n", "INVALID in/2.tar"]);
}

#[test]
fn a_later_bundle_with_a_shorter_log_is_a_rollback_in_either_order() {
    for [first, second] in [["2", "3"], ["3", "2"]] {
        let mut fixture = WatchFixture::start();
        let size = fixture.traffic.story.logs[AT].size();
        fixture.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
        fixture.traffic.story.logs[AT].checkpoint();
        fixture.deliver(first, &fixture.traffic.export(AT));
        fixture.traffic.story.logs[AT].truncate(size);
        fixture.pass(10);
        fixture.deliver(second, &fixture.traffic.export(AT));
        fixture.check(30, &["rollback"]);
        fixture.run(&format!("--since {}", fixture.traffic.now + 1)).expect(0, &[]);
    }
}

#[test]
fn silence_fails_while_it_lasts_and_is_remembered_afterwards() {
    let mut fixture = WatchFixture::start();
    fixture.pass(3_650 * 86_400);
    fixture.check(11, &["its newest bundle is from"]);
    fixture.deliver("2", &fixture.traffic.export(AT));
    fixture.check(11, &["no bundle has a checkpoint after"]);
    fixture.share();
    fixture.deliver("3", &fixture.traffic.export(AT));
    fixture.check(0, &["past-silence", "expired-roster"]);
}

#[test]
fn a_clock_jump_is_no_silence_and_hides_none() {
    let mut fixture = WatchFixture::start();
    let list_kinds = |fixture: &WatchFixture| -> Vec<String> {
        let status = fixture.run("--json").expect(0, &[]).json();
        let findings = status["findings"].as_array().unwrap().iter();
        let of_austria = findings.filter(|finding| finding["subject"] == "hub.at.example/prov/1");
        of_austria.map(|finding| finding["kind"].as_str().unwrap().to_owned()).collect()
    };

    let now = fixture.traffic.now;
    let roster = fixture.traffic.story.roster();
    fixture.pass(40 * 86_400);
    fixture.traffic.story.logs[AT].heads(&[], &roster);
    fixture.traffic.set_clocks(now + 20);
    fixture.traffic.story.logs[AT].checkpoint();
    fixture.deliver("2", &fixture.traffic.export(AT));
    fixture.check(0, &["its dates jump ahead"]);
    assert_eq!(list_kinds(&fixture), ["clock-jump"]);

    // The next leaf shows how much time has really passed.
    fixture.pass(7_200);
    fixture.traffic.heartbeat();
    fixture.deliver("3", &fixture.traffic.export(AT));
    fixture.check(0, &["and then go back to"]);
    assert_eq!(list_kinds(&fixture), ["past-silence", "clock-jump"]);
}

#[test]
fn withheld_records_and_wrong_decisions_are_found() {
    let mut fixture = WatchFixture::start();
    fixture.traffic.story.logs[AT].noise(2);
    fixture.share();
    fixture.deliver("2", &fixture.traffic.export(AT));
    fixture.check(12, &["2 private records neither shown nor erased"]);

    fixture.traffic.now += 1_000;
    fixture.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
    fixture.traffic.heartbeat();
    fixture.deliver("3", &fixture.traffic.export(AT));
    fixture.check(40, &["decisions are dated after the leaf"]);
}

#[test]
fn a_damaged_state_is_never_replaced_silently() {
    let fixture = WatchFixture::start();
    std::fs::write(fixture.path("state/state.cbor"), "").unwrap();
    fixture.run("").expect(1, &["its state is damaged"]);
}

#[test]
fn a_hub_that_stops_exporting_its_own_log_is_overdue() {
    let mut fixture = WatchFixture::start();
    fixture.pass(4 * 3_600);
    fixture.share();
    let bundle = fixture.altered(|bundle| {
        with_manifest(bundle, |manifest| manifest.logs.iter_mut().for_each(|log| log.own = false));
        bundle.0.retain(|path, _| !path.contains("/checkpoints/"));
    });
    fixture.deliver("2", &fixture.traffic.export(EE));
    fixture.deliver("3", &bundle);
    fixture.check(11, &["its newest bundle is from"]);
}

#[test]
fn a_bundle_that_ends_early_does_not_hide_withheld_records() {
    let mut fixture = WatchFixture::start();
    let log = &mut fixture.traffic.story.logs[AT];
    for _ in 0..2 {
        log.noise(1);
        log.checkpoint();
    }
    let last = LogPaths(log.id).checkpoint_at(TreeSize(log.size()));
    fixture.deliver("2", &fixture.altered(|bundle| bundle.0.retain(|path, _| *path != last)));
    fixture.deliver("3", &fixture.traffic.export(EE));
    fixture.check(12, &["lack the private record of leaf"]);
}

#[test]
fn a_checkpoint_from_the_future_does_not_hide_a_silence() {
    let mut fixture = WatchFixture::start();
    let log = &mut fixture.traffic.story.logs[LU];
    log.noise(1);
    log.clock = Some(UnixSeconds(fixture.traffic.now + 86_400));
    log.checkpoint();
    fixture.deliver("2", &fixture.traffic.export(AT));
    fixture.check(11, &["dated in the future"]);
}

#[test]
fn a_dismissed_invalid_file_does_not_hide_the_next_one_of_that_name() {
    let mut fixture = WatchFixture::start();
    let checkpoint = LogPaths(fixture.traffic.story.logs[LU].id).checkpoint();
    for _ in 0..2 {
        fixture.share();
        let since = format!("--since {}", fixture.traffic.now);
        fixture.run(&since).expect(0, &[]);
        fixture.deliver("2", &fixture.altered(|bundle| bundle.0.get_mut(&checkpoint).unwrap().fill(0xff)));
        fixture.run(&since).expect(40, &["INVALID in/2.tar"]);
    }
}

#[test]
fn heads_of_unlisted_logs_are_not_stored() {
    let mut fixture = WatchFixture::start();
    let story = &mut fixture.traffic.story;
    let roster = story.roster();
    let head = LogHead { log: LogId([0xab; 32]), size: TreeSize(2), root: NodeHash([9; 32]) };
    story.logs[EE].state_heads(vec![head], &roster);
    story.logs[EE].checkpoint();
    fixture.deliver("2", &fixture.traffic.export(AT));
    fixture.check(0, &[]);
    let state = std::fs::read(fixture.path("state/state.cbor")).unwrap();
    assert!(!state.windows(32).any(|bytes| bytes == head.log.0));
}
