//! Text in the encodings that editors and mail programs write.

use std::borrow::Cow;
use std::str::from_utf8;

use encoding_rs::{Encoding, UTF_8};

use super::{CodePage, ExtractionError, Result, TextCollector, TextLocation, html, mail};

/// The minimum length of a printable run in binary data. Shorter runs mostly occur by chance.
const RUN_BYTES_MIN: usize = 6;
/// How much of a text that only looks quoted-printable is searched in several code pages. Logs often look so.
const UNQUOTED_BYTES_MAX: usize = 64 << 10;

/// Decodes UTF-8, UTF-16 with its byte order mark, or XML in the code page that it declares.
///
/// # Errors
/// [`ExtractionError::Encoding`] for any other text, and [`ExtractionError::Binary`] for what is not text.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>> {
    decode_declared_text(bytes, None)
}

/// As [`decode_text`]. `declared` is the code page that a mail states for the text.
fn decode_declared_text(bytes: &[u8], declared: Option<CodePage>) -> Result<Cow<'_, str>> {
    let (encoding, mark) = Encoding::for_bom(bytes).unwrap_or((UTF_8, 0));
    let bytes = bytes.get(mark..).unwrap_or_default();
    let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);

    let content = text.as_deref().map_or(bytes, str::as_bytes);
    if content.contains(&0) || has_many_controls(content) {
        return Err(ExtractionError::Binary);
    }
    if let Some(text) = text {
        return Ok(text);
    }

    let code_page = declared.or_else(|| CodePage::from_xml_declaration(bytes)).ok_or(ExtractionError::Encoding)?;
    Ok(code_page.decode(bytes).into())
}

/// Whether over 1 % of the bytes other than zero are control characters that text does not have.
pub(super) fn has_many_controls(bytes: &[u8]) -> bool {
    let controls = bytes.iter().filter(|byte| matches!(byte, 1..=8 | 14..=25 | 28..=31)).count();
    controls > 0 && controls * 100 > bytes.iter().filter(|byte| **byte != 0).count()
}

/// Adds a file's text as is, and again without transfer encoding and without markup. Fails for binary data only.
pub(super) fn collect_text(sink: &mut TextCollector, file: &[u8], declared: Option<CodePage>) -> Result<()> {
    let outcome = match decode_declared_text(file, declared) {
        Err(ExtractionError::Binary) => return Err(ExtractionError::Binary),
        Ok(text) if mail::is_mail(file) => collect_mailbox_text(sink, file, &text),
        Ok(text) => collect_plain_text(sink, &text),
        // Each part of a mail names its own encoding.
        Err(_) if mail::is_mail(file) => collect_mailbox_text(sink, file, &String::from_utf8_lossy(file)),
        Err(reason) => {
            sink.record_first_extraction_error(reason);
            collect_european_readings(sink, file, usize::MAX)
        }
    };

    if let Err(reason) = outcome {
        sink.record_first_extraction_error(reason);
    }
    Ok(())
}

fn collect_plain_text(sink: &mut TextCollector, text: &str) -> Result<()> {
    if looks_quoted_printable(text) {
        sink.push_within_budget(TextLocation::Body, text)?;

        // The text may be a quoted-printable mail fragment without headers.
        let decode = |piece: &str| mail::decode_quoted_printable(piece.as_bytes()).unwrap_or_else(|| piece.into());
        let decoded: Vec<u8> = text.split_inclusive('\n').flat_map(decode).collect();
        collect_european_readings(sink, &decoded, UNQUOTED_BYTES_MAX)?;
    } else {
        collect_text_with_and_without_markup(sink, text)?;
    }
    detect_encoded_content(text).map_or(Ok(()), Err)
}

/// Adds text of an unknown code page in each of the usual ones, so that an erasure still finds a name in it.
fn collect_european_readings(sink: &mut TextCollector, bytes: &[u8], repeated_bytes_max: usize) -> Result<()> {
    collect_text_with_and_without_markup(sink, &CodePage::WINDOWS_1252.decode(bytes))?;

    let lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| from_utf8(line).is_err());
    let repeated: Vec<u8> = lines.flatten().copied().take(repeated_bytes_max).collect();
    for code_page in CodePage::list_other_european() {
        sink.push_within_budget(TextLocation::Body, &code_page.decode(&repeated))?;
    }
    Ok(())
}

fn collect_text_with_and_without_markup(sink: &mut TextCollector, text: &str) -> Result<()> {
    sink.push_within_budget(TextLocation::Body, text)?;
    if text.contains("</") {
        sink.push_within_budget(TextLocation::Body, &html::extract_text(text)?.text)?;
    }
    Ok(())
}

fn collect_mailbox_text(sink: &mut TextCollector, file: &[u8], source: &str) -> Result<()> {
    sink.push_within_budget(TextLocation::Body, source)?;
    for message in mail::split_messages(file)? {
        collect_mail_text(sink, message)?;
    }
    Ok(())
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
            Ok(bytes) => sink.read_embedded_part(&bytes, part.code_page),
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
