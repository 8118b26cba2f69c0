//! A marking that is written in another format and read back is at least as strict.

use cresset_interop::labels::read_labels;
use cresset_interop::{csaf, iep, intelmq, misp, stix};
use cresset_protocol::ids::{Country, GroupId, ObjectUuid};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, Marking, Pap, Tlp};
use proptest::prelude::*;
use serde_json::{Value, json};

fn marking() -> impl Strategy<Value = Marking> {
    let groups =
        proptest::option::of(proptest::collection::btree_set((1..4u8).prop_map(|number| GroupId([number; 16])), 0..3));
    let country = proptest::option::of(Just(Country::parse("AT").unwrap()));
    let flags = (any::<bool>(), any::<bool>(), proptest::option::of(Just(HeldReason::UnknownLabel)));
    (0..Tlp::ALL.len(), 0..Pap::ALL.len(), groups, country, flags).prop_map(
        |(tlp, pap, groups, country, (strip_attribution, exercise, held))| {
            let handling = HandlingRules {
                pap: Pap::ALL[pap],
                groups,
                not_releasable_to: country.into_iter().collect(),
                strip_attribution,
                exercise,
                held,
                ..HandlingRules::new(Tlp::ALL[tlp])
            };
            Marking::stated(handling).unwrap()
        },
    )
}

fn read(document: &Value) -> Marking {
    let documents = read_labels(document.to_string().as_bytes()).unwrap();
    let first = &documents[0];
    first.marking.clone().unwrap_or_else(|| first.elements[0].marking.clone())
}

fn uuid(group: Option<GroupId>) -> Option<String> {
    group.map(|group| ObjectUuid(group.0).hyphenated())
}

fn in_misp(marking: &Marking, receiver: misp::MispReceiver) -> Value {
    let labels = misp::write_labels(marking, receiver).labels;
    let group = match labels.distribution {
        misp::Distribution::SharingGroup(group) => json!({ "uuid": uuid(Some(group)) }),
        _ => Value::Null,
    };
    let tags: Vec<_> = labels.tags.iter().map(|name| json!({ "name": name })).collect();
    json!({
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "info": "x", "timestamp": "1", "Tag": tags,
        "distribution": labels.distribution.level(), "SharingGroup": group,
    })
}

fn in_stix(marking: &Marking, version: stix::TlpVersion) -> Value {
    let labels = stix::write_labels(marking, version).labels;
    let object = json!({ "type": "url", "id": "url--x", "object_marking_refs": labels.object_marking_refs });
    let objects = [vec![object], labels.definitions].concat();
    json!({ "type": "bundle", "objects": objects })
}

fn in_csaf(marking: &Marking, version: csaf::CsafVersion) -> Value {
    let labels = csaf::write_labels(marking, version).labels;
    let mut distribution = json!({ "tlp": { "label": labels.tlp }, "text": labels.text });
    if let Some(id) = uuid(labels.sharing_group) {
        distribution["sharing_group"] = json!({ "id": id });
    }
    json!({ "document": { "csaf_version": "2.1", "distribution": distribution } })
}

fn in_iep(marking: &Marking) -> Value {
    let terms = iep::write_labels(marking).labels;
    json!({
        "iep_version": "2.0", "tlp": terms.tlp, "permitted_actions": terms.permitted_actions, "attribution": terms.attribution,
        "affected_party_notifications": terms.affected_party_notifications, "unmodified_resale": terms.unmodified_resale,
        "encrypt_in_transit": terms.encrypt_in_transit,
    })
}

proptest! {
    #[test]
    fn no_language_widens_a_marking(marking in marking()) {
        let with_pap = [
            in_misp(&marking, misp::MispReceiver::Pulls),
            in_misp(&marking, misp::MispReceiver::Stores),
            in_stix(&marking, stix::TlpVersion::One),
            in_stix(&marking, stix::TlpVersion::Two),
            in_csaf(&marking, csaf::CsafVersion::V2_0),
            in_csaf(&marking, csaf::CsafVersion::V2_1),
            in_iep(&marking),
        ];
        for document in &with_pap {
            let back = read(document);
            prop_assert!(back.tlp >= marking.tlp && back.pap >= marking.pap, "{document}");
            prop_assert!(back.strip_attribution >= marking.strip_attribution, "{document}");
        }
        let without = json!({ "source.ip": "192.0.2.1", "tlp": intelmq::write_labels(&marking).labels });
        for document in with_pap.iter().chain([&without]) {
            let back = read(document);
            prop_assert!(back.tlp >= marking.tlp && back.held.is_none(), "{document}");
            // A recipient limit that is not written as a group must become at least TLP:AMBER+STRICT.
            let limited = marking.groups.is_some() || !marking.not_releasable_to.is_empty();
            prop_assert!(!limited || back.groups.is_some() || back.tlp >= Tlp::AmberStrict, "{document}");
        }
    }
}
