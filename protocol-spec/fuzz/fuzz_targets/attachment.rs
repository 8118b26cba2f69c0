//! The manifest of an attachment, as its origin parses it and as another hub may send it. No rebuilt document has the key.
#![no_main]

mod seeds;

use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, AttachmentFormat, ContentKey, Manifest, without_key};
use cresset_interop::json::{self, UnitSpec};
use cresset_interop::{Format, Formats, convert};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::{CtiObject, ObjectKind, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use libfuzzer_sys::fuzz_target;

const SEED: &str = r#"{"id":"05050505-0505-0505-0505-050505050505","tlp":"TLP:AMBER","title":"Cable 2","name":"cable2.tif",
"media_type":"image/tiff","kind":"sensor","about":"06060606-0606-0606-0606-060606060606","recorded_at":1790000000,"licence":"CC0-1.0",
"geometry":{"type":"Point","coordinates":[24.5,59.5]},"size":5,
"sha256":"08bb5e5d6eaac1049ede0893d30ed022b1a4d9b5b48db414871f51c9cb35283d",
"root":"753723e947bb86231ef5bd00d5a78b6634bebfd74393fa634a249157f9d974c6",
"key":"000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f"}"#;

fuzz_target!(init: seeds::write("attachment", &[SEED.into()]), |data: &[u8]| {
    if let Some(view) = AttachmentFormat.parse(data).ok().and_then(view_of) {
        assert!(Manifest::from_view(&view).is_some() && ContentKey::from_view(&view).is_some());
        receive(view);
    }
    if let Some(view) = unchecked(data).and_then(view_of) {
        receive(view);
    }
});

/// Any JSON as a manifest: another hub need not have validated it.
fn unchecked(data: &[u8]) -> Option<CtiObject> {
    let uuid = ObjectUuid([5; 16]);
    let marking = Marking::new(Tlp::Green);
    let container = UnitSpec::new(UnitKind::Container, "attachment", marking.clone()).with_uuid(uuid);
    Some(CtiObject {
        uuid,
        version: ObjectVersion(1),
        media_type: ATTACHMENT_MEDIA_TYPE.to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking,
        units: json::cut(&json::parse(data).ok()?, container, |_, _| Ok(None)).ok()?,
        native_digest: [0; 32],
    })
}

fn view_of(object: CtiObject) -> Option<VerifiedView> {
    VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([0; 32])).ok()
}

fn receive(view: VerifiedView) {
    let Ok(rebuilt) = AttachmentFormat.rebuild(&view) else { return };
    assert!(json::parse(&rebuilt).expect("a rebuilt manifest is JSON").get("key").is_none());
    let _ = convert::to_stix(&Formats::default(), &view);
    assert!(ContentKey::from_view(&without_key(view)).is_none());
}
