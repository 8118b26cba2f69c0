//! Restores, key changes, clock jumps and administrative actions in the report, which both verifiers must agree on.

use cresset_audit::page;
use cresset_audit::replay::{ReplayOptions, RetainedData, examine};
use cresset_audit::report::Report;
use cresset_audit::verdict::Verdict;
use cresset_protocol::codec;
use cresset_protocol::ids::{SpkiDigest, TreeSize, UnixSeconds};
use cresset_protocol::log::events::{ActionCount, ActionKind, DatedEvent, EventBlock, HubEvent, PeerOrder};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::Blinding;
use cresset_protocol::log::slot::SlotAudit;
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

use crate::support::traffic::TrafficFixture;
use crate::support::{expect, expect_clean, hub_id, replay};

const FORTY_DAYS: u64 = 40 * 86_400;

fn encode_now(traffic: &TrafficFixture, event: HubEvent) -> Vec<u8> {
    codec::encode(&DatedEvent::new(UnixSeconds(traffic.now), event))
}

/// Logs and signs a slot of the first hub, and returns its index.
fn log_slot(traffic: &mut TrafficFixture, events: &[Vec<u8>]) -> u64 {
    let mut block = EventBlock::default();
    assert!(events.iter().all(|event| block.try_push(event)));

    let part = SlotAudit { seed: Blinding::new([6; 32]), statements: Vec::new() };
    let share = part.slot(UnixSeconds(traffic.now)).unwrap().share(Suite::Hybrid2026);
    let index = traffic.story.record(0, LeafKind::Private, &codec::encode(&share), &block.into_audit_part(&part));
    traffic.story.logs[0].checkpoint();
    index
}

fn audit(traffic: &TrafficFixture) -> Report {
    replay(&traffic.story.consortium.request(&[&traffic.export(0)]))
}

/// The kind and length of each notice.
fn list_notices(traffic: &TrafficFixture) -> Value {
    let report = audit(traffic);
    expect_clean(&report, Verdict::Witnessed);

    let length = |notice: &Value| notice["until"].as_u64().unwrap() - notice["from"].as_u64().unwrap();
    json!(report)["notices"].as_array().unwrap().iter().map(|notice| json!([notice["kind"], length(notice)])).collect()
}

#[test]
fn every_report_shows_each_event_once() {
    let mut traffic = TrafficFixture::begin();
    let now = UnixSeconds(traffic.now);
    let actions = vec![ActionCount::new(ActionKind::AccountChange, 6), ActionCount::new(ActionKind::RedRead, 2)];
    let events = [
        HubEvent::Activity { first: 0, end: 9, digest: [1; 32], actions },
        HubEvent::Restore { backup: UnixSeconds(86_400) },
        HubEvent::TokenRecovery,
        HubEvent::ClockJump { from: now, to: UnixSeconds(now.0 + FORTY_DAYS) },
        HubEvent::PeerOrder { hub: hub_id(2), order: PeerOrder::Block },
    ];
    let events = events.map(|event| encode_now(&traffic, event));
    log_slot(&mut traffic, &events);
    log_slot(&mut traffic, &events);
    log_slot(&mut traffic, &[vec![0x82, 7, 0x81, 23]]);
    traffic.heartbeat();
    traffic.story.consortium.change(|body| body.hubs[0].tls_keys = vec![SpkiDigest([99; 32])]);

    let report = audit(&traffic);
    expect_clean(&report, Verdict::Witnessed);
    let hub = json!(report)["operations"][0].clone();
    let kinds: Value = hub["events"].as_array().unwrap().iter().map(|event| event["kind"].clone()).collect();
    assert_eq!(kinds, json!(["key-change", "restore", "token-recovery", "clock-jump", "block", "unknown"]));
    assert_eq!([&hub["actions"]["account_changes"], &hub["actions"]["red_reads"]], [6, 2]);
    assert_eq!(hub["partial"], true, "the heartbeat's slot is one of release 0.4.0");

    let bundle = traffic.export(0);
    let request = traffic.story.consortium.request(&[&bundle]);
    let options = ReplayOptions { keep: RetainedData::Releases, ..ReplayOptions::default() };
    let html = page::render(&examine(&request, &options).unwrap(), &[]);
    for words in ["new TLS keys, with no overlap", "backup of 1970-01-02", "40 days ahead", "Blocked hub.ee.example"] {
        assert!(report.to_text().contains(words) && html.contains(words), "{words}");
    }

    let later = ReplayOptions { since: Some(UnixSeconds(now.0 + 1)), ..ReplayOptions::default() };
    assert_eq!(json!(examine(&request, &later).unwrap().report).get("operations"), None);
}

#[test]
fn a_restore_makes_the_counts_partial() {
    for (event, is_partial) in [(HubEvent::TokenRecovery, false), (HubEvent::Restore { backup: UnixSeconds(1) }, true)]
    {
        let mut traffic = TrafficFixture::begin();
        let event = encode_now(&traffic, event);
        log_slot(&mut traffic, &[event]);
        assert_eq!(json!(audit(&traffic))["operations"][0]["partial"], is_partial);
    }
}

#[test]
fn a_restore_explains_only_the_records_that_it_lost_and_excuses_none() {
    for is_in_recovered_range in [true, false] {
        let mut traffic = TrafficFixture::begin();
        let earlier = log_slot(&mut traffic, &[]);
        let recovered = log_slot(&mut traffic, &[]);
        let restore = HubEvent::Restore { backup: UnixSeconds(86_400) };
        let recovery = HubEvent::LogRecovery { from: TreeSize(recovered), to: TreeSize(recovered + 1) };
        let events = [restore, recovery].map(|event| encode_now(&traffic, event));
        log_slot(&mut traffic, &events);
        traffic.heartbeat();

        let lost = if is_in_recovered_range { recovered } else { earlier };
        traffic.story.logs[0].beside.remove(&lost);
        traffic.story.logs[0].audits.remove(&lost);

        let report = audit(&traffic);
        expect(&report, Verdict::Incomplete, "neither shown nor erased");
        assert_eq!(report.findings[0].what.contains("from a backup of 1970-01-02"), is_in_recovered_range);
    }
}

#[test]
fn a_clock_that_returns_is_a_jump_and_hides_no_silence() {
    let after_heartbeats = |times: &dyn Fn(u64) -> [u64; 2]| {
        let mut traffic = TrafficFixture::begin();
        traffic.heartbeat();
        let [wrong, right] = times(traffic.now);

        // Only the leaf has the wrong time: a checkpoint before the first key period would be invalid.
        traffic.set_clocks(wrong);
        let roster = traffic.story.roster();
        traffic.story.logs[0].heads(&[], &roster);
        traffic.set_clocks(right);
        traffic.heartbeat();
        list_notices(&traffic)
    };

    assert_eq!(after_heartbeats(&|now| [now + FORTY_DAYS, now + 20]), json!([["clock-jump", FORTY_DAYS - 20]]));
    assert_eq!(after_heartbeats(&|now| [now - FORTY_DAYS, now + 20]), json!([["clock-jump", FORTY_DAYS]]));
    let with_silence = json!([["silence", 7_200], ["clock-jump", FORTY_DAYS - 7_200]]);
    assert_eq!(after_heartbeats(&|now| [now + FORTY_DAYS, now + 7_200]), with_silence);
}

#[test]
fn a_logged_jump_back_counts_before_the_next_heads_leaf() {
    let mut traffic = TrafficFixture::begin();
    traffic.heartbeat();
    let now = traffic.now;
    traffic.set_clocks(now + FORTY_DAYS);
    log_slot(&mut traffic, &[]);

    traffic.set_clocks(now);
    let back = encode_now(&traffic, HubEvent::ClockJump { from: UnixSeconds(now + FORTY_DAYS), to: UnixSeconds(now) });
    log_slot(&mut traffic, &[back]);
    assert_eq!(list_notices(&traffic), json!([["clock-jump", FORTY_DAYS]]));
}
