//! Fetch records against the releases of their attachments.

use cresset_audit::report::Report;
use cresset_audit::verdict::Verdict;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::leaf::{LeafKind, WithdrawReason};
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::support::traffic::TrafficFixture;
use crate::support::{expect, expect_clean, replay};

const NOT_GIVEN: &str = "no earlier RELEASE gives it to that hub";

/// Runs `deeds`, then replays Austria's bundle.
fn after(deeds: impl FnOnce(&mut TrafficFixture)) -> Report {
    let mut traffic = TrafficFixture::begin();
    deeds(&mut traffic);
    traffic.heartbeat();
    replay(&traffic.story.consortium.request(&[&traffic.export(0)]))
}

#[test]
fn only_a_hub_that_was_given_an_attachment_is_served() {
    let served = |hub| {
        after(|traffic| {
            let object = traffic.attach(0, &[2]).object;
            traffic.serve(0, object, hub);
        })
    };
    let honest = served(2);
    expect_clean(&honest, Verdict::Witnessed);
    assert!(honest.to_text().contains("content served to hub.ee.example"), "{}", honest.to_text());
    expect(&served(3), Verdict::Invalid, "hub.fi.example was served the attachment");
    expect(&after(|traffic| traffic.serve(0, ObjectUuid([7; 16]), 2)), Verdict::Invalid, NOT_GIVEN);
    let of_an_event = after(|traffic| {
        let object = traffic.share(0, &[Marking::new(Tlp::Green)], &[]).object;
        traffic.serve(0, object, 2);
    });
    expect(&of_an_event, Verdict::Invalid, NOT_GIVEN);
    let malformed = after(|traffic| {
        traffic.story.record(0, LeafKind::Private, &[0xa1, 0x00, 0x18, 0x2a], &[]);
    });
    assert_eq!(malformed.verdict, Verdict::Invalid);
}

#[test]
fn a_later_release_does_not_excuse_a_fetch() {
    let report = after(|traffic| {
        let object = traffic.attach(0, &[2]).object;
        traffic.serve(0, object, 3);
        traffic.attach_as(0, object, &[2, 3]);
    });
    expect(&report, Verdict::Invalid, NOT_GIVEN);
}

#[test]
fn nobody_is_served_behind_the_withdrawal() {
    let served = |is_served_before: bool| {
        after(|traffic| {
            let shared = traffic.attach(0, &[2]);
            if is_served_before {
                traffic.serve(0, shared.object, 2);
            }
            traffic.withdraw(&shared, WithdrawReason::PersonalData, "shows a crew");
            if !is_served_before {
                traffic.serve(0, shared.object, 2);
            }
        })
    };
    expect_clean(&served(true), Verdict::Witnessed);
    expect(&served(false), Verdict::Invalid, "it had already been withdrawn");
}

#[test]
fn a_fetch_accuses_nobody_where_its_release_may_be_among_the_absent_openings() {
    let report = after(|traffic| {
        traffic.story.logs.first_mut().unwrap().noise(1);
        traffic.serve(0, ObjectUuid([7; 16]), 2);
    });
    expect(&report, Verdict::Incomplete, "no RELEASE in the bundle permits that");
}
