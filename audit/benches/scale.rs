//! Time and peak memory of `cresset-audit` on a large archive of 27 hubs, and on one of a tenth of the size.
//!
//! `make bench-large` runs it with a million leaves, `make bench-micro` with a tenth of that. `CRESSET_BENCH_KEEP` names a
//! directory that keeps the archives and the consortium id, so that another release can replay them.
//!
//! A tenth of the leaves are RELEASE records of the audited hub, each with several decisions. As many decisions as there are
//! releases are about a retention date that never repeats. The other hubs' logs are mirrors; the audited hub has logged a receipt
//! for each of their views. There is a checkpoint for every 125 leaves.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "benches fail loudly")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use cresset_policy::PolicyBundle;
use cresset_protocol::envelope::{Addressing, RelayScope, header_digest_of_wire};
use cresset_protocol::ids::{AudienceId, Binding, Commitment, LeafIndex, UnixSeconds};
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::slot::{LeafRef, ReceiptOutcome, SlotStatement};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};

use support::story::{AuditFixture, policy};
use support::traffic::TrafficFixture;

const LEAVES_LARGE: u64 = 1_000_000;
const LEAVES_SMALL: u64 = 100_000;
const HUBS: u64 = 27;
/// Leaves of all logs between two heartbeats, in which each hub signs twice.
const ROUND_LEAVES: u64 = 250 * HUBS;
const ROUND_RELEASES: u64 = ROUND_LEAVES / 10;
/// A release of one marking has a decision for each other hub, and one on who may relay it.
const UNIQUE_EVERY: u64 = HUBS;

const SECONDS_TARGET: f64 = 25.0;
const MIB_TARGET: u64 = 1_024;
const GROWTH_TARGET: f64 = 12.0;

fn main() {
    let leaves = if std::env::var_os("CRESSET_BENCH_LARGE").is_some() { LEAVES_LARGE } else { LEAVES_SMALL };
    let temporary = tempfile::tempdir().unwrap();
    let kept = std::env::var_os("CRESSET_BENCH_KEEP");
    let directory = kept.as_ref().map_or(temporary.path(), Path::new);
    let story = AuditFixture::begin_with_hubs(HUBS as u8, &[policy(&[PolicyBundle::baseline()])]);
    let mut traffic = TrafficFixture::continuing(story);
    let [small, large] = [leaves / 10, leaves].map(|leaves| {
        grow(&mut traffic, leaves);
        let archive = directory.join(format!("{leaves}.tar"));
        support::write_archive(&traffic.export(0), &archive);
        archive
    });
    let consortium = traffic.story.consortium.id.to_string();
    std::fs::write(directory.join("consortium.id"), &consortium).unwrap();
    drop(traffic);

    let result = directory.join("result");
    let [small_seconds, seconds] = [&small, &large].map(|archive| {
        let (seconds, mib) = measure(&["replay", "--json"], archive, &consortium, &result);
        println!("replay of {}: {seconds:.1} s, {mib} MiB", describe(&result, archive));
        seconds
    });
    println!("targets for {LEAVES_LARGE} leaves: {SECONDS_TARGET} s, {MIB_TARGET} MiB");
    println!("ten times the bundle takes {:.1} times as long (target {GROWTH_TARGET})", seconds / small_seconds);
    let (seconds, mib) = measure(&["releases", "--csv"], &large, &consortium, &result);
    println!("all its releases as CSV: {seconds:.1} s, {mib} MiB");
}

fn grow(traffic: &mut TrafficFixture, leaves: u64) {
    let size = |traffic: &TrafficFixture| traffic.story.logs.iter().map(|log| log.size()).sum::<u64>();
    while size(traffic) < leaves {
        let end = size(traffic) + ROUND_LEAVES;
        for number in 0..ROUND_RELEASES {
            let unique = (number % UNIQUE_EVERY == 0).then(|| UnixSeconds(traffic.now + 1_000_000_000 + number));
            let green =
                Marking::stated(HandlingRules { destroy_by: unique, ..HandlingRules::new(Tlp::Green) }).unwrap();
            match number % 20 {
                1 => traffic.share(0, &[green, Marking::new(Tlp::Red)], &[1]),
                2 | 3 => traffic.share(0, &[green, Marking::new(Tlp::Amber)], &[1, 2]),
                _ => traffic.share(0, &[green], &[]),
            };
        }
        // Two leaves each; the heartbeat adds two for each hub.
        for number in 0..(end - 2 * HUBS - size(traffic)).div_ceil(2) {
            mirrored_release(traffic, (1 + number % (HUBS - 1)) as usize);
        }
        traffic.heartbeat();
        traffic.set_clocks(traffic.now + 600);
    }
}

/// Appends another hub's release as it appears in a mirror: a PRIVATE leaf, and a PUBLISH leaf with its header.
fn mirrored_release(traffic: &mut TrafficFixture, hub: usize) {
    let log = &mut traffic.story.logs[hub];
    log.noise(1);
    let header = log.header(Addressing::Audience { audience: AudienceId([1; 32]) }, RelayScope::Members);
    let leaf = Leaf {
        kind: LeafKind::Publish,
        flags: LeafFlags { header_follows: true, ..LeafFlags::default() },
        time: log.now(),
        commitment: Commitment(log.hash(log.size() - 1).0),
        binding: Binding(header_digest_of_wire(&header, &log.consortium, &log.id).unwrap().0),
    };
    let target = LeafRef { log: log.id, index: LeafIndex(log.push(leaf, Some(header), None)), leaf: leaf.hash() };
    traffic.waiting[0].push(SlotStatement::Receive {
        target,
        outcome: ReceiptOutcome::Admitted,
        at: leaf.time,
        reason: None,
    });
}

/// Returns the seconds and peak resident MiB of one run, whose verdict must be WITNESSED.
fn measure(arguments: &[&str], archive: &Path, consortium: &str, result: &Path) -> (f64, u64) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cresset-audit"));
    command.args(arguments).arg(archive).args(["--consortium", consortium]);
    let start = Instant::now();
    let mut child = command.stdout(std::fs::File::create(result).unwrap()).stderr(Stdio::null()).spawn().unwrap();
    let mut peak_kib = 0;
    let status = loop {
        let status = std::fs::read_to_string(format!("/proc/{}/status", child.id())).unwrap_or_default();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse().ok());
        peak_kib = peak.unwrap_or(peak_kib);
        match child.try_wait().unwrap() {
            Some(status) => break status,
            None => std::thread::sleep(Duration::from_millis(10)),
        }
    };
    assert!(status.success(), "{command:?} ended with {status}");
    (start.elapsed().as_secs_f64(), u64::div_ceil(peak_kib, 1_024))
}

fn describe(result: &Path, archive: &Path) -> String {
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(result).unwrap()).unwrap();
    let logs = report["logs"].as_array().unwrap();
    let sum = |pointer| logs.iter().map(|log| log.pointer(pointer).unwrap().as_u64().unwrap()).sum::<u64>();
    let leaves = sum("/size");
    let releases = sum("/records/releases_confirmed");
    let decisions = sum("/records/decisions");
    let checkpoints = sum("/checkpoints");
    let mib = archive.metadata().unwrap().len() >> 20;
    format!("{leaves} leaves, {releases} releases, {decisions} decisions, {checkpoints} checkpoints ({mib} MiB)")
}
