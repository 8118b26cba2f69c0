//! Text in the encodings that editors and mail programs write.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};
use quoted_printable::ParseMode;

use super::{Place, Sink, Unread};

/// Bytes that decide whether a file without a byte order mark is UTF-16.
const SAMPLE_BYTES: usize = 4096;
/// Shorter runs of printable characters are mostly chance.
const RUN_BYTES_MIN: usize = 6;

/// Decodes UTF-8, UTF-16 with or without a byte order mark, or else Windows-1252. `None` for binary data.
pub fn decode_text(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or_else(|| (unmarked_encoding(bytes), 0));
    let bytes = bytes.get(mark..)?;
    let text = match std::str::from_utf8(bytes) {
        _ if encoding != UTF_8 => encoding.decode_without_bom_handling_and_without_replacement(bytes)?,
        Ok(text) => text.into(),
        Err(_) if bytes.contains(&0) => return None,
        // Line by line, because a file that was edited on two systems has both encodings.
        Err(_) => {
            let lines = bytes.split_inclusive(|byte| *byte == b'\n');
            let decode = |line| std::str::from_utf8(line).map_or_else(|_| windows_1252(line), Cow::Borrowed);
            lines.map(decode).collect::<String>().into()
        }
    };
    let controls = text.bytes().filter(|byte| matches!(byte, 0..=8 | 14..=25 | 28..=31)).count();
    (!text.contains('\0') && controls * 100 <= text.len()).then_some(text)
}

pub(crate) fn windows_1252(bytes: &[u8]) -> Cow<'_, str> {
    WINDOWS_1252.decode_without_bom_handling(bytes).0
}

/// In UTF-16, every second byte of Latin text is zero.
fn unmarked_encoding(bytes: &[u8]) -> &'static Encoding {
    let (pairs, _) = bytes.get(..SAMPLE_BYTES).unwrap_or(bytes).as_chunks::<2>();
    let is_most = |is_latin: fn(&&[u8; 2]) -> bool| pairs.iter().filter(is_latin).count() * 2 > pairs.len();
    if is_most(|pair| matches!(pair, [1..=255, 0])) {
        UTF_16LE
    } else if is_most(|pair| matches!(pair, [0, 1..=255])) {
        UTF_16BE
    } else {
        UTF_8
    }
}

/// Adds a text, and what it says without its transfer encoding and markup.
pub(super) fn read(sink: &mut Sink, text: &str) -> Result<(), Unread> {
    sink.push(Place::Body, text)?;
    let decoded = is_quoted_printable(text).then(|| quoted_printable::decode(text, ParseMode::Robust).ok()).flatten();
    let decoded = decoded.as_deref().and_then(decode_text);
    decoded.iter().try_for_each(|decoded| sink.push(Place::Body, decoded))?;
    let markup = decoded.as_deref().unwrap_or(text);
    if markup.contains("</") {
        sink.push(Place::Body, &without_tags(markup))?;
    }
    let has_line = |start: &str| {
        text.lines().any(|line| line.get(..start.len()).is_some_and(|line| line.eq_ignore_ascii_case(start)))
    };
    if has_line("-----BEGIN PGP MESSAGE") || has_line("-----BEGIN AGE ENCRYPTED") {
        Err(Unread::Encrypted)
    } else if has_line("Content-Transfer-Encoding: base64") || text.contains("<office:binary-data") {
        Err(Unread::Embedded)
    } else if text.starts_with("{\\rtf") || text.starts_with("%!PS") {
        Err(Unread::Binary)
    } else {
        Ok(())
    }
}

fn is_quoted_printable(text: &str) -> bool {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
    text.is_ascii()
        && text.split('=').skip(1).any(|rest| match rest.as_bytes() {
            [b'\n', ..] | [b'\r', b'\n', ..] => true,
            [high, low, ..] => is_digit(high) && is_digit(low),
            _ => false,
        })
}

/// HTML as it reads: `<b>TLP:</b>&nbsp;RED` is one label.
fn without_tags(markup: &str) -> String {
    let mut text = String::new();
    for (tag, after) in markup.split('<').filter_map(|piece| piece.split_once('>')) {
        let name = tag.trim_start_matches('/').split([' ', '/', '\n']).next().unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            "a" | "b" | "code" | "em" | "font" | "i" | "mark" | "span" | "strong" | "u" | "text:span" => {}
            "td" | "th" => text.extend(tag.starts_with('/').then_some('\t')),
            _ => text.push('\n'),
        }
        let after = after.replace("&nbsp;", " ").replace(['\r', '\n'], " ");
        text.push_str(&quick_xml::escape::unescape(&after).unwrap_or(Cow::Borrowed(&after)));
    }
    text
}

/// The runs of printable UTF-8 and UTF-16 in binary data, one a line.
pub(super) fn printable_runs(bytes: &[u8]) -> String {
    let mut runs = String::new();
    let mut add = |text: &str| {
        for run in text.split(char::is_control).filter(|run| run.len() >= RUN_BYTES_MIN) {
            runs.extend([run, "\n"]);
        }
    };
    bytes.utf8_chunks().map(|chunk| chunk.valid()).filter(|text| text.len() >= RUN_BYTES_MIN).for_each(&mut add);
    // One of the two alignments also finds big-endian text.
    for start in [0, 1] {
        let (pairs, odd) = bytes.get(start..).unwrap_or_default().as_chunks::<2>();
        let latin = pairs.iter().map(|[low, high]| if *high == 0 { *low } else { 0 }).chain(odd.iter().copied());
        add(&latin.map(char::from).collect::<String>());
    }
    runs
}
