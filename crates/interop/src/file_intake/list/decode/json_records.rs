//! Turns JSON records into tables: a record is a row, and its keys are the headers. A nested key is written
//! `outer.inner`.
//!
//! Each list of an envelope becomes a sheet that is named by its keys. Every other key and string becomes metadata, so
//! that no label is lost.
//!
//! Events of CERT Polska's n6, as a JSON array or one a line, become rows under the headers of its CSV export.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::document::{DecodedFile, ListFileKind, RecordTable, too_much_text_error};
use crate::file_intake::list::cell::{self, sanitise_and_shorten_name};
use crate::file_intake::list::column::{ColumnMeaning, is_family_header};
use crate::file_intake::list::hint::{self, has_word, split_words};
use crate::file_intake::list::limits::LIST_BYTES_MAX;
use crate::file_intake::list::list_role::ListRole;
use crate::file_intake::list::record::COLUMNS_MAX;
use crate::formats::extract::{TextFragment, to_tsv_cell};
use crate::formats::format::Format;
use crate::formats::intake::{FileSample, IntakeError, is_blank_or_json_or_xml};
use crate::formats::misp::MispFormat;
use crate::formats::registry::Formats;
use crate::values::json::{self, Value};
use crate::values::labelling::escape_for_display;

/// The cause for JSON that has no records, or belongs to a format whose markings a table would lose.
pub(crate) const NO_RECORDS: &str = "it is not a list of indicators, but JSON of another kind";
/// Keys of MISP and STIX, whose elements take their markings from elsewhere.
const FOREIGN_KEYS: [&str; 9] = [
    "Event",
    "Attribute",
    "Object",
    "ShadowAttribute",
    "GalaxyCluster",
    "object_relation",
    "object_marking_refs",
    "granular_markings",
    "spec_version",
];
/// Maximum length of a key, with the keys around it.
const PATH_BYTES_MAX: usize = 300;
const LISTS_MAX: usize = 1_000;
/// Maximum distinct fields outside the records.
const METADATA_MAX: usize = 100_000;
/// With this many different texts, a key outside the records may list values of a type that the reader does not know.
const UNREAD_LIST_TEXTS_MIN: usize = 5;
const NAMED_LISTS_MAX: usize = 20;

/// Keys with their texts. A key is repeated for each member of its array.
type Fields = Vec<(String, String)>;

/// Whether a text begins like JSON that no format claims. MISP claims common keys such as `info`, so its elements decide.
pub(crate) fn may_be_json_records(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start().first(), Some(b'[' | b'{'))
        && is_blank_or_json_or_xml(text)
        && Formats::default().recognise(text).is_none_or(|format| format.media_type() == MispFormat.media_type())
}

/// Converts an array, JSON Lines or an envelope. In a mail or an archive (`is_nested`), only a filled list counts.
///
/// # Errors
/// Fails for invalid or cut-off JSON, an error reply, and JSON without records.
pub(super) fn convert_records_to_tables(
    text: &[u8],
    is_nested: bool,
    notes: &mut Vec<String>,
) -> Result<DecodedFile, IntakeError> {
    let json_error = |error| IntakeError::from_json_error(text, error);
    let mut documents = json::parse_record_sequence(text).map_err(json_error)?.peekable();
    let first = documents.next().ok_or_else(no_records_error)?.map_err(json_error)?;
    if is_nested && !has_indicator(&first) {
        return Err(no_records_error());
    }

    let mut collector = RecordCollector::default();
    if first.is_array() || documents.peek().is_some() {
        for document in std::iter::once(Ok(first)).chain(documents) {
            collector.add_entries("", &document.map_err(json_error)?)?;
        }
    } else if is_envelope(&first) {
        collector.add_envelope("", &first)?;
    } else {
        refuse_error_reply(&first, ObjectRole::OnlyRecord)?;
        if is_nested || !has_indicator(&first) {
            return Err(no_records_error());
        }
        collector.add_entry("", &first)?;
    }
    Ok(collector.finish(notes))
}

fn no_records_error() -> IntakeError {
    IntakeError::new(NO_RECORDS, "check that it is not an error reply; publish MISP and STIX in their own formats")
}

/// The rows of one list as tab-separated lines. A row ends with its last known column.
#[derive(Default)]
struct RecordList {
    headers: Vec<String>,
    positions: HashMap<String, usize>,
    rows: String,
}

impl RecordList {
    /// Adds a row, and returns its length.
    fn add_row(&mut self, fields: Fields) -> Result<usize, IntakeError> {
        let mut cells = vec![String::new(); self.headers.len()];
        for (key, text) in fields {
            let position = self.find_or_add_column(key)?;
            cells.resize(self.headers.len(), String::new());
            let Some(cell) = cells.get_mut(position) else { continue };
            if !cell.is_empty() && !text.is_empty() {
                // A comma would become part of a URL.
                cell.push_str(if text.contains("://") { " " } else { ", " });
            }
            cell.push_str(&text);
        }

        let line = join_cells(&cells);
        self.rows.extend(["\n", &line]);
        Ok(line.len() + 1)
    }

    fn find_or_add_column(&mut self, key: String) -> Result<usize, IntakeError> {
        if let Some(position) = self.positions.get(&key) {
            return Ok(*position);
        }
        let position = self.headers.len();
        if position + 1 == COLUMNS_MAX {
            return Err(IntakeError::limit_error(position, "different keys in its records"));
        }
        self.headers.push(key.clone());
        self.positions.insert(key, position);
        Ok(position)
    }
}

fn join_cells(cells: &[String]) -> String {
    cells.iter().map(|cell| to_tsv_cell(cell)).collect::<Vec<_>>().join("\t")
}

#[derive(Default)]
struct RecordCollector {
    lists: BTreeMap<String, RecordList>,
    /// What the enclosing objects say about each record in them.
    inherited: Fields,
    metadata: BTreeSet<(String, String)>,
    bytes: usize,
    has_more_pages: bool,
}

impl RecordCollector {
    /// Adds the members of an array, or else one entry.
    fn add_entries(&mut self, path: &str, value: &Value<'_>) -> Result<(), IntakeError> {
        if !value.is_array() {
            return self.add_entry(path, value);
        }
        value.members().try_for_each(|member| self.add_entry(path, &member))
    }

    fn add_entry(&mut self, path: &str, entry: &Value<'_>) -> Result<(), IntakeError> {
        if entry.is_array() {
            let cause = "its records are JSON arrays, whose members have no names";
            return Err(IntakeError::new(cause, "download it as CSV, or as JSON objects"));
        }
        if has_own_records(entry) {
            return self.add_envelope(path, entry);
        }
        refuse_error_reply(entry, ObjectRole::Record)?;

        // A plain string is named by the key of its list.
        let name = match path.rsplit('.').next().unwrap_or_default() {
            _ if entry.is_object() => "",
            key if key.is_empty() || is_list_key(key) => "value",
            key => key,
        };
        let mut fields = Fields::new();
        flatten(name, entry, &mut fields)?;
        self.add_row(path, fields)
    }

    /// Adds the lists in an object, after its other members, which may label them.
    fn add_envelope(&mut self, path: &str, envelope: &Value<'_>) -> Result<(), IntakeError> {
        refuse_error_reply(envelope, ObjectRole::Envelope)?;
        let is_keyed = is_keyed_by_id(envelope);
        let has_ids = is_keyed && envelope.fields().any(|(key, member)| is_keyed_entry(key, member));
        let outer_fields = self.inherited.len();

        let mut keyed = Vec::new();
        let mut lists = Vec::new();
        for (key, member) in envelope.fields() {
            refuse_foreign_key(key)?;
            if is_keyed && (!has_ids || is_keyed_entry(key, member)) {
                keyed.push((key, member));
            } else if holds_entries(key, member) {
                lists.push((join_path(path, key)?, member));
            } else {
                self.add_metadata(key, member)?;
            }
        }

        for (key, member) in keyed {
            self.add_keyed_entry(path, key, member)?;
        }
        for (path, list) in lists {
            // The key may be a label, even if its list is empty.
            self.add_metadata_field((path.clone(), String::new()))?;
            if list.is_array() {
                self.add_entries(&path, list)?;
            } else {
                self.add_envelope(&path, list)?;
            }
        }
        self.inherited.truncate(outer_fields);
        Ok(())
    }

    /// Adds the records under an id or an indicator, which becomes their first cell.
    fn add_keyed_entry(&mut self, path: &str, key: &str, entry: &Value<'_>) -> Result<(), IntakeError> {
        if key.parse::<u64>().is_ok() {
            return self.add_entries(path, entry);
        }

        // A key that looks like a hash may be only an id.
        let is_indicator = key.contains(['.', ':']) && cell::has_only_values(key);
        if is_indicator && !entry.is_object() {
            let mut fields = vec![("value".to_owned(), key.to_owned())];
            flatten(if matches!(entry.raw, "true" | "false") { "listed" } else { "content" }, entry, &mut fields)?;
            return self.add_row(path, fields);
        }

        // A key such as `customers_2026` is no mere id: it says whose records these are.
        let role = ListRole::from_path(key);
        if !is_indicator && (role.is_of_victims || role.is_benign) {
            return self.add_entries(&join_path(path, key)?, entry);
        }

        self.inherited.push((if is_indicator { "value" } else { "key" }.to_owned(), key.to_owned()));
        self.add_entries(path, entry)?;
        self.inherited.pop();
        Ok(())
    }

    fn add_metadata(&mut self, key: &str, member: &Value<'_>) -> Result<(), IntakeError> {
        let mut fields = Fields::new();
        flatten(&join_path("", key)?, member, &mut fields)?;

        for field in fields {
            let name = field.0.rsplit('.').next().unwrap_or_default();
            let is_set = !["", "false", "0"].contains(&field.1.as_str());
            self.has_more_pages |= is_set && is_key_in("hasmore more next nextcursor nextlink nextpage", name);
            if !field.1.is_empty() && describes_records(&field.0) && !self.inherited.contains(&field) {
                self.inherited.push(field.clone());
            }
            self.add_metadata_field(field)?;

            if self.inherited.len() > COLUMNS_MAX {
                return Err(IntakeError::limit_error(COLUMNS_MAX, "labels and categories around its records"));
            }
        }
        Ok(())
    }

    fn add_metadata_field(&mut self, field: (String, String)) -> Result<(), IntakeError> {
        self.metadata.insert(field);
        if self.metadata.len() > METADATA_MAX {
            return Err(IntakeError::limit_error(METADATA_MAX, "fields outside its records"));
        }
        Ok(())
    }

    fn add_row(&mut self, path: &str, mut fields: Fields) -> Result<(), IntakeError> {
        // A record cannot undo what its envelope says, so both get a column. The suffix does not change a header's meaning.
        let own = fields.len();
        for (key, text) in &self.inherited {
            let is_taken = fields.iter().take(own).any(|(other, _)| other == key);
            fields.push((if is_taken { format!("{key}_") } else { key.clone() }, text.clone()));
        }

        self.bytes += self.lists.entry(path.to_owned()).or_default().add_row(fields)?;
        if self.lists.len() > LISTS_MAX {
            return Err(IntakeError::limit_error(LISTS_MAX, "lists"));
        }
        if self.bytes > LIST_BYTES_MAX { Err(too_much_text_error()) } else { Ok(()) }
    }

    /// Names the keys outside the records that have many texts, such as wallets of an unknown currency.
    fn describe_unread_lists(&self) -> Option<String> {
        let keys = Vec::from_iter(self.metadata.iter().map(|(key, _)| key));
        let lists = keys.chunk_by(|a, b| a == b).filter(|texts| texts.len() >= UNREAD_LIST_TEXTS_MIN);
        let describe = |texts: &[&String]| {
            Some(format!("`{}` ({})", escape_for_display(&sanitise_and_shorten_name(texts.first()?)), texts.len()))
        };
        let named = Vec::from_iter(lists.take(NAMED_LISTS_MAX).filter_map(describe));
        (!named.is_empty()).then(|| format!("lists in the JSON that are not shared: {}", named.join(", ")))
    }

    fn finish(self, notes: &mut Vec<String>) -> DecodedFile {
        if self.has_more_pages {
            notes.push("the JSON is one page of a longer list; the other pages are not read".to_owned());
        }
        let outside = self.metadata.iter().filter(|(_, text)| cell::has_only_values(text)).count();
        if outside > 0 {
            notes.push(format!("values outside the JSON records, which are not shared: {outside}"));
        }
        notes.extend(self.describe_unread_lists());

        let mut document = DecodedFile::new(ListFileKind::Json);
        for (key, text) in &self.metadata {
            document.metadata.push(TextFragment::property(key, text));
        }
        for (path, list) in &self.lists {
            document.add_visible_sheet(path, join_cells(&list.headers) + &list.rows);
        }
        if self.lists.is_empty() {
            document.add_visible_sheet("", "value".to_owned());
        }
        document
    }
}

/// Whether a field of an envelope counts for each of its records.
fn describes_records(key: &str) -> bool {
    use ColumnMeaning::{Benign, Category, Detection, Distribution, Label, Type, Victim};
    let meaning = ColumnMeaning::from_header(key);
    is_family_header(key)
        || is_key_in("active isactive delisted removed", key)
        || matches!(meaning, Some(Benign | Category | Detection | Distribution | Label | Type | Victim))
}

/// Appends each string, number and flag in `value` with its path.
fn flatten(path: &str, value: &Value<'_>, fields: &mut Fields) -> Result<(), IntakeError> {
    if fields.len() >= METADATA_MAX {
        return Err(IntakeError::limit_error(METADATA_MAX, "fields in a record"));
    }
    if (value.is_array() || value.is_object()) && !is_set(value) {
        fields.push((path.to_owned(), String::new()));
    }

    if value.is_array() {
        return value.members().try_for_each(|member| flatten(path, &member, fields));
    }
    if value.is_object() {
        for (key, member) in value.fields() {
            refuse_foreign_key(key)?;
            flatten(&join_path(path, key)?, member, fields)?;
        }
        return Ok(());
    }

    fields.push((path.to_owned(), value_to_text(value)));
    Ok(())
}

fn refuse_foreign_key(key: &str) -> Result<(), IntakeError> {
    if FOREIGN_KEYS.contains(&key) { Err(no_records_error()) } else { Ok(()) }
}

fn join_path(path: &str, key: &str) -> Result<String, IntakeError> {
    if path.len() + key.len() > PATH_BYTES_MAX {
        return Err(IntakeError::limit_error(PATH_BYTES_MAX, "bytes in a nested key"));
    }
    Ok(if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") })
}

/// Keys that say only that the feed's entries follow.
const LIST_KEYS: &str = "blacklist blocked blocklist data deny denylist entries indicators iocs items list observables records \
                         response result results rows values";
/// Keys of an envelope whose content is about the feed itself.
const METADATA_KEYS: &str = "author authors contact contacts info license links maintainers meta metadata mirrors pagination \
                             paging query reference references request source sources warnings";
/// The keys in which an API explains why it has no data.
const MESSAGE_KEYS: &str = "code detail documentationurl message msg querystatus retryafter";
const FAILURES: &str = "denied error exceeded fail failed failure forbidden illegal invalid unauthorized";
/// An object with more members than this is a record, whose `error` describes the listed site.
const ERROR_MEMBERS_MAX: usize = 4;

/// Whether a key is in a list, whatever its case and punctuation.
fn is_key_in(list: &str, key: &str) -> bool {
    let joined = split_words(key).concat();
    has_word(list, &joined)
}

fn is_list_key(key: &str) -> bool {
    is_key_in(LIST_KEYS, key)
}

fn names_values(key: &str) -> bool {
    ColumnMeaning::from_header(key).is_some_and(ColumnMeaning::is_indicator_value_column)
}

fn has_indicator(value: &Value<'_>) -> bool {
    value.text().is_some_and(|text| cell::has_only_values(&text))
        || value.members().any(|member| has_indicator(&member))
        || value.fields().any(|(_, member)| has_indicator(member))
}

/// Whether the member of an envelope is a list of entries, or has one inside.
fn holds_entries(key: &str, value: &Value<'_>) -> bool {
    if is_key_in(METADATA_KEYS, key) {
        return false;
    }
    if value.is_array() {
        return is_list_key(key) || has_indicator(value) || value.members().next().is_none() && names_values(key);
    }
    is_keyed_by_id(value) || value.fields().any(|(key, member)| holds_entries(key, member))
}

/// Whether most keys of an object are ids or indicators, or all lead to records of one shape.
fn is_keyed_by_id(object: &Value<'_>) -> bool {
    let count = object.fields().count();
    if 2 * object.fields().filter(|(key, member)| is_keyed_entry(key, member)).count() > count {
        return true;
    }

    let Some((_, first)) = object.fields().next() else { return false };
    let has_same_keys = |member: &Value<'_>| member.fields().map(|(key, _)| key).eq(first.fields().map(|(key, _)| key));
    count > 2 && object.fields().all(|(_, member)| has_same_keys(member) && has_own_indicator(member))
}

fn is_keyed_entry(key: &str, member: &Value<'_>) -> bool {
    let is_id = || key.contains(|c: char| c.is_ascii_digit()) && !names_values(key);
    let is_record = || member.is_object() || member.members().next().is_some_and(|first| first.is_object());
    cell::has_only_values(key) || is_id() && (is_record() || key.parse::<u64>().is_ok()) && has_indicator(member)
}

fn has_own_indicator(object: &Value<'_>) -> bool {
    object
        .fields()
        .any(|(key, member)| member.text().is_some_and(|text| cell::has_only_values(&text)) && names_values(key))
}

/// Whether the only object of a file wraps its records. Otherwise it is one.
fn is_envelope(root: &Value<'_>) -> bool {
    let mut lists = root.fields().filter(|(key, member)| holds_entries(key, member));
    if !has_own_indicator(root) {
        return lists.next().is_some() || is_keyed_by_id(root);
    }
    // An envelope can state its own `url`, and a record can have a list with one address.
    lists.any(|(key, member)| is_list_key(key) || names_values(key) || member.members().take(2).count() != 1)
}

/// Whether one object among several is a page or a report with records of its own.
fn has_own_records(object: &Value<'_>) -> bool {
    object.fields().any(|(key, member)| {
        member.members().next().is_some_and(|first| first.is_object())
            && is_list_key(key)
            && (hint::has_hostile_word(&split_words(key)) || !has_own_indicator(object))
    })
}

fn is_set(value: &Value<'_>) -> bool {
    if value.is_array() || value.is_object() {
        return value.members().next().is_some() || value.fields().next().is_some();
    }
    !["null", "false", "0", ""].contains(&value.raw.trim_matches('"'))
}

/// Where an object stands in its file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ObjectRole {
    Envelope,
    OnlyRecord,
    Record,
}

/// Refuses an error reply, which often quotes the client's address or a link to the manual.
fn refuse_error_reply(object: &Value<'_>, role: ObjectRole) -> Result<(), IntakeError> {
    if role == ObjectRole::Record && object.fields().nth(ERROR_MEMBERS_MAX).is_some() {
        return Ok(());
    }

    for (key, member) in object.fields() {
        let is_error = match key.to_ascii_lowercase().replace('_', "").as_str() {
            "error" | "errors" | "errormessage" | "errorcode" | "exception" => is_set(member),
            _ if role == ObjectRole::Record => false,
            _ if role == ObjectRole::OnlyRecord && is_key_in(MESSAGE_KEYS, key) => true,
            "ok" | "success" => !is_set(member),
            "code" | "querystatus" | "result" | "status" | "statuscode" => states_failure(member),
            _ => false,
        };
        if is_error {
            // Its text is left out, since it may repeat the API key.
            let cause = format!(
                "it is not a list of indicators, but an error reply in JSON: see its `{}`",
                sanitise_and_shorten_name(key)
            );
            return Err(IntakeError::new(cause, "check the address, the key and the source's rate limit"));
        }
    }
    Ok(())
}

fn states_failure(status: &Value<'_>) -> bool {
    let Some(text) = status.text_or_number() else { return status.raw == "false" };
    matches!(text.parse::<u16>(), Ok(400..600)) || hint::has_any_word(&split_words(&text), FAILURES)
}

const HEADER: [&str; 13] = [
    "time",
    "category",
    "restriction",
    "tlp",
    "name",
    "ip",
    "fqdn",
    "url",
    "md5",
    "sha1",
    "sha256",
    "expires",
    "to_ids",
];
/// Members that differ in each event and have no text for people.
const TECHNICAL: [&str; 9] = ["id", "rid", "replaces", "modified", "until", "address", "adip", "dip", "sport"];
/// Maximum distinct values of other members, which are scanned for labels.
const OTHER_VALUES_MAX: usize = 1_000_000;

pub(super) fn is_n6(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start().first(), Some(b'[' | b'{')) && FileSample::of(text).object().is_some_and(is_event)
}

fn is_event(value: &Value<'_>) -> bool {
    let has = |key| value.get(key).is_some();
    value.text_at("category").is_some_and(|category| !category.trim().is_empty())
        && (has("restriction") || has("source") && has("confidence") && has("time"))
}

/// Converts n6 events to a table. Members without a column are kept only for the search for labels.
pub(super) fn convert_events_to_table(text: &[u8]) -> Result<RecordTable<13>, IntakeError> {
    let json_error = |error| IntakeError::from_json_error(text, error);
    let mut records = RecordTable::new(HEADER);
    let mut other_members = BTreeSet::new();
    let mut number = 0;
    let mut add_event = |event: &Value<'_>| {
        number += 1;
        if !is_event(event) {
            let cause = format!("n6 event {number} lacks its `category` or `restriction`");
            return Err(IntakeError::new(cause, "download the events again"));
        }

        for (key, value) in event.fields().filter(|(key, _)| !HEADER.contains(key) && !TECHNICAL.contains(key)) {
            other_members.insert((key.to_owned(), value_to_text(value)));
        }
        if other_members.len() > OTHER_VALUES_MAX {
            return Err(IntakeError::limit_error(OTHER_VALUES_MAX, "distinct values in other n6 fields"));
        }
        records.add_row(HEADER.map(|column| format_cell(event, column)).each_ref().map(String::as_str))
    };

    for value in json::parse_sequence(text).map_err(json_error)? {
        let value = value.map_err(json_error)?;
        if value.is_array() {
            value.members().try_for_each(|event| add_event(&event))?;
        } else {
            add_event(&value)?;
        }
    }

    records.metadata.extend(other_members.iter().map(|(key, value)| TextFragment::property(key, value)));
    Ok(records)
}

fn format_cell(event: &Value<'_>, column: &str) -> String {
    let member = |key| event.get(key).map_or_default(value_to_text);
    match (column, event.get("address")) {
        ("tlp", _) if member("tlp").is_empty() && member("restriction").trim().eq_ignore_ascii_case("public") => {
            "clear".to_owned()
        }
        // An event that is delisted, expired or replaced is not for detection.
        ("to_ids", _) if !["", "active"].contains(&member("status").as_str()) => "false".to_owned(),
        ("ip", Some(addresses)) if addresses.is_array() => {
            addresses.members().map(|it| format_address(&it)).collect::<Vec<_>>().join(" ")
        }
        ("ip", Some(one)) => format_address(one),
        _ => member(column),
    }
}

fn format_address(value: &Value<'_>) -> String {
    value.get("ip").or_else(|| value.get("ipv6")).unwrap_or(value).text().unwrap_or_default().into_owned()
}

fn value_to_text(value: &Value<'_>) -> String {
    if value.raw == "null" { String::new() } else { value.text().map_or_else(|| value.raw.to_owned(), Into::into) }
}
