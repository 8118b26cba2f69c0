//! Parses the indicator values at the start of a table cell or line.

use super::entry::{ListValue, is_free_text_type};
use super::hint::TypeHint;
use super::range;
use super::url::{UrlContext, find_url_end};

/// Maximum values in a cell or line. Longer ones are treated as unreadable.
const VALUES_MAX: usize = 100_000;
/// Only this many words of a remark are searched for further values.
const REMARK_WORDS_MAX: usize = 100;
const REGISTRY_ROOTS: [&str; 6] = ["HKEY_", "HKCU\\", "HKLM\\", "HKCR\\", "HKU\\", "HKCC\\"];

/// Some values, and the text after them.
#[derive(Default)]
pub(super) struct LeadingValues<'t> {
    pub(super) entries: Vec<ListValue>,
    pub(super) rest: &'t str,
}

/// Whether a cell is empty or a placeholder such as `n/a`.
pub(super) fn is_blank_or_placeholder(cell: &str) -> bool {
    ["", "-", "--", "–", "—", "n/a", "na", "null", "none"].iter().any(|blank| cell.eq_ignore_ascii_case(blank))
}

pub(super) fn has_only_values(cell: &str) -> bool {
    let LeadingValues { entries, rest } = parse_leading_values(cell, TypeHint::Any);
    !entries.is_empty() && rest.is_empty()
}

/// Whether a cell begins with an IP address or a network.
pub(super) fn starts_with_address_or_network(cell: &str) -> bool {
    parse_leading_values(cell, TypeHint::Any).entries.first().is_some_and(ListValue::is_address)
}

/// The values of a text whose type its column or its prefix states.
pub(super) fn parse_typed_values(text: &str, hint: TypeHint) -> LeadingValues<'_> {
    let context = if hint == TypeHint::Url { UrlContext::Cell } else { UrlContext::FreeText };
    let mut values = parse_values_in_context(text, hint, context);
    let is_whole_text = match hint {
        // A file can be called `evil.com` or `a@b.zip`, and a "file" can be given by its hash or its URL.
        TypeHint::File => !values.entries.first().is_some_and(|first| {
            first.is_digest() || first.type_name == "url" || first.type_name == "filename" && values.rest.is_empty()
        }),
        TypeHint::Name => true,
        TypeHint::Type("uri") => values.entries.is_empty(),
        TypeHint::Type(name) => is_free_text_type(name),
        _ => values.entries.is_empty(),
    };

    if is_whole_text && let Some(entry) = ListValue::from_typed_text(text, hint) {
        values = LeadingValues { entries: vec![entry], rest: "" };
    }
    values.entries.iter_mut().for_each(|entry| entry.is_announced = true);
    values
}

/// The run of values at the beginning of a text.
pub(super) fn parse_leading_values(text: &str, hint: TypeHint) -> LeadingValues<'_> {
    parse_values_in_context(text, hint, UrlContext::FreeText)
}

fn parse_values_in_context(text: &str, hint: TypeHint, context: UrlContext) -> LeadingValues<'_> {
    let mut values = LeadingValues { entries: Vec::new(), rest: skip_separators(text) };
    if let Some(entry) = parse_path_or_registry_key(values.rest, hint) {
        return LeadingValues { entries: vec![entry], rest: "" };
    }

    while let Some((entries, rest)) = parse_next_value(values.rest, hint, context) {
        if let Some(first) = values.entries.first()
            && let Some(entry) = entries.first()
            && only_describes_first_value(first, entry)
        {
            break;
        }
        if values.entries.len() >= VALUES_MAX {
            return LeadingValues { entries: Vec::new(), rest: text };
        }

        values.entries.extend(entries);
        values.rest = skip_separators(if hint == TypeHint::Host { skip_path_between_hosts(rest) } else { rest });
    }
    values
}

/// Skips the path in `a.example,/path,b.example`, which is how Cobalt Strike's configuration lists its servers.
fn skip_path_between_hosts(text: &str) -> &str {
    let Some(path) = text.strip_prefix(",/") else { return text };
    let (_, rest) = split_first_word(path);
    if rest.starts_with(',') { rest } else { text }
}

/// Finds the first word of a remark that would be an indicator by itself.
pub(super) fn find_indicator_in_remark(remark: &str) -> Option<&str> {
    let is_indicator = |word: &&str| ListValue::from_word(word, TypeHint::Any).is_some_and(|it| it.is_for_detection());
    remark.split(is_separator).take(REMARK_WORDS_MAX).find(is_indicator)
}

/// A name after a hash, or a file name after any value, is a description and not a further indicator.
fn only_describes_first_value(first: &ListValue, entry: &ListValue) -> bool {
    let is_name = !entry.is_for_detection() || entry.is_host() && first.is_digest() && !entry.is_defanged;
    is_name && first.is_for_detection()
}

/// A registry key, or a path under a heading for files. Both can have spaces.
fn parse_path_or_registry_key(text: &str, hint: TypeHint) -> Option<ListValue> {
    let bare = text.trim_start_matches('`');
    let is_path = || bare.starts_with(['%', '/', '~']) || bare.get(1..3) == Some(":\\");
    match hint {
        _ if [" -", " /", " (", "\t"].iter().any(|remark| bare.contains(remark)) => None,
        _ if REGISTRY_ROOTS.iter().any(|root| bare.starts_with(root)) => {
            ListValue::from_typed_text(text, TypeHint::Type("regkey"))
        }
        TypeHint::File | TypeHint::Type("pdb") if is_path() => ListValue::from_typed_text(text, hint),
        _ => None,
    }
}

/// Parses the value or address range at the start of a text, and returns it with the text after it.
fn parse_next_value(text: &str, hint: TypeHint, context: UrlContext) -> Option<(Vec<ListValue>, &str)> {
    // A range can take up to three words, as in `192.0.2.1 - 192.0.2.9`.
    let (word, after) = split_first_word(text);
    let (second, after_second) = split_first_word(after.trim_start());
    let (third, after_third) = split_first_word(after_second.trim_start());
    if let Some((entries, taken)) = range::parse_leading_range(&[word, second, third], hint) {
        return Some((entries, *[after, after_second, after_third].get(taken - 1)?));
    }

    let entry = ListValue::from_word(word, hint)?;
    let end = match entry.type_name {
        "url" | "link" => find_url_end(text, word, context),
        _ => word.len() + measure_port_suffix(after),
    };
    if end == word.len() {
        return Some((vec![entry], after));
    }

    let (whole, rest) = text.split_at_checked(end)?;
    Some((vec![ListValue::from_word(whole, hint)?], rest))
}

/// The length of a port at the start of a text, which MISP writes as `|443`; 0 if there is none.
fn measure_port_suffix(text: &str) -> usize {
    match text.strip_prefix('|').map(split_first_word) {
        Some((port, _)) if port.parse::<u16>().is_ok() => 1 + port.len(),
        _ => 0,
    }
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';' | '|')
}

fn split_first_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(is_separator).unwrap_or(text.len()))
}

fn skip_separators(text: &str) -> &str {
    text.trim_start_matches(is_separator)
}

/// Characters of a column's or a sheet's name that are reported.
pub(super) const NAME_CHARS_MAX: usize = 80;

pub(super) fn sanitise_and_shorten_name(name: &str) -> String {
    name.chars().filter(|c| !c.is_control()).take(NAME_CHARS_MAX).collect()
}
