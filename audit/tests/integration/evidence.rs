//! Tests which standalone evidence files prove a fork.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use assert_cmd::Command;
use cresset_audit::evidence::verify;
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::evidence::{EvidenceShare, ForkPoint, LeafPath};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::merkle::{MemoryTree, leaf_hash};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::suite::Suite;

use crate::support::log::{Log, START};
use crate::support::story::AuditFixture;

/// Builds evidence from Austria's log and a fork of it after `common` leaves, signed with the same keys.
fn forked(log: &Log, common: u64) -> EvidenceShare {
    let hashes = (0..common).map(|index| log.hash(index));
    let other: MemoryTree = hashes.chain((0..100).map(|n: u64| leaf_hash(&n.to_be_bytes()))).collect();
    let note = |tree: &MemoryTree, time| {
        let checkpoint = Checkpoint { origin: log.origin.clone(), size: tree.size(), root: tree.root() };
        log.note(checkpoint, UnixSeconds(START + time))
    };
    let path = |tree: &MemoryTree| LeafPath::of(tree, LeafIndex(common), tree.size()).unwrap();
    let trees = if other.size() <= log.tree.size() { [&other, &log.tree] } else { [&log.tree, &other] };
    EvidenceShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        log: log.id,
        older: note(trees[0], 90),
        newer: note(trees[1], 91),
        transcript: Vec::new(),
        fork: Some(ForkPoint { index: LeafIndex(common), older: path(trees[0]), newer: path(trees[1]) }),
    }
}

#[test]
fn a_proof_names_the_log_and_what_both_histories_share() {
    let story = AuditFixture::told();
    let log = &story.logs[0];
    let chain = story.consortium.chain();
    let file = codec::encode(&forked(log, 3));
    let report = verify(&file, &chain);
    assert!(report.proven, "{}", report.to_text());
    let shared: MemoryTree = (0..3).map(|index| log.hash(index)).collect();
    let common = report.common.clone().unwrap();
    assert_eq!((TreeSize(common.size), common.root), (shared.size(), shared.root().to_string()));
    assert_eq!(report.log.as_ref().map(|log| log.country.as_str()), Some("AT"));
    assert_eq!(report.to_json(), verify(&file, &chain).to_json());
}

#[test]
fn what_proves_nothing_says_why() {
    let story = AuditFixture::told();
    let log = &story.logs[0];
    let chain = story.consortium.chain();
    let check = |change: &dyn Fn(&mut EvidenceShare), why: &str| {
        let mut share = forked(log, 3);
        change(&mut share);
        let report = verify(&codec::encode(&share), &chain);
        let reason = report.reason.clone().unwrap_or_default();
        assert!(!report.proven && report.common.is_none() && reason.contains(why), "{}", report.to_text());
    };
    check(&|share| share.log = LogId([0xee; 32]), "no roster lists the log");
    check(&|share| share.log = story.logs[1].id, "the evidence contains an invalid signed checkpoint");
    check(&|share| share.newer = share.older.clone(), "");
    check(&|share| share.fork = None, "");
    assert!(!verify(&[0xa0], &chain).proven);
}

#[test]
fn the_command_takes_rosters_from_a_file_or_a_bundle() {
    let story = AuditFixture::told();
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let good = codec::encode(&forked(&story.logs[0], 3));
    let bad = codec::encode(&EvidenceShare { fork: None, ..forked(&story.logs[0], 3) });
    std::fs::write(at("good.cbor"), &good).unwrap();
    std::fs::write(at("bad.cbor"), &bad).unwrap();
    std::fs::write(at("rosters.cbor"), RosterFile { rosters: story.consortium.rosters.clone() }.to_bytes()).unwrap();
    for (path, content) in &story.export(0).0 {
        let path = at("bundle").join(path);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, content).unwrap();
    }
    let id = story.consortium.id.to_string();
    let run = |file: &str, arguments: &[&str]| {
        let mut command = Command::cargo_bin("cresset-audit").unwrap();
        let command = command.current_dir(dir.path()).args(["evidence", "verify", file]).args(arguments);
        let output = command.output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stdout).unwrap())
    };
    for rosters in [["--roster", "rosters.cbor"], ["--bundle", "bundle"]] {
        let (code, text) = run("good.cbor", &[&rosters[..], &["--consortium", &id]].concat());
        assert!(code == 0 && text.starts_with("PROVEN"), "{text}");
        let (code, text) = run("bad.cbor", &[&rosters[..], &["--consortium", &id, "--json"]].concat());
        assert!(code == 9 && text.contains("\"proven\": false"), "{text}");
    }
    assert_eq!(run("good.cbor", &["--consortium", &id]).0, 2);
    assert_eq!(run("missing.cbor", &["--consortium", &id, "--bundle", "bundle"]).0, 1);
    let other = "00".repeat(32);
    assert_eq!(run("good.cbor", &["--consortium", &other, "--roster", "rosters.cbor"]).0, 1);
}
