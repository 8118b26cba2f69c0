//! The sectors that documents of each format name.

use cresset_interop::Format;
use cresset_interop::csaf::CsafFormat;
use cresset_interop::misp::MispFormat;
use cresset_protocol::object::sector::Sectors;
use serde_json::{Value, json};

fn sectors_of(format: &dyn Format, document: &Value) -> String {
    let object = format.parse(document.to_string().as_bytes()).unwrap();
    let mut sectors = Sectors::default();
    object.units.iter().for_each(|unit| sectors.add_unit(format.schema(), &unit));
    Vec::from_iter(sectors.iter()).join(" ")
}

#[test]
fn an_advisory_names_the_sectors_in_its_note_about_them() {
    let title = "Critical infrastructure sectors";
    for (title, list, expected) in [
        (title, "Water and Wastewater Systems", "waste-water drinking-water"),
        (title, "Critical Manufacturing, Energy; Food and Agriculture", "energy food manufacturing"),
        (title, "Nuclear Reactors, Materials, and Waste", "energy"),
        (title, "Energy\nChemical", "energy chemicals"),
        (title, "Multiple", ""),
        ("Summary", "Energy", ""),
    ] {
        let sample = include_str!("../../../../testnet/samples/advisory.json");
        let mut advisory: Value = serde_json::from_str(sample).unwrap();
        advisory["document"]["notes"] = json!([{ "category": "other", "title": title, "text": list }]);
        assert_eq!(sectors_of(&CsafFormat, &advisory), expected, "{list}");
    }
}

#[test]
fn an_event_names_sectors_in_its_tags_and_its_victim_objects() {
    let event = |relation: &str| {
        json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "x",
            "Tag": [{ "name": "nis2:impact-subsectors-impacted=\"air\"" }],
            "Object": [{ "name": "victim", "Attribute": [{ "type": "text", "object_relation": relation, "value": "energy" }] }],
        }})
    };
    assert_eq!(sectors_of(&MispFormat, &event("sectors")), "energy transport");
    assert_eq!(sectors_of(&MispFormat, &event("description")), "transport");
}
