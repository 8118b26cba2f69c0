//! Tests for the format of matching messages.

use cresset_interop::matching::{
    LIFETIME_S, MATCH_MEDIA_TYPE, MatchBody, MatchFormat, MatchMessage, MatchRejectionReason,
};
use cresset_interop::{Format, FormatCategory, Formats};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;

const ID: ObjectUuid = ObjectUuid([7; 16]);

fn message(body: MatchBody) -> MatchMessage {
    MatchMessage::new(ID, UnixSeconds(1_790_000_000), body)
}

fn offer(tags: Vec<u64>) -> MatchMessage {
    message(MatchBody::Offer { per_day: 2_048, needs_approval: false, tags })
}

fn query(size: usize) -> MatchMessage {
    message(MatchBody::Query { elements: vec![[0xab; 32]; size] })
}

fn view(object: CtiObject) -> VerifiedView {
    VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([3; 32])).unwrap()
}

#[test]
fn a_share_shows_kind_and_size_class_and_the_view_gives_the_message_back() {
    let answer =
        |size| message(MatchBody::Answer { query: ID, offer: ObjectUuid([8; 16]), elements: vec![[1; 32]; size] });
    let cases = [
        (offer((0..1_024).collect()), "match-offer", 16),
        (offer((0..1 << 15).collect()), "match-offer", 128),
        (query(16), "match-query", 64),
        (query(128), "match-query", 512),
        (query(1_024), "match-query", 4_096),
        (answer(16), "match-answer", 64),
        (answer(128), "match-answer", 512),
        (answer(1_024), "match-answer", 4_096),
        (message(MatchBody::Refusal { query: ID, cause: MatchRejectionReason::Quota }), "match-refusal", 16),
    ];
    for (message, purpose, padded_count) in cases {
        let view = view(MatchFormat.parse(&message.to_json()).unwrap());
        let share = view.share();
        assert_eq!(Vec::from_iter(&share.marking.purposes), [purpose]);
        assert_eq!((share.padded_count, share.marking.tlp), (padded_count, Tlp::AmberStrict), "{purpose}");
        assert_eq!(share.retention, Some(UnixSeconds(1_790_000_000 + LIFETIME_S)));
        assert_eq!(MatchMessage::from_view(&view).unwrap(), message);
        assert_eq!(cresset_interop::rebuild(&view).unwrap(), message.to_json());
    }
}

#[test]
fn an_invalid_document_is_refused_with_its_cause() {
    let text = |message: MatchMessage| String::from_utf8(message.to_json()).unwrap();
    let foreign = message(MatchBody::Refusal { query: ObjectUuid([8; 16]), cause: MatchRejectionReason::Declined });
    for (document, cause) in [
        (text(query(17)), "16, 128 or 1,024"),
        (text(query(2_000)), "too many fields"),
        (text(query(16)).replacen("abab", "ABAB", 1), "hexadecimal"),
        (text(query(16)).replacen("abab", "ab", 1), "hexadecimal"),
        (text(query(16)).replace("\"at\"", "\"reason\":\"x\",\"at\""), "unknown field"),
        (text(query(16)).replace("\"query\"", "\"hint\""), "`kind`"),
        (text(offer((0..3_072).collect())), "power of two"),
        (text(offer((0..1_024).rev().collect())), "not sorted"),
        (text(foreign), "same bytes"),
        ("[1]".to_owned(), "nested"),
    ] {
        let error = MatchFormat.parse(document.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn a_message_whose_share_would_mislead_an_auditor_is_refused() {
    let object = MatchFormat.parse(&query(16).to_json()).unwrap();
    let mut unmarked = CtiObject { marking: Marking::new(Tlp::AmberStrict), ..object.clone() };
    unmarked.units.change(|unit| unit.marking = Marking::new(Tlp::AmberStrict));
    for other in [unmarked, CtiObject { uuid: ObjectUuid([9; 16]), ..object }] {
        assert!(cresset_interop::check(&view(other)).is_err());
    }
}

#[test]
fn no_option_names_the_format() {
    let formats = Formats::default();
    assert_eq!(formats.category(MATCH_MEDIA_TYPE), FormatCategory::Internal);
    assert!(formats.named("match").is_none() && formats.names().all(|name| name != "match"));
}
