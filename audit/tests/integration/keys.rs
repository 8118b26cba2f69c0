//! Logs whose keys changed.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::demand::{ConfirmationRequirement, QuorumFraction};
use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::{Binding, UnixSeconds};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::public::{KeyEpochShare, PublicShare, RosterShare};
use cresset_protocol::signing::LogKeys;
use cresset_protocol::suite::Suite;

use crate::support::replay;
use crate::support::signers::Signer;
use crate::support::story::AuditFixture;

/// Schedules new keys for Austria's log from its next leaf on, and returns their signer. The log still signs with the old keys.
fn announce_change(story: &mut AuditFixture) -> Signer {
    let changeover = UnixSeconds(story.logs[0].now().0 + 1);
    let next = Signer::log();
    let period = LogKeyPeriod { from: changeover, until: None, keys: next.log_keys() };
    story.consortium.change(|body| {
        let keys = &mut body.hubs[0].logs[0].keys;
        keys[0].until = Some(changeover);
        keys.push(period);
    });
    next
}

/// Appends an arbitrary leaf with a valid opening.
fn note_roster(story: &mut AuditFixture) {
    let roster = story.roster();
    let version = roster.version();
    let digest = roster.digest();
    let share = RosterShare { kind: KindTag, suite: Suite::Hybrid2026, version, digest, successor: None };
    story.logs[0].public(PublicShare::Roster(share));
}

fn epoch(story: &mut AuditFixture, keys: LogKeys) {
    let roster = story.roster();
    let share = PublicShare::KeyEpoch(KeyEpochShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        roster_version: roster.version(),
        roster_digest: roster.digest(),
        log_keys: Some(keys),
        encryption_period: None,
    });
    story.logs[0].public_bound(share, Binding([0; 32]));
}

fn audit(story: &AuditFixture) -> Report {
    let bundle = story.export(0);
    replay(&ReplayRequest {
        sources: vec![&bundle],
        consortium: Some(story.consortium.id),
        demand: ConfirmationRequirement::Fraction(QuorumFraction::Majority),
        public_only: false,
        until: None,
        hubs: Vec::new(),
    })
}

fn has(report: &Report, words: &str) -> bool {
    report.findings.iter().any(|finding| finding.what.contains(words))
}

#[test]
fn a_log_goes_on_under_its_new_keys() {
    let mut story = AuditFixture::told();
    let next = announce_change(&mut story);
    note_roster(&mut story);
    // The hub has not learned of the key change yet, so its checkpoint is genuine but ignored.
    story.logs[0].checkpoint();
    let before = audit(&story);
    assert_eq!(before.verdict, Verdict::Incomplete, "{}", before.to_text());
    assert!(has(&before, "signed with superseded keys"), "{}", before.to_text());

    epoch(&mut story, next.log_keys());
    story.logs[0].signer = next;
    story.logs[0].checkpoint();
    story.confirm();
    let after = audit(&story);
    assert_eq!(after.verdict, Verdict::Witnessed, "{}", after.to_text());
}

#[test]
fn keys_that_no_roster_lists_are_found() {
    let mut story = AuditFixture::told();
    let next = announce_change(&mut story);
    note_roster(&mut story);
    epoch(&mut story, Signer::log().log_keys());
    story.logs[0].signer = next;
    story.logs[0].checkpoint();
    story.confirm();
    let report = audit(&story);
    assert_eq!(report.verdict, Verdict::Invalid);
    assert!(has(&report, "KEY_EPOCH names a key"), "{}", report.to_text());

    let mut story = AuditFixture::told();
    announce_change(&mut story);
    note_roster(&mut story);
    story.logs[0].signer = Signer::log();
    story.logs[0].checkpoint();
    assert_eq!(audit(&story).verdict, Verdict::Invalid);
}

#[test]
fn old_keys_add_no_leaves_by_dating_back() {
    let mut story = AuditFixture::told();
    let next = announce_change(&mut story);
    let before = UnixSeconds(story.logs[0].now().0);
    note_roster(&mut story);
    epoch(&mut story, next.log_keys());
    let old = std::mem::replace(&mut story.logs[0].signer, next);
    story.logs[0].checkpoint();
    story.confirm();
    assert_eq!(audit(&story).verdict, Verdict::Witnessed);
    // An attacker who stole the old keys extends the log.
    note_roster(&mut story);
    story.logs[0].signer = old;
    let root = story.logs[0].tree.root();
    story.logs[0].checkpoint_of(root, before);
    let report = audit(&story);
    assert_eq!(report.verdict, Verdict::Incomplete, "{}", report.to_text());
    assert!(has(&report, "signed with superseded keys"), "{}", report.to_text());
}
