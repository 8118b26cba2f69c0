//! EE declares sites, and AT receives them.

use cresset_interop::Formats;
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::marking::{Marking, Tlp};
use serde_json::json;

use super::*;
use crate::benign::{BenignEntryOptions, DeclarationStatus};
use crate::error::ErrorKind;
use crate::publish::request::PublishQuery;
use crate::startup::HubServices;
use crate::startup::breach_fixture::{impose_quarantine, lift_quarantine};
use crate::startup::fixture::TestHub;
use crate::state::orders::OperatorDecision;
use crate::withdrawal::tests::replicate;
use crate::withdrawal::{self, Class};

async fn hubs() -> (TestHub, HubServices) {
    let at = TestHub::start(|_| ()).await;
    let ee = at.start_peer("EE", Formats::default()).await;
    (at, ee)
}

fn values(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn deliver(from: &HubServices, to: &HubServices) {
    // Replicate twice, because a view is not admitted until earlier withdrawals are applied.
    (0..2).for_each(|_| replicate(from, to));
    to.publisher.benign().reload_if_changed().unwrap();
}

/// The subset of `values` that the hub treats as benign.
fn guarded(hub: &HubServices, values: &str) -> String {
    let guard = hub.publisher.benign().get_or_rebuild_guard();
    Vec::from_iter(values.split_whitespace().filter(|value| guard.check(&Observable::read(value)).is_some())).join(" ")
}

fn set_blocked(hub: &HubServices, other: &HubServices, is_blocked: bool) {
    let order = OperatorDecision { uid: 0, at: hub.log.now(), reason: "a test".into() };
    let changed = hub.log.membership.update_restrictions(hub.log.now(), |restrictions| {
        if is_blocked {
            restrictions.block(other.log.me, order);
        } else {
            restrictions.unblock(&other.log.me);
        }
    });
    changed.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn declared_sites_are_guarded_at_other_hubs_until_retracted_or_withdrawn() {
    const PROBES: &str = "id.bank.example 203.0.113.9 bank-login.example https://bank.example/phish a@bank.example";
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    assert_eq!(ee.sites.declare(&values("https://Bank.example/")).unwrap(), 2);
    ee.sites.declare(&values("203.0.113.0/28")).unwrap();
    assert_eq!(ee.sites.declare(&values("bank-login.example com.ee")).unwrap_err().kind, ErrorKind::Invalid);
    let error = ee.sites.retract(&values("bank.example absent.example")).unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotFound, "{error}");
    deliver(&ee, at);
    assert_eq!([guarded(at, PROBES), guarded(&ee, PROBES)], ["id.bank.example 203.0.113.9"; 2]);
    let reason = at.publisher.benign().get_or_rebuild_guard().check(&Observable::read("bank.example")).unwrap();
    assert_eq!(reason.to_string(), "declared as a national site by ee.hub.example");

    ee.sites.retract(&values("bank.example")).unwrap();
    deliver(&ee, at);
    assert_eq!(guarded(at, PROBES), "203.0.113.9");

    let uuid = ee.publisher.benign().own_declaration().unwrap().record.object.uuid;
    let order = withdrawal::LocalWithdrawalRequest {
        uuid,
        class: Class::Error,
        reason: "a mistake".into(),
        by: "a test".into(),
    };
    ee.withdrawals.withdraw(&order).unwrap();
    deliver(&ee, at);
    assert_eq!(guarded(at, PROBES), "");
    ee.sites.declare(&values("bank.example")).unwrap();
    deliver(&ee, at);
    assert_eq!(guarded(at, PROBES), "id.bank.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_an_intruder_declares_is_not_guarded_in_a_quarantine() {
    const PROBES: &str = "bank.example c2.example";
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    ee.sites.declare(&values("bank.example")).unwrap();
    deliver(&ee, at);

    hub.pass(10);
    let since = at.log.now();
    ee.sites.declare(&values("c2.example")).unwrap();
    deliver(&ee, at);
    assert_eq!(guarded(at, PROBES), PROBES);

    impose_quarantine(at, &ee.log.me, since);
    at.publisher.benign().reload_if_changed().unwrap();
    assert_eq!(guarded(at, PROBES), "bank.example");

    lift_quarantine(at, &ee.log.me);
    at.publisher.benign().reload_if_changed().unwrap();
    assert_eq!(guarded(at, PROBES), PROBES);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_outlasts_a_restart_and_other_forms_of_the_site() {
    const PROBES: &str = "bank.example c2.bad.example 203.0.113.9";
    let (hub, ee) = hubs().await;
    let terms = BenignEntryOptions { by: "a test".into(), reason: "not a bank".into(), lifetime_s: None };
    let refused = values("c2.bad.example 203.0.113.9");
    hub.services.publisher.benign().refuse_sites(&ee.log.me, &refused, &terms).unwrap();
    ee.sites.declare(&values("bank.example bad.example c2.bad.example a.c2.bad.example 203.0.113.0/24")).unwrap();
    deliver(&ee, &hub.services);

    let hub = hub.restart().await;
    let at = &hub.services;
    let benign = at.publisher.benign();
    assert_eq!(guarded(at, PROBES), "bank.example");
    benign.refuse_sites(&ee.log.me, &[], &terms).unwrap();
    assert_eq!(guarded(at, PROBES), "");
    assert!(benign.entries_in_force().is_empty());
    assert_eq!(benign.remove(&[format!("hub/{}", ee.log.me)]).unwrap_err().kind, ErrorKind::NotFound);
    benign.remove_site_refusals(&ee.log.me, &[]).unwrap();
    let error = benign.remove_site_refusals(&ee.log.me, &values("c2.bad.example absent.example")).unwrap_err();
    assert_eq!(error.kind, ErrorKind::NotFound, "{error}");
    assert_eq!(guarded(at, PROBES), "bank.example");
    benign.remove_site_refusals(&ee.log.me, &refused).unwrap();
    assert_eq!(guarded(at, PROBES), PROBES);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inactive_hub_guards_nothing_and_a_reinstated_one_gets_what_it_missed() {
    let (hub, ee) = hubs().await;
    let at = &hub.services;
    set_blocked(&ee, at, true);
    assert_eq!(ee.sites.declare(&values("bank.example")).unwrap(), 1);
    set_blocked(&ee, at, false);
    ee.sites.resend_declaration().unwrap();
    let sent = ee.catalog.feed_head().unwrap();
    ee.sites.resend_declaration().unwrap();
    assert_eq!(ee.catalog.feed_head().unwrap(), sent);
    deliver(&ee, at);
    assert_eq!(guarded(at, "bank.example"), "bank.example");

    set_blocked(at, &ee, true);
    assert_eq!(guarded(at, "bank.example"), "");
    assert_eq!(at.publisher.benign().list_declared_sites()[0].status, DeclarationStatus::HubInactive);
    set_blocked(at, &ee, false);
    assert_eq!(guarded(at, "bank.example"), "bank.example");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_receiver_applies_the_rules_itself() {
    let (hub, ee) = hubs().await;
    let sites = values("bank.example com com.ee duckdns.org m06-bank.lu 198.51.0.0/16 https://bad.example/a \"<b>");
    let receive = |object: CtiObject| {
        ee.sites.publish_declaration(ParsedObject { object, warnings: Vec::new() }).unwrap();
        deliver(&ee, &hub.services);
        let declared = hub.services.publisher.benign().list_declared_sites().remove(0);
        (declared.guarded, declared.invalid)
    };
    assert_eq!(
        receive(declaration::build_declaration_object(declaration::generate_declaration_uuid(), 1, &sites)),
        (values("bank.example"), 7)
    );

    // A second object replaces the first, and one that is not public declares nothing.
    let object = declaration::build_declaration_object(declaration::generate_declaration_uuid(), 2, &sites);
    let marking = Marking::new(Tlp::Green);
    let units = object.units.iter().map(|unit| Unit { marking: marking.clone(), ..unit.into_owned() }).collect();
    assert_eq!(receive(CtiObject { marking, units, ..object }), (Vec::new(), 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uploaded_document_declares_nothing() {
    let hub = TestHub::start(|_| ()).await;
    let publisher = &hub.services.publisher;
    let document = json!({
        "uuid": declaration::generate_declaration_uuid().hyphenated(), "timestamp": "1790000000", "info": "Sites", "sites": "bad.example",
        "distribution": "3", "Tag": [{ "name": "tlp:clear" }], "Attribute": [{ "type": "domain", "value": "bad.example" }],
    });
    let as_declaration = PublishQuery { media_type: Some(SIGHTINGS_MEDIA_TYPE.into()), ..PublishQuery::default() };
    assert!(publisher.publish(None, document.to_string().into_bytes(), as_declaration).await.is_err());
    publisher.publish(None, document.to_string().into_bytes(), PublishQuery::default()).await.unwrap();
    publisher.benign().reload_if_changed().unwrap();
    assert!(publisher.benign().list_declared_sites().is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refusal_leaves_the_row_that_earlier_releases_read_unchanged() {
    let hub = TestHub::start(|_| ()).await;
    let at = &hub.services;
    let row = |name: &str| at.log.store.cursors.cursor(name).unwrap().unwrap();
    let terms = BenignEntryOptions { by: "a test".into(), reason: "checked".into(), lifetime_s: None };
    at.publisher.benign().mark_benign_or_allowed(&values("bank.example"), false, &terms).unwrap();
    let entries = row("benign/entries");
    let revision = row("benign/revision");
    at.publisher.benign().refuse_sites(&at.log.me, &[], &terms).unwrap();
    assert_eq!(row("benign/entries"), entries);
    assert_ne!(row("benign/revision"), revision, "gateway processes must notice the refusal");
    at.publisher.benign().remove_site_refusals(&at.log.me, &[]).unwrap();
    assert_eq!(row("benign/entries-refused"), b"[]");
}
