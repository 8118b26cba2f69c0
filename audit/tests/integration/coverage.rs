//! Honest bundles of different age and origin: missing data is reported if, and only if, it is in scope.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::replay::ReplayRequest;
use cresset_audit::report::Report;
use cresset_audit::source::InMemoryBundle;
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::UnixSeconds;

use crate::support::log::START;
use crate::support::story::AuditFixture;
use crate::support::{expect, expect_clean, replay};

fn of_austria(story: &AuditFixture, bundles: &[&InMemoryBundle], until: Option<u64>) -> Report {
    let hubs = vec!["AT".to_owned()];
    let until = until.map(UnixSeconds);
    replay(&ReplayRequest { hubs, until, ..story.consortium.request(bundles) })
}

#[test]
fn a_replica_is_no_audit_of_its_hub() {
    let story = AuditFixture::told();
    let of_luxembourg = story.export(1);
    let report = of_austria(&story, &[&of_luxembourg], None);
    expect(&report, Verdict::Incomplete, "no decision was replayed and 4 private openings are missing (leaves 4, 6-8)");
    let request = ReplayRequest { hubs: vec!["AT".to_owned()], ..story.consortium.request(&[&of_luxembourg]) };
    expect_clean(&replay(&ReplayRequest { public_only: true, ..request }), Verdict::Witnessed);
    expect_clean(&of_austria(&story, &[&of_luxembourg, &story.export(0)], None), Verdict::Witnessed);
}

#[test]
fn heartbeats_between_two_exports_are_no_finding() {
    let mut story = AuditFixture::told();
    let earlier = story.export(0);
    story.confirm();
    story.confirm();
    expect_clean(&of_austria(&story, &[&earlier, &story.export(1)], None), Verdict::Witnessed);
}

#[test]
fn an_old_bundle_covers_its_own_period_only() {
    let mut story = AuditFixture::told();
    let old = story.export(0);
    let end = story.logs[0].now().0 - 1;
    story.publish();
    story.confirm();
    let fresh = story.export(1);
    let report = of_austria(&story, &[&old, &fresh], None);
    let until = jiff::Timestamp::from_second(end as i64).unwrap();
    expect(&report, Verdict::Incomplete, "KEYGRANT 1, PRIVATE 2, PUBLISH 1");
    expect(&report, Verdict::Incomplete, &format!("`--until {until}`"));
    expect_clean(&of_austria(&story, &[&old, &fresh], Some(end)), Verdict::Witnessed);
    expect_clean(&of_austria(&story, &[&old, &fresh, &story.export(0)], None), Verdict::Witnessed);
    expect(&of_austria(&story, &[&old], Some(START + 86_400)), Verdict::Incomplete, "the period under audit ends");
}

#[test]
fn a_receipt_proves_a_release_that_no_replica_shows() {
    let mut story = AuditFixture::told();
    let old = story.export(0);
    let size = story.logs[0].size();
    story.publish();
    story.slot(2, story.leaf(*story.views.last().unwrap()));
    story.logs[2].checkpoint();
    let logs: Vec<_> =
        (0..4).map(|n| (&story.logs[n], if n == 0 { size } else { story.logs[n].size() }, n == 2)).collect();
    let report = of_austria(&story, &[&old, &story.consortium.bundle(&logs)], None);
    expect(&report, Verdict::Incomplete, "hub.ee.example received leaf");
}

#[test]
fn an_early_date_in_the_manifest_does_not_hide_a_standstill() {
    let mut story = AuditFixture::told();
    let root = story.logs[1].tree.root();
    story.logs[1].checkpoint_of(root, UnixSeconds(START + 7_200));
    expect(&of_austria(&story, &[&story.export(0)], None), Verdict::Stale, "older than the bundle");
}
