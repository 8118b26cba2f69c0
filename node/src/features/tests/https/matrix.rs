//! The authorisation matrix: every documented operation, as every kind of caller. Responses for hidden and for nonexistent objects
//! must be byte-identical, and no caller may exceed its permissions.

use axum::http::HeaderMap;
use cresset_interop::misp::served::number_of;
use cresset_protocol::ids::ObjectUuid;
use futures::future::join_all;

use super::described::{Call, calls};
use super::*;

/// An event for the own organisation only, and one for persons who are cleared.
const STRICT: &str = "7a1c2d8e-0d3c-4a3d-9f5e-000000000001";
const RED: &str = "7b1c2d8e-0d3c-4a3d-9f5e-000000000001";
/// Titles that must never appear in a response to an unauthorised caller.
const STRICT_TITLE: &str = "Only for the house";
const RED_TITLE: &str = "Only for named persons";
/// A draft of another organisation.
const DRAFT: &str = "7c1c2d8e-0d3c-4a3d-9f5e-000000000001";
const DRAFT_TITLE: &str = "Not ready yet";
/// Headers that differ from call to call.
const CHANGING: [&str; 1] = ["x-request-id"];

/// A caller with one hidden object. More objects would exceed an account's rate limit.
struct Principal {
    name: &'static str,
    key: String,
    /// The id of an existing object that the caller may not see.
    hidden: String,
    /// Titles that they must not get.
    titles: Vec<&'static str>,
    /// Operations that create the object if it is absent, whose responses cannot be compared.
    creates: &'static [&'static str],
}

/// A response without its volatile parts.
#[derive(Debug, PartialEq)]
struct NormalisedResponse {
    status: StatusCode,
    headers: HeaderMap,
    text: String,
}

/// An assistant that can make requests of its own must not get with its key what `/mcp` withholds.
#[tokio::test(flavor = "multi_thread")]
async fn an_assistants_account_calls_nothing_but_its_endpoint() {
    let mut bench = Bench::open().await;
    bench.router = bench.features(&GatewayConfig { mcp: true, ..GatewayConfig::default() }).build_router(None);
    bench.publish(event(STRICT, STRICT_TITLE, "tlp:amber+strict")).await;
    let added = bench.add("CERT Example", AccountKind::Organisation, &["need to know", "assistant"], None);
    let account = added.accounts[0].id.clone();
    let key = bench.order(AccountRequest::Key { account, days: 1, at_once: true, read_only: false }).key.unwrap();
    for Call { method, target, body, .. } in calls(STRICT).into_iter().filter(|call| call.target != "/mcp") {
        let (parts, text) = bench.ask(&key, &method, &target, &body).await;
        assert!([403, 404].contains(&parts.status.as_u16()), "{method} {target}: {text}");
        assert!(text.contains("an assistant's account") || text.contains("no such route"), "{method} {target}: {text}");
    }
    assert_eq!(bench.ask(&key, "GET", "/mcp", &Value::Null).await.0.status, StatusCode::METHOD_NOT_ALLOWED);
}

/// Calls every operation, and returns the number of calls and the violations.
async fn check(bench: &Bench, principal: &Principal) -> (usize, Vec<String>) {
    let hidden = &principal.hidden;
    let absent = absent_like(&principal.hidden);
    let calls = calls(hidden).into_iter().zip(calls(&absent));
    let mut count = 0;
    let mut faults = Vec::new();
    for (call, control) in calls.filter(|(call, _)| !principal.creates.contains(&call.operation.as_str())) {
        let (told, control) =
            tokio::join!(tell(bench, principal, &call, hidden), tell(bench, principal, &control, &absent));
        let fault = if told.status.is_server_error() {
            "the server fails"
        } else if told.status == StatusCode::TOO_MANY_REQUESTS {
            "too many calls to say anything"
        } else if principal.titles.iter().any(|title| told.text.contains(title)) {
            "a hidden title is told"
        } else if !call.only_reads && told.status.is_success() {
            "something was done"
        } else if told != control {
            "it differs from what does not exist"
        } else {
            ""
        };
        if !fault.is_empty() {
            let Call { method, target, body, .. } = &call;
            faults.push(format!("{}: {method} {target} {body}: {fault}: {told:?}, {control:?}", principal.name));
        }
        count += 2;
    }
    (count, faults)
}

async fn tell(bench: &Bench, principal: &Principal, call: &Call, id: &str) -> NormalisedResponse {
    let (mut parts, text) = bench.ask(&principal.key, &call.method, &call.target, &call.body).await;
    CHANGING.iter().for_each(|name| drop(parts.headers.remove(*name)));
    // The serial number of a zone is the time.
    let text: String = text.split_inclusive('\n').filter(|line| !line.starts_with("@ SOA ")).collect();
    let mut text = text.replace(id, "ID");
    // A tag's number is a hash of the name that the caller sent, and not always of the same length.
    let tag_number = format!("\"id\":\"{}\"", cresset_interop::misp::served::number_of_name(id));
    if text.contains(&tag_number) {
        text = text.replace(&tag_number, "TAG");
        parts.headers.remove("content-length");
    }
    NormalisedResponse { status: parts.status, headers: parts.headers, text }
}

/// Every kind of caller, each with an object hidden from it. Hidden attributes are covered by another test.
fn principals(bench: &Bench, account: &str) -> Vec<Principal> {
    use AccountKind::{Auditor, Constituent, Organisation, Person};
    let number = |uuid: &str| number_of(&ObjectUuid::parse_hyphenated(uuid).unwrap()).to_string();
    let red = [RED.to_owned(), number(RED), DRAFT.to_owned()];
    let strict = [STRICT.to_owned(), number(STRICT)];
    let account = [account.to_owned()];
    let inside = [red.as_slice(), &account].concat();
    let outside = [strict.as_slice(), &inside].concat();
    let sealed = [strict.as_slice(), &red].concat();
    let of = |name, kind, rights: &[&str], hidden: &[String], titles: &[&'static str], creates| -> Vec<Principal> {
        let about = |hidden: &String| Principal {
            name,
            key: bench.account(kind, rights),
            hidden: hidden.clone(),
            titles: titles.to_vec(),
            creates,
        };
        hidden.iter().map(about).collect()
    };
    let all = [STRICT_TITLE, RED_TITLE, DRAFT_TITLE];
    let adds: &[&str] = &["POST /events/add", "POST /events/add/{named}"];
    [
        of("constituent", Constituent, &[], &outside, &all, &[]),
        of("constituent in need to know", Constituent, &["need to know"], &outside, &all, &[]),
        of("contributor", Constituent, &["need to know", "contributes"], &outside, &all, adds),
        of("administrator", Constituent, &["administers"], &outside, &all, &[]),
        of("system", Organisation, &["need to know"], &inside, &all[1..], &[]),
        of("system with the alert role", Organisation, &["alerts"], &red[..1], &all[1..], &[]),
        of("person", Person, &["need to know"], &inside, &all[1..], &[]),
        of("publisher", Person, &["need to know", "publishes"], &inside, &all[1..], adds),
        of("publisher's reading key", Person, &["publishes", "read only"], &inside, &all[1..], &[]),
        of("cleared person", Person, &["need to know", "cleared"], &account, &all[2..], &[]),
        of("auditor", Auditor, &[], &sealed, &all, &[]),
    ]
    .into_iter()
    .flatten()
    .collect()
}

/// A nonexistent id of the same form.
fn absent_like(id: &str) -> String {
    let (last, rest) = id.as_bytes().split_last().unwrap();
    let other = if *last == b'7' { '8' } else { '7' };
    format!("{}{other}", std::str::from_utf8(rest).unwrap())
}

mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn nobody_gets_more_than_their_account_allows() {
        let bench = Bench::open().await;
        bench.publish(layered()).await;
        bench.publish(event(STRICT, STRICT_TITLE, "tlp:amber+strict")).await;
        bench.publish(event(RED, RED_TITLE, "tlp:red")).await;
        let elsewhere = bench.add("Another organisation", AccountKind::Constituent, &["contributes"], None);
        let mut draft = event(DRAFT, DRAFT_TITLE, "tlp:green");
        draft["published"] = json!(false);
        let (parts, text) = bench.ask(elsewhere.key.as_ref().unwrap(), "POST", "/events/add", &draft).await;
        assert_eq!(parts.status, StatusCode::OK, "{text}");

        let principals = principals(&bench, &elsewhere.accounts[0].id);
        let checks = join_all(principals.iter().map(|principal| check(&bench, principal))).await;
        let calls: usize = checks.iter().map(|(count, _)| count).sum();
        let faults: Vec<String> = checks.into_iter().flat_map(|(_, faults)| faults).collect();
        assert!(faults.is_empty(), "{} of {calls} calls:\n{}", faults.len(), faults.join("\n"));
        assert!(calls > 5_000, "only {calls} calls");
    }

    /// Every kind of writer tries every change on things that it sees, and that the CERT has published with other accounts.
    #[tokio::test(flavor = "multi_thread")]
    async fn nobody_changes_what_belongs_to_others() {
        use AccountKind::{Constituent, Organisation, Person};
        const OBJECTS: &str = "/taxii2/cti/collections/all/objects/";
        const INDICATOR: &str = "indicator--8e2e2d2b-17d4-4cbf-938f-000000000001";
        let envelope = |modified: &str, revoked: bool| {
            json!({ "objects": [{
                "type": "indicator", "spec_version": "2.1", "id": INDICATOR, "created": "2026-03-01T12:00:00.000Z",
                "modified": modified, "revoked": revoked, "valid_from": "2026-03-01T12:00:00Z", "pattern_type": "stix",
                "pattern": "[domain-name:value = 'beacon.example.org']",
                "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
            }]})
        };
        let bench = Bench::open().await;
        let officer = bench.account(Person, &["publishes"]);
        let ask = async |key: &str, method: &str, target: &str, body: &Value| {
            let content_type = if target == OBJECTS { "application/taxii+json" } else { "application/json" };
            bench.ask_as(content_type, key, method, target, body).await
        };
        let made = async |target: &str, body: Value, field: &str| {
            let (parts, text) = ask(&officer, "POST", target, &body).await;
            assert!(parts.status.is_success(), "{target}: {text}");
            serde_json::from_str::<Value>(&text).unwrap().pointer(field).unwrap().as_str().unwrap().to_owned()
        };
        let alert = made("/alerts", json!({ "title": "Wiper", "severity": "critical", "label": "green" }), "/id").await;
        let bundle = made(OBJECTS, envelope("2026-03-01T12:00:00.000Z", false), "/x_cresset_object").await;
        let misp = made("/events/add", event(LAYERED, "Official", "tlp:green"), "/Event/uuid").await;

        let mut of_alert = ["update", "clear", "acknowledge"]
            .map(|action| ("POST", format!("/alerts/{alert}/{action}"), json!({ "note": "Over" })))
            .to_vec();
        let mut of_others = vec![
            ("POST", OBJECTS.to_owned(), envelope("2026-03-09T12:00:00.000Z", true)),
            ("DELETE", format!("{OBJECTS}{INDICATOR}/"), Value::Null),
            ("POST", format!("/events/edit/{misp}"), json!({ "info": "Changed", "published": true })),
            ("POST", format!("/events/delete/{misp}"), Value::Null),
        ];
        for uuid in [&alert, &bundle, &misp] {
            let calls = if *uuid == alert { &mut of_alert } else { &mut of_others };
            let mut later = event(uuid, "Changed", "tlp:green");
            later["timestamp"] = json!("1990000000");
            calls.push(("POST", "/events/add".to_owned(), later));
            calls.push((
                "POST",
                "/withdrawals".to_owned(),
                json!({ "uuid": uuid, "class": "error", "reason": "mine" }),
            ));
        }
        let all = [of_alert.clone(), of_others].concat();
        let catalog = &bench.alone.node.services.catalog;
        let head = catalog.feed_head().unwrap();
        for (organisation, kind, rights, calls) in [
            ("Sensors", Organisation, &["need to know", "publishes"][..], &all),
            ("Sensors", Organisation, &["need to know", "publishes", "alerts"], &all),
            ("Ministry", Person, &["need to know", "publishes", "cleared"], &all),
            ("Grid", Constituent, &["need to know", "contributes"], &all),
            ("CERT Example", Constituent, &["contributes"], &all),
            ("CERT Example", Organisation, &["need to know", "publishes"], &of_alert),
        ] {
            let key = bench.add(organisation, kind, rights, None).key.unwrap();
            for (method, target, body) in calls {
                let (parts, text) = ask(&key, method, target, body).await;
                let place = format!("{organisation} {rights:?}: {method} {target}: {} {text}", parts.status);
                // A document may be kept for an operator, or fail object by object.
                let may_succeed = [OBJECTS, "/events/add"].contains(&target.as_str());
                assert!(parts.status.is_client_error() || (may_succeed && parts.status.is_success()), "{place}");
                assert!(catalog.feed_head().unwrap() == head, "something was changed: {place}");
            }
        }
        made(&format!("/alerts/{alert}/clear"), json!({ "note": "Over" }), "/id").await;
        for uuid in [bundle, misp] {
            made("/withdrawals", json!({ "uuid": uuid, "class": "error", "reason": "ours" }), "/uuid").await;
        }
    }
}
