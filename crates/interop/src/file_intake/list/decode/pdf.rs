//! Repairs what page layout does to a list. A PDF does not say which lines are wrapped, or which cells are empty.

use crate::file_intake::list::cell;
use crate::file_intake::list::column::ColumnMeaning;
use crate::file_intake::list::entry::ListValue;
use crate::file_intake::list::hint::TypeHint;

/// PDF readers search this many trailing bytes for the end-of-file marker.
const TRAILER_BYTES_MAX: usize = 1024;
/// Hexadecimal digits of MD5, SHA-1, SHA-256 and SHA-512.
const DIGEST_LENGTHS: [usize; 4] = [32, 40, 64, 128];
const SHA256_LENGTH: usize = 64;
/// Minimum length of a word that may have been wrapped. A shorter one does not fill a line or cell.
const WRAPPED_BYTES_MIN: usize = 16;
const WRAPPED_LINES_MAX: usize = 8;

/// Minimum number of words in a full line of prose.
const PROSE_WORDS_MIN: usize = 7;

/// Whether the file has an end-of-file marker. A truncated file may have lost the page with its label.
pub(super) fn has_eof_marker(file: &[u8]) -> bool {
    file.windows(5).rev().take(TRAILER_BYTES_MAX).any(|bytes| bytes == b"%%EOF")
}

/// Joins hashes, names and URLs that continue in the next line. Their halves would be wrong indicators.
pub(super) fn join_wrapped_values_and_sentences(text: &str) -> String {
    let mut lines = text.lines().map(strip_whitespace_and_bullets);
    let mut joined = String::with_capacity(text.len());
    let mut expects_sha256 = false;

    while let Some(first_line) = lines.next() {
        let line = append_line_with_continuations(first_line, &mut lines, &mut expects_sha256, &mut joined);

        let is_wrapped = lines.clone().next().is_some_and(|next| continues_sentence(line, next));
        joined.push(if is_wrapped { ' ' } else { '\n' });
    }
    joined
}

/// Appends `line` and the lines that continue its values to `joined`. Returns the line in which its last cell begins.
fn append_line_with_continuations<'t>(
    mut line: &'t str,
    lines: &mut (impl Iterator<Item = &'t str> + Clone),
    expects_sha256: &mut bool,
    joined: &mut String,
) -> &'t str {
    loop {
        *expects_sha256 = is_sha256_context(line, *expects_sha256);
        joined.push_str(line);

        let continuation = take_lines_continuing_last_word(line, lines, *expects_sha256);
        let Some((end, middle)) = continuation.split_last() else { return line };

        joined.extend(middle.iter().copied());
        if !end.contains(char::is_whitespace) {
            joined.push_str(end);
            return line;
        }
        // The next cell of the row may be wrapped too.
        line = end;
    }
}

/// Strips white space and leading bullets. Symbol fonts put their bullets into the private use area.
fn strip_whitespace_and_bullets(line: &str) -> &str {
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '•' | '●' | '▪' | '\u{e000}'..='\u{f8ff}');
    line.trim_start_matches(is_padding).trim_end()
}

/// Takes the lines that continue the last word of `line`, if there are any.
fn take_lines_continuing_last_word<'t>(
    line: &'t str,
    lines: &mut (impl Iterator<Item = &'t str> + Clone),
    expects_sha256: bool,
) -> Vec<&'t str> {
    let last_word = line.rsplit(char::is_whitespace).next().unwrap_or_default();
    let following = lines.clone().take(WRAPPED_LINES_MAX);
    let count = count_hash_continuations(last_word, following.clone(), expects_sha256)
        .unwrap_or_else(|| count_url_continuation_lines(last_word, following));
    lines.take(count).collect()
}

/// Whether the last kind of hash that was named is SHA-256. Half of one looks like an MD5 hash.
fn is_sha256_context(line: &str, was_sha256: bool) -> bool {
    let compact = line.to_ascii_lowercase().replace(['-', ' '], "");
    (was_sha256 || compact.contains("sha256")) && !compact.contains("md5") && !compact.contains("sha1")
}

/// Whether `next` continues a wrapped sentence, so that a domain at its start is not mistaken for a list entry.
fn continues_sentence(line: &str, next: &str) -> bool {
    let is_prose = line.split(' ').count() >= PROSE_WORDS_MIN
        && cell::parse_leading_values(line, TypeHint::Any).entries.is_empty();
    is_prose
        && !line.contains('\t')
        && !next.contains('\t')
        && line.ends_with(|c: char| c.is_alphabetic() || c == ',')
        && next.starts_with(char::is_lowercase)
        && (next.contains(' ') || next.ends_with('.'))
        && !cell::parse_leading_values(next, TypeHint::Any).entries.first().is_some_and(ListValue::is_hash_or_defanged)
}

/// Counts how many of the `following` lines complete a hash that a narrow PDF column has wrapped after `start`.
/// Returns `None` if the pieces never add up to the length of a hash. Two lines of 32 hex digits could be two MD5
/// hashes or one SHA-256 hash, so `expects_sha256` says whether the surrounding text announces the latter.
fn count_hash_continuations<'t>(
    start: &str,
    following: impl Iterator<Item = &'t str>,
    expects_sha256: bool,
) -> Option<usize> {
    if start.len() < WRAPPED_BYTES_MIN || !is_hex(start) {
        return None;
    }

    // Add up the hex digits at the start of each line. `complete` is the last line count that gave a whole hash.
    let mut length = start.len();
    let mut complete = None;
    for (count, word) in (1..).zip(list_hash_fragments(start, following)) {
        length += word.len();

        // A word that is a whole hash is the next entry, unless it completes an expected SHA-256 hash.
        let completes_sha256 = expects_sha256 && length == SHA256_LENGTH;
        if DIGEST_LENGTHS.contains(&word.len()) && !completes_sha256 {
            break;
        }

        // The pieces now have the length of a hash. Read on only if a longer one is expected.
        if DIGEST_LENGTHS.contains(&length) {
            complete = Some(count);
            if length >= SHA256_LENGTH || !expects_sha256 {
                break;
            }
        }
    }
    complete
}

/// Lists the first words of the `following` lines, for as long as they can continue the hash that begins with `start`.
fn list_hash_fragments<'t>(start: &str, following: impl Iterator<Item = &'t str>) -> Vec<&'t str> {
    let mut fragments = Vec::new();
    for line in following {
        let Some(word) = find_hash_fragment(line, start) else { break };
        fragments.push(word);

        // Other text follows in this line, so the hash ends here.
        if word.len() < line.len() {
            break;
        }
    }
    fragments
}

/// Returns the line's first word if it can continue a hash: hexadecimal, and at most a little wider than `start`.
fn find_hash_fragment<'t>(line: &'t str, start: &str) -> Option<&'t str> {
    line.split_whitespace().next().filter(|word| is_hex(word) && word.len() <= start.len() + 4)
}

fn is_hex(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The number of following lines that continue a URL or a host name.
fn count_url_continuation_lines<'t>(start: &'t str, following: impl Iterator<Item = &'t str>) -> usize {
    let is_url = start.contains("//") || start.contains("[.]") && start.contains('/');
    let mut previous = start;
    let mut count = 0;
    for line in following {
        if !continues_url_or_hostname(previous, line, is_url) {
            break;
        }
        previous = line;
        count += 1;
    }
    count
}

fn continues_url_or_hostname(previous: &str, line: &str, is_url: bool) -> bool {
    let first_cell = line.split('\t').next().unwrap_or_default().trim_end();
    if first_cell.is_empty() || first_cell.contains("//") || previous.contains(char::is_whitespace) {
        return false;
    }

    let word = first_cell.split(' ').next().unwrap_or_default();
    let is_cut_at_dot = previous.ends_with("[.]") || word.starts_with("[.]");
    let is_cut_at_hyphen =
        previous.len() > 2 && previous.ends_with('-') && (is_url || word.trim_end_matches('.').contains('.'));
    if is_cut_at_dot || is_cut_at_hyphen {
        return true;
    }

    is_url && previous.len() >= 2 * WRAPPED_BYTES_MIN && word == first_cell && is_path_fragment(word)
}

fn is_path_fragment(word: &str) -> bool {
    let has_url_syntax = word.contains(['/', '=', '&', '?', '%', '.']) && word.contains(char::is_alphabetic);
    (has_url_syntax || word.starts_with(char::is_lowercase))
        && !word.ends_with(':')
        && !ListValue::from_word(word, TypeHint::Any).is_some_and(|entry| entry.is_for_detection())
}

/// Finds a row whose cell count differs from its header's, in a table where that could expose a victim or lose a label.
pub(super) fn find_misaligned_row(text: &str) -> Option<&str> {
    let mut width = None;
    text.lines().find(|line| {
        let cells = || line.split('\t').map(str::trim);
        let has_value = || cells().any(|cell| !cell::parse_leading_values(cell, TypeHint::Any).entries.is_empty());
        let meanings = || cells().filter_map(ColumnMeaning::from_header);
        if line.contains('\t') && !has_value() {
            if meanings().any(|meaning| matches!(meaning, ColumnMeaning::Victim | ColumnMeaning::Label)) {
                width = Some(cells().count());
            } else if meanings().nth(1).is_some() {
                width = None;
            }
        }
        width.is_some_and(|width| width != cells().count() && has_value())
    })
}
