//! Tests for the fingerprints of objects.

use std::collections::BTreeSet;

use cresset_interop::convert::to_stix;
use cresset_interop::fingerprint::in_unit;
use cresset_interop::misp::MispFormat;
use cresset_interop::stix::StixFormat;
use cresset_interop::{Format, Formats};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use serde_json::json;

#[test]
fn an_attribute_is_recognised_after_its_conversion_to_stix() {
    let element = "0b1c2d3e-0000-4000-8000-000000000002";
    let event = json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "Lure", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [{ "uuid": element, "timestamp": "1780000000", "type": "email-src", "value": "Ann@Lure.example", "to_ids": true }],
    }});
    let all = |format: &dyn Format, object: &CtiObject| {
        let found = object.units.iter().flat_map(|unit| in_unit(format.schema(), &unit));
        found.map(|fingerprint| fingerprint.to_bytes()).collect::<BTreeSet<_>>()
    };
    let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
    let before = all(&MispFormat, &object);
    let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap();
    let objects = to_stix(&Formats::default(), &view).unwrap().objects;
    let list = format!("[{}]", Vec::from_iter(objects.into_iter().map(|object| object.json)).join(","));
    let after = all(&StixFormat, &StixFormat.parse(list.as_bytes()).unwrap());
    assert_eq!((before.len(), before.intersection(&after).count()), (3, 3));
}
