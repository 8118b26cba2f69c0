//! `cresset policy marking`: how the labels of a document are read.

use std::collections::BTreeMap;
use std::path::PathBuf;

use clap::Args;
use cresset_api::output::join_abridged;
use cresset_api::{CommandResult, Output, Table, files};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::labels::{MarkedDocument, MarkedElement, read_labels};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking};
use serde::Serialize;

pub(crate) const EXAMPLES: &[&str] = &["cresset policy marking event.json"];

#[derive(Debug, Args)]
pub struct MarkingArguments {
    /// MISP event, STIX bundle, CSAF advisory, IntelMQ events or IEP policy as JSON; `-` reads standard input.
    pub file: PathBuf,
}

pub fn show_file_markings(arguments: &MarkingArguments, output: Output) -> CommandResult {
    let bytes = files::read_file_or_stdin(&arguments.file, DOCUMENT_BYTES_MAX)?;
    let bytes = files::decode_to_utf8(&arguments.file, bytes)?;
    let documents = read_labels(&bytes)?;
    output.print_success(&MarkingResponse::new(&documents), render_markings)
}

/// The output of `cresset policy marking`.
#[derive(Debug, Serialize)]
pub struct MarkingResponse {
    documents: Vec<DocumentView>,
}

#[derive(Debug, Serialize)]
struct DocumentView {
    format: &'static str,
    name: String,
    /// Null if the format has markings only on individual elements.
    marking: Option<MarkingView>,
    elements: Vec<ElementView>,
    warnings: Vec<String>,
}

#[derive(Debug, Serialize)]
struct ElementView {
    name: String,
    marking: MarkingView,
}

#[derive(Debug, Serialize)]
struct MarkingView {
    tlp: &'static str,
    pap: &'static str,
    /// The whole marking in a line.
    words: String,
    /// Whether the TLP is the default because no label was given.
    is_default: bool,
    /// Why the element needs review before release.
    held: Option<&'static str>,
    /// Null means unrestricted; an empty list means the hub's own organisation only.
    sharing_groups: Option<Vec<String>>,
}

impl MarkingResponse {
    pub fn new(documents: &[MarkedDocument]) -> Self {
        Self { documents: documents.iter().map(DocumentView::new).collect() }
    }
}

impl DocumentView {
    fn new(document: &MarkedDocument) -> Self {
        let element =
            |it: &MarkedElement| ElementView { name: it.name.clone(), marking: MarkingView::new(&it.marking) };
        Self {
            format: document.format,
            name: document.name.clone(),
            marking: document.marking.as_ref().map(MarkingView::new),
            elements: document.elements.iter().map(element).collect(),
            warnings: document.warnings.iter().map(ToString::to_string).collect(),
        }
    }
}

impl MarkingView {
    fn new(marking: &Marking) -> Self {
        let uuid = |group: &cresset_protocol::ids::GroupId| ObjectUuid(group.0).hyphenated();
        Self {
            tlp: marking.tlp.label(),
            pap: marking.pap.label(),
            words: describe_marking(marking),
            is_default: marking.tlp_is_default,
            held: marking.held.map(reason_code),
            sharing_groups: marking.groups.as_ref().map(|groups| groups.iter().map(uuid).collect()),
        }
    }
}

/// Renders the markings, grouping elements with equal markings.
fn render_markings(answer: &MarkingResponse) -> String {
    answer.documents.iter().map(render_document).collect::<Vec<_>>().join("\n")
}

/// Renders a document's own marking, its elements grouped by marking, and its first warnings.
fn render_document(document: &DocumentView) -> String {
    let unmarked = "no marking of its own, each member is marked separately";
    let own = document.marking.as_ref().map_or(unmarked, |own| own.words.as_str());
    let heading = format!("{} {}: {}\n", document.format, escape_untrusted(&document.name), escape_untrusted(own));

    let mut warnings = Table::new(2);
    for warning in document.warnings.iter().take(LINES_MAX) {
        warnings.add_row(["!", warning]);
    }
    if document.warnings.len() > LINES_MAX {
        warnings.add_row(["!", &format!("{} more, see --json", document.warnings.len() - LINES_MAX)]);
    }

    heading + &render_elements(document) + &warnings.render()
}

/// Renders a row for each marking, with the number and the first names of the elements that have it.
fn render_elements(document: &DocumentView) -> String {
    let mut names_by_marking: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for element in &document.elements {
        names_by_marking.entry(&element.marking.words).or_default().push(&element.name);
    }

    let mut table = Table::new(2);
    for (description, names) in &names_by_marking {
        let is_own = document.marking.as_ref().is_some_and(|own| own.words == *description);
        let description = if is_own { "the same" } else { *description };
        table.add_row([&names.len().to_string(), &format!("{description}: {}", join_abridged(names, NAMES_MAX))]);
    }
    table.render()
}

/// Maximum number of warnings to print.
const LINES_MAX: usize = 20;

const NAMES_MAX: usize = 4;

/// Describes a marking in one line, omitting default values.
fn describe_marking(marking: &Marking) -> String {
    let mut parts = vec![describe_tlp(marking), marking.pap.to_string()];
    parts.extend(describe_groups(marking));
    match marking.identifier_role {
        None | Some(IdentifierRole::Attacker) => {}
        Some(IdentifierRole::Unknown) => parts.push("may identify a person".to_owned()),
        Some(IdentifierRole::Bystander) => parts.push("identifies a bystander".to_owned()),
        Some(IdentifierRole::Victim) => parts.push("identifies a victim".to_owned()),
    }

    if marking.strip_attribution {
        parts.push("source not to be named".to_owned());
    }
    if marking.exercise {
        parts.push("exercise".to_owned());
    }
    if let Some(embargo_end) = marking.not_before {
        parts.push(format!("not before {}", format_utc_time(embargo_end.0)));
    }
    if let Some(deadline) = marking.destroy_by {
        parts.push(format!("destroy by {}", format_utc_time(deadline.0)));
    }
    parts.extend(marking.licences.iter().map(|licence| format!("terms: {licence}")));

    parts.join(", ")
}

/// Describes a marking's TLP, and whether it is a default or held for review.
fn describe_tlp(marking: &Marking) -> String {
    match marking.held {
        Some(reason) => format!("{}, held for review: {}", marking.tlp, describe_held_reason(reason)),
        None if marking.tlp_is_default => format!("{} by default, nobody stated a label", marking.tlp),
        None => marking.tlp.to_string(),
    }
}

/// Describes the sharing groups to which a marking restricts its content, if it does.
fn describe_groups(marking: &Marking) -> Option<String> {
    let groups = marking.groups.as_ref()?;
    if groups.is_empty() {
        return Some("own organisation only".to_owned());
    }
    let uuids: Vec<_> = groups.iter().map(|group| ObjectUuid(group.0).hyphenated()).collect();
    Some(format!("sharing group {} only", uuids.join(" or ")))
}

fn reason_code(reason: HeldReason) -> &'static str {
    match reason {
        HeldReason::UnknownLabel => "unknown-label",
        HeldReason::LookAlikeLabel => "look-alike-label",
        HeldReason::Classified => "classified",
        HeldReason::UnknownRole => "unknown-role",
    }
}

fn describe_held_reason(reason: HeldReason) -> &'static str {
    match reason {
        HeldReason::UnknownLabel => "an unknown label",
        HeldReason::LookAlikeLabel => "text that resembles a label",
        HeldReason::Classified => "a classification mark",
        HeldReason::UnknownRole => "nobody stated whose identifier it is",
    }
}

#[cfg(test)]
mod tests {
    use cresset_interop::labels::read_labels;

    use super::*;

    fn shown(document: serde_json::Value) -> String {
        render_markings(&MarkingResponse::new(&read_labels(document.to_string().as_bytes()).unwrap()))
    }

    #[test]
    fn elements_with_one_marking_stand_in_one_line() {
        let attribute = |number: u8, tag: &str| {
            serde_json::json!({
                "uuid": format!("0b1c2d3e-0000-4000-8000-0000000001{number:02x}"), "type": "domain", "value": "x",
                "Tag": [{ "name": tag }],
            })
        };
        let event = serde_json::json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "info": "x", "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [attribute(1, "tlp:clear"), attribute(2, "tlp:red"), attribute(3, "tlp:red")],
        } });
        let text = shown(event);
        let mut lines = text.lines();
        assert_eq!(lines.next().unwrap(), "MISP event 0b1c2d3e-0000-4000-8000-000000000001: TLP:GREEN, PAP:AMBER");
        assert!(
            text.contains("  2  TLP:RED, PAP:AMBER: attribute domain 0b1c2d3e-0000-4000-8000-000000000102,"),
            "{text}"
        );
        assert!(!text.contains("!"), "{text}");
    }

    #[test]
    fn a_label_that_only_looks_right_is_explained() {
        let text = shown(serde_json::json!({ "source.ip": "192.0.2.1", "tlp": "gr\u{1b}een" }));
        assert!(text.starts_with("IntelMQ event: TLP:RED, held for review: text that resembles a label"), "{text}");
        assert!(text.contains("  !  label `gr\\u{1b}een` of event has a non-standard"), "{text}");
    }

    #[test]
    fn a_bundle_says_that_each_object_counts_for_itself() {
        let object = serde_json::json!({ "type": "domain-name", "id": "domain-name--x", "value": "x" });
        let text = shown(serde_json::json!({ "type": "bundle", "objects": [object] }));
        assert!(text.starts_with("STIX bundle of 1: no marking of its own"), "{text}");
        assert!(
            text.contains("1  TLP:AMBER+STRICT by default, nobody stated a label, PAP:AMBER: domain-name--x"),
            "{text}"
        );
    }
}
