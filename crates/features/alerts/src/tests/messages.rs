//! Requests, answers and false-positive reports.

use cresset_hub::detection::IndicatorAssessor;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::*;

const EVENT: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d01";
const GREEN: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d02";
const AMBER: &str = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d03";

fn message(kind: &str, about: &str, unit: &str) -> MessageForm {
    MessageForm {
        kind: kind.into(),
        about: about.into(),
        unit: unit.into(),
        text: "Seen?".into(),
        ..MessageForm::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_stays_within_the_marking_and_audience_of_its_object() {
    let net = Net::start().await;
    let by = operator();
    let attribute =
        |uuid, value, tag| json!({ "uuid": uuid, "type": "domain", "value": value, "Tag": [{ "name": tag }] });
    let event = json!({ "Event": {
        "uuid": EVENT, "info": "Beacon", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute(GREEN, "one.evil.example", "tlp:green"), attribute(AMBER, "two.evil.example", "tlp:amber")]
    }});
    net.gateway.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    net.sync();
    let cases = [
        (&net.at, "", vec!["LU"], Tlp::Amber),
        (&net.at, GREEN, vec!["EE", "LU"], Tlp::Green),
        (&net.at, AMBER, vec!["LU"], Tlp::Amber),
        (&net.ee, "", vec!["AT"], Tlp::Green),
        (&net.lu, "", vec!["AT"], Tlp::Amber),
    ];
    for (hub, unit, recipients, tlp) in cases {
        let sent = hub.send_message(&by, message("false-positive", EVENT, unit)).await.unwrap();
        let stored = hub.read_thread(&hub.reader(&by), &id(&sent)).unwrap().remove(0);
        assert_eq!((countries(&sent.recipients), stored.tlp), (recipients, tlp), "{unit}");
    }
    let refused = [
        (&net.ee, message("request", EVENT, AMBER), "unit"),
        (&net.ee, message("answer", EVENT, ""), "about"),
        (&net.ee, message("acknowledgement", EVENT, ""), "kind"),
        (&net.ee, message("request", "", ""), "label"),
        (&net.ee, MessageForm { text: "Ask mari.tamm@energia.ee".into(), ..message("request", EVENT, "") }, "text"),
        (&net.lu, MessageForm { to: vec!["EE".into()], ..message("request", EVENT, AMBER) }, "to"),
        (&net.lu, MessageForm { label: "green".into(), ..message("request", EVENT, AMBER) }, "label"),
    ];
    for (hub, form, field) in refused {
        assert_eq!(faulty_fields(hub.send_message(&by, form).await), [field]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_open_until_it_is_answered_and_only_its_sender_gets_the_answer() {
    let net = Net::start().await;
    let by = operator();
    let alert = net.at.alert(AlertForm { exercise: true, ..form("green", &[]) }).await;
    let request = net.at.send_message(&by, message("request", &alert.hyphenated(), "")).await.unwrap();
    net.sync();
    let open = |hub: &Hub| {
        hub.list_messages(&hub.reader(&by), &AlertFilter { open: true, ..AlertFilter::default() }).unwrap().len()
    };
    assert_eq!([&net.at, &net.ee, &net.lu].map(open), [0, 1, 1]);
    net.ee.send_message(&by, message("answer", &request.id, "")).await.unwrap();
    net.sync();
    assert_eq!([&net.ee, &net.lu].map(open), [0, 1]);
    let thread = net.at.shown(&alert).messages;
    assert_eq!(thread.iter().map(|entry| entry.kind).collect::<Vec<_>>(), [MessageKind::Request, MessageKind::Answer]);
    assert!(thread[1].message.as_ref().unwrap().exercise);
    assert_eq!(net.lu.shown(&alert).messages.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_false_positive_report_takes_its_value_out_of_detection_at_the_reporting_hub() {
    let net = Net::start().await;
    let by = operator();
    let attribute = |uuid, value| json!({ "uuid": uuid, "type": "domain", "value": value, "to_ids": true });
    let event = json!({ "Event": {
        "uuid": EVENT, "info": "Beacon", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute(GREEN, "one.evil.example"), attribute(AMBER, "two.evil.example")]
    }});
    net.gateway.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    net.sync();
    let fit = |hub: &Hub| -> Vec<String> {
        let reader = hub.reader(&by);
        let opened = reader.get(&ObjectUuid::parse_hyphenated(EVENT).unwrap()).unwrap().unwrap();
        let decided = IndicatorAssessor::new(&reader, &hub.sightings).unwrap().assess_view(&opened).unwrap();
        decided
            .into_iter()
            .filter(|(_, decision)| decision.is_fit_for_detection())
            .map(|(indicator, _)| indicator.value)
            .collect()
    };
    let restricted = MessageForm { label: "amber".into(), ..message("false-positive", EVENT, GREEN) };
    for form in [message("false-positive", EVENT, ""), restricted] {
        let sent = net.ee.send_message(&by, form).await.unwrap();
        assert!(sent.warnings.iter().any(|warning| warning.contains("in block lists")), "{:?}", sent.warnings);
        assert_eq!(fit(&net.ee).len(), 2);
    }
    net.ee.send_message(&by, message("false-positive", EVENT, GREEN)).await.unwrap();
    net.sync();
    assert_eq!((fit(&net.ee), fit(&net.at).len()), (vec!["two.evil.example".to_owned()], 2));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_and_answers_go_when_their_object_is_withdrawn() {
    let net = Net::start().await;
    let by = operator();
    let alert = net.at.alert(form("green", &[])).await;
    net.sync();
    let request = net.lu.send_message(&by, message("request", &alert.hyphenated(), "")).await.unwrap();
    net.sync();
    let form = MessageForm { all_holders: true, ..message("answer", &request.id, "") };
    let answer = net.at.send_message(&by, form).await.unwrap();
    assert_eq!(countries(&answer.recipients), ["EE", "LU"]);

    // Each hub withdraws its own: the request, and the answer with its copy.
    let [at, _, lu] = net.services();
    assert_eq!(lu.withdrawals.list_derived_objects(&alert).unwrap(), [id(&request)].into());
    let with_request = at.withdrawals.list_derived_objects(&id(&request)).unwrap();
    assert!(with_request.contains(&id(&answer)) && with_request.len() == 2, "{with_request:?}");
    assert!(!at.withdrawals.list_derived_objects(&alert).unwrap().is_disjoint(&with_request));
}
