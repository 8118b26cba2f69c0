//! Finds where a URL ends. Commas, semicolons and bars are valid in it, and feeds do not encode its spaces.

use super::entry::ListValue;
use super::hint::{self, TypeHint, split_words};
use super::prose;
use crate::formats::signs;
use crate::values::observable::clean_and_refang;

/// Enough of a text for a defanged scheme.
const SCHEME_BYTES_MAX: usize = 20;
const SEPARATORS: [char; 3] = [',', ';', '|'];

/// What is known about the text that a URL stands in.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum UrlContext {
    /// It ends at a space, and other values can follow.
    FreeText,
    /// The cell is one URL, unless another begins in it.
    Cell,
}

pub(super) fn starts_with_scheme(text: &str) -> bool {
    let start = clean_and_refang(text.get(..text.floor_char_boundary(SCHEME_BYTES_MAX)).unwrap_or_default());
    let scheme = start.trim_start_matches(['"', '\'', '`', '<']).split_once("://").map_or("", |(scheme, _)| scheme);
    !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// The length of the URL at the start of `text`. `first_word` is its text up to the first separator.
pub(super) fn find_url_end(text: &str, first_word: &str, context: UrlContext) -> usize {
    let mut end = first_word.len();
    if end == text.len() || !has_path(first_word) || first_word.ends_with(['"', '`', '>']) {
        return end;
    }

    let may_be_row = context == UrlContext::FreeText && !first_word.contains('?');
    while let Some(rest) = text.get(end..).filter(|rest| rest.starts_with(SEPARATORS)) {
        let next = rest.trim_start_matches(SEPARATORS);
        let word = next.split(|c: char| c.is_whitespace() || SEPARATORS.contains(&c)).next().unwrap_or_default();
        if word.is_empty() || starts_with_scheme(word) || may_be_row && is_separate_value(word, first_word) {
            return end;
        }
        end = text.len() - next.len() + word.len();
    }

    match context {
        UrlContext::Cell => end + find_spaced_path(text.get(end..).unwrap_or_default()).len(),
        UrlContext::FreeText => end,
    }
}

/// Encodes the spaces of a line in a list of URLs, if what follows them is the rest of the path and no remark.
pub(super) fn encode_spaces_in_line(line: &str) -> Option<String> {
    let (start, rest) = line.split_at(line.find(' ')?);
    let is_whole =
        starts_with_scheme(start) && has_path(start) && ends_like_path(rest) && find_spaced_path(rest) == rest;
    let has_file_name = !start.contains('?') && start.rsplit('/').next().is_some_and(|name| name.contains('.'));
    (is_whole && !has_file_name).then(|| line.replace(' ', "%20"))
}

fn has_path(url: &str) -> bool {
    let plain = clean_and_refang(url);
    plain.split_once("://").map_or(&*plain, |(_, rest)| rest).contains(['/', '?'])
}

/// Whether a word after `url` is another URL, its host, an address, a hash or defanged.
fn is_separate_value(word: &str, url: &str) -> bool {
    let Some(value) = ListValue::from_word(word, TypeHint::Any) else { return false };
    value.is_hash_or_defanged()
        || value.is_address()
        || value.type_name == "url"
        || value.is_host() && url.contains(word)
}

/// The start of `rest` that continues a URL after a space. Empty if it is a remark, which may restrict the row.
fn find_spaced_path(rest: &str) -> &str {
    let mut length = 0;
    for piece in rest.split_inclusive(char::is_whitespace) {
        if starts_with_scheme(piece) || is_separate_value(piece.trim_end(), "") {
            break;
        }
        length += piece.len();
        if !piece.ends_with(' ') {
            break;
        }
    }

    let path = rest.get(..length).unwrap_or_default().trim_end().trim_end_matches(SEPARATORS);
    let is_between_values = length < rest.len() && !ends_like_path(path);
    if is_between_values || is_remark(path.trim_start()) { "" } else { path }
}

fn is_remark(text: &str) -> bool {
    if text.starts_with('#') || !signs::find_signs_in_list_cell(text).is_empty() {
        return true;
    }
    if ends_like_path(text) {
        // `seen at bank.example` ends like a file name too.
        let last = text.rsplit(' ').next().and_then(|word| ListValue::from_word(word, TypeHint::Any));
        let names_party = last.is_some_and(|value| value.is_host_url_or_mailbox() && !value.value.contains('='));
        return names_party || text.split(' ').any(signs::names_victim);
    }
    !text.starts_with(char::is_alphanumeric)
        || text.split([' ', ',', ';', '|']).any(|word| signs::colour(word).is_some())
        || signs::names_victim(text)
        || prose::remark_needs_review(text)
        || hint::states_benign_verdict(&split_words(text))
}

fn ends_like_path(text: &str) -> bool {
    let last = text.rsplit(' ').next().unwrap_or_default();
    last.contains(['.', '/', '=']) && !last.ends_with(['.', ')', ']'])
}
