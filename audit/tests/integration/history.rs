//! History releases are checked against the grant in the roster.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::questions::{AuditQuery, QueryOutputFormat, ReleaseFilter};
use cresset_audit::replay::{ReplayOptions, RetainedData, examine};
use cresset_audit::report::Report;
use cresset_audit::verdict::Verdict;
use cresset_policy::engine::HISTORY_SUFFIX;
use cresset_policy::history::{HistoryRecord, HistoryScope};
use cresset_policy::{Engine, ReleasePlan};
use cresset_protocol::ids::{GroupId, UnixSeconds};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::extensions::{HistoryGrant, RosterExtensions};

use crate::support::log::START;
use crate::support::story::AuditFixture;
use crate::support::{expect, expect_clean, hub_id, replay};

const NOT_COVERED: &str = "history that no grant in the roster covers";

fn audit(granted: &[u8], forge: impl FnOnce(&mut HistoryRecord, &mut ReleasePlan, ReleasePlan)) -> Report {
    let story = give_history(granted, forge);
    replay(&story.consortium.request(&[&story.export(0)]))
}

/// Hub 3 gets history, under a roster that grants it to `granted`. `forge` also gets the plan of an ordinary release.
fn give_history(granted: &[u8], forge: impl FnOnce(&mut HistoryRecord, &mut ReleasePlan, ReleasePlan)) -> AuditFixture {
    let mut story = AuditFixture::begin();
    story.publish();
    let mut extensions = RosterExtensions::default();
    extensions.history.extend(granted.iter().map(|hub| HistoryGrant { hub: hub_id(*hub), from: UnixSeconds(START) }));
    story.consortium.change_extended(|body| extensions.append_to(body).unwrap(), |_| ());
    let scope = HistoryScope::default();
    let engine = Engine::baseline().unwrap();
    let mut plan = story.plan().into_history(&engine, &story.plan().audit, &scope, &[hub_id(3)].into()).unwrap();
    let mut record = HistoryRecord { scope, parent: story.leaf(story.views[1]), first_released: UnixSeconds(START) };
    forge(&mut record, &mut plan, story.plan());
    let mut table = plan.audit.to_bytes().unwrap();
    record.add_to_table(&mut table).unwrap();
    story.publish_as(&plan, &table, plan.views.len() as u32);
    story
}

/// History for a named hub is INVALID, so only `--unverified` has such rows.
#[test]
fn unnamed_filters_the_rows_of_history() {
    let story = give_history(&[3], |_, plan, _| {
        plan.audit.named.insert(hub_id(3));
        plan.audit.recipients.iter_mut().for_each(|recipient| recipient.named |= recipient.hub == hub_id(3));
    });
    let bundle = story.export(0);
    let options = ReplayOptions { keep: RetainedData::Releases, ..ReplayOptions::default() };
    let examined = examine(&story.consortium.request(&[&bundle]), &options).unwrap();

    for (unnamed, rows) in [(false, 1), (true, 0)] {
        let query = AuditQuery::History(ReleaseFilter { unnamed, ..ReleaseFilter::default() });
        let mut json = Vec::new();
        query.answer(&examined, true).unwrap().write(QueryOutputFormat::Json, &mut json).unwrap();
        let answer: serde_json::Value = serde_json::from_slice(&json).unwrap();
        assert_eq!(answer["rows"].as_array().unwrap().len(), rows, "{answer}");
    }
}

#[test]
fn granted_history_is_replayed_and_counted() {
    let report = audit(&[3], |_, _, _| ());
    expect_clean(&report, Verdict::SignedOnly);
    assert_eq!(report.logs.iter().map(|log| log.records.history_releases).sum::<u64>(), 1);
}

#[test]
fn history_for_another_hub_date_or_group_is_invalid() {
    expect(&audit(&[2], |_, _, _| ()), Verdict::Invalid, NOT_COVERED);
    expect(&audit(&[3], |record, _, _| record.first_released.0 -= 1), Verdict::Invalid, NOT_COVERED);
    expect(&audit(&[3], |record, _, _| record.scope.group = Some(GroupId([7; 16]))), Verdict::Invalid, NOT_COVERED);
}

#[test]
fn history_with_red_or_without_its_parent_is_invalid() {
    let with_red = audit(&[1, 2, 3], |_, plan, ordinary| {
        *plan = ordinary;
        plan.audit.engine.push_str(HISTORY_SUFFIX);
    });
    expect(&with_red, Verdict::Invalid, NOT_COVERED);
    expect(&audit(&[3], |record, _, _| record.parent.index.0 -= 1), Verdict::Invalid, "its target is not leaf");
}

#[test]
fn a_later_conflict_with_the_granting_roster_does_not_invalidate_history() {
    let group = GroupId([7; 16]);
    let mut story = AuditFixture::begin();
    story.publish();
    let mut extensions = RosterExtensions::default();
    extensions.history_groups.insert(group);
    story.consortium.change_extended(|body| extensions.append_to(body).unwrap(), |_| ());
    let mut plan = story.plan();
    plan.audit.situation.addressed_groups.insert(group);
    for hub in &mut plan.audit.recipients {
        hub.groups.insert(group);
    }
    let earlier = plan.audit.clone();
    let scope = HistoryScope { group: Some(group), approver: None };
    let plan = plan.into_history(&Engine::baseline().unwrap(), &earlier, &scope, &[hub_id(3)].into()).unwrap();
    assert_eq!(plan.views.len(), 1);
    let record = HistoryRecord { scope, parent: story.leaf(story.views[1]), first_released: UnixSeconds(START) };
    let mut table = plan.audit.to_bytes().unwrap();
    record.add_to_table(&mut table).unwrap();
    story.publish_as(&plan, &table, 1);

    let granting = story.consortium.chain().current();
    let without_grant = story.consortium.sign(granting.body(), 2);
    let mut predecessors = vec![granting.digest(), roster_digest(&without_grant.body)];
    predecessors.sort();
    story.consortium.rosters.push(without_grant);
    story.consortium.change(|body| body.predecessors = predecessors);
    let report = replay(&story.consortium.request(&[&story.export(0)]));
    assert_eq!(report.verdict, Verdict::SignedOnly, "{}", report.to_text());
}
