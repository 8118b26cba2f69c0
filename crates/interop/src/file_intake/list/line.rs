//! A line of free text: values with a bullet, a prefix or a remark.

use std::borrow::Cow;

use super::attribute::ParsedRow;
use super::cell::{self, LeadingValues};
use super::entry::ListValue;
use super::hint::{self, TypeHint, split_words};
use super::labels::find_restrictions_in_remark;
use super::prose::{self, split_key_value};
use crate::formats::signs;

/// Maximum words before the value in `C2 server 203.0.113.7`.
const BARE_PREFIX_WORDS_MAX: usize = 3;
/// Maximum words in a remark after a plain name. With more, the line is a sentence that happens to begin with the name.
const REMARK_WORDS_MAX: usize = 14;
/// Maximum words in a remark that states a value's role or type, such as `victim` or `TLS certificate`.
pub(super) const ROLE_WORDS_MAX: usize = 4;
const BULLETS: [char; 9] = ['-', '*', '+', '•', '·', '–', '—', '▪', '>'];

pub(super) fn is_comment(line: &str) -> bool {
    line.starts_with(['#', '!']) || line.starts_with("//") || line.starts_with("; ")
}

pub(super) fn strip_bullet(line: &str) -> &str {
    let after_number = line.trim_start_matches(|c: char| c.is_ascii_digit());
    let rest = match after_number.strip_prefix(['.', ')']) {
        Some(rest) if after_number.len() < line.len() => rest,
        _ => line.trim_start_matches(BULLETS),
    };
    if rest.starts_with(char::is_whitespace) { rest.trim_start() } else { line }
}

/// Joins `evil [.] example`, and separates values that Markdown joins with `<br>`.
pub(super) fn normalise_spacing(text: &str) -> Cow<'_, str> {
    let text = crate::values::observable::join_defanged_value(text);
    if text.contains("<br") { text.replace("<br>", " ").replace("<br/>", " ").into() } else { text }
}

/// Extracts the values of a line, unless it is prose. `hint` comes from the heading.
pub(super) fn parse_row(line: &str, hint: TypeHint) -> Option<ParsedRow> {
    let line = normalise_spacing(strip_bullet(line));
    let (text, trailing_remark) = split_trailing_remark(&line);
    let mut row = ParsedRow::default();
    let values = parse_unprefixed_values(text, hint).or_else(|| parse_prefixed_values(text, hint, &mut row));

    let values = values.unwrap_or(LeadingValues { entries: Vec::new(), rest: text });

    // A link may only be part of a sentence, and the other end of `a -> b` may be a victim.
    let has_non_link = values.entries.iter().any(|entry| entry.type_name != "link");
    let shares_remarks = has_non_link && !values.rest.starts_with("->") && !values.rest.starts_with('→');
    row.entries = values.entries;
    let inline_remark = split_extra_values_from_remark(values.rest, hint, &mut row.entries);
    if row.entries.is_empty() {
        return None;
    }

    for remark in [inline_remark.trim(), trailing_remark.trim()].into_iter().filter(|remark| !remark.is_empty()) {
        apply_remark_to_row(&mut row, remark);
        if shares_remarks {
            add_shared_remark(&mut row, remark);
        } else {
            add_unshared_remark(&mut row, remark);
        }
    }
    Some(row)
}

/// Adds the values between the dashes of `Mar 19 - hxxp://evil[.]example/a - 76de9d…`, and returns the other text.
fn split_extra_values_from_remark(text: &str, hint: TypeHint, values: &mut Vec<ListValue>) -> String {
    let mut remarks = Vec::new();
    for part in text.trim_start_matches(['-', '–', '—', ':', ' ']).split(" - ") {
        match cell::parse_leading_values(part, hint) {
            LeadingValues { entries, rest: "" } if entries.first().is_some_and(ListValue::is_hash_or_defanged) => {
                values.extend(entries)
            }
            _ => remarks.push(part),
        }
    }
    remarks.join(" - ")
}

/// Applies the `comment` of a statement, which is shared, and its `other_texts`, which are not.
pub(super) fn add_remarks_of_statement(row: &mut ParsedRow, comment: &str, other_texts: &[&str]) {
    if !comment.is_empty() {
        apply_remark_to_row(row, comment);
        add_shared_remark(row, comment);
    }
    for text in other_texts.iter().filter(|text| !text.is_empty() && **text != comment) {
        apply_remark_to_row(row, text);
        add_unshared_remark(row, text);
    }
}

fn apply_remark_to_row(row: &mut ParsedRow, remark: &str) {
    reclassify_values_by_remark(row, remark);
    row.date = row.date.or_else(|| cell::parse_leading_date(remark));
    if row.entries.iter().any(ListValue::is_address) && hint::is_victim_category(strip_brackets(remark)) {
        row.mark_as_victims();
    }
}

fn add_shared_remark(row: &mut ParsedRow, remark: &str) {
    row.comment_signs = row.comment_signs.and(find_restrictions_in_remark(remark));
    if !row.comment.is_empty() {
        row.comment.push_str("; ");
    }
    row.comment.push_str(strip_brackets(remark));
}

fn add_unshared_remark(row: &mut ParsedRow, remark: &str) {
    row.signs = row.signs.and(find_restrictions_in_remark(remark));
    if prose::remark_needs_review(remark) {
        row.unread.push(remark.to_owned());
    }
}

/// Applies what a remark says about the values of its row: that they are harmless, a victim's, or of a certain type.
pub(super) fn reclassify_values_by_remark(row: &mut ParsedRow, remark: &str) {
    let words = split_words(remark);
    row.is_benign |=
        hint::states_benign_verdict(&words) && hint::states_benign_verdict(&split_words(&remove_dotted_names(remark)));

    // Only a short remark states a role or a type.
    if words.len() > ROLE_WORDS_MAX {
        return;
    }
    if !remark.contains(':') && signs::names_victim(remark) {
        row.mark_as_victims();
    }
    retype_digests(&mut row.entries, &words);
}

/// Removes file names such as `clean.bat`, whose words are not a verdict.
fn remove_dotted_names(remark: &str) -> String {
    let words = remark.split_whitespace().filter(|word| !word.trim_end_matches('.').contains('.'));
    words.collect::<Vec<_>>().join(" ")
}

/// Gives the hashes among `values` the type that `words` name, such as a certificate's fingerprint.
fn retype_digests(values: &mut [ListValue], words: &[String]) {
    if values.iter().any(ListValue::is_digest)
        && let Some(hint @ (TypeHint::Certificate | TypeHint::Type(_))) = TypeHint::from_header_words(words)
    {
        for entry in values.iter_mut().filter(|entry| entry.is_digest()) {
            entry.type_name = ListValue::from_word(&entry.value, hint).map_or(entry.type_name, |typed| typed.type_name);
        }
    }
}

fn parse_unprefixed_values(text: &str, hint: TypeHint) -> Option<LeadingValues<'_>> {
    let mut values = cell::parse_leading_values(text, hint);
    let first = values.entries.first()?;
    let is_sentence = values.rest.split_whitespace().nth(REMARK_WORDS_MAX).is_some();
    if is_sentence && !first.is_hash_or_defanged() && !first.type_name.starts_with("ip-") {
        return None;
    }

    for entry in &mut values.entries {
        entry.is_announced = match entry.type_name {
            "url" => hint == TypeHint::Url,
            "email-src" => hint == TypeHint::Mailbox,
            _ => hint != TypeHint::Any && hint != TypeHint::Reference,
        };
    }
    Some(values)
}

/// `MD5: …` and `C2 203.0.113.7`. After a prefix that names no type, only hashes and defanged values count.
fn parse_prefixed_values<'t>(text: &'t str, outer: TypeHint, row: &mut ParsedRow) -> Option<LeadingValues<'t>> {
    if let Some((prefix, rest)) = split_key_value(text)
        && let Some(values) = parse_after_prefix(Prefix { text: prefix, has_colon: true }, rest, outer, row)
    {
        return Some(values);
    }

    text.match_indices(char::is_whitespace).take(BARE_PREFIX_WORDS_MAX).find_map(|(offset, _)| {
        let (prefix, rest) = text.split_at(offset);
        parse_after_prefix(Prefix { text: prefix, has_colon: false }, rest, outer, row)
    })
}

/// The words before a value.
#[derive(Clone, Copy)]
struct Prefix<'t> {
    text: &'t str,
    has_colon: bool,
}

/// Parses a line such as `C2 server: 192.0.2.1`, already split into its `prefix` and the `rest`. Returns the
/// indicator values at the start of `rest`, and records in `row` what the prefix says about them. Returns `None` if
/// the prefix does not introduce indicators.
fn parse_after_prefix<'t>(
    prefix: Prefix<'_>,
    rest: &'t str,
    heading_hint: TypeHint,
    row: &mut ParsedRow,
) -> Option<LeadingValues<'t>> {
    // The address of a reporter or a contact is not an indicator.
    let words = split_words(prefix.text);
    let is_victim = signs::names_victim(prefix.text);
    if hint::has_third_party_word(&words) && !is_victim {
        return None;
    }

    // `Source:` and the like name a reference.
    let is_source =
        prefix.has_colon && words.iter().all(|word| hint::has_word("source blog report link see ref", word));
    let named_type = if is_source { Some(TypeHint::Reference) } else { TypeHint::from_header_words(&words) };
    let hint = choose_prefix_or_heading_type(named_type.or_else(|| TypeHint::from_keywords(&words)), heading_hint);

    // `Mutex:` states the type, while other prefixes only suggest one.
    let states_type = prefix.has_colon && named_type == Some(hint) && hint != TypeHint::Name;
    // Unlike in a cell, a remark can follow a URL without any mark.
    let is_url = hint == TypeHint::Url && !rest.starts_with('/');
    let mut values = if states_type && !is_url {
        cell::parse_typed_values(rest, hint)
    } else {
        cell::parse_leading_values(rest, hint)
    };

    // After an arbitrary prefix, the first value must itself look like an indicator: a hash, or `evil[.]com`.
    let first = values.entries.first()?;
    let is_indicator = match named_type {
        Some(TypeHint::Reference) => first.type_name == "link" || first.is_hash_or_defanged(),
        Some(TypeHint::Name) | None => prefix.has_colon && first.is_hash_or_defanged(),
        Some(_) => true,
    };
    if !is_victim && !is_indicator {
        return None;
    }

    // The prefix is accepted, so what it says applies to the values and their row.
    for value in &mut values.entries {
        value.is_announced = true;
    }
    if is_victim {
        values.entries = values.entries.into_iter().map(ListValue::into_victim).collect();
    }
    row.signs = signs::find_signs_in_list_cell(prefix.text);
    if prose::remark_needs_review(prefix.text) {
        row.unread.push(prefix.text.to_owned());
    }
    row.is_benign = hint::states_benign_verdict(&words);
    Some(values)
}

fn choose_prefix_or_heading_type(prefix: Option<TypeHint>, heading: TypeHint) -> TypeHint {
    match prefix {
        None | Some(TypeHint::Any) => heading,
        // A heading such as `JA3` is more specific than the prefix `MD5:`.
        Some(TypeHint::Digest) if matches!(heading, TypeHint::Certificate | TypeHint::Type(_)) => heading,
        Some(hint) => hint,
    }
}

/// A line without the comment at its end, and that comment.
pub(super) fn split_trailing_remark(line: &str) -> (&str, &str) {
    let start = [" #", "\t#", " //", "\t//", " ; "].iter().filter_map(|mark| line.find(mark)).min();
    let (values, remark) = line.split_at(start.unwrap_or(line.len()));
    (values.trim_end(), remark.trim_start_matches(['#', '/', ';', ' ', '\t']))
}

fn strip_brackets(remark: &str) -> &str {
    let inner = remark.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    inner.filter(|inner| !inner.contains(['(', ')'])).unwrap_or(remark)
}
