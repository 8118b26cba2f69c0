//! The plain indicators of OpenIOC 1.0 and 1.1: terms that are enough for a match by themselves.

use super::document::RecordTable;
use super::xml::XmlElement;
use crate::file_intake::list::hint::has_word;
use crate::formats::extract::TextFragment;
use crate::formats::intake::IntakeError;

pub(super) const ROOTS: [&str; 2] = ["ioc", "OpenIOC"];
/// The search terms for each indicator type, in lower case.
const TYPES: [(&str, &str); 7] = [
    (
        "hash",
        "fileitem/md5sum fileitem/sha1sum fileitem/sha256sum driveritem/md5sum serviceitem/pathmd5sum \
         serviceitem/servicedllmd5sum processitem/sectionlist/memorysection/md5sum",
    ),
    ("domain", "network/dns dnsentryitem/host dnsentryitem/recordname urlhistoryitem/hostname"),
    (
        "ip",
        "portitem/remoteip processitem/portlist/portitem/remoteip routeentryitem/destination dnsentryitem/recorddata/ipv4address",
    ),
    ("url", "network/uri urlhistoryitem/url filedownloadhistoryitem/sourceurl"),
    ("email", "email/from"),
    ("filename", "fileitem/filename fileitem/fullpath"),
    ("user-agent", "network/useragent"),
];

/// Converts the terms of an OpenIOC document that match by themselves to a table, and counts the others in a note.
pub(super) fn convert_terms_to_table(root: &XmlElement) -> Result<RecordTable<5>, IntakeError> {
    let mut records = RecordTable::new(["type", "value", "comment", "time", "to_ids"]);
    let time = root.attribute("last-modified").unwrap_or_default();

    let mut left_out = root.self_and_descendants().filter(|element| element.name == "IndicatorItem").count();
    let mut substrings = 0;
    for term in list_standalone_match_terms(root) {
        let Some(kind) = find_indicator_type(term) else { continue };
        let Some(is_exact) = parse_exact_or_substring_condition(term, kind) else { continue };
        left_out -= 1;
        substrings += usize::from(!is_exact);

        let to_ids = if is_exact { "" } else { "false" };
        records.add_row([kind, read_term_value(term), term.text_at("Comment"), time, to_ids])?;
    }

    records.add_count_note("OpenIOC terms that are not plain indicators, and not shared", left_out);
    records.add_count_note("OpenIOC terms with `contains`, which are not for detection", substrings);
    collect_metadata(root, &mut records.metadata);
    Ok(records)
}

/// Lists the terms of a document that are enough for a match by themselves.
fn list_standalone_match_terms(root: &XmlElement) -> Vec<&XmlElement> {
    let mut terms = Vec::new();
    for definition in root.children_named("definition").chain(root.children_named("criteria")) {
        collect_standalone_match_terms(definition, &mut terms);
    }
    terms
}

/// Whether a term matches a whole value rather than a substring. `None` for any other condition.
fn parse_exact_or_substring_condition(term: &XmlElement, kind: &str) -> Option<bool> {
    match term.attribute("condition").unwrap_or_default().to_ascii_lowercase().as_str() {
        "is" => Some(true),
        "contains" => Some(kind == "hash"),
        _ => None,
    }
}

/// Returns a term's value. MISP's export may leave the content empty and write the value as the id.
fn read_term_value(term: &XmlElement) -> &str {
    match term.text_at("Content") {
        "" => term.attribute("id").unwrap_or_default(),
        content => content,
    }
}

fn find_indicator_type(term: &XmlElement) -> Option<&'static str> {
    let search = term.find_by_path("Context")?.attribute("search")?.to_ascii_lowercase();
    TYPES.iter().find(|(_, searches)| has_word(searches, &search)).map(|(kind, _)| *kind)
}

/// Collects the texts around the values, which may hold labels.
fn collect_metadata(root: &XmlElement, metadata: &mut Vec<TextFragment>) {
    metadata.extend(root.attributes.iter().map(|(name, value)| TextFragment::property(name, value)));
    for element in root.self_and_descendants().filter(|element| element.name != "Content") {
        let name = element.attribute("rel").or_else(|| element.attribute("name")).unwrap_or(&element.name);
        let text = if element.name == "param" { element.text_at("value") } else { element.text.trim() };
        if !text.is_empty() {
            metadata.push(TextFragment::property(name, text));
        }
    }
}

fn collect_standalone_match_terms<'e>(parent: &'e XmlElement, terms: &mut Vec<&'e XmlElement>) {
    for child in parent.children.iter().filter(|child| !child.is_attribute_true("negate")) {
        match child.name.as_str() {
            "IndicatorItem" => terms.push(child),
            "Indicator" if child.is_disjunction() => collect_standalone_match_terms(child, terms),
            _ => {}
        }
    }
}
