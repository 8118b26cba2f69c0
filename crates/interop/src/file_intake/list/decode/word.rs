//! Reads Word documents, PDFs and links as their reader would understand them.
//!
//! Word's deleted, hidden and struck text is read only for labels.
//!
//! A PDF does not say which lines are wrapped, or which cells are empty, so its layout is repaired.
//!
//! A link is read as where it leads. A phishing mail shows the bank's address, which must not be blocked.

use std::collections::HashSet;

use url::Url;

use super::document::DecodedFile;
use super::xml::XmlElement;
use crate::file_intake::list::cell;
use crate::file_intake::list::cell::sanitise_and_shorten_name;
use crate::file_intake::list::column::ColumnMeaning;
use crate::file_intake::list::entry::ListValue;
use crate::file_intake::list::hint::TypeHint;
use crate::formats::extract::{CellSpan, ExtractionError, TableTextWriter, TextFragment};
use crate::values::observable::Observable;

/// `metadata` has the texts of the document's other parts.
pub(super) fn decode_document(root: &XmlElement, metadata: Vec<TextFragment>) -> Result<DecodedFile, ExtractionError> {
    let mut body = WordBody::default();
    body.read_element(root)?;
    let mut document = DecodedFile { metadata, ..DecodedFile::default() };
    document.add_visible_sheet("", body.grid.finish()?);
    document.metadata.push(TextFragment::property("field codes", &body.field_codes));
    document.add_hidden_text(body.hidden);
    Ok(document)
}

#[derive(Default)]
struct WordBody {
    grid: TableTextWriter,
    hidden: String,
    field_codes: String,
}

impl WordBody {
    /// Writes the text of a WordprocessingML element and its children, keeping what Word does not show apart.
    fn read_element(&mut self, element: &XmlElement) -> Result<(), ExtractionError> {
        match element.name.as_str() {
            // A text box floats, so its place in the text says nothing about what its label covers.
            "del" | "moveFrom" | "txbxContent" => self.add_hidden_text(element),
            "r" if is_hidden_or_struck_out(element) => self.add_hidden_text(element),
            "instrText" => self.field_codes.push_str(&element.text),
            "pPr" => {}

            // The content of a run of text.
            "t" => self.grid.current_text_mut().push_str(&element.text),
            "tab" => self.grid.current_text_mut().push_str("  "),
            "br" | "cr" => self.grid.current_text_mut().push('\n'),
            "noBreakHyphen" => self.grid.current_text_mut().push('-'),

            // Elements that contain others.
            "p" => {
                self.read_children(element)?;
                self.grid.current_text_mut().push('\n');
                self.hidden.push('\n');
            }
            "tbl" => {
                self.grid.begin_table()?;
                self.read_children(element)?;
                self.grid.end_table()?;
            }
            "tr" => {
                // A row can begin after some empty columns.
                if let Some(columns @ 1..) = read_numeric_property(element, "trPr/gridBefore") {
                    self.grid.begin_cell(CellSpan { columns, ..CellSpan::default() })?;
                }
                self.read_children(element)?;
                self.grid.end_row()?;
            }
            "tc" => {
                let continues =
                    element.find_by_path("tcPr/vMerge").is_some_and(|merge| merge.attribute("val") != Some("restart"));
                let columns = read_numeric_property(element, "tcPr/gridSpan").unwrap_or(1);
                self.grid.begin_cell(CellSpan { columns, rows: 1, continues })?;
                self.read_children(element)?;
            }
            _ => self.read_children(element)?,
        }
        Ok(())
    }

    fn read_children(&mut self, element: &XmlElement) -> Result<(), ExtractionError> {
        element.children.iter().try_for_each(|child| self.read_element(child))
    }

    fn add_hidden_text(&mut self, element: &XmlElement) {
        for inner in element.self_and_descendants() {
            match inner.name.as_str() {
                "t" | "delText" => self.hidden.push_str(&inner.text),
                "p" | "br" | "tab" => self.hidden.push('\n'),
                _ => {}
            }
        }
    }
}

/// Reads the value of the numeric property at `path`.
fn read_numeric_property(element: &XmlElement, path: &str) -> Option<usize> {
    element.find_by_path(path)?.attribute("val")?.parse().ok()
}

/// Whether a run of text is invisible or struck out.
fn is_hidden_or_struck_out(run: &XmlElement) -> bool {
    let mut flags = ["rPr/vanish", "rPr/strike", "rPr/dstrike"].into_iter().filter_map(|path| run.find_by_path(path));
    flags.any(|flag| flag.attribute("val").is_none() || flag.is_attribute_true("val"))
}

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

    while let Some(mut line) = lines.next() {
        loop {
            expects_sha256 = is_sha256_context(line, expects_sha256);
            joined.push_str(line);

            let last_word = line.rsplit(char::is_whitespace).next().unwrap_or_default();
            let following = lines.clone().take(WRAPPED_LINES_MAX);
            let count = count_hash_continuations(last_word, following.clone(), expects_sha256)
                .unwrap_or_else(|| count_url_continuation_lines(last_word, following));
            let continuation = Vec::from_iter(lines.by_ref().take(count));
            let Some((end, middle)) = continuation.split_last() else { break };

            joined.extend(middle.iter().copied());
            if !end.contains(char::is_whitespace) {
                joined.push_str(end);
                break;
            }
            // The next cell of the row may be wrapped too.
            line = end;
        }

        let is_wrapped = lines.clone().next().is_some_and(|next| continues_sentence(line, next));
        joined.push(if is_wrapped { ' ' } else { '\n' });
    }
    joined
}

/// Strips white space and leading bullets. Symbol fonts put their bullets into the private use area.
fn strip_whitespace_and_bullets(line: &str) -> &str {
    let is_padding = |c: char| c.is_whitespace() || matches!(c, '•' | '●' | '▪' | '\u{e000}'..='\u{f8ff}');
    line.trim_start_matches(is_padding).trim_end()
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
    for (count, line) in (1..).zip(following) {
        // A further piece is at most a little wider than the first.
        let is_piece = |word: &&str| is_hex(word) && word.len() <= start.len() + 4;
        let Some(word) = line.split_whitespace().next().filter(is_piece) else { break };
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

        // Other text follows in this line, so the hash ends here.
        if word.len() < line.len() {
            break;
        }
    }
    complete
}

fn is_hex(word: &str) -> bool {
    word.bytes().all(|byte| byte.is_ascii_hexdigit())
}

/// The number of following lines that continue a URL or a host name.
fn count_url_continuation_lines<'t>(start: &'t str, following: impl Iterator<Item = &'t str> + Clone) -> usize {
    let is_url = start.contains("//") || start.contains("[.]") && start.contains('/');
    let pairs = std::iter::once(start).chain(following.clone()).zip(following);
    pairs.take_while(|(previous, line)| continues_url_or_hostname(previous, line, is_url)).count()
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

/// Maximum links with a value as their text that are compared in one text. Further ones are left out, and hold the list.
const LINKS_MAX: usize = 10_000;

/// A link whose text names another host than its target.
struct MisleadingLink {
    shown: String,
    target: String,
    /// Whether the target has the shown host in its path, as the page of a look-up service does.
    may_be_lookup: bool,
}

/// Compares the links of one text with what they show.
#[derive(Default)]
pub(super) struct LinkChecker {
    misleading: Vec<MisleadingLink>,
    compared: usize,
    /// The first target of a link that shows no value, such as a button.
    unread_target: Option<String>,
}

impl LinkChecker {
    /// Returns the text of a link, with its target in place of any value on another host.
    pub(super) fn rewrite_link(&mut self, text: &str, href: &str) -> String {
        let compared_before = self.compared;
        let mut rewritten = String::new();
        for piece in text.split_inclusive(char::is_whitespace) {
            let (word, space) = piece.split_at(piece.trim_end().len());
            rewritten.extend([self.find_replacement(word, href).as_deref().unwrap_or(word), space]);
        }

        if self.compared == compared_before && href.starts_with("http") {
            self.unread_target.get_or_insert_with(|| sanitise_and_shorten_name(href));
        }
        rewritten
    }

    /// Rewrites the links of a mail that was converted to plain text, where they have the form `text <target>`.
    pub(super) fn rewrite_plain_text(&mut self, text: &str) -> String {
        let mut rewritten = String::with_capacity(text.len());
        for piece in text.split_inclusive('>') {
            let link = piece.strip_suffix('>').and_then(|piece| piece.rsplit_once('<'));
            let Some((before, href)) =
                link.filter(|(_, href)| href.starts_with("http") && !href.contains(char::is_whitespace))
            else {
                rewritten.push_str(piece);
                continue;
            };

            // A long link is wrapped between its text and its target.
            let before = before.strip_suffix([' ', '\n']).unwrap_or(before);
            let (head, shown) = before.split_at(before.trim_end_matches(|c: char| !c.is_whitespace()).len());
            match self.find_replacement(shown, href) {
                Some(target) => rewritten.extend([head, &target]),
                None if shown.contains("://") => rewritten.push_str(before),
                None => rewritten.push_str(piece),
            }
        }
        rewritten
    }

    fn find_replacement(&mut self, word: &str, href: &str) -> Option<String> {
        // A defanged value deceives nobody: its author reports it, and links to an analysis.
        let parse = |part| {
            ListValue::from_word(part, TypeHint::Any).filter(|value| value.is_for_detection() && !value.is_defanged)
        };
        let shown = parse(word).or_else(|| word.split([',', ';', '|', ':']).find_map(parse))?;
        let shown_host = find_host(&shown.value)?;

        self.compared += 1;
        if self.compared > LINKS_MAX {
            return Some(String::new());
        }
        let url = parse_target(href)?;
        let target = if url.scheme() == "mailto" { url.path() } else { url.as_str() };
        if find_host(target).as_ref() == Some(&shown_host) {
            return None;
        }

        let may_be_lookup =
            url.path().contains(&shown_host) || url.query().is_some_and(|query| query.contains(&shown_host));
        self.misleading.push(MisleadingLink { shown: word.to_owned(), target: target.to_owned(), may_be_lookup });
        Some(target.to_owned())
    }

    /// Warns of each misleading link, and asks for a review unless its target has a line of the rewritten `text` to itself.
    /// Returns what the links showed, which can have a label.
    pub(super) fn report(self, text: &str, notes: &mut Vec<String>, holds: &mut Vec<String>) -> String {
        if self.compared > LINKS_MAX {
            holds.push(format!("it has more than {LINKS_MAX} links, of which the last are left out"));
        }
        if let Some(target) = self.unread_target {
            notes.push(format!("the targets of links that show no address are not shared, such as `{target}`"));
        }
        if self.misleading.is_empty() {
            return String::new();
        }

        let lines: HashSet<&str> = text.lines().map(|line| line.trim_start_matches('>').trim()).collect();
        let mut replaced = String::new();
        for link in &self.misleading {
            let shown = sanitise_and_shorten_name(&link.shown);
            let finding = format!("a link shows `{shown}` and leads to `{}`", sanitise_and_shorten_name(&link.target));
            if lines.contains(link.target.as_str()) && !link.may_be_lookup {
                notes.push(format!("{finding}, so only its target is read"));
            } else {
                holds.push(finding);
            }
            replaced.extend([&link.shown, "\n"]);
        }
        replaced
    }
}

/// Where a link leads, without the redirect that a mail filter has put around it. `None` for a link within a site.
fn parse_target(href: &str) -> Option<Url> {
    let url = if href.starts_with("//") { Url::parse(&format!("https:{href}")) } else { Url::parse(href) }.ok()?;
    let parameter = |name: &str| url.query_pairs().find(|(key, _)| key == name).map(|(_, value)| value.into_owned());
    let inner = match url.host_str().unwrap_or_default() {
        host if host.ends_with(".safelinks.protection.outlook.com") => parameter("url"),
        "www.google.com" if url.path() == "/url" => parameter("q"),
        "urldefense.com" => href.split_once("/v3/__").and_then(|(_, rest)| Some(rest.split_once("__;")?.0.to_owned())),
        _ => None,
    };
    Some(inner.and_then(|inner| Url::parse(&inner).ok()).unwrap_or(url))
}

/// The host of a value, without `www.`.
fn find_host(value: &str) -> Option<String> {
    let value = Observable::read(value);
    match value.parts().pop().unwrap_or(value) {
        host @ (Observable::Domain(_) | Observable::Address(_)) => {
            Some(host.to_string().trim_start_matches("www.").to_owned())
        }
        _ => None,
    }
}
