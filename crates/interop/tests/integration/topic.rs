//! Tests for the topics that objects name.

use std::collections::BTreeSet;

use cresset_interop::Formats;
use cresset_interop::intake::IntakeContext;
use cresset_interop::passage::passages;
use cresset_interop::topic::{Topic, topics};
use cresset_interop::words::{NormalisedWords, Phrase};
use cresset_protocol::object::cti::CtiObject;
use serde_json::{Value, json};

const UUID: &str = "0b1c2d3e-0000-4000-8000-000000000001";

/// The objects of a file; none if it is refused.
fn objects(format: &str, file: &[u8]) -> Vec<CtiObject> {
    let formats = Formats::default();
    let format = formats.named(format).unwrap();
    let context = IntakeContext { secret: &[7; 32], groups: &[] };
    let native = format.wrap(file.to_vec(), "file").and_then(|(text, _)| format.normalise(text, &context));
    let parsed = native.ok().and_then(|native| format.parse_all(&native.document).ok());
    parsed.into_iter().flatten().map(|parsed| parsed.object).collect()
}

fn topics_of(objects: &[CtiObject]) -> BTreeSet<Topic> {
    let formats = Formats::default();
    let mut found = BTreeSet::new();
    for object in objects {
        found.extend(object.units.iter().flat_map(|unit| topics(formats.schema(&object.media_type), &unit)));
    }
    found
}

fn keys_of(objects: &[CtiObject]) -> Vec<String> {
    topics_of(objects).iter().map(|topic| topic.key().to_owned()).collect()
}

/// The kind of the first passage that contains `phrase`.
fn place_of(objects: &[CtiObject], phrase: &str) -> Option<&'static str> {
    let formats = Formats::default();
    let phrase = Phrase::of(phrase).unwrap();
    let object = &objects[0];
    object.units.iter().find_map(|unit| {
        let all = passages(formats.schema(&object.media_type), &unit);
        all.iter()
            .find(|passage| NormalisedWords::of(&passage.text).contain(&phrase))
            .map(|passage| passage.place.name())
    })
}

fn stix_object(type_name: &str, number: u8, fields: Value) -> Value {
    let mut object = json!({
        "type": type_name, "spec_version": "2.1", "id": format!("{type_name}--0b1c2d3e-0000-4000-8000-0000000000{number:02x}"),
        "created": "2026-03-01T12:00:00.000Z", "modified": "2026-03-01T12:00:00.000Z",
    });
    object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    object
}

#[test]
fn misp_and_stix_name_the_same_topics() {
    let tags = [
        r#"misp-galaxy:mitre-intrusion-set="APT28 - G0007""#,
        r#"misp-galaxy:threat-actor="APT 28""#,
        r#"misp-galaxy:mitre-attack-pattern="PowerShell - T1059.001""#,
        r#"misp-galaxy:country="estonia""#,
    ];
    let cluster = json!({
        "type": "malpedia", "value": "X-Agent", "description": "Boilerplate", "meta": { "synonyms": ["Chopstick"] },
    });
    let event = json!({ "Event": {
        "uuid": UUID, "timestamp": "1790000000", "info": "Attacks through cve-2023-23397.",
        "Tag": tags.map(|name| json!({ "name": name })), "Galaxy": [{ "name": "Malpedia", "GalaxyCluster": [cluster] }],
        "Attribute": [
            { "type": "campaign-name", "value": "Nearest Neighbor" },
            { "type": "cpe", "value": "cpe:2.3:a:microsoft:outlook:2016:*:*:*:*:*:*:*" },
            { "type": "threat-actor", "value": "Somebody else", "deleted": true },
            { "type": "domain", "value": "lure.example", "comment": "Landing page" },
        ],
        "Object": [{ "name": "malware", "description": "Template", "Attribute": [{ "type": "text", "value": "Packed" }] }],
    }});
    let reference = |source: &str, id: &str| json!([{ "source_name": source, "external_id": id }]);
    let technique = json!({ "name": "PowerShell", "external_references": reference("mitre-attack", "T1059.001") });
    let flaw = json!({ "name": "Outlook flaw", "external_references": reference("cve", "CVE-2023-23397") });
    let bundle = json!({ "type": "bundle", "id": format!("bundle--{UUID}"), "objects": [
        stix_object("intrusion-set", 2, json!({ "name": "APT28", "aliases": ["Fancy Bear"] })),
        stix_object("attack-pattern", 3, technique),
        stix_object("malware", 4, json!({ "name": "XAgent", "is_family": true, "description": "A modular implant" })),
        stix_object("campaign", 5, json!({ "name": "nearest neighbor" })),
        stix_object("vulnerability", 6, flaw),
        { "type": "software", "id": "software--0b1c2d3e-0000-4000-8000-000000000007", "name": "Outlook" },
    ]});
    let event = objects("misp", event.to_string().as_bytes());
    let bundle = objects("stix", bundle.to_string().as_bytes());
    let expected = [
        "actor:apt28",
        "campaign:nearestneighbor",
        "malware:xagent",
        "product:outlook",
        "technique:T1059.001",
        "vulnerability:CVE-2023-23397",
    ];
    for document in [&event, &bundle] {
        assert_eq!(keys_of(document), expected);
        assert!(topics_of(document).iter().any(|topic| topic.name == "T1059.001 PowerShell"));
    }
    let places = ["attacks", "estonia", "chopstick", "landing page", "packed"].map(|words| place_of(&event, words));
    assert_eq!(places, ["title", "tag", "name", "description", "description"].map(Some));
    for absent in ["boilerplate", "template", "somebody", "lure"] {
        assert_eq!(place_of(&event, absent), None, "{absent}");
    }
    assert_eq!(["fancy bear", "implant"].map(|words| place_of(&bundle, words)), [Some("name"), Some("description")]);
}

#[test]
fn rules_name_topics_in_their_metadata() {
    let sigma = "title: Encoded command\ndescription: |\n    Detects a loader\n    of two stages\ntags:\n- attack.execution\n\
                 - attack.t1059.001 # PowerShell\n- cve.2021-44228\nlogsource:\n    product: windows\n\
                 detection:\n    selection:\n        Image: needle\n    condition: selection\n";
    let sigma = objects("sigma", sigma.as_bytes());
    assert_eq!(keys_of(&sigma), ["technique:T1059.001", "vulnerability:CVE-2021-44228"]);
    let places = ["encoded", "loader of two", "execution", "needle"].map(|words| place_of(&sigma, words));
    assert_eq!(places, [Some("name"), Some("description"), Some("tag"), None]);

    let yara = r#"rule MAL_Sunspot : Implant { meta: description = "Finds \"it\", see T1195.002" score = 80 // high
        actor = "StellarParticle" /* and */ malware_family = "win.sunspot, Sunburst" strings: $a = "needle" condition: $a }"#;
    let yara = objects("yara", yara.as_bytes());
    assert_eq!(keys_of(&yara), ["actor:stellarparticle", "malware:sunburst", "malware:sunspot", "technique:T1195.002"]);
    assert_eq!(["mal", "implant", "needle"].map(|words| place_of(&yara, words)), [Some("name"), Some("tag"), None]);
}

#[test]
fn a_key_reads_as_its_topic() {
    for (text, key, name) in [
        ("Actor: Cozy-Bear", "actor:cozybear", "Cozy-Bear"),
        ("technique:t1489: Service Stop", "technique:T1489", "T1489 Service Stop"),
        ("vulnerability:cve-2024-3094", "vulnerability:CVE-2024-3094", "CVE-2024-3094"),
        ("product:cpe:/o:siemens:simatic_s7", "product:simatics7", "simatic_s7"),
    ] {
        let topic = Topic::parse(text).unwrap();
        assert_eq!((topic.key(), topic.name.as_str()), (key, name));
        assert_eq!(Topic::parse(key), Some(topic));
    }
    for invalid in ["APT28", "colour:red", "actor: ?", "technique:Phishing", "vulnerability:Heartbleed"] {
        assert_eq!(Topic::parse(invalid), None, "{invalid}");
    }
}

#[test]
fn files_that_others_wrote_have_their_topics() {
    let cases: [(&str, &str, &[&str]); 4] = [
        ("misp", "misp/pymisp-tests/mispevent_testfiles/existing_event.json", &["actor:sofacy", "malware:gamefish"]),
        ("stix", "stix21/examples/examples/threat-reports/apt1.json", &["actor:apt1", "malware:cachedump"]),
        ("csaf", "csaf/examples20", &["vulnerability:CVE-2018-0171", "product:cvrfcsafconverter"]),
        ("sigma", "sigma/rules-emerging-threats/2017", &["technique:T1059.005"]),
    ];
    for (format, path, expected) in cases {
        let Some(path) = cresset_test_support::find_test_data(&format!("corpus/{path}")) else { continue };
        let files = if path.is_dir() { cresset_test_support::files_under(&path) } else { vec![path] };
        let all: Vec<_> = files.iter().flat_map(|file| objects(format, &std::fs::read(file).unwrap())).collect();
        let keys = keys_of(&all);
        for key in expected {
            assert!(keys.iter().any(|found| found == key), "no {key} in {format}: {keys:?}");
        }
    }
}
