//! Derived objects, from their publish to their withdrawal.

use std::sync::Arc;
use std::time::Duration;

use cresset_interop::Formats;
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_policy::detectors::NationalSources;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::PARENTS_MAX;
use cresset_tasks::block_in_place;
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::{event, id, is_served, replicate, two_hubs, withdraw, work};
use crate::access::{AccessService, AccountId, DefaultPap, OutputTarget, Principal, Reader};
use crate::error::ServiceError;
use crate::publish::api::submit::{PublishMode, ReleaseRequest};
use crate::publish::response::PublishResponse;
use crate::publish::waiting;
use crate::review;
use crate::startup::HubServices;
use crate::startup::fixture::TestHub;
use crate::state::orders::OperatorDecision as Stop;
use crate::withdrawal::{Class, DestructionScope};

const GREEN: &str = "tlp:green";
const AMBER: &str = "tlp:amber";

fn labelled(number: u8, version: u64, label: &str) -> Vec<u8> {
    event(number, version, label, label)
}

fn list(inputs: &[u8]) -> String {
    Vec::from_iter(inputs.iter().map(|number| id(*number).hyphenated())).join(",")
}

async fn send(hub: &HubServices, document: Vec<u8>, query: Value) -> Result<PublishResponse, ServiceError> {
    hub.publisher.publish(Some(1_001), document, serde_json::from_value(query).unwrap()).await
}

/// Publishes the first version of an event; `inputs` may be empty.
async fn share(hub: &HubServices, number: u8, label: &str, to: Option<&str>, inputs: &[u8]) {
    let inputs = (!inputs.is_empty()).then(|| list(inputs));
    send(hub, labelled(number, 100, label), json!({ "to": to, "hold_s": 0, "derived_from": inputs })).await.unwrap();
}

/// Publishes a TLP:GREEN event for each number in one document.
async fn share_all(hub: &HubServices, numbers: &[u8]) {
    let document = numbers.iter().flat_map(|number| labelled(*number, 100, GREEN)).collect();
    send(hub, document, json!({ "hold_s": 0 })).await.unwrap();
}

/// Does now what the background task would do.
fn cascade(hub: &HubServices) {
    block_in_place(|| while hub.withdrawals.propagate_withdrawals_to_derived_objects().unwrap() {});
}

/// The numbers of the inputs that a hub knows of an object's current version.
fn inputs(hub: &HubServices, number: u8) -> Vec<u8> {
    let record = hub.catalog.current_version(&id(number)).unwrap().live().unwrap();
    let named = hub.catalog.load_inputs(record.origin, &record.object).unwrap();
    named.iter().map(|(uuid, _)| (0..=u8::MAX).find(|number| id(*number) == *uuid).unwrap()).collect()
}

/// The parents in the share that a hub was sent, whether it can resolve them or not.
fn parents(hub: &HubServices, number: u8) -> usize {
    hub.publisher.open_served_view(&id(number)).unwrap().unwrap().share().parents.as_ref().map_or(0, Vec::len)
}

fn class(hub: &HubServices, number: u8) -> Option<Class> {
    hub.withdrawals.latest_withdrawal_class(&id(number)).unwrap()
}

async fn three_hubs() -> (TestHub, HubServices, HubServices) {
    let (hub, ee) = two_hubs().await;
    let lu = hub.start_peer("LU", Formats::default()).await;
    (hub, ee, lu)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_view_names_only_own_inputs_that_all_its_recipients_got() {
    let (hub, ee, lu) = three_hubs().await;
    let at = &hub.services;
    share(at, 1, GREEN, None, &[]).await;
    share(at, 2, AMBER, Some("EE"), &[]).await;
    share(at, 3, "tlp:red", Some("EE"), &[]).await;
    share(at, 10, AMBER, Some("EE,LU"), &[1, 2]).await;
    share(at, 11, "tlp:red", Some("EE"), &[1, 2, 3]).await;
    share(at, 12, "tlp:red", Some("LU"), &[2, 3]).await;
    replicate(at, &ee);
    replicate(at, &lu);
    assert_eq!((inputs(at, 10), inputs(&ee, 10), inputs(&lu, 10)), (vec![1, 2], vec![1], vec![1]));
    assert_eq!(inputs(&ee, 11), [1, 2, 3]);
    assert_eq!((parents(&lu, 10), parents(&lu, 12), parents(&ee, 1)), (1, 0, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hubs_input_is_named_to_its_audience_and_its_withdrawal_names_nothing() {
    let (hub, ee, lu) = three_hubs().await;
    let at = &hub.services;
    share(&ee, 1, GREEN, None, &[]).await;
    share(&ee, 2, AMBER, Some("AT"), &[]).await;
    replicate(&ee, at);
    replicate(&ee, &lu);
    share(at, 10, AMBER, Some("LU"), &[1, 2]).await;
    share(at, 11, AMBER, Some("EE"), &[1, 2]).await;
    share(at, 12, GREEN, None, &[1]).await;
    replicate(at, &ee);
    replicate(at, &lu);
    assert_eq!((inputs(&lu, 10), parents(&lu, 10), inputs(&ee, 11)), (vec![1], 1, vec![1, 2]));

    withdraw(&ee, 2, Class::PersonalData);
    replicate(&ee, at);
    cascade(at);
    replicate(at, &lu);
    assert_eq!([10, 11, 12].map(|number| is_served(at, number)), [false, false, true]);
    assert_eq!((class(&lu, 10), is_served(&lu, 10), is_served(&lu, 12)), (Some(Class::PersonalData), false, true));
    assert_eq!(at.withdrawals.find_record(&id(10)).unwrap().unwrap().reason, "an input was withdrawn");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_input_is_refused_with_its_cause_and_nothing_is_stored() {
    let hub = TestHub::start(|_| ()).await;
    let at = &hub.services;
    share_all(at, &[1, 2, 10]).await;
    share(at, 3, AMBER, Some("EE"), &[]).await;
    withdraw(at, 2, Class::Error);
    for (named, words) in [
        (list(&[1, 9]), format!("input `{}` is unknown", list(&[9]))),
        (format!("{}@99", list(&[1])), "not stored in that version".to_owned()),
        (list(&[1, 2]), format!("input `{}` was withdrawn", list(&[2]))),
        (list(&[1, 3]), format!("more openly than input `{}`, which has TLP:AMBER", list(&[3]))),
        (list(&[10]), "is the object itself".to_owned()),
    ] {
        for dry_run in [true, false] {
            let query = json!({ "derived_from": named, "dry_run": dry_run });
            let error = send(at, labelled(10, 200, GREEN), query).await.unwrap_err();
            assert!(error.message.contains(&words), "{error}");
        }
    }
    assert_eq!((at.catalog.load_version_history(&id(10)).unwrap().len(), inputs(at, 10).len()), (1, 0));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_follows_across_hubs_and_so_does_a_stronger_class() {
    let (hub, ee, lu) = three_hubs().await;
    let at = &hub.services;
    share(&ee, 1, GREEN, None, &[]).await;
    replicate(&ee, at);
    share(at, 10, GREEN, None, &[1]).await;
    share(at, 11, GREEN, None, &[10]).await;
    replicate(at, &lu);
    share(&lu, 12, GREEN, None, &[11]).await;
    for withdrawn in [Class::Error, Class::PersonalData] {
        withdraw(&ee, 1, withdrawn);
        replicate(&ee, at);
        cascade(at);
        replicate(at, &lu);
        cascade(&lu);
        assert_eq!([class(at, 10), class(at, 11), class(&lu, 12)], [Some(withdrawn); 3]);
        assert!(!is_served(&lu, 12));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn inputs_beyond_those_of_the_share_are_remembered() {
    let (hub, ee) = two_hubs().await;
    let at = &hub.services;
    let all = Vec::from_iter(1..=66u8);
    share_all(at, &all).await;
    share(at, 100, GREEN, None, &all).await;
    replicate(at, &ee);
    assert_eq!((inputs(at, 100), parents(&ee, 100)), (all, PARENTS_MAX));
    assert!(!inputs(&ee, 100).contains(&66));
    withdraw(at, 66, Class::Error);
    cascade(at);
    replicate(at, &ee);
    assert!(!is_served(&ee, 100));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_waits_keeps_its_inputs_and_does_not_go_out_after_one_is_withdrawn() {
    let hub = TestHub::start(|_| ()).await;
    let at = &hub.services;
    share_all(at, &[1, 2]).await;
    let mut plans = Vec::new();
    for (input, held, planned) in [(1, 10, 20), (2, 11, 21)] {
        let named = list(&[input]);
        send(at, labelled(held, 100, GREEN), json!({ "derived_from": named, "hold_s": 600 })).await.unwrap();
        let query = json!({ "derived_from": named, "dry_run": true, "plan_out": true });
        let plan = send(at, labelled(planned, 100, GREEN), query).await.unwrap().plan.unwrap();
        plans.push((planned, BASE64.decode(plan.file.as_bytes()).unwrap()));
    }
    share(at, 30, "tlp:purple", None, &[1]).await;
    withdraw(at, 1, Class::Error);

    hub.pass(600);
    block_in_place(|| waiting::release_due(&at.publisher)).unwrap();
    let held = at.publisher.review().list_unsent().unwrap();
    assert!(matches!(held.as_slice(), [(_, one)] if one.stop_reason().unwrap().contains("was withdrawn")), "{held:?}");

    let mut refusals = Vec::new();
    for (number, plan) in plans {
        let query = json!({ "plan_bytes": plan.len(), "hold_s": 0 });
        refusals.extend(send(at, [plan, labelled(number, 100, GREEN)].concat(), query).await.err());
    }
    let Some((_, review::ReviewQueueCase::Own(case))) = review::load_cases(&at.review).unwrap().pop() else {
        panic!("no case")
    };
    let native = labelled(30, 200, GREEN).into();
    let terms = PublishMode::Order(case.order);
    let answered = ReleaseRequest { native, mode: terms, publisher: Some(1_001), hold_s: Some(0) };
    refusals.extend(at.publisher.release_or_hold(answered).await.err());

    assert_eq!(refusals.iter().filter(|error| error.message.contains("was withdrawn")).count(), 2, "{refusals:?}");
    assert_eq!([10, 20].map(|number| is_served(at, number)), [false; 2]);

    // The version with the question is stored, and so ends with its input as any other does.
    cascade(at);
    assert!(!is_served(at, 30));
    assert_eq!((inputs(at, 11), inputs(at, 21)), (vec![2], vec![2]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_correction_that_overtakes_a_publish_on_hold_inherits_its_inputs() {
    let hub = TestHub::start(|_| ()).await;
    let at = &hub.services;
    share_all(at, &[1, 2]).await;
    send(at, labelled(10, 100, GREEN), json!({ "derived_from": list(&[1]), "hold_s": 6_000 })).await.unwrap();
    send(at, labelled(10, 200, GREEN), json!({ "hold_s": 0 })).await.unwrap();
    // Named inputs still replace the earlier ones when the hold ends.
    share(at, 11, GREEN, None, &[1]).await;
    send(at, labelled(11, 200, GREEN), json!({ "derived_from": list(&[2]), "hold_s": 600 })).await.unwrap();
    hub.pass(600);
    block_in_place(|| waiting::release_due(&at.publisher)).unwrap();
    assert_eq!((inputs(at, 10), inputs(at, 11)), (vec![1], vec![2]));

    withdraw(at, 1, Class::Error);
    cascade(at);
    assert_eq!((is_served(at, 10), is_served(at, 11)), (false, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_keeps_its_inputs_until_others_are_named() {
    let hub = TestHub::start(|_| ()).await;
    let at = &hub.services;
    share_all(at, &[1, 2, 11]).await;
    share(at, 10, GREEN, None, &[1]).await;
    // The same version again, with the input that was forgotten.
    share(at, 11, GREEN, None, &[1]).await;
    send(at, labelled(10, 200, GREEN), json!({ "hold_s": 0 })).await.unwrap();
    assert_eq!((inputs(at, 10), inputs(at, 11)), (vec![1], vec![1]));
    let wider = send(at, labelled(10, 300, "tlp:clear"), json!({ "hold_s": 0 })).await.unwrap_err();
    assert!(wider.message.contains("more openly than one of its inputs"), "{wider}");

    send(at, labelled(10, 300, GREEN), json!({ "derived_from": list(&[2]), "hold_s": 0 })).await.unwrap();
    withdraw(at, 1, Class::Error);
    cascade(at);
    let recall = at.withdrawals.find_record(&id(10)).unwrap().unwrap();
    assert_eq!((recall.version_count(), inputs(at, 10), is_served(at, 11)), (2, vec![2], false));

    let batch = [labelled(11, 200, GREEN), labelled(12, 100, GREEN)].concat();
    let answer = send(at, batch, json!({ "hold_s": 0 })).await.unwrap();
    assert!(answer.objects[0].refused.as_ref().unwrap().contains("one of its inputs was withdrawn"));
    assert_eq!((is_served(at, 11), is_served(at, 12)), (false, true));
    send(at, labelled(11, 200, GREEN), json!({ "derived_from": "none", "hold_s": 0 })).await.unwrap();
    cascade(at);
    assert!(inputs(at, 11).is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stricter_version_of_an_input_withdraws_and_an_ordinary_edit_does_not() {
    let (hub, ee) = two_hubs().await;
    let at = &hub.services;
    let examine = || while block_in_place(|| at.withdrawals.withdraw_overshared_in_next_page()).unwrap() {};
    examine();
    share(&ee, 1, GREEN, None, &[]).await;
    replicate(&ee, at);
    share_all(at, &[2, 3]).await;
    for input in 1..=3 {
        share(at, 10 + input, GREEN, None, &[input]).await;
    }
    // Every hub still gets the first, so its owner withdraws nothing.
    send(&ee, labelled(1, 200, AMBER), json!({ "to": "AT,LU", "hold_s": 0 })).await.unwrap();
    replicate(&ee, at);
    send(at, event(2, 200, GREEN, "tlp:red"), json!({ "hold_s": 0 })).await.unwrap();
    send(at, labelled(3, 200, GREEN), json!({ "hold_s": 0 })).await.unwrap();
    examine();
    cascade(at);
    let restricted = Some(Class::SourceProtection);
    assert_eq!([11, 12, 13].map(|number| class(at, number)), [restricted, restricted, None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_raised_value_takes_derived_objects_along_even_while_their_owner_is_away() {
    let (hub, ee, lu) = three_hubs().await;
    let at = &hub.services;
    let to_both = json!({ "to": "EE,LU", "hold_s": 0 });
    share(at, 1, GREEN, None, &[]).await;
    send(at, event(2, 100, GREEN, AMBER), to_both.clone()).await.unwrap();
    replicate(at, &lu);
    replicate(at, &ee);
    share(&lu, 10, GREEN, None, &[1]).await;
    share(&lu, 11, AMBER, Some("AT,EE"), &[1]).await;
    share(&lu, 12, GREEN, None, &[2]).await;
    for holder in [at, &ee] {
        replicate(&lu, holder);
        cascade(holder);
    }

    assert_eq!(at.withdrawals.list_derived_objects(&id(1)).unwrap(), [id(10), id(11)].into());
    let plan = send(at, event(1, 200, GREEN, AMBER), json!({ "to": "EE,LU", "dry_run": true })).await.unwrap();
    assert_eq!(plan.objects[0].affected[0].derived, [id(10).hyphenated()]);

    // The second event has had its stricter value from the start.
    for number in [1, 2] {
        send(at, event(number, 200, GREEN, AMBER), to_both.clone()).await.unwrap();
    }
    replicate(at, &ee);
    for holder in [at, &ee] {
        cascade(holder);
        assert_eq!([10, 11, 12].map(|number| is_served(holder, number)), [false, true, true]);
        assert_eq!(class(holder, 10), None, "only its owner has it destroyed");
    }

    replicate(at, &lu);
    cascade(&lu);
    assert_eq!([10, 11, 12].map(|number| class(&lu, number)), [Some(Class::SourceProtection), None, None]);
    replicate(&lu, &ee);
    assert_eq!(class(&ee, 10), Some(Class::SourceProtection));

    let late = json!({ "derived_from": format!("{}@100", list(&[1])) });
    let error = send(&lu, labelled(13, 100, GREEN), late).await.unwrap_err();
    assert!(error.message.contains("which has TLP:AMBER"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_held_version_is_compared_and_a_refused_one_destroys_nothing() {
    let held = (r#"@review("true")"#, [Some(Class::SourceProtection), None]);
    let refused = ("", [Some(Class::Error); 2]);
    for (annotation, expected) in [held, refused] {
        let (hub, ee) = two_hubs().await;
        let at = &hub.services;
        share(at, 1, GREEN, None, &[]).await;
        replicate(at, &ee);
        share(&ee, 10, GREEN, None, &[1]).await;
        share(&ee, 11, AMBER, Some("AT"), &[1]).await;

        super::superseded::forbid_admission(&ee, annotation);
        send(at, labelled(1, 200, AMBER), json!({ "to": "EE,LU", "hold_s": 0 })).await.unwrap();
        replicate(at, &ee);
        cascade(&ee);
        assert_eq!([10, 11].map(|number| class(&ee, number)), expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restriction_that_waits_ends_derived_objects_and_an_edit_that_waits_does_not() {
    let (hub, ee) = two_hubs().await;
    let at = &hub.services;
    share_all(at, &[1, 2, 3]).await;
    replicate(at, &ee);
    for input in 1..=3 {
        share(at, 10 + input, GREEN, None, &[input]).await;
        share(&ee, 20 + input, GREEN, None, &[input]).await;
    }

    let changes = [(1, AMBER, Some("EE,LU"), false), (2, GREEN, Some("LU"), true), (3, GREEN, None, false)];
    for (number, label, to, only) in changes {
        send(at, labelled(number, 200, label), json!({ "to": to, "only": only, "hold_s": 600 })).await.unwrap();
    }
    work(at);
    assert!(block_in_place(|| at.withdrawals.log_supersessions()).unwrap());
    work(at);
    replicate(at, &ee);
    cascade(at);
    cascade(&ee);

    let expected = [Some(Class::Error), Some(Class::Error), None];
    assert_eq!([11, 12, 13].map(|number| class(at, number)), expected);
    assert_eq!([21, 22, 23].map(|number| class(&ee, number)), expected);
    // The inputs themselves are superseded, and not withdrawn.
    assert_eq!(
        [1, 2, 3].map(|number| (is_served(&ee, number), class(&ee, number))),
        [(false, None), (false, None), (true, None)]
    );

    hub.pass(600);
    block_in_place(|| waiting::release_due(&at.publisher)).unwrap();
    replicate(at, &ee);
    cascade(&ee);
    assert_eq!([21, 23].map(|number| class(&ee, number)), [Some(Class::SourceProtection), None]);
}

async fn annotate(hub: &HubServices, subject: u8) -> ObjectUuid {
    let note = cresset_interop::misp::served::annotation_event_uuid(&id(subject), &id(2), &id(3));
    let document = json!({ "Event": {
        "uuid": note.hyphenated(), "extends_uuid": list(&[subject]), "info": "Notes", "timestamp": "100",
        "distribution": "3", "published": true, "Tag": [{ "name": GREEN }],
    }});
    send(hub, document.to_string().into_bytes(), json!({ "hold_s": 0 })).await.unwrap();
    note
}

#[tokio::test(flavor = "multi_thread")]
async fn a_remark_on_an_alert_outlives_an_update_and_ends_with_a_notice() {
    let (hub, ee) = two_hubs().await;
    let at = &hub.services;
    let alert = async |version: u64, to: &str| {
        let alert = json!({
            "id": list(&[1]), "version": version, "tlp": "TLP:GREEN", "kind": "threat", "severity": "high",
            "title": "Wiper", "aware_at": 1_795_302_750,
        });
        let query = json!({ "media_type": ALERT_MEDIA_TYPE, "to": to, "only": true, "hold_s": 0 });
        send(at, alert.to_string().into_bytes(), query).await.unwrap();
        replicate(at, &ee);
        cascade(&ee);
    };

    alert(10, "EE,LU").await;
    let note = annotate(&ee, 1).await;
    alert(20, "EE,LU").await;
    assert_eq!(ee.withdrawals.latest_withdrawal_class(&note).unwrap(), None);
    alert(30, "LU").await;
    assert_eq!(ee.withdrawals.latest_withdrawal_class(&note).unwrap(), Some(Class::Error));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_note_that_names_no_input_follows_its_subject() {
    let (hub, ee) = two_hubs().await;
    let at = &hub.services;
    share(at, 1, GREEN, None, &[]).await;
    replicate(at, &ee);

    let note = annotate(&ee, 1).await;
    replicate(&ee, at);
    let serves_note = |hub: &HubServices| {
        cascade(hub);
        hub.catalog.current_version(&note).unwrap().live().is_some()
    };
    assert!(serves_note(at) && serves_note(&ee));

    withdraw(at, 1, Class::PersonalData);
    assert!(!serves_note(at));
    replicate(at, &ee);
    assert!(!serves_note(&ee));
    assert_eq!(ee.withdrawals.latest_withdrawal_class(&note).unwrap(), Some(Class::PersonalData));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_that_never_got_a_withdrawn_input_hides_what_is_derived_from_it() {
    let (hub, ee, lu) = three_hubs().await;
    let at = &hub.services;
    share_all(at, &[1, 2]).await;
    replicate(at, &lu);
    share(&lu, 11, GREEN, None, &[1]).await;
    share(&lu, 12, GREEN, None, &[2]).await;
    withdraw(at, 1, Class::PersonalData);

    replicate(&lu, &ee);
    cascade(&ee);
    super::mirror(at, &ee);
    super::work(&ee);
    cascade(&ee);
    assert_eq!([11, 12].map(|number| is_served(&ee, number)), [false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_mass_withdrawal_is_passed_on_as_an_error_until_a_person_confirms_it() {
    let (hub, ee) = two_hubs().await;
    let at = &hub.services;
    let all = Vec::from_iter(1..=11u8);
    share_all(&ee, &all).await;
    replicate(&ee, at);
    share(at, 20, GREEN, None, &[1]).await;
    for number in all {
        withdraw(&ee, number, Class::PersonalData);
    }
    replicate(&ee, at);
    cascade(at);
    assert_eq!((is_served(at, 20), class(at, 20)), (false, Some(Class::Error)));
    block_in_place(|| at.withdrawals.confirm_and_destroy(DestructionScope::From(ee.log.me))).unwrap();
    cascade(at);
    assert_eq!(class(at, 20), Some(Class::PersonalData));
}

#[tokio::test(flavor = "multi_thread")]
async fn neither_a_restart_nor_the_emergency_stop_keeps_a_derived_object_served() {
    let (mut hub, ee) = two_hubs().await;
    share(&ee, 1, GREEN, None, &[]).await;
    replicate(&ee, &hub.services);
    share(&hub.services, 10, GREEN, None, &[1]).await;
    let stop = Stop { uid: 1_000, at: ee.log.now(), reason: "odd traffic".to_owned() };
    hub.services.log.membership.update_restrictions(ee.log.now(), |brake| brake.releases = Some(stop)).unwrap();
    hub.services.tasks.shutdown().await;
    withdraw(&ee, 1, Class::SourceProtection);
    replicate(&ee, &hub.services);
    assert_eq!((is_served(&hub.services, 1), is_served(&hub.services, 10)), (false, true));

    let hub = hub.restart().await;
    let mut changes = hub.services.catalog.subscribe();
    while is_served(&hub.services, 10) {
        tokio::time::timeout(Duration::from_secs(60), changes.changed()).await.unwrap().unwrap();
    }
    assert!(hub.services.log.membership.snapshot().stopped.is_some());
    assert_eq!(class(&hub.services, 10), Some(Class::SourceProtection));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_gets_visible_inputs_and_cannot_tell_a_hidden_one_from_an_absent_one() {
    let hub = TestHub::start(|_| ()).await;
    let at = &hub.services;
    let request = Arc::new(());
    let sources = NationalSources::default();
    let pap = DefaultPap::default();
    let access = AccessService::new(at.log.clone(), at.policy.clone(), at.catalog.clone(), sources, pap);
    let reader_of = |kind| {
        let account = AccountId::generate().unwrap();
        let principal = Principal { account, organisation: id(0), client: Client::new(kind), assets: None };
        access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request))
    };
    let seen = |reader: &Reader<'_>, number: u8| {
        let inputs = reader.list_visible_inputs(&reader.current_handle(&id(number)).unwrap().unwrap()).unwrap();
        Vec::from_iter(inputs.iter().map(|handle| handle.object.uuid))
    };
    let organisation = reader_of(ClientKind::Organisation);
    let constituent = reader_of(ClientKind::Constituent);

    share(at, 1, GREEN, None, &[]).await;
    share(at, 2, "tlp:amber+strict", Some("EE"), &[]).await;
    share(at, 10, GREEN, None, &[1]).await;
    share(at, 11, "tlp:amber+strict", Some("EE"), &[1, 2]).await;
    assert_eq!((seen(&organisation, 11), seen(&constituent, 10)), (vec![id(1), id(2)], vec![id(1)]));
    assert!(seen(&constituent, 11).is_empty());
}
