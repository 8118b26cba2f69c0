//! Tests for the manifests of attachments.

use cresset_interop::alert::Geometry;
use cresset_interop::attachment::{
    ATTACHMENT_BYTES_MAX, AttachmentDescription, AttachmentFormat, AttachmentKind, ContentKey, Manifest, without_key,
};
use cresset_interop::convert::{to_misp, to_stix};
use cresset_interop::intake::IntakeContext;
use cresset_interop::{Format, Formats, TransferScope, fields, fingerprint};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::{CtiObject, ObjectKind, PathStep, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::FieldRoles;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use serde_json::{Value, json};

const KEY: ContentKey = ContentKey([0xcd; 32]);

fn manifest() -> Manifest {
    let description = AttachmentDescription {
        title: "Cable 2 from above".into(),
        name: "cable2.tif".into(),
        media_type: "image/tiff".into(),
        kind: AttachmentKind::Imagery,
        about: Some(ObjectUuid([2; 16]).hyphenated()),
        recorded_at: Some(1_790_000_000),
        licence: Some("CC-BY-4.0".into()),
        geometry: Some(Geometry::Point(vec![24.5, 59.0])),
    };
    Manifest { id: ObjectUuid([1; 16]), tlp: Tlp::Amber, description, size: 5, sha256: "ab".repeat(32), root: [3; 32] }
}

fn object(manifest: &Manifest) -> CtiObject {
    AttachmentFormat.parse(manifest.document(&KEY).to_string().as_bytes()).unwrap()
}

fn view(object: CtiObject) -> VerifiedView {
    VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([7; 32])).unwrap()
}

#[test]
fn a_view_gives_the_manifest_and_the_key_back() {
    let whole = view(object(&manifest()));
    assert_eq!((Manifest::from_view(&whole), ContentKey::from_view(&whole)), (Some(manifest()), Some(KEY)));
    let shown = without_key(whole);
    assert_eq!((Manifest::from_view(&shown), ContentKey::from_view(&shown)), (Some(manifest()), None));
    assert!(shown.seed().is_none());
}

#[test]
fn no_output_has_the_key() {
    let whole = view(object(&manifest()));
    let formats = Formats::default();
    let rebuilt: Value = serde_json::from_slice(&formats.rebuild(&whole).unwrap()).unwrap();
    assert_eq!(rebuilt, serde_json::to_value(manifest()).unwrap());
    let event = to_misp(&formats, &whole).unwrap().unwrap();
    let event = String::from_utf8(formats.rebuild(&event.view).unwrap()).unwrap();
    let stix: String = to_stix(&formats, &whole).unwrap().objects.into_iter().map(|object| object.json).collect();
    for text in [event, stix] {
        assert!(text.contains("abababab") && !text.contains("cdcdcdcd"), "{text}");
    }
    assert_eq!(AttachmentFormat.transfer_scope(), TransferScope::Nowhere);
}

#[test]
fn only_the_key_has_no_role_and_it_is_no_detail_of_the_content() {
    let object = object(&manifest());
    let schema = AttachmentFormat.schema();
    for unit in object.units.iter() {
        for field in &unit.attributes {
            let is_key = field.path.first() == Some(&PathStep::Key("key".into()));
            assert_eq!(schema.roles(&unit, field).is_empty(), is_key, "{:?}", field.path);
        }
        assert!(!schema.is_for_detection(&unit));
        assert!(fingerprint::details(schema, &unit).all(|(text, _)| !text.contains("cdcd")));
    }
}

#[test]
fn a_file_is_never_a_manifest() {
    let document = manifest().document(&KEY).to_string().into_bytes();
    assert_eq!(Formats::default().recognise(&document).map(|format| format.name()), Some("attachment"));
    assert!(AttachmentFormat.normalise(document, &IntakeContext { secret: &[0; 32], groups: &[] }).is_err());
}

#[test]
fn an_invalid_or_unknown_field_is_refused() {
    let faults = [
        ("size", json!(0)),
        ("size", json!(ATTACHMENT_BYTES_MAX + 1)),
        ("name", json!("../cable2.tif")),
        ("name", json!("ä".repeat(128))),
        ("title", json!("two\nlines")),
        ("media_type", json!("text/html; charset=utf-8")),
        ("kind", json!("film")),
        ("about", json!("the alert")),
        ("sha256", json!("AB".repeat(32))),
        ("root", json!("03")),
        ("key", Value::Null),
        ("geometry", json!({ "type": "Point", "coordinates": [200.0, 0.0] })),
        ("remark", json!("travels unchecked")),
    ];
    for (field, value) in faults {
        let mut document = manifest().document(&KEY);
        document[field] = value;
        assert!(AttachmentFormat.parse(document.to_string().as_bytes()).is_err(), "{field}");
    }
}

#[test]
fn a_later_version_is_invalid() {
    let later = view(CtiObject { version: ObjectVersion(2), ..object(&manifest()) });
    assert!(Manifest::from_view(&later).is_none() && AttachmentFormat.check(&later).is_err());
}

#[test]
fn captures_and_recordings_are_tagged_as_telemetry() {
    for kind in AttachmentKind::ALL {
        let mut manifest = manifest();
        manifest.description.kind = *kind;
        let object = object(&manifest);
        let tags = fields::labels(AttachmentFormat.schema(), &object.units, FieldRoles::OBJECT_LABEL);
        let expected = ["capture", "sensor"].contains(&kind.name());
        assert_eq!((object.kind == ObjectKind::Telemetry, tags.len()), (expected, usize::from(expected)), "{kind}");
        assert_eq!(Manifest::from_view(&view(object)), Some(manifest));
    }
}

#[test]
fn a_restricted_name_restricts_the_key() {
    let mut object = object(&manifest());
    object.units.change(|unit| {
        if unit.kind == UnitKind::Attribute {
            unit.marking = Marking::new(Tlp::Red);
        }
    });
    AttachmentFormat.restrict_dependents(&mut object).unwrap();
    assert!(object.units.iter().all(|unit| unit.marking.tlp == Tlp::Red) && object.marking.tlp == Tlp::Red);
}
