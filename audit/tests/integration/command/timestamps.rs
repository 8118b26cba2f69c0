//! `cresset-audit timestamps` on tokens that `openssl ts` issued.

use std::path::Path;

use assert_cmd::Command;
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::{TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_protocol::log::merkle::MemoryTree;
use cresset_test_support::timestamps::{OpensslAuthority, P384};

use super::months::Run;
use crate::support::story::AuditFixture;
use crate::support::{expect_clean, replay, with_manifest};

fn run(directory: &Path, line: &str) -> Run {
    let mut command = Command::cargo_bin("cresset-audit").unwrap();
    Run::of(command.current_dir(directory).arg("timestamps").args(line.split(' ')))
}

#[test]
fn tokens_date_leaves_and_everything_else_is_a_gap_or_is_named() {
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let Some(authority) = OpensslAuthority::create(&directory.join("tsa"), P384) else { return };
    OpensslAuthority::create(&directory.join("other"), P384).unwrap();
    // The authority uses the real clock. The fixture's first leaves are dated far from it; the last three are dated now.
    let mut story = AuditFixture::told();
    let old = story.logs[0].size();
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    let honest = story.export(0);
    story.logs[0].clock = Some(UnixSeconds(now));
    for _ in 0..3 {
        story.state(0, Vec::new());
    }
    story.logs[0].checkpoint();
    let log = &story.logs[0];
    let size = old + 3;
    let token = |size: u64| {
        let tree: MemoryTree = log.leaves[..size as usize].iter().map(|leaf| leaf.hash()).collect();
        let checkpoint = Checkpoint { origin: log.origin.clone(), size: TreeSize(size), root: tree.root() };
        authority.respond(&cresset_timestamp::encode_request(&checkpoint, 1).unwrap())
    };
    let path = |size| cresset_timestamp::response_path(&log.id, TreeSize(size));
    let with = |tokens: &[(u64, &[u8])], exported: u64, options: &str| {
        let mut bundle = story.export(0);
        with_manifest(&mut bundle, |manifest| manifest.created = UnixSeconds(exported));
        bundle.0.extend(tokens.iter().map(|(size, token)| (path(*size), token.to_vec())));
        let folder = tempfile::tempdir_in(directory).unwrap();
        super::write(&bundle, folder.path());
        run(directory, &format!("{} {options}", folder.path().display()))
    };
    let all = token(size);
    let some = token(old);
    let trusted = "--authority tsa/root.pem";
    let patient = "--authority tsa/root.pem --within 876000h";

    with(&[(size, &all)], now, patient).expect(0, &["STAMPED", "1 valid time stamps"]);
    let late = with(&[(size, &all)], now, &format!("{trusted} --json")).expect(12, &[]).json();
    let gaps = late["logs"][0]["gaps"].as_array().unwrap();
    assert_eq!((gaps.len(), &gaps[0]["kind"], &gaps[0]["last"]), (1, &"late".into(), &(old - 1).into()));
    let unstamped = format!("GAP leaves {old} to {}", size - 1);
    with(&[(old, &some)], now + 86_400, trusted).expect(12, &[&unstamped, "never stamped"]);
    with(&[], now, patient).expect(12, &["0 valid time stamps", "never stamped"]);
    with(&[(size, &all)], now, "--authority other/root.pem").expect(12, &["REJECTED", "not certified"]);
    with(&[(size, &all), (size + 1, &all)], now, patient).expect(12, &["leaves that the bundle lacks"]);
    with(&[(size, &some)], now, patient).expect(40, &["imprint does not match"]);
    with(&[(size, &all[..all.len() - 1])], now, patient).expect(40, &["not an RFC 3161 response"]);
    with(&[(size, &all)], now, "--authority tsa/tsa.cnf").expect(2, &["no valid certificate", "hint"]);

    let mut stamped = honest;
    stamped.0.insert(path(old), some);
    expect_clean(&replay(&story.consortium.request(&[&stamped])), Verdict::Witnessed);
}
