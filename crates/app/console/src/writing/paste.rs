//! The indicators of a pasted text, of which a person picks some. The text is read like any list, so its labels stay with its values.

use std::collections::BTreeSet;

use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::ListLayout;
use cresset_interop::misp::freetext::indicators;
use cresset_ui::{FormFields, Viewer};
use data_encoding::HEXLOWER;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::event::{ROWS_MAX, is_flag_true, iter_undeleted, list_tag_names, read_string};

const TEXT_BYTES_MAX: usize = 1 << 20;
const KEY_BYTES: usize = 8;

pub(super) struct PastedText {
    /// Identifies the text that the form's choices refer to.
    pub(super) digest: String,
    pub(super) values: Vec<FoundValue>,
    /// The labels of the text as a whole.
    pub(super) tags: Vec<String>,
    pub(super) layout: Option<ListLayout>,
    /// What was left out or is doubtful.
    pub(super) notes: Vec<String>,
}

pub(super) struct FoundValue {
    attribute: Value,
    pub(super) is_picked: bool,
    pub(super) is_detected: bool,
    /// Whether it stands in a sentence, and is neither defanged nor a hash.
    pub(super) is_doubtful: bool,
}

/// A text as the importer of lists reads it.
struct ImportedText {
    event: Value,
    notes: Vec<String>,
    layout: Option<ListLayout>,
}

impl PastedText {
    /// Finds the indicators in the form's field `text`, and which of them are picked; `None` if the field is empty.
    pub(super) async fn from_form(viewer: &Viewer, form: &FormFields) -> Result<Option<Self>, ServiceError> {
        let Some(text) = form.optional_text("text") else { return Ok(None) };
        if text.len() > TEXT_BYTES_MAX {
            return Err(too_large_error(&format!("{} MiB", TEXT_BYTES_MAX >> 20)));
        }
        // A browser submits its own line endings, which a text that the hub has filled in does not have.
        let digest = HEXLOWER.encode(&Sha256::digest(text.replace('\r', "")));

        // Import the text as a list. That skips values within sentences, so import again with those on their own lines.
        let first_import = ImportedText::import(viewer, text.clone()).await;
        let (extended, doubtful) = copy_inline_indicators_to_lines(&text, first_import.as_ref().ok());
        let ImportedText { event, notes, layout } = match extended {
            Some(extended) => ImportedText::import(viewer, extended).await?,
            None if indicators(&text).next().is_none() => first_import.map_err(|_| no_indicator_error())?,
            None => first_import?,
        };

        if iter_undeleted(&event, "Attribute").count() > ROWS_MAX {
            return Err(too_large_error(&format!("{ROWS_MAX} values")));
        }

        let notes = notes.into_iter().filter_map(|note| renumber_note(form.raw("text"), note)).collect();
        let layout = layout.map(|layout| renumber_layout(form.raw("text"), layout));

        let attributes = iter_undeleted(&event, "Attribute");
        let mut values: Vec<_> = attributes.map(|attribute| FoundValue::new(attribute, &doubtful)).collect();

        apply_checkbox_selection(form, &mut values, form.has("digest", &digest));
        Ok(Some(Self { values, tags: list_tag_names(&event), digest, layout, notes }))
    }

    /// Identifies the values in their order, so that the form's ticks can follow them through an edit of the text.
    pub(super) fn join_keys(&self) -> String {
        Vec::from_iter(self.values.iter().map(FoundValue::derive_key)).join(" ")
    }

    /// The attributes for the event. A victim that is not picked stays in it for this hub alone: policy can withhold its name from
    /// comments and the description only if it knows the name.
    pub(super) fn to_attributes(&self) -> impl Iterator<Item = Value> {
        self.values.iter().filter(|found| found.is_picked || found.is_victim()).map(|found| {
            let mut attribute = found.attribute.clone();
            if let Some(fields) = attribute.as_object_mut() {
                let is_detected = found.is_detected && !found.is_victim();
                fields.insert("to_ids".into(), is_detected.into());
                if is_detected && found.kind() == "link" {
                    fields.insert("type".into(), "url".into());
                }
                if !found.is_picked {
                    fields.insert("distribution".into(), "0".into());
                }
            }
            attribute
        })
    }
}

/// Copies the form's check boxes to the values. After an edit of the text, a new value keeps the hub's proposal.
fn apply_checkbox_selection(form: &FormFields, values: &mut [FoundValue], is_same_text: bool) {
    let shown = Vec::from_iter(form.text("shown").split(' ').take(ROWS_MAX));
    for (position, value) in values.iter_mut().enumerate() {
        let key = value.derive_key();
        let number = if is_same_text { Some(position) } else { shown.iter().position(|other| *other == key) };
        let Some(number) = number else { continue };
        value.is_picked = form.has("pick", number);
        value.is_detected = form.has("pick_detect", number);
    }
}

impl FoundValue {
    /// Wraps a MISP attribute, with the hub's proposal of whether to pick it and use it for detection.
    fn new(attribute: &Value, doubtful: &BTreeSet<String>) -> Self {
        let is_doubtful = doubtful.contains(read_string(attribute, "value"));
        let is_for_detection = is_flag_true(attribute, "to_ids") && !is_doubtful;
        let is_proposed = is_for_detection || read_string(attribute, "type") == "vulnerability";
        Self {
            attribute: attribute.clone(),
            is_picked: is_proposed,
            is_detected: is_for_detection,
            is_doubtful: is_doubtful && !is_proposed,
        }
    }

    /// How the text is read is part of it, so a value that an edit calls harmless or a victim's loses its ticks.
    fn derive_key(&self) -> String {
        let is_for_detection = is_flag_true(&self.attribute, "to_ids");
        let digest =
            Sha256::digest(format!("{} {is_for_detection} {} {}", self.kind(), self.is_doubtful, self.value()));
        HEXLOWER.encode(digest.get(..KEY_BYTES).unwrap_or_default())
    }

    pub(super) fn kind(&self) -> &str {
        read_string(&self.attribute, "type")
    }

    pub(super) fn value(&self) -> &str {
        read_string(&self.attribute, "value")
    }

    pub(super) fn comment(&self) -> &str {
        read_string(&self.attribute, "comment")
    }

    pub(super) fn tags(&self) -> Vec<String> {
        list_tag_names(&self.attribute)
    }

    pub(super) fn is_victim(&self) -> bool {
        self.kind().starts_with("target-")
    }
}

impl ImportedText {
    async fn import(viewer: &Viewer, text: String) -> Result<Self, ServiceError> {
        let publisher = &viewer.context().publisher;
        let mut query = PublishQuery {
            format: Some("list".to_owned()),
            title: Some("Pasted text".to_owned()),
            // The plan page asks for confirmation, so the import need not hold the list for review.
            asks_about_text: true,
            ..PublishQuery::default()
        };
        let (document, notes, layout) = publisher.import_with_layout(text.into_bytes(), &mut query).await?;
        let mut document: Value = serde_json::from_slice(&document).map_err(ServiceError::internal)?;
        Ok(Self { event: document.get_mut("Event").map(Value::take).unwrap_or(document), notes, layout })
    }

    fn is_table(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| !layout.columns.is_empty())
    }

    fn collect_lowercase_values(&self) -> BTreeSet<String> {
        let attributes = iter_undeleted(&self.event, "Attribute");
        attributes.map(|attribute| read_string(attribute, "value").to_lowercase()).collect()
    }
}

/// The importer leaves the values in sentences alone, because nobody checks a list. Here a person does, so each is repeated on a line
/// below its sentence, where the same labels and headings apply. Returns that text, unless there is no such value, and the values that
/// are neither defanged nor a hash: a sentence names harmless hosts too.
fn copy_inline_indicators_to_lines(text: &str, listed: Option<&ImportedText>) -> (Option<String>, BTreeSet<String>) {
    if listed.is_some_and(ImportedText::is_table) {
        return (None, BTreeSet::new());
    }

    let mut known = listed.map_or_default(ImportedText::collect_lowercase_values);
    let known_before = known.len();
    let mut extended = String::new();
    let mut doubtful = BTreeSet::new();

    for line in text.lines() {
        extended.extend([line, "\n"]);
        // A line of one word is the importer's.
        if !line.trim().contains(' ') {
            continue;
        }

        for found in indicators(line).filter(|found| found.type_name != "filename") {
            if !known.insert(found.value.to_lowercase()) {
                continue;
            }

            // The original spelling may be defanged.
            extended.extend([&found.original, "\n"]);
            let is_hash = found.value.bytes().all(|byte| byte.is_ascii_hexdigit());
            if !is_hash && found.original.eq_ignore_ascii_case(&found.value) {
                doubtful.insert(found.value);
            }
        }
    }

    ((known.len() > known_before).then_some(extended), doubtful)
}

fn too_large_error(limit: &str) -> ServiceError {
    ServiceError::usage_error(format!("the text has more than {limit}"))
        .with_hint("paste a part, or release it as a file")
}

fn no_indicator_error() -> ServiceError {
    ServiceError::usage_error("the hub finds no indicator in this text").with_hint("use it as the description instead")
}

/// The importer shortens long quotations, so only their beginning is compared.
const COMPARED_CHARS: usize = 40;

/// Corrects the places of the text that was not understood. The ranges of lines are dropped: the person has picked the values.
fn renumber_layout(pasted: &str, mut layout: ListLayout) -> ListLayout {
    layout.lines.clear();
    for unread in layout.unread.iter_mut().filter(|unread| split_at_line_number(&unread.place).is_some()) {
        unread.place = locate(pasted, &unread.text);
    }
    layout
}

/// Corrects a note such as ``line 23 is not understood: `text` ``. Returns `None` for a bare list of line numbers.
fn renumber_note(pasted: &str, note: String) -> Option<String> {
    let (statement, quotation) = note.split_once(": `").unwrap_or((&note, ""));
    if statement.contains(": lines ") {
        return None;
    }

    let Some(rest) = split_at_line_number(statement) else { return Some(note) };
    let place = locate(pasted, quotation.trim_end_matches('`'));
    Some(if quotation.is_empty() { format!("{place}{rest}") } else { format!("{place}{rest}: `{quotation}") })
}

/// Returns what follows a place such as `line 4` or ``line 4 of `body` ``, if the text has one.
fn split_at_line_number(text: &str) -> Option<&str> {
    let (_, number) =
        text.split_once("line ").filter(|(_, rest)| rest.starts_with(|first: char| first.is_ascii_digit()))?;
    let rest = number.trim_start_matches(|digit: char| digit.is_ascii_digit());
    Some(rest.strip_prefix(" of `").and_then(|sheet| sheet.split_once('`')).map_or(rest, |(_, rest)| rest))
}

/// The importer reads a longer text, and counts the lines of a mail from its body. So the line that a remark quotes is looked up in the
/// text as it was pasted.
fn locate(pasted: &str, quotation: &str) -> String {
    let beginning = String::from_iter(quotation.trim_end_matches(['…', '.']).chars().take(COMPARED_CHARS));
    let whole = pasted.lines().position(|line| line.trim() == quotation);
    let index = whole.or_else(|| pasted.lines().position(|line| line.contains(&beginning)));
    index.filter(|_| !beginning.is_empty()).map_or_else(|| "a line".to_owned(), |index| format!("line {}", index + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_cites_the_line_that_it_quotes() {
        let renumber = |note: &str| renumber_note("Subject: Hi\n\nDear all,\nsee a.example now", note.to_owned());
        assert_eq!(
            renumber("line 9 of `body` is odd: `see a.example now`").unwrap(),
            "line 4 is odd: `see a.example now`"
        );
        assert_eq!(renumber("line 9 is odd: `absent`").unwrap(), "a line is odd: `absent`");
        assert_eq!(renumber("also not understood and not shared: lines 9, 23"), None);
        assert_eq!(renumber("columns that are not shared: `line 2`").unwrap(), "columns that are not shared: `line 2`");
    }
}
