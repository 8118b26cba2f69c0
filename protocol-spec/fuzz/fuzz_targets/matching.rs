//! Messages of private matching, as a document and as another hub's view.
#![no_main]

use cresset_interop::Format;
use cresset_interop::matching::{MatchBody, MatchFormat, MatchMessage};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| {
    if let Ok(object) = MatchFormat.parse(data) {
        let message = read(object).expect("a document that parses is a valid view");
        assert_eq!(read(MatchFormat.parse(&message.to_json()).expect("it parses again")), Some(message));
    }
    // Mutation alone rarely reaches a list of the right length, so the input also replaces one field of a valid message.
    let [kind, field, token @ ..] = data else { return };
    let id = ObjectUuid([7; 16]);
    let elements = vec![[1; 32]; 16];
    let body = match kind % 3 {
        0 => MatchBody::Offer { per_day: 1, needs_approval: false, tags: vec![0; 1_024] },
        1 => MatchBody::Query { elements },
        _ => MatchBody::Answer { query: id, offer: id, elements },
    };
    let mut object = MatchFormat.parse(&MatchMessage::new(id, UnixSeconds(1), body).to_json()).expect("it is valid");
    object.units.change(|unit| {
        let position = usize::from(*field) % unit.attributes.len();
        unit.attributes[position].value = String::from_utf8_lossy(token).into_owned();
    });
    if let Some(message) = read(object) {
        MatchFormat.parse(&message.to_json()).expect("what is accepted can be written");
    }
});

fn read(object: CtiObject) -> Option<MatchMessage> {
    MatchMessage::from_view(&VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([0; 32])).ok()?).ok()
}
