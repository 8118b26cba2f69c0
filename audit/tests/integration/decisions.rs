//! A dishonest hub with valid keys: audiences, receipts, rosters and erasures are checked against its decisions.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::report::Report;
use cresset_audit::verdict::Verdict;
use cresset_policy::Ceiling;
use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, RelayScope};
use cresset_protocol::ids::AudienceId;
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::support::story::{AuditFixture, plan};
use crate::support::{expect, expect_clean, hub_id, replay};

const AUDIENCE: AudienceId = AudienceId([0xaa; 32]);

/// Replays the bundles of these hubs.
fn audit(story: &mut AuditFixture, hubs: &[usize]) -> Report {
    story.logs.iter_mut().for_each(crate::support::log::Log::checkpoint);
    let bundles: Vec<_> = hubs.iter().map(|n| story.export(*n)).collect();
    replay(&story.consortium.request(&bundles.iter().collect::<Vec<_>>()))
}

/// Logs an honest decision and its TLP:RED view for Luxembourg. `green_view` logs the TLP:GREEN view for Estonia and Finland.
fn released(green_view: impl FnOnce(&mut AuditFixture, &Marking)) -> Report {
    let mut story = AuditFixture::begin();
    let plan = story.plan();
    story.decide(&plan, &plan.audit.to_bytes().unwrap(), 2, &story.roster());
    story.view(&plan.views[0].marking, None);
    green_view(&mut story, &plan.views[1].marking);
    audit(&mut story, &[0])
}

fn announce(story: &mut AuditFixture, marking: &Marking, relay: RelayScope) {
    let header = story.logs[0].header(Addressing::Audience { audience: AUDIENCE }, relay);
    story.view(marking, Some(header));
}

fn to(hubs: &[u8], relay: RelayScope) -> Report {
    released(|story, marking| {
        story.grant_as(AUDIENCE, &hubs.iter().map(|n| hub_id(*n)).collect::<Vec<_>>());
        announce(story, marking, relay);
    })
}

#[test]
fn an_audience_is_exactly_the_hubs_that_were_decided_on() {
    let honest = to(&[2, 3], RelayScope::Europe);
    expect_clean(&honest, Verdict::SignedOnly);
    assert_eq!(honest.logs.iter().map(|log| log.records.audiences_confirmed).sum::<u64>(), 1);
    expect(&to(&[2, 3, 7], RelayScope::Europe), Verdict::Invalid, &format!("includes hub {}", hub_id(7)));
    expect(&to(&[2], RelayScope::Europe), Verdict::Invalid, "is not the set of hubs");
    expect(&to(&[2, 3], RelayScope::Members), Verdict::Invalid, "lets more hubs relay it");
}

#[test]
fn a_grant_may_follow_its_view_but_neither_be_absent_nor_be_widened() {
    let granted_later = |grants: &[&[u8]]| {
        released(|story, marking| {
            announce(story, marking, RelayScope::Europe);
            for hubs in grants {
                story.grant_as(AUDIENCE, &hubs.iter().map(|n| hub_id(*n)).collect::<Vec<_>>());
            }
        })
    };
    expect_clean(&granted_later(&[&[2, 3]]), Verdict::SignedOnly);
    expect(&granted_later(&[&[1, 2, 3]]), Verdict::Invalid, "includes hub");
    expect(&granted_later(&[]), Verdict::Incomplete, "KEYGRANT of this view is not shown");
    expect(&granted_later(&[&[2, 3], &[1, 2, 3]]), Verdict::Invalid, "granted again");
}

#[test]
fn a_view_cannot_evade_the_audience_check() {
    let view = |marking: Option<Marking>, header: Option<Vec<u8>>| {
        released(|story, green| {
            story.view(marking.as_ref().unwrap_or(green), header);
        })
    };
    let unknown_header = vec![0xa1, 0x02, 0x18, 0x63];
    expect(&view(None, None), Verdict::Invalid, "hides its audience");
    expect(&view(None, Some(unknown_header.clone())), Verdict::Incomplete, "audience cannot be checked");
    expect(&view(Some(Marking::new(Tlp::Red)), Some(unknown_header)), Verdict::Invalid, "under an audience key");
}

#[test]
fn a_receipt_needs_a_decision_that_permits_it() {
    let honest = audit(&mut AuditFixture::told(), &[0, 1, 2, 3]);
    expect_clean(&honest, Verdict::SignedOnly);
    assert_eq!(honest.logs.iter().map(|log| log.records.receipts_confirmed).sum::<u64>(), 3);
    let estonia_received = |mut story: AuditFixture, leaf: fn(&AuditFixture) -> u64| {
        story.slot(2, story.leaf(leaf(&story)));
        audit(&mut story, &[0, 2])
    };
    let published = || {
        let mut story = AuditFixture::begin();
        story.publish();
        story
    };
    let leaked = "hub.ee.example logged it as received";
    expect(&estonia_received(published(), |story| story.views[0]), Verdict::Invalid, leaked);
    // Erasing the TLP:RED view does not cover the leak up.
    expect(&estonia_received(AuditFixture::told(), |story| story.views[0]), Verdict::Invalid, leaked);
    expect(&estonia_received(published(), |story| story.release), Verdict::Invalid, "not a view of any RELEASE");
}

#[test]
fn a_release_does_not_go_back_to_an_older_roster() {
    let under_old_roster = |heads: usize, backdated: bool| {
        let mut story = AuditFixture::begin();
        let old = story.roster();
        story.consortium.change(|body| body.name = "renamed".to_owned());
        let new = story.roster();
        let made = story.logs[0].now();
        for _ in 0..heads {
            story.logs[0].heads(&[], &new);
        }
        story.logs[0].stopped_clock = backdated.then_some(made);
        let plan = plan(&old, 0);
        story.decide(&plan, &plan.audit.to_bytes().unwrap(), 0, &old);
        audit(&mut story, &[0])
    };
    let stale = "decided under roster version 1, although leaf 4 already names version 2";
    expect(&under_old_roster(1, false), Verdict::Invalid, stale);
    expect(&under_old_roster(9, true), Verdict::Invalid, stale);
    // The hub had not heard of the change; or it had decided before, and a HEADS leaf overtook the RELEASE.
    expect_clean(&under_old_roster(0, false), Verdict::SignedOnly);
    expect_clean(&under_old_roster(1, true), Verdict::SignedOnly);
}

#[test]
fn an_erase_excuses_a_view_and_nothing_else() {
    let erased = |leaves: fn(&mut AuditFixture) -> Vec<u64>| {
        let mut story = AuditFixture::begin();
        story.publish();
        leaves(&mut story).into_iter().for_each(|index| story.erase(index));
        audit(&mut story, &[0])
    };
    expect_clean(&erased(|story| story.views.clone()), Verdict::SignedOnly);
    let unexcused = "erased, and it is not a view";
    expect(&erased(|story| (story.release..story.logs[0].size()).collect()), Verdict::Incomplete, unexcused);
    expect(&erased(|story| vec![story.views[1] - 1]), Verdict::Incomplete, unexcused);
    let slot = |story: &mut AuditFixture| vec![story.state(0, Vec::new())];
    expect(&erased(slot), Verdict::Incomplete, unexcused);
}

#[test]
fn an_erased_leaf_does_not_stand_in_for_another_view() {
    let report = released(|story, _| {
        let slot = story.state(0, Vec::new());
        story.erase(slot);
    });
    expect(&report, Verdict::Incomplete, "1 released views have no PUBLISH leaf");
    let report = released(|story, marking| {
        let header = story.grant(&[hub_id(1), hub_id(2), hub_id(7)]);
        let view = story.view(marking, Some(header));
        story.erase(view);
    });
    expect(&report, Verdict::Invalid, "includes hub");
}

#[test]
fn the_engine_has_its_suffix_exactly_where_a_source_or_ceiling_is_recorded() {
    let replayed = |suffix: &str, source: Option<&str>, ceiling: Option<Ceiling>| {
        let mut story = AuditFixture::begin();
        let mut plan = story.plan();
        plan.audit.engine.push_str(suffix);
        plan.audit.situation.object.source = source.map(str::to_owned);
        plan.audit.ceiling = ceiling;

        // `to_bytes` would refuse an inconsistent table.
        story.publish_as(&plan, &codec::encode(&plan.audit), plan.views.len() as u32);
        audit(&mut story, &[0])
    };
    let up_to = |tlp| Some(Ceiling { tlp, covers_unlabelled: false, covers_telemetry: false });

    expect_clean(&replayed("+terms", Some("feed:open"), None), Verdict::SignedOnly);
    expect_clean(&replayed("+terms", None, up_to(Tlp::Red)), Verdict::SignedOnly);
    expect(&replayed("+terms", None, up_to(Tlp::Amber)), Verdict::Invalid, "but evaluates to");

    for report in
        [replayed("+terms", None, None), replayed("", Some("feed:open"), None), replayed("", None, up_to(Tlp::Red))]
    {
        assert_eq!(report.verdict, Verdict::Invalid, "{}", report.to_text());
    }
}
