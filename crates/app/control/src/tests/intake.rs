//! Publishing ordinary files on a full node: normalisation, operator overrides, and the explanation when nothing is released.

use cresset_api::caller::Caller;
use cresset_api::plans::PlanQuery;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishedObject;
use cresset_hub::publish::{self, waiting};
use cresset_policy::{Overrides, ReleaseAudit};
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
use cresset_test_support::{files_under, find_test_data};
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::ControlServices;
use crate::fixture::TestNode;
use crate::objects::ObjectQuery;
use crate::review::ReviewAnswerRequest;

pub(super) const ALICE: Caller = Caller { uid: Some(1_001) };
pub(super) const EVENT: &str = "3d9a7c10-52be-4f08-9c44-000000000000";

/// An event with one attribute that has no label of its own, and one that is TLP:RED.
pub(super) fn event(timestamp: impl Into<Value>, tag: &str, distribution: u8) -> Vec<u8> {
    let event = json!({ "Event": {
        "uuid": EVENT, "timestamp": timestamp.into(), "info": "Loader", "distribution": distribution, "Tag": [{ "name": tag }],
        "Attribute": [
            { "type": "domain", "value": "open.example.org" },
            { "type": "domain", "value": "closed.example.net", "Tag": [{ "name": "tlp:red" }] },
        ],
    } });
    format!("{event:#}").into_bytes()
}

/// The query of a command line such as `--label green --to EE`.
pub(super) fn options(line: &str) -> PublishQuery {
    let words: Vec<&str> = line.split(' ').collect();
    let value = |option| words.windows(2).find(|pair| pair[0] == option).map(|pair| pair[1].to_owned());
    PublishQuery {
        format: value("--format"),
        title: value("--title"),
        encoding: value("--encoding"),
        label: value("--label"),
        distribution: value("--distribution"),
        to: value("--to").map(|hub| hub.replace("HUB", "EE")),
        hold_s: value("--hold").map(|seconds| seconds.parse().unwrap()),
        dry_run: words.contains(&"--dry-run"),
        plan_out: words.contains(&"--plan-out"),
        ..PublishQuery::default()
    }
}

pub(super) async fn publish(hub: &ControlServices, file: Vec<u8>, line: &str) -> PublishedObject {
    hub.publishing.publish(ALICE, file, options(line)).await.unwrap().objects.remove(0)
}

fn record_at(hub: &ControlServices, index: u64) -> Vec<u8> {
    hub.status.log.store().logs.audit_part(&hub.status.log.id, LeafIndex(index)).unwrap().unwrap().audit.to_vec()
}

fn recorded(hub: &ControlServices, object: &PublishedObject) -> Option<Overrides> {
    Overrides::of_record(&record_at(hub, object.release.as_ref().unwrap().index.unwrap()))
}

fn state(object: &PublishedObject) -> &str {
    object.release.as_ref().unwrap().state.name()
}

fn is_released(object: &PublishedObject) -> bool {
    object.hubs.iter().any(|hub| !hub.released.is_empty())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_same_event_saved_differently_is_the_same_publish() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let first = publish(hub, event("1790000000.25", "tlp:green", 3), "").await;
    assert_eq!((first.version, first.views.len()), (1_790_000_000, 1));
    let text = String::from_utf8(event(1_790_000_000, "TLP:GREEN", 3)).unwrap().replace('\n', "\r\n");
    let windows = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(state(&publish(hub, windows, "").await), "repeated");
    assert_eq!(publish(hub, event(1_790_000_600.5, "tlp:green", 3), "").await.version, 1_790_000_600);
}

/// Earlier releases stored a file without normalising it.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_was_stored_without_normalisation_can_be_published_again() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let file = event(5, "tlp:green", 3);
    let order = PublishParameters::default();
    cresset_tasks::block_in_place(|| {
        let plans = publish::parse_and_plan(&hub.status.publisher, &file, &order).unwrap();
        publish::execute_plans(&hub.status.publisher, plans)
    });
    assert_eq!(state(&publish(hub, file, "").await), "repeated");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scripts_event_gets_uuid_version_and_category_once() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let script = |uuid: Option<&str>, value: &str| {
        let event = json!({ "uuid": uuid, "info": "Sinkhole", "Attribute": [{ "type": "ip-dst", "value": value }] });
        event.to_string().into_bytes()
    };
    let first = publish(hub, script(None, "192.0.2.17"), "--label green").await;
    assert!(first.version == hub.status.log.now().0 && first.hubs.iter().all(|hub| hub.held.is_empty()), "{first:?}");
    let query = ObjectQuery { wait_s: None, version: None };
    assert_eq!(
        hub.objects.wait_for_and_load_object(&first.uuid, query).await.unwrap().native["Attribute"][0]["category"],
        "Network activity"
    );
    alone.pass(60);
    let again = publish(hub, script(None, "192.0.2.17"), "--label green").await;
    assert_eq!((&again.uuid, again.version, state(&again)), (&first.uuid, first.version, "repeated"));
    let edited = publish(hub, script(Some(&first.uuid), "192.0.2.18"), "--label green").await;
    assert_eq!((edited.version, edited.views.len()), (first.version + 60, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_list_is_read_in_the_stated_code_page() {
    let alone = TestNode::start(|_| ()).await;
    let list = b"indicator;comment\na.example;Pagin\xe3\n";
    for (encoding, comment) in [("1250", "Pagină"), ("1252", "Paginã")] {
        let published =
            publish(&alone.control, list.to_vec(), &format!("--label green --title {encoding} --encoding {encoding}"))
                .await;
        let query = ObjectQuery { wait_s: None, version: None };
        let shown = alone.control.objects.wait_for_and_load_object(&published.uuid, query).await.unwrap();
        assert_eq!(shown.native["Event"]["Attribute"][0]["comment"], comment);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_index_line_or_a_broken_line_publishes_nothing_of_its_file() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let line = json!([{ "id": "4", "uuid": EVENT, "info": "Loader", "timestamp": "5", "attribute_count": "2" }]);
    for (rest, cause) in [(line.to_string(), "event index"), ("{\"info\": x}".to_owned(), "column 10")] {
        let file = [event(5, "tlp:green", 3), format!("\n{rest}").into_bytes()].concat();
        let refused = hub.publishing.publish(ALICE, file, options("")).await.unwrap_err();
        assert!(refused.message.contains(cause) && refused.hint.is_some(), "{refused}");
    }
    assert_eq!(state(&publish(hub, event(5, "tlp:green", 3), "").await), "signed");
}

#[tokio::test(flavor = "multi_thread")]
async fn overrides_are_recorded_and_weaken_no_label() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let released = publish(hub, event(10, "osint", 0), "--label green --distribution all").await;
    let wanted =
        Overrides { label: Some(Tlp::Green), distribution: Some((0, 3)), user: ALICE.uid, ..Overrides::default() };
    assert_eq!((released.version, recorded(hub, &released)), (10, Some(wanted)));
    assert!(released.hubs.iter().all(|hub| hub.held.iter().any(|held| held.rule == "red-not-named")), "{released:?}");
    assert_eq!(state(&publish(hub, event(10, "osint", 0), "--label green --distribution all").await), "repeated");
    assert!(
        !is_released(&publish(hub, event(10, "osint", 0), "").await)
            && hub.reviews.list_cases().unwrap().cases.is_empty()
    );

    // The operator corrects the label: that is the next version.
    let corrected = publish(hub, event(10, "osint", 0), "--label amber --distribution all --to LU").await;
    assert_eq!((corrected.version, recorded(hub, &corrected).unwrap().stated_version), (12, Some(ObjectVersion(10))));

    let amber = publish(hub, event(20, "tlp:amber", 3), "--label clear --distribution all --to all --dry-run").await;
    assert!(!is_released(&amber) && amber.overridden.is_none(), "{amber:?}");
    assert!(amber.warnings.iter().any(|warning| warning.contains("says TLP:AMBER")), "{amber:?}");
    let plain = publish(hub, event(30, "tlp:green", 3), "--label green").await;
    assert_eq!(recorded(hub, &plain), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn overrides_hold_through_plan_approval_and_hold_window() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let file = event(10, "osint", 1);
    let planned = options("--label green --distribution connected --dry-run --plan-out");
    let plan = hub.publishing.publish(ALICE, file.clone(), planned).await.unwrap().plan.unwrap().file;
    let plan = BASE64.decode(plan.as_bytes()).unwrap();
    let plan_bytes = Some(plan.len() as u64);
    let body = [plan, file].concat();
    let bob = Caller { uid: Some(1_002) };
    let shown = hub.plans.approve_plan(ALICE, PlanQuery { plan_bytes, reason: String::new() }, &body).unwrap();
    assert!(shown.objects[0].overridden.as_ref().unwrap().contains("labelled it TLP:GREEN"), "{shown:?}");

    assert!(
        hub.publishing
            .publish(bob, body, PublishQuery { plan_bytes, ..options("--hold 60") })
            .await
            .unwrap()
            .hold
            .is_some()
    );
    alone.pass(60);
    cresset_tasks::block_in_place(|| waiting::release_due(&hub.status.publisher)).unwrap();
    let stored = hub.status.log.store().objects.object_versions(&ObjectUuid::parse_hyphenated(EVENT).unwrap());
    let record = record_at(hub, stored.unwrap()[0].object.index.0);
    let overrides = Overrides::of_record(&record).unwrap();
    assert_eq!((overrides.label, overrides.distribution, overrides.user), (Some(Tlp::Green), Some((1, 2)), bob.uid));
    // A reader that does not know the extension still accepts the approval.
    assert_eq!(ReleaseAudit::from_bytes(&record).unwrap().check_approval(), Ok(()));
}

#[tokio::test(flavor = "multi_thread")]
async fn what_its_distribution_holds_waits_in_review() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    hub.publishing.publish(Caller { uid: None }, event(10, "tlp:clear", 0), options("")).await.unwrap();
    assert!(hub.reviews.list_cases().unwrap().cases.is_empty(), "a connector's events are not the operator's own");

    let why = publish(hub, event(20, "tlp:clear", 0), "").await.not_released.unwrap();
    assert_eq!(why.reason, "its MISP distribution is 0 (your organisation only)");
    assert_eq!(why.command.unwrap(), "cresset publish --distribution connected FILE");
    let case = hub.reviews.list_cases().unwrap().cases.remove(0);
    assert!(
        case.reason == "misp-distribution"
            && hub.reviews.load_case(case.id).unwrap().advice[0].contains("--distribution")
    );
    let reason = "our own report".to_owned();
    let distribution = Some("all".to_owned());
    let answer = ReviewAnswerRequest {
        id: case.id,
        reason,
        label: None,
        distribution,
        role: None,
        false_alarm: false,
        units: vec![],
        document: false,
    };
    let published = hub.reviews.answer_case(ALICE, answer).await.unwrap().published.unwrap().objects.remove(0);
    assert!(is_released(&published) && hub.reviews.list_cases().unwrap().cases.is_empty());
    assert_eq!(recorded(hub, &published).unwrap().distribution, Some((0, 3)));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suggested_command_releases_it() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    for tag in ["osint", "tlp:clear", "tlp:green", "tlp:amber", "tlp:amber+strict", "tlp:red", "marking:TLP=\"RED\""] {
        for distribution in 0..=3 {
            let tried = publish(hub, event(1, tag, distribution), "--dry-run").await;
            assert_eq!(tried.not_released.is_none(), is_released(&tried));
            let Some(command) = tried.not_released.map(|why| why.command.unwrap()) else { continue };
            let again = publish(hub, event(1, tag, distribution), &format!("{command} --dry-run")).await;
            assert!(is_released(&again), "{tag}, {distribution}: {command}");
        }
    }
    let unreadable = publish(hub, event(1, "tlp:purple", 3), "").await.not_released.unwrap().command.unwrap();
    let id = hub.reviews.list_cases().unwrap().cases[0].id;
    assert_eq!(unreadable, format!("cresset review answer {id} --label COLOUR --reason TEXT"));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_control_api_recognises_a_file_and_names_what_it_leaves_out() {
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let shown = async |object: &PublishedObject| {
        hub.objects.wait_for_and_load_object(&object.uuid, ObjectQuery::default()).await.unwrap()
    };
    let list = publish(hub, b"evil[.]example\nask Bob\n".to_vec(), "--label green --title Wave").await;
    assert!(!is_released(&list) && list.warnings.iter().any(|it| it.starts_with("line 2 ")), "{:?}", list.warnings);
    let list = publish(hub, b"wave[.]example\n".to_vec(), "--label green --title Wave").await;
    assert!(is_released(&list), "{:?}", list.warnings);
    assert_eq!(shown(&list).await.native["Event"]["info"], "Wave");

    // The rule is held until a reviewer states whose e-mail address it contains.
    let rule = b"rule a { strings: $a = \"bob.smith@evil.example\" condition: $a }";
    let held = publish(hub, rule.to_vec(), "--label green").await;
    assert_eq!((held.unclear.len(), shown(&held).await.extract_wrapped_file()), (1, Some(rule.to_vec())));
    let answered = [b"// cresset:identifier=\"attacker\"\n", &rule[..]].concat();
    let released = publish(hub, answered, "--label green").await;
    assert!(released.uuid == held.uuid && released.version > held.version && released.unclear.is_empty());

    let refused = hub.publishing.publish(ALICE, event(5, "tlp:green", 3), options("--title Other")).await.unwrap_err();
    assert!(refused.message.contains("has its own title"), "{refused}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_public_misp_file_publishes_or_says_why_not_and_what_to_do() {
    let Some(corpus) = find_test_data("corpus/misp") else { return };
    let files = files_under(&corpus);
    let alone = TestNode::start(|_| ()).await;
    let hub = &alone.control;
    let mut released = 0;
    let mut by_command = 0;
    let mut by_advice = 0;
    let mut refused = 0;
    for path in &files {
        let file = std::fs::read(path).unwrap();
        let objects = match hub.publishing.publish(ALICE, file.clone(), options("--dry-run --format misp")).await {
            Ok(answer) => answer.objects,
            Err(error) => {
                assert!(error.hint.is_some() && !error.message.contains('\n'), "{}: {error}", path.display());
                refused += 1;
                continue;
            }
        };
        let Some(why) = objects.iter().find_map(|object| object.not_released.as_ref()) else {
            assert!(objects.iter().all(is_released), "{}", path.display());
            released += 1;
            continue;
        };
        assert!(!why.reason.is_empty() && !why.reason.contains(['\n', '.']), "{}: {why:?}", path.display());
        match why.command.as_ref().filter(|command| command.starts_with("cresset publish")) {
            Some(command) => {
                let again =
                    hub.publishing.publish(ALICE, file, options(&format!("{command} --dry-run"))).await.unwrap();
                assert!(again.objects.iter().all(is_released), "{}: {command}", path.display());
                by_command += 1;
            }
            None => {
                assert!(why.command.is_some() || why.reason.contains("export it again"), "{}", path.display());
                by_advice += 1;
            }
        }
    }
    eprintln!(
        "{released} released, {by_command} by one command, {by_advice} after review or a change in MISP, {refused} no events"
    );
    assert!(released > 0 && by_command > by_advice);
}
