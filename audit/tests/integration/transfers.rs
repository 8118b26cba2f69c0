//! Checks imports and exports against the roster's partner entries, with the bundles of one consortium.
#![allow(clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_audit::report::Report;
use cresset_audit::source::InMemoryBundle;
use cresset_audit::verdict::Verdict;
use cresset_federation::{PartnerLinkKind, TransferDraft, TransferShare};
use cresset_protocol::ids::{ConsortiumId, NodeHash, ObjectUuid};
use cresset_protocol::log::leaf::{LeafKind, WithdrawReason};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::object::marking::Tlp;

use crate::support::bridge::{BRIDGE, Bridge, END, agree};
use crate::support::{expect, expect_clean, hub_id, replay};

const FI: usize = 3;

fn of_south(bridge: &Bridge, bundle: &InMemoryBundle) -> Report {
    replay(&bridge.south.story.consortium.request(&[bundle]))
}

fn south(bridge: &mut Bridge, hub: usize) -> Report {
    bridge.south.heartbeat();
    of_south(bridge, &bridge.export_south(hub))
}

fn north(bridge: &mut Bridge, hubs: &[usize]) -> Report {
    bridge.north.heartbeat();
    let bundles: Vec<_> = hubs.iter().map(|hub| bridge.north.export(*hub)).collect();
    replay(&bridge.north.story.consortium.request(&bundles.iter().collect::<Vec<_>>()))
}

/// The north's bridge logs a file with an object of this hub.
fn export(bridge: &mut Bridge, origin: usize, tlp: Tlp) {
    let shared = bridge.share(origin, tlp);
    bridge.log_file(bridge.draft_of(&shared));
}

#[test]
fn the_far_auditor_verifies_an_origin_from_the_partner_id_in_its_own_roster() {
    let mut bridge = Bridge::build();
    bridge.cross(Tlp::Green);
    // The proof for the bridge's own object is an item of its Transfer record.
    let own = bridge.share(BRIDGE, Tlp::Green);
    let proof = bridge.send(&own);
    bridge.import(BRIDGE, own.object, Tlp::Green, &proof);
    let report = south(&mut bridge, BRIDGE);
    expect_clean(&report, Verdict::Witnessed);
    let text = report.to_text();
    assert!(text.contains("From it: 2 objects. Every origin is verified."), "{text}");
    assert!(text.contains("imported from `north`, origin verified"), "{text}");
    let sent = north(&mut bridge, &[BRIDGE, FI]);
    expect_clean(&sent, Verdict::Witnessed);
    assert!(sent.to_text().contains("To `south`: 2 objects and 0 withdrawals, in 2 files."), "{}", sent.to_text());
}

#[test]
fn an_import_that_stays_at_its_hub_is_checked_by_its_release() {
    let kept = |ceiling: Tlp, logged_as: Option<ObjectUuid>| {
        let mut bridge = Bridge::build_with(|_, inward| inward.ceiling = ceiling);
        let shared = bridge.share(FI, Tlp::Amber);
        let proof = bridge.send(&shared);
        bridge.keep(logged_as.unwrap_or(shared.object), shared.object, Tlp::Amber, &proof);
        south(&mut bridge, BRIDGE)
    };
    let honest = kept(Tlp::Amber, None);
    expect_clean(&honest, Verdict::Witnessed);
    assert!(honest.to_text().contains("From it: 1 object. Every origin is verified."), "{}", honest.to_text());
    expect(&kept(Tlp::Green, None), Verdict::Invalid, "above the ceiling");
    expect(&kept(Tlp::Amber, Some(ObjectUuid([7; 16]))), Verdict::Invalid, "belongs to another object");
}

#[test]
fn an_origin_that_cannot_be_checked_is_no_pass() {
    let mut bridge = Bridge::build();
    bridge.cross(Tlp::Green);
    bridge.south.heartbeat();
    let with = |file: Option<Vec<u8>>| {
        let mut bundle = bridge.south.export(BRIDGE);
        bundle.0.extend(file.map(|file| (bridge.north_roster_path(), file)));
        of_south(&bridge, &bundle)
    };
    expect(
        &with(None),
        Verdict::Incomplete,
        "1 import from `north` was NOT checked, because its roster is not available",
    );
    let founding = RosterFile { rosters: bridge.north.story.consortium.rosters[..1].to_vec() };
    expect(&with(Some(founding.to_bytes())), Verdict::Incomplete, "version 0 of its roster lacks their keys");
    let foreign = bridge.south.story.consortium.chain().to_file();
    expect(&with(Some(foreign.to_bytes())), Verdict::Invalid, "`partners/");
    expect(&with(Some(b"damaged".to_vec())), Verdict::Invalid, "`partners/");
}

#[test]
fn a_proof_is_good_for_one_object_and_one_receiver() {
    let mut bridge = Bridge::build();
    let shared = bridge.share(FI, Tlp::Green);
    let proof = bridge.send(&shared);
    bridge.import(BRIDGE, ObjectUuid([7; 16]), Tlp::Green, &proof);
    expect(&south(&mut bridge, BRIDGE), Verdict::Invalid, "the origin proof is for a different object");

    let mut bridge = Bridge::build_with(|_, inward| inward.hub = hub_id(2));
    let own = bridge.share(BRIDGE, Tlp::Green);
    let proof = bridge.send(&own);
    bridge.import(2, own.object, Tlp::Green, &proof);
    expect(&south(&mut bridge, 2), Verdict::Invalid, "its origin sent it to another hub");
}

#[test]
fn an_import_needs_an_entry_for_its_hub_and_its_label() {
    let imported = |mut bridge: Bridge, tlp| {
        bridge.cross(tlp);
        south(&mut bridge, BRIDGE)
    };
    let unlisted = Bridge::build_with(|_, inward| inward.consortium = ConsortiumId([1; 32]));
    expect(&imported(unlisted, Tlp::Green), Verdict::Invalid, "the roster lists no such partner");
    let other_hub = Bridge::build_with(|_, inward| inward.hub = hub_id(2));
    expect(&imported(other_hub, Tlp::Green), Verdict::Invalid, "the roster names another hub");
    let other_link = Bridge::build_with(|_, inward| inward.link = PartnerLinkKind::AirGap);
    expect(&imported(other_link, Tlp::Green), Verdict::Invalid, "its roles do not allow this link");
    expect(&imported(Bridge::build(), Tlp::Amber), Verdict::Invalid, "TLP:AMBER is above the ceiling, TLP:GREEN");
    let higher = Bridge::build_with(|_, inward| inward.ceiling = Tlp::Amber);
    expect_clean(&imported(higher, Tlp::Amber), Verdict::Witnessed);
}

#[test]
fn an_import_may_be_logged_just_after_the_agreement_ends_and_no_later() {
    let after_the_end = |seconds: u64| {
        let mut bridge = Bridge::build();
        bridge.set_clocks(END + seconds);
        bridge.cross(Tlp::Green);
        south(&mut bridge, BRIDGE)
    };
    expect_clean(&after_the_end(299), Verdict::Witnessed);
    expect(&after_the_end(300), Verdict::Invalid, "the agreement had ended");
    let after_the_removal = |seconds: u64| {
        let mut bridge = Bridge::build();
        agree(&mut bridge.south, Vec::new());
        bridge.set_clocks(bridge.south.now + seconds);
        bridge.cross(Tlp::Green);
        south(&mut bridge, BRIDGE)
    };
    expect_clean(&after_the_removal(300), Verdict::Witnessed);
    expect(&after_the_removal(301), Verdict::Invalid, "the roster lists no such partner");
}

#[test]
fn a_transfer_record_has_the_items_of_its_audit_part() {
    let mut bridge = Bridge::build();
    let (closed, _) = bridge.log_file(TransferDraft::default());
    expect_clean(&north(&mut bridge, &[BRIDGE]), Verdict::Witnessed);
    let record = &closed.records()[0];
    let share = TransferShare { root: NodeHash([1; 32]), ..TransferShare::decode(&record.share).unwrap() };
    bridge.north.story.record(BRIDGE, LeafKind::Private, &share.to_bytes(), &record.audit);
    expect(&north(&mut bridge, &[BRIDGE]), Verdict::Invalid, "the items do not match the Transfer record");
}

#[test]
fn objects_leave_a_bridge_only_under_its_entry_and_withdrawals_always() {
    let exported = |mut bridge: Bridge| {
        export(&mut bridge, FI, Tlp::Green);
        north(&mut bridge, &[BRIDGE])
    };
    let unlisted = Bridge::build_with(|outward, _| outward.consortium = ConsortiumId([1; 32]));
    expect(&exported(unlisted), Verdict::Invalid, "has objects, but the roster lists no such partner");
    let mut disguised = Bridge::build();
    disguised.link = PartnerLinkKind::AirGap;
    expect(&exported(disguised), Verdict::Invalid, "roster do not allow this link type");

    let mut ended = Bridge::build();
    ended.set_clocks(END + 300);
    ended.send_withdrawal(ObjectUuid([7; 16]), WithdrawReason::Error);
    expect_clean(&north(&mut ended, &[BRIDGE]), Verdict::Witnessed);
    expect(&exported(ended), Verdict::Invalid, "file 2 to `south` has objects, but the agreement had ended");
}

#[test]
fn the_origin_s_bundle_shows_an_export_above_the_ceiling() {
    let above = "but it is TLP:AMBER, above the ceiling, TLP:GREEN";
    let mut bridge = Bridge::build();
    export(&mut bridge, FI, Tlp::Amber);
    expect_clean(&north(&mut bridge, &[BRIDGE]), Verdict::Witnessed);
    expect(&north(&mut bridge, &[BRIDGE, FI]), Verdict::Invalid, above);
    let mut bridge = Bridge::build();
    export(&mut bridge, BRIDGE, Tlp::Amber);
    expect(&north(&mut bridge, &[BRIDGE]), Verdict::Invalid, above);
}

#[test]
fn what_came_over_a_bridge_does_not_leave_over_one() {
    let mut bridge = Bridge::build();
    let (_, imported) = bridge.cross(Tlp::Green);
    let mut back = bridge.reversed();
    back.log_file(back.draft_of(&imported));
    expect(&north(&mut back, &[BRIDGE]), Verdict::Invalid, "it was itself imported, and a bridge allows only one hop");
}
