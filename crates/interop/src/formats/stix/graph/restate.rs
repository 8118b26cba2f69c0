//! Changes to the header of a document that depend on what the hub has stored.

use std::collections::BTreeSet;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::view::VerifiedView;

use super::Graph;
use crate::formats::format::{Format, ParseError, RebuildError};
use crate::formats::stix::document::{
    DocumentHeader, LABELLED, ObjectEditor, StixDocument, parse_header, read_string_list,
};
use crate::formats::stix::intake::NO_SECRET;
use crate::formats::stix::validate::split_id;
use crate::formats::stix::{StixFormat, tlp_for_definition_id};
use crate::values::json;
use crate::values::json::quote_json_string;

/// Header key: the document that caused a stored one to be re-marked.
const RESTATED: &str = "restated";
/// Header key: this version may only tighten markings. A later version, created by a review, may relax them.
const TIGHTENING: &str = "tightening";
/// Header key: an operator asked for this version to be marked from scratch.
const REASSESSED: &str = "reassessed";

/// Distinguishes a new version of a bundle from an unrelated bundle with the same id.
pub struct BundleIdentity {
    /// The document's UUID.
    pub uuid: ObjectUuid,
    /// As [`Graph::content_ids`].
    pub content: BTreeSet<ObjectUuid>,
}

/// The documents of a sequence, in order.
///
/// # Errors
/// Invalid JSON.
pub fn documents(native: &[u8]) -> Result<Vec<&[u8]>, ParseError> {
    json::parse_sequence(native)?.map(|value| Ok(value?.raw.as_bytes())).collect()
}

/// The identity of each document of a normalised sequence.
pub fn identities(native: &[u8]) -> Result<Vec<BundleIdentity>, ParseError> {
    let mut all = Vec::new();
    for value in json::parse_sequence(native)? {
        let value = value?;
        let document = StixDocument::from_json(&value)?;
        let ids = document
            .objects()
            .filter_map(|object| object.text_at("id"))
            .filter(|id| is_neither_identity_nor_definition(id));
        let content = ids.filter_map(|id| Some(split_id(&id)?.1)).collect();
        all.push(BundleIdentity { uuid: document.read_header(NO_SECRET).uuid, content });
    }
    Ok(all)
}

/// Replaces the UUIDs of the documents in a normalised sequence.
pub fn renamed(native: &[u8], uuids: &[ObjectUuid]) -> Result<Vec<u8>, ParseError> {
    let mut out = Vec::with_capacity(native.len());
    for (value, uuid) in json::parse_sequence(native)?.zip(uuids) {
        let value = value?;
        let document = StixDocument::from_json(&value)?;
        DocumentHeader { uuid: *uuid, ..document.read_header(NO_SECRET) }
            .append_document_with_header(&mut out, document.content.raw);
    }
    Ok(out)
}

/// Builds the next version of a stored document, to be re-marked because of the document or marking definition `cause`.
///
/// # Errors
/// As [`Format::rebuild`].
pub fn restated(
    view: &VerifiedView,
    graph: &Graph,
    version: ObjectVersion,
    cause: &ObjectUuid,
) -> Result<Vec<u8>, RebuildError> {
    rebuild_document_with_version(
        view,
        graph,
        version,
        vec![(RESTATED.to_owned(), quote_json_string(&cause.hyphenated()))],
    )
}

/// Like [`restated`], but the result is marked as a new document, without the stored version's restrictions.
///
/// # Errors
/// As [`Format::rebuild`].
pub fn reassessed(view: &VerifiedView, graph: &Graph, version: ObjectVersion) -> Result<Vec<u8>, RebuildError> {
    rebuild_document_with_version(view, graph, version, vec![(REASSESSED.to_owned(), "true".to_owned())])
}

/// Whether [`reassessed`] made a document.
pub fn is_reassessed(document: &[u8]) -> bool {
    parse_header(document).is_some_and(|header| header.get(REASSESSED).is_some())
}

fn rebuild_document_with_version(
    view: &VerifiedView,
    graph: &Graph,
    version: ObjectVersion,
    other: Vec<(String, String)>,
) -> Result<Vec<u8>, RebuildError> {
    let content = String::from_utf8(StixFormat.rebuild(view)?).map_err(|_| RebuildError::Conflict)?;
    let header = DocumentHeader {
        labelled: graph.nodes.iter().filter(|node| node.has_publisher_label).map(|node| node.id.clone()).collect(),
        other,
        ..DocumentHeader::new(view.share().uuid, Some(version.0))
    };
    let mut out = Vec::with_capacity(content.len() + 256);
    header.append_document_with_header(&mut out, &content);
    Ok(out)
}

/// Removes inherited TLP markings from a rebuilt document. Rebuilding writes them out, which would make them explicit.
pub fn without_inherited(document: &[u8], inherits: impl Fn(&ObjectUuid) -> bool) -> Result<Vec<u8>, ParseError> {
    let value = json::parse_large(document)?;
    let edit = |_, object: &json::Value<'_>| {
        split_id(&object.text_at("id")?).filter(|(_, id)| inherits(id))?;
        let mut marking_refs = read_string_list(object, "object_marking_refs");
        marking_refs.retain(|id| tlp_for_definition_id(id).is_none());
        let mut edited = ObjectEditor::from_object(object);
        match marking_refs.is_empty() {
            true => edited.remove("object_marking_refs"),
            false => edited.set("object_marking_refs", serde_json::json!(marking_refs).to_string()),
        }
        Some(edited.finish())
    };
    Ok(StixDocument::from_json(&value)?.rewrite_objects(edit, None).into_bytes())
}

/// The cause that [`restated`] wrote into a document.
pub fn restated_for(document: &[u8]) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&parse_header(document)?.text_at(RESTATED)?).ok()
}

/// Flags a [`restated`] document as tightening only, so that no marking of the stored version is relaxed.
pub fn as_tightening(document: &[u8]) -> Result<Vec<u8>, ParseError> {
    rewrite_header(document, |header| {
        header.other.extend(header.version.map(|version| (TIGHTENING.to_owned(), version.to_string())));
    })
}

/// Whether [`as_tightening`] flagged this version of the document.
pub fn is_tightening(document: &[u8], version: ObjectVersion) -> bool {
    parse_header(document).and_then(|header| header.get(TIGHTENING)?.raw.parse::<u64>().ok()) == Some(version.0)
}

/// The UUID and version of a normalised document.
pub fn uuid_and_version(document: &[u8]) -> Option<(ObjectUuid, ObjectVersion)> {
    let stated = parse_header(document).and_then(|header| {
        let uuid = ObjectUuid::parse_hyphenated(&header.text_at("uuid")?).ok()?;
        Some((uuid, ObjectVersion(header.get("version")?.raw.parse().ok()?)))
    });
    stated.or_else(|| {
        let value = json::parse_large(document).ok()?;
        let document = StixDocument::from_json(&value).ok()?;
        Some((document.read_or_derive_uuid(NO_SECRET), ObjectVersion(document.read_or_derive_version()?)))
    })
}

/// A normalised document with another version. If it `is_restated`, it keeps the restrictions of the stored one, as with [`restated`].
pub fn renumbered(document: &[u8], version: ObjectVersion, is_restated: bool) -> Result<Vec<u8>, ParseError> {
    rewrite_header(document, |header| {
        header.version = Some(version.0);
        let cause = quote_json_string(&header.uuid.hyphenated());
        if is_restated {
            header.other.push((RESTATED.to_owned(), cause));
        }
    })
}

fn rewrite_header(document: &[u8], change: impl FnOnce(&mut DocumentHeader)) -> Result<Vec<u8>, ParseError> {
    let value = json::parse_large(document)?;
    let mut out = Vec::with_capacity(document.len() + 128);
    let document = StixDocument::from_json(&value)?;
    let mut header = document.read_header(NO_SECRET);
    change(&mut header);
    header.append_document_with_header(&mut out, document.content.raw);
    Ok(out)
}

/// Whether any document of a normalised sequence may have a publisher's label. Nothing is parsed.
pub fn may_have_label(native: &[u8]) -> bool {
    std::str::from_utf8(native).is_ok_and(|text| text.contains(&quote_json_string(LABELLED)))
}

/// Finds objects whose own last marking equals the publisher's label, since a stored copy cannot distinguish the two. Returns the
/// document's UUID and version with their positions; `None` if there are none.
pub fn self_marked(document: &[u8]) -> Option<(ObjectUuid, ObjectVersion, BTreeSet<u32>)> {
    let value = json::parse_large(document).ok()?;
    let document = StixDocument::from_json(&value).ok()?;
    let header = Some(document.read_header(NO_SECRET)).filter(|header| !header.labelled.is_empty())?;

    let positions = find_other_objects_sharing_label(&document, &header.labelled);
    (!positions.is_empty()).then_some((header.uuid, ObjectVersion(header.version?), positions))
}

/// Finds the objects outside `labelled` whose last marking is the same TLP definition as that of one inside it.
fn find_other_objects_sharing_label(document: &StixDocument<'_, '_>, labelled: &BTreeSet<String>) -> BTreeSet<u32> {
    let mut labels = BTreeSet::new();
    let mut others = Vec::new();
    for (position, object) in (0..).zip(document.objects()) {
        let last = read_string_list(&object, "object_marking_refs").pop();
        let Some(last) = last.filter(|id| tlp_for_definition_id(id).is_some()) else { continue };
        if object.text_at("id").is_some_and(|id| labelled.contains(&*id)) {
            labels.insert(last);
        } else {
            others.push((position, last));
        }
    }

    others.into_iter().filter(|(_, last)| labels.contains(last)).map(|(at, _)| at).collect()
}

pub(super) fn is_neither_identity_nor_definition(id: &str) -> bool {
    !id.starts_with("identity--") && !id.contains("-definition--")
}
