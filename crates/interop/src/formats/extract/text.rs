//! Text in the encodings that editors and mail programs write.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE, WINDOWS_1252};

use super::{CodePage, ExtractionError, LegacyText, Result, TextCollector, TextLocation, html, mail};

/// Bytes that decide whether a file without a byte order mark is UTF-16.
const SAMPLE_BYTES: usize = 4096;
/// The minimum length of a printable run in binary data. Shorter runs mostly occur by chance.
const RUN_BYTES_MIN: usize = 6;

/// Decodes UTF-8, UTF-16 with or without a byte order mark, or else Windows-1252. `None` for binary data.
pub fn decode_text(bytes: &[u8]) -> Option<Cow<'_, str>> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or_else(|| (guess_encoding(bytes), 0));
    let bytes = bytes.get(mark..)?;
    let text = match std::str::from_utf8(bytes) {
        _ if encoding != UTF_8 => encoding.decode_without_bom_handling_and_without_replacement(bytes)?,
        Ok(text) => text.into(),
        Err(_) if bytes.contains(&0) => return None,
        Err(_) => CodePage::windows_1252().decode(bytes).into(),
    };

    let controls = text.bytes().filter(|byte| matches!(byte, 0..=8 | 14..=25 | 28..=31)).count();
    (!text.contains('\0') && controls * 100 <= text.len()).then_some(text)
}

pub(crate) fn decode_windows_1252(bytes: &[u8]) -> Cow<'_, str> {
    WINDOWS_1252.decode_without_bom_handling(bytes).0
}

/// In UTF-16, every second byte of Latin text is zero.
fn guess_encoding(bytes: &[u8]) -> &'static Encoding {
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

/// Adds a file's text as is, and again without transfer encoding, without markup, and in other code pages.
pub(super) fn collect_text_variants(sink: &mut TextCollector, file: &[u8], text: &str) -> Result<()> {
    let is_mail = mail::is_mail(file);
    collect_text_and_alternative_decodings(sink, file, text, !is_mail && !looks_quoted_printable(text))?;
    if is_mail {
        for message in mail::split_messages(file)? {
            collect_mail_text(sink, message)?;
        }
        return Ok(());
    }

    if looks_quoted_printable(text) {
        // The text may be a quoted-printable mail fragment without headers.
        let decode = |piece: &str| mail::decode_quoted_printable(piece.as_bytes()).unwrap_or_else(|| piece.into());
        let decoded: Vec<u8> = text.split_inclusive('\n').flat_map(decode).collect();
        collect_text_and_alternative_decodings(sink, &decoded, decode_text(&decoded).as_deref().unwrap_or(text), true)?;
    }
    detect_encoded_content(text).map_or(Ok(()), Err)
}

fn collect_text_and_alternative_decodings(
    sink: &mut TextCollector,
    bytes: &[u8],
    text: &str,
    may_be_html: bool,
) -> Result<()> {
    let is_utf16 = bytes.contains(&0) || matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    let legacy = if is_utf16 { None } else { LegacyText::from_bytes(bytes) };
    let legacy = legacy.map(|legacy| (legacy.detect_code_page().code_page, legacy));
    let text = match &legacy {
        Some((code_page, _)) => Cow::Owned(code_page.decode(bytes)),
        None => Cow::Borrowed(text),
    };

    sink.push_within_budget(TextLocation::Body, &text)?;
    if may_be_html && text.contains("</") {
        sink.push_within_budget(TextLocation::Body, &html::extract_text(&text)?.text)?;
    }

    let Some((code_page, legacy)) = legacy else { return Ok(()) };
    let others: Vec<String> = legacy.decode_with_alternatives(code_page).flat_map(|(_, others)| others).collect();
    sink.push_within_budget(TextLocation::Body, &others.join("\n"))
}

fn collect_mail_text(sink: &mut TextCollector, message: &[u8]) -> Result<()> {
    let mail = mail::parse_message(message)?;
    for header in mail.headers {
        // Treat the subject as body text, so that a word such as "confidential" has the same effect in both.
        sink.push_within_budget(
            if header.place == TextLocation::Margin { TextLocation::Body } else { header.place },
            &header.text,
        )?;
    }
    for part in mail.parts {
        match part.content {
            Err(reason) => sink.record_first_extraction_error(reason),
            Ok(bytes) => sink.read_embedded_file(&bytes),
        }
    }
    Ok(())
}

/// Detects encrypted or encoded content within a text.
pub(crate) fn detect_encoded_content(text: &str) -> Option<ExtractionError> {
    let has_line = |start| find_text_after_line_prefix(text, start).next().is_some();
    if has_line("-----BEGIN PGP MESSAGE") || has_line("-----BEGIN AGE ENCRYPTED") {
        Some(ExtractionError::Encrypted)
    } else if declares_transfer_encoding(text, "base64")
        || has_line("begin 644 ")
        || text.contains("<office:binary-data")
    {
        Some(ExtractionError::Embedded)
    } else if text.starts_with("{\\rtf") || text.starts_with("%!PS") {
        Some(ExtractionError::Binary)
    } else {
        None
    }
}

/// Whether a text has the source of a quoted-printable mail in it.
pub(crate) fn declares_quoted_printable(text: &str) -> bool {
    declares_transfer_encoding(text, "quoted-printable")
}

fn declares_transfer_encoding(text: &str, name: &str) -> bool {
    find_text_after_line_prefix(text, "Content-Transfer-Encoding:")
        .any(|value| value.to_ascii_lowercase().contains(name))
}

/// The rest of each line that begins with `start`, ignoring case, indentation and mail quoting.
fn find_text_after_line_prefix<'t>(text: &'t str, start: &'t str) -> impl Iterator<Item = &'t str> {
    let lines = text.lines().map(|line| line.trim_start_matches(['>', ' ', '\t']));
    let halves = lines.filter_map(|line| line.split_at_checked(start.len()));
    halves.filter(move |(head, _)| head.eq_ignore_ascii_case(start)).map(|(_, rest)| rest)
}

fn looks_quoted_printable(text: &str) -> bool {
    let is_digit = |byte: &u8| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
    text.is_ascii()
        && text.split('=').skip(1).any(|rest| match rest.as_bytes() {
            [b'\n', ..] | [b'\r', b'\n', ..] => true,
            [high, low, ..] => is_digit(high) && is_digit(low),
            _ => false,
        })
}

/// The runs of printable UTF-8 and UTF-16 in binary data, one a line.
pub(super) fn extract_printable_runs(bytes: &[u8]) -> String {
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
