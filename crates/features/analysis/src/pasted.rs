//! Reads what people type or paste: a value in any spelling, a line of a list or log, a row of a spreadsheet, or a sentence.
//!
//! The search box, saved searches, lists, look-ups and private matching all read here, so they agree with each other, and with
//! the check of a log, whose scanner reads what is not a value as it stands.

use std::collections::BTreeSet;

use cresset_interop::observable::{Observable, SearchValue, in_text, is_file_extension, join_defanged, strip_quotes};

use crate::resolve::is_plain_text_value;

const CELL_SEPARATORS: [char; 3] = [',', ';', '\t'];
const WORD_SEPARATORS: [char; 6] = [',', ';', '|', '"', '<', '>'];

/// Finds the addresses, names, URLs, hashes and the like in a line. A cell that is one value keeps its spelling.
pub fn find_line_values(line: &str) -> Vec<String> {
    let mut values = Vec::new();
    for cell in split_cells(line) {
        match read_whole_value(&cell) {
            Some(value) => values.push(value),
            None => {
                let text = join_defanged(&cell);
                let words = text.split(|c: char| c.is_whitespace() || WORD_SEPARATORS.contains(&c));
                values.extend(words.flat_map(find_word_values));
            }
        }
    }
    values
}

/// The values that a typed text stands for, if it is a value, an entry of a list, a row or a log's fields. Empty for words.
pub(crate) fn find_typed_values(text: &str) -> Vec<String> {
    let text = strip_list_marker(text.trim());
    if let Some(value) = read_whole_value(strip_quotes(text)) {
        return vec![value];
    }

    let words = Vec::from_iter(text.split_whitespace());
    let has_field = words.iter().any(|word| split_field(word).is_some_and(|value| !find_line_values(value).is_empty()));
    let is_one_word = words.len() == 1 && !text.contains('*') && !may_be_file_name(text);
    let is_row = split_cells(text).iter().any(|cell| read_whole_value(cell).is_some());
    if (has_field || is_one_word || is_row) && !words.contains(&"OR") { find_line_values(text) } else { Vec::new() }
}

/// The one value that a typed text stands for, or else the text.
pub fn read_value(text: &str) -> String {
    match <[String; 1]>::try_from(find_typed_values(text)) {
        Ok([value]) => value,
        Err(_) => text.to_owned(),
    }
}

/// The cells of a row that are not empty, without the quotation marks around them.
pub fn split_cells(line: &str) -> Vec<String> {
    let mut is_quoted = false;
    let cells = line.split(|c: char| {
        is_quoted ^= c == '"';
        !is_quoted && CELL_SEPARATORS.contains(&c)
    });
    let unquoted = |cell: &str| match cell.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(inside) => inside.replace("\"\"", "\""),
        None => cell.to_owned(),
    };
    cells.map(|cell| unquoted(cell.trim())).filter(|cell| !cell.trim().is_empty()).collect()
}

/// Whether a text is a path, or ends like the name of a file or of a malware's variant.
pub fn may_be_file_name(text: &str) -> bool {
    let ending = text.trim_end_matches('"').rsplit_once('.').map_or("", |(_, ending)| ending);
    let is_word = ending.starts_with(char::is_alphabetic) && ending.chars().all(char::is_alphanumeric);
    text.starts_with('/') || text.contains('\\') || (is_word && is_file_extension(&ending.to_lowercase()))
}

/// The host of a value with a port. Any other value is returned as it is.
pub fn strip_port(value: Observable) -> Observable {
    match value {
        Observable::Service(host, _) => host.into(),
        other => other,
    }
}

/// Reads a text that is one value, also as a log's field or with a port as logs write it.
fn read_whole_value(text: &str) -> Option<String> {
    let text = split_field(text).unwrap_or(text);
    match SearchValue::read(text).kind() {
        "text" => strip_logged_port(text),
        // A URL swallows whatever follows it.
        "URL" if text.contains(char::is_whitespace) => None,
        "URL" => strip_logged_port(text).or_else(|| Some(text.to_owned())),
        _ => Some(text.to_owned()),
    }
}

/// The values of one word, without the hosts that they contain.
fn find_word_values(word: &str) -> Vec<String> {
    let word = split_field(word).filter(|value| !is_plain_text_value(value)).unwrap_or(word);
    if word.starts_with("*.") && !is_plain_text_value(word) {
        return vec![word.to_owned()];
    }

    let mut found = Vec::from_iter(in_text(word));
    if matches!(found.first(), None | Some(Observable::Url(_)))
        && let Some(address) = strip_logged_port(word.trim_end_matches([':', '.']))
    {
        return vec![address];
    }
    // The scanner would take the `\t` of a Windows path for a tab.
    if found.is_empty() && !word.contains('\\') {
        found.extend(cresset_logscan::find_values(word).iter().map(|value| Observable::read(value)));
    }

    let parts = BTreeSet::from_iter(found.iter().flat_map(Observable::parts));
    found.retain(|value| !matches!(value, Observable::Text(_)) && !parts.contains(value));
    found.iter().map(Observable::to_string).collect()
}

/// The value of a log's field such as `dstip=192.0.2.7`.
fn split_field(text: &str) -> Option<&str> {
    let (key, value) = text.split_once('=')?;
    key.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-')).then_some(value)
}

/// The address in `192.0.2.7.443` or `192.0.2.7/443`.
fn strip_logged_port(text: &str) -> Option<String> {
    let (address, port) = text.rsplit_once(['.', '/'])?;
    let is_address = port.parse::<u16>().is_ok() && matches!(Observable::read(address), Observable::Address(_));
    is_address.then(|| address.to_owned())
}

/// A text without a bullet or number such as `-` or `12.` before it.
fn strip_list_marker(text: &str) -> &str {
    let Some((first, rest)) = text.split_once(char::is_whitespace) else { return text };
    let mark = first.trim_start_matches(|c: char| c.is_ascii_digit());
    if mark.chars().count() == 1 && !mark.starts_with(char::is_alphanumeric) { rest.trim_start() } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_a_log_or_list_is_its_one_value() {
        for text in [
            "outside:192.0.2.7/443",
            "192.0.2.7/443",
            "192.0.2.7.443",
            "192.0.2.7#53",
            "192[.]0[.]2[.]7#53",
            "192.0.2.7(443)",
            "dstip=192.0.2.7",
            "dst=\"192.0.2.7\" dport=443",
            "PROTO=TCP DST=192.0.2.7 DPT=443",
            "{\"dst\":\"192.0.2.7\",\"port\":443}",
            "- 192.0.2.7",
            "12. 192.0.2[.]7",
            "• 192.0.2.7",
            "192.0.2.7,ip,2026-11-02",
            "ip\t192.0.2.7\tsecond stage",
        ] {
            for values in [find_line_values(text), find_typed_values(text), vec![read_value(text)]] {
                let values = Vec::from_iter(values.iter().map(|value| Observable::read(value).to_string()));
                assert_eq!(values, ["192.0.2.7"], "{text}");
            }
        }
    }

    #[test]
    fn values_are_taken_from_lists_rows_and_sentences() {
        for (line, expected) in [
            (" evil[.]example,", "evil[.]example"),
            ("net=192.0.2.0/24", "192.0.2.0/24"),
            ("192.0.2.1, 192.0.2.2;*.evil.example", "192.0.2.1 192.0.2.2 *.evil.example"),
            ("*.a.example *.b.example", "*.a.example *.b.example"),
            ("It talks to 192[.]0[.]2[.]7, e.g. every hour (CVE-2024-3094).", "192.0.2.7 CVE-2024-3094"),
            ("dstip=192.0.2.7 url=\"http://a.example/?b=c.example\"", "192.0.2.7 http://a.example/?b=c.example"),
            ("hxxps://a[.]example/x (second stage)", "https://a.example/x"),
            ("https://a.example/x\turl\tsecond stage", "https://a.example/x"),
            ("| a [.] example | from=<ann@b.example> |", "a.example ann@b.example"),
            ("Hashes: MD5=D41D8CD98F00B204E9800998ECF8427E,IMPHASH=0", "d41d8cd98f00b204e9800998ecf8427e"),
            ("192.0.2.1.1234 > 192.0.2.2.80: Flags", "192.0.2.1 192.0.2.2"),
            ("sector=energy", ""),
            ("Cozy Bear", ""),
        ] {
            assert_eq!(find_line_values(line).join(" "), expected, "{line}");
        }
    }

    #[test]
    fn words_paths_and_tags_stay_as_they_are_typed() {
        for text in [
            "heron a.example",
            "a.example b.example",
            "heron OR dst=192.0.2.7",
            "a.exam*",
            r"C:\Temp\Loader.exe",
            "/tmp/run.sh",
            "Trojan:Win32/Heron.AB",
            "misp-galaxy:malpedia=\"Win.Heron\"",
            "Mozilla/5.0 (X11) Chrome/131.0.0.0",
        ] {
            assert_eq!((find_typed_values(text), read_value(text).as_str()), (Vec::new(), text));
        }
    }
}
