//! Checks the tables of `docs/reference/labels.md` against the code.
//!
//! `CRESSET_WRITE_DOCS=1` regenerates them.

use cresset_interop::labels::{MarkingPart, read_labels};
use cresset_interop::{csaf, iep, intelmq, misp, stix};
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};
use serde_json::{Value, json};

#[test]
fn the_reference_of_labels_is_up_to_date() {
    let file = cresset_test_support::repository_root().join("docs/reference/labels.md");
    let page = std::fs::read_to_string(&file).unwrap();
    let tables = [
        ("read", read_table()),
        ("distribution", distribution_table()),
        ("written", written_table()),
        ("actions", actions_table()),
        ("lost", lost_table()),
    ];
    let expected = tables.iter().fold(page.clone(), |page, (name, table)| with_table(&page, name, table));
    if std::env::var("CRESSET_WRITE_DOCS").is_ok_and(|value| value == "1") {
        std::fs::write(&file, &expected).unwrap();
    } else {
        assert_eq!(page, expected, "CRESSET_WRITE_DOCS=1 writes the tables anew");
    }
}

fn with_table(page: &str, name: &str, table: &str) -> String {
    let (before, rest) = page.split_once(&format!("<!-- {name} -->\n")).unwrap();
    let (_, after) = rest.split_once("<!-- end -->").unwrap();
    format!("{before}<!-- {name} -->\n{table}<!-- end -->{after}")
}

fn table<const N: usize>(heading: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let line = |cells: &[String]| format!("| {} |\n", cells.join(" | "));
    let rule = format!("|{}\n", "---|".repeat(N));
    let rows: String = rows.into_iter().map(|cells| line(&cells)).collect();
    format!("{}{rule}{rows}", line(&heading.map(str::to_owned)))
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

/// The marking of a document of one element.
fn reading(document: &Value) -> Marking {
    let documents = read_labels(document.to_string().as_bytes()).unwrap();
    documents[0].marking.clone().unwrap()
}

fn meaning(marking: &Marking) -> String {
    let mut parts = vec![match (marking.held, marking.tlp_is_default) {
        (Some(_), _) => "held".to_owned(),
        (None, true) => "default".to_owned(),
        _ => marking.tlp.label().to_owned(),
    }];
    parts.extend((marking.pap != Pap::Amber).then(|| marking.pap.label().to_owned()));
    parts.extend(marking.strip_attribution.then(|| "source not named".to_owned()));
    parts.extend(marking.exercise.then(|| "exercise".to_owned()));
    parts.extend(marking.groups.as_ref().map(|groups| match groups.len() {
        0 => "own organisation only".to_owned(),
        _ => "the group's members only".to_owned(),
    }));
    parts.join(", ")
}

fn event(fields: Value) -> Value {
    let mut event = json!({ "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "info": "x", "timestamp": "1" });
    event.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    event
}

/// A format's name, a function that builds a document with one label, and the labels to test.
type Language<'a> = (&'a str, &'a dyn Fn(&str) -> Value, &'a [&'a str]);

fn read_table() -> String {
    let tag = |name: &str| event(json!({ "Tag": [{ "name": name }] }));
    let refs = |id: &str| json!({ "type": "url", "id": "url--x", "object_marking_refs": [format!("marking-definition--{id}")] });
    let advisory =
        |label: &str| json!({ "document": { "csaf_version": "2.1", "distribution": { "tlp": { "label": label } } } });
    let flow = |label: &str| json!({ "source.ip": "192.0.2.1", "tlp": label });
    let policy = |colour: &str| json!({ "iep_version": "2.0", "tlp": colour });
    let languages: [Language<'_>; 5] = [
        (
            "MISP tag",
            &tag,
            &[
                "tlp:red",
                "tlp:amber+strict",
                "tlp:amber",
                "tlp:green",
                "tlp:clear",
                "tlp:white",
                "tlp:ex:chr",
                "TLP:GREEN",
                "Threat tlp:Red",
                "ais-marking:TLPMarking=\"AMBER\"",
                "misp:should-not-sync",
                "tIp:green",
                "tlp:unclear",
                "PAP:RED",
                "PAP:GREEN",
                "PAP:CLEAR",
                "PAP:BLUE",
                "exercise:cyber-europe=\"2026\"",
                "iep2-policy:tlp=\"green\"",
                "iep2-reference:id_ref=\"x\"",
                "eu-classified:level=\"EU-RESTRICTED\"",
            ],
        ),
        (
            "STIX marking definition",
            &refs,
            &[
                "5e57c739-391a-4eb3-b6be-7d15ca92d5ed",
                "f88d31f6-486f-44da-b317-01333bde0b82",
                "34098fce-860f-48ae-8e50-ebd3cc5e41da",
                "613f2e26-407d-48c7-9eca-b8e91df99dc9",
                "e828b379-4e03-4974-9ac4-e53a884c97c1",
                "939a9414-2ddd-4d32-a0cd-375ea402b003",
                "826578e1-40ad-459f-bc73-ede076f81f37",
                "55d920b0-5e8b-4f79-9ee9-91f868d9b421",
                "bab4a63c-aed9-4cf5-a766-dfca5abac2bb",
                "94868c89-83c2-464b-929b-a1a8aa3c8487",
                "any other that the document lacks",
            ],
        ),
        ("CSAF `tlp.label`", &advisory, &["RED", "AMBER+STRICT", "AMBER", "GREEN", "CLEAR", "WHITE", "green"]),
        ("IntelMQ `tlp`", &flow, &["RED", "AMBER", "GREEN", "WHITE", "green"]),
        ("IEP 2.0 `tlp`", &policy, &["red", "amber", "green", "white", "GREEN"]),
    ];
    let rows = languages.into_iter().flat_map(|(language, document, labels)| {
        labels.iter().map(move |label| [language.to_owned(), code(label), meaning(&reading(&document(label)))])
    });
    table(["language", "label", "read as"], rows)
}

fn distribution_table() -> String {
    let levels = [
        "own organisation",
        "this community",
        "connected communities",
        "all communities",
        "sharing group",
        "as the element around it",
    ];
    let row = |(level, words): (usize, &str)| {
        let group = (level == 4).then(|| json!({ "uuid": "11111111-1111-4111-8111-111111111111" }));
        let read = event(
            json!({ "distribution": level.to_string(), "SharingGroup": group, "Tag": [{ "name": "tlp:clear" }] }),
        );
        [level.to_string(), words.to_owned(), meaning(&reading(&read))]
    };
    table(["distribution", "MISP's words", "`tlp:clear` beside it is read as"], levels.into_iter().enumerate().map(row))
}

fn written_table() -> String {
    let row = |tlp: Tlp| {
        let marking = Marking::new(tlp);
        let to_misp = |receiver| misp::write_labels(&marking, receiver).labels;
        let pulled = to_misp(misp::MispReceiver::Pulls);
        let stored = to_misp(misp::MispReceiver::Stores);
        let definition =
            |version| stix::write_labels(&marking, version).labels.definitions[0]["name"].as_str().unwrap().to_owned();
        [
            tlp.label().to_owned(),
            code(&stored.tags[0]),
            format!("{} / {}", pulled.distribution.level(), stored.distribution.level()),
            definition(stix::TlpVersion::Two),
            definition(stix::TlpVersion::One),
            code(csaf::write_labels(&marking, csaf::CsafVersion::V2_1).labels.tlp),
            code(csaf::write_labels(&marking, csaf::CsafVersion::V2_0).labels.tlp),
            code(intelmq::write_labels(&marking).labels),
            code(iep::write_labels(&marking).labels.tlp),
        ]
    };
    let heading = [
        "marking",
        "MISP",
        "distribution: MISP pulls / is pushed to",
        "STIX, TLP 2.0",
        "STIX, TLP 1",
        "CSAF 2.1",
        "CSAF 2.0",
        "IntelMQ",
        "IEP 2.0",
    ];
    table(heading, Tlp::ALL.into_iter().rev().map(row))
}

fn actions_table() -> String {
    let row = |pap: Pap| {
        let marking = Marking::stated(HandlingRules { pap, ..HandlingRules::new(Tlp::Clear) }).unwrap();
        let tag = misp::write_labels(&marking, misp::MispReceiver::Stores).labels.tags.swap_remove(1);
        let actions = iep::write_labels(&marking).labels.permitted_actions;
        let back = reading(&json!({ "iep_version": "2.0", "permitted_actions": actions })).pap;
        [pap.label().to_owned(), code(&tag), code(actions), back.label().to_owned()]
    };
    let heading = ["marking", "MISP tag, STIX statement", "IEP 2.0 `permitted_actions`", "read back from IEP as"];
    table(heading, Pap::ALL.into_iter().rev().map(row))
}

fn lost_table() -> String {
    let languages: [&[MarkingPart]; 6] = [
        &misp::SAYABLE,
        &stix::SAYABLE,
        csaf::CsafVersion::V2_1.sayable(),
        csaf::CsafVersion::V2_0.sayable(),
        &intelmq::SAYABLE,
        &iep::SAYABLE,
    ];
    let row = |part: MarkingPart| {
        let said = languages.map(|sayable| if sayable.contains(&part) { "written" } else { "lost" }.to_owned());
        let [misp, stix, csaf_2_1, csaf_2_0, intelmq, iep] = said;
        [part.words().to_owned(), misp, stix, csaf_2_1, csaf_2_0, intelmq, iep]
    };
    table(
        ["part of a marking", "MISP", "STIX", "CSAF 2.1", "CSAF 2.0", "IntelMQ", "IEP 2.0"],
        MarkingPart::ALL.into_iter().map(row),
    )
}
