//! Tests for finding a format by media type, name or content.

use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::sightings::SIGHTINGS_MEDIA_TYPE;
use cresset_interop::{Formats, RebuildError};

#[test]
fn a_document_without_a_registered_media_type_is_misp() {
    let formats = Formats::default();
    for stated in [None, Some(""), Some("application/json"), Some("application/x-www-form-urlencoded")] {
        assert_eq!(formats.for_document(stated).media_type(), MISP_MEDIA_TYPE, "{stated:?}");
    }
    let stated = "Application/vnd.cresset.sightings+JSON ; charset=utf-8";
    assert_eq!(formats.for_document(Some(stated)).media_type(), SIGHTINGS_MEDIA_TYPE);
}

#[test]
fn a_format_is_found_by_name_and_by_content() {
    let formats = Formats::default();
    assert_eq!(formats.named("MISP").map(|format| format.media_type()), Some(MISP_MEDIA_TYPE));
    let recognised = |text: &str| formats.recognise(text.as_bytes()).map(|format| format.name());
    for text in [r#"{"Event":{}}"#, r#"[{"info":"a"}]"#, r#"{"response":[]}"#, "{\"info\":\"a\"}\n{"] {
        assert_eq!(recognised(text), Some("misp"), "{text}");
    }
    assert_eq!(recognised(r#"{"colour":"blue"}"#), None);
}

#[test]
fn an_object_with_an_unknown_media_type_is_not_read_as_misp() {
    let unknown = Formats::default().get("application/json").err();
    assert_eq!(unknown, Some(RebuildError::MediaType("application/json".to_owned())));
}
