//! The headers and decoded parts of a MIME message (RFC 2045, 2046).
//!
//! `mail-parser` decodes headers and character sets. Its walk through the parts is not used: it limits neither
//! their number nor their depth, drops the text around them, and replaces the bytes of an undeclared code page.

use encodify::{base64, qp};
use mail_parser::decoders::charsets::charset_decoder;
use mail_parser::{ContentType, HeaderForm, Message, MessageParser};

use super::{CodePage, ExtractionError, Result, TextFragment, TextLocation, find_bytes};

const PARTS_MAX: usize = 1_000;
/// Maximum multipart nesting.
const DEPTH_MAX: usize = 16;
/// Maximum total size of the headers of all parts.
const HEADER_BYTES_MAX: usize = 1 << 20;
/// Headers that a mail program writes, and that are missing in a pasted mail.
const TECHNICAL: [&str; 6] =
    ["mime-version", "content-type", "content-transfer-encoding", "message-id", "received", "return-path"];
/// Words in the names of headers that hold signatures, and the verdicts of filters.
const OPAQUE: [&str; 7] = ["dkim", "arc-", "spam", "x-gm-", "diagnostics", "thread-index", "autocrypt"];
const SIGNATURES: [&str; 4] = ["pgp-signature", "pgp-keys", "pkcs7-signature", "x-pkcs7-signature"];
const ENCRYPTED: [&str; 4] = ["encrypted", "pkcs7-mime", "x-pkcs7-mime", "x-microsoft-rpmsg-message"];

/// A parsed mail. An attached mail is one of its parts.
#[derive(Default)]
pub(crate) struct Mail {
    pub(crate) subject: String,
    /// The headers of the message and its parts.
    pub(crate) headers: Vec<TextFragment>,
    pub(crate) parts: Vec<MimePart>,
    header_bytes: usize,
}

pub(crate) struct MimePart {
    pub(crate) role: MimePartRole,
    pub(crate) file_name: Option<String>,
    pub(crate) is_html: bool,
    pub(crate) code_page: Option<CodePage>,
    pub(crate) content: Result<Vec<u8>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MimePartRole {
    Body,
    Attachment,
    /// What a mail program does not show: another version of the body, or text around the parts.
    Hidden,
}

/// Whether a file is a saved mail, or an mbox file.
pub(crate) fn is_mail(file: &[u8]) -> bool {
    let (head, body) = split_headers_and_body(strip_message_prefix(file));
    let has =
        |name: &str| split_lines(head).filter_map(parse_header_name).any(|it| it.eq_ignore_ascii_case(name.as_bytes()));
    let is_technical = TECHNICAL.into_iter().any(has) || find_bytes(head, b"=?").is_some();
    let is_message =
        ["from", "subject", "mime-version"].into_iter().any(has) || find_bytes(head, b"boundary=").is_some();
    // An analyst's note on a phishing mail lists its headers beside other indicators, and nothing in it is encoded.
    let is_note = ["url", "ip", "domain", "md5", "sha256", "c2"].into_iter().any(has)
        && !["mime-version", "content-type", "content-transfer-encoding"].into_iter().any(has)
        && find_bytes(head, b"=?").is_none();
    is_technical && is_message && !is_note && !body.is_empty()
}

/// Splits an mbox file into messages. Any other file is a single message.
pub(crate) fn split_messages(file: &[u8]) -> Result<Vec<&[u8]>> {
    if !file.starts_with(b"From ") {
        return Ok(vec![file]);
    }
    let sections = split_at_separator_lines(file, |line, rest| line.starts_with(b"From ") && is_mail(rest))?;
    Ok(sections.into_iter().filter(|section| !section.is_empty()).collect())
}

/// # Errors
/// Fails if the message is truncated or exceeds a limit. An error in a single part is returned in that part's `content`.
pub(crate) fn parse_message(file: &[u8]) -> Result<Mail> {
    let mut mail = Mail::default();
    mail.read_entity(strip_message_prefix(file), MimePartRole::Body, 0)?;
    Ok(mail)
}

pub(super) fn decode_quoted_printable(bytes: &[u8]) -> Option<Vec<u8>> {
    qp::BODY.decode(bytes).ok().map(Into::into)
}

impl Mail {
    /// Reads a mail or one of its MIME parts, and adds its headers and decoded content to `self`. A multipart
    /// entity is read recursively, with `depth` counting the levels. `role` says what its content counts as, such
    /// as the mail's body. Fails if the mail is damaged or too large.
    fn read_entity(&mut self, bytes: &[u8], role: MimePartRole, depth: usize) -> Result<()> {
        let (head, body) = split_headers_and_body(bytes);

        // Bound the work that a hostile mail can cause.
        self.header_bytes += head.len();
        if depth > DEPTH_MAX || self.parts.len() >= PARTS_MAX || self.header_bytes > HEADER_BYTES_MAX {
            return Err(ExtractionError::TooLarge);
        }

        // Add a header, so that a part without headers still parses.
        let terminated = [b"MIME-Version: 1.0\n", head, b"\n\n"].concat();
        let headers = MessageParser::new().parse_headers(&terminated).ok_or(ExtractionError::Damaged)?;
        self.add_headers(&headers);

        // The parser replaces bytes that are not UTF-8. Keep the raw headers too, as they may restrict sharing.
        if std::str::from_utf8(head).is_err() {
            self.add_hidden_part(head);
        }

        // Descend into nested parts. An encrypted multipart cannot be read, and is treated as a single part.
        let media_type = MediaType::from_headers(&headers);
        if media_type.kind == "multipart" && !media_type.is_encrypted() {
            return self.read_multipart(body, &media_type, role, depth);
        }

        // Keep the content, unless it is only a PGP or S/MIME signature or key.
        if !SIGNATURES.contains(&media_type.subtype) {
            self.parts.push(decode_part(&headers, &media_type, body, role));
        }
        Ok(())
    }

    /// Splits the body of a multipart mail into its parts, and reads each into `self.parts`. In MIME, a line
    /// `--BOUNDARY` begins each part, and `--BOUNDARY--` follows the last. The parts inherit `role`, and are one
    /// level deeper than `depth`.
    fn read_multipart(
        &mut self,
        body: &[u8],
        media_type: &MediaType<'_>,
        role: MimePartRole,
        depth: usize,
    ) -> Result<()> {
        let boundary = media_type.parameter("boundary");
        let delimiter = format!("--{boundary}");
        let is_delimiter =
            |line: &[u8], suffix: &[u8]| line.trim_ascii_end().strip_prefix(delimiter.as_bytes()) == Some(suffix);

        // Exactly one closing delimiter must follow the parts. Without it, the message is truncated.
        let closed = split_at_separator_lines(body, |line, _| is_delimiter(line, b"--"))?;
        let [inside, epilogue] = closed.as_slice() else { return Err(ExtractionError::Damaged) };
        let sections = split_at_separator_lines(inside, |line, _| is_delimiter(line, b""))?;
        let [preamble, entities @ ..] = sections.as_slice() else { return Err(ExtractionError::Damaged) };

        // Mail programs do not show the text around the parts, but it may still hold a label such as TLP:RED.
        self.add_hidden_part(preamble);
        self.add_hidden_part(epilogue);

        let first = self.parts.len();
        for entity in entities {
            self.read_entity(entity, role, depth + 1)?;
        }

        // Alternatives are one message in several forms. Prefer HTML, since plain text loses table headings.
        if media_type.subtype == "alternative" {
            hide_plain_text_alternatives(self.parts.get_mut(first..).unwrap_or_default());
        }
        Ok(())
    }

    fn add_hidden_part(&mut self, text: &[u8]) {
        if !text.trim_ascii().is_empty() {
            let role = MimePartRole::Hidden;
            let content = Ok(text.to_vec());
            self.parts.push(MimePart { role, file_name: None, is_html: false, code_page: None, content });
        }
    }

    /// Records the subject, and the other headers that could hold a label or personal data.
    fn add_headers(&mut self, message: &Message<'_>) {
        for header in message.headers() {
            if header.value().as_content_type().is_some() {
                continue;
            }
            if let Some(value) = header.parse_as(HeaderForm::Text).value().as_text().filter(|value| !value.is_empty()) {
                self.add_header(header.raw_name(), value);
            }
        }
    }

    fn add_header(&mut self, name: &str, value: &str) {
        match name.to_ascii_lowercase().as_str() {
            "subject" => self.add_subject(value),
            // RFC 2156: `Personal`, `Private` or `Company-Confidential`.
            "sensitivity" if value.eq_ignore_ascii_case("normal") => {}
            "sensitivity" => {
                self.headers.push(TextFragment::property("Sensitivity", &format!("Confidential ({value})")))
            }
            "msip_labels" => {
                let properties = value.split(';').filter_map(|property| property.trim().split_once('='));
                self.headers.extend(properties.map(|(name, value)| TextFragment::property(name, value)));
            }
            other if OPAQUE.iter().any(|word| other.contains(word)) => {}
            _ => self.headers.push(TextFragment::property(name, value)),
        }
    }

    fn add_subject(&mut self, value: &str) {
        if !self.subject.is_empty() {
            self.subject.push(' ');
        }
        self.subject.push_str(value);
        self.headers.push(TextFragment { place: TextLocation::Margin, text: value.to_owned() });
    }
}

/// Hides the plain alternatives of an HTML body. They lack the table headings that say whose an address is.
fn hide_plain_text_alternatives(parts: &mut [MimePart]) {
    if !parts.iter().any(|part| part.role == MimePartRole::Body && part.is_html) {
        return;
    }
    for part in parts.iter_mut().filter(|part| part.role == MimePartRole::Body && !part.is_html) {
        part.role = MimePartRole::Hidden;
    }
}

/// A part's `Content-Type`, which is `text/plain` by default.
struct MediaType<'h> {
    kind: &'h str,
    subtype: &'h str,
    header: Option<ContentType<'h>>,
}

impl<'h> MediaType<'h> {
    fn from_headers(headers: &'h Message<'h>) -> Self {
        let header = headers.content_type();
        let kind = header.map_or("text", |header| header.ctype());
        let subtype = header.and_then(|header| header.subtype()).unwrap_or("plain");
        Self { kind, subtype, header }
    }

    /// The value of a parameter, or an empty text if it is missing.
    fn parameter(&self, name: &str) -> &'h str {
        self.header.and_then(|header| header.attribute(name)).unwrap_or_default()
    }

    fn is_encrypted(&self) -> bool {
        ENCRYPTED.contains(&self.subtype) && self.parameter("smime-type") != "signed-data"
    }
}

/// Decodes a MIME part that has no nested parts. Inline text gets the role `inline_role`.
fn decode_part(headers: &Message<'_>, media_type: &MediaType<'_>, body: &[u8], inline_role: MimePartRole) -> MimePart {
    let file_name = headers.attachment_name().map(str::to_owned);
    let is_attached = headers.content_disposition().is_some_and(|header| header.is_attachment());
    let role = match (media_type.kind, media_type.subtype) {
        ("text", "vcard" | "x-vcard" | "calendar" | "rfc822-headers") => MimePartRole::Hidden,
        ("text", "plain" | "html") if !is_attached && file_name.is_none() => inline_role,
        _ => MimePartRole::Attachment,
    };

    let charset = media_type.parameter("charset").to_ascii_lowercase();
    let content = decode_content(headers, media_type, body, &charset);
    let code_page = parse_declared_code_page(&charset, role);
    MimePart { role, file_name, is_html: media_type.subtype == "html", code_page, content }
}

/// Undoes the transfer encoding and line wrapping of a part. Fails if it is encrypted or incomplete.
fn decode_content(headers: &Message<'_>, media_type: &MediaType<'_>, body: &[u8], charset: &str) -> Result<Vec<u8>> {
    if media_type.is_encrypted() {
        return Err(ExtractionError::Encrypted);
    }
    if matches!(media_type.subtype, "partial" | "external-body") {
        return Err(ExtractionError::Damaged);
    }

    let content = decode_body(body, headers.root_part().content_transfer_encoding().unwrap_or_default(), charset)?;
    if media_type.parameter("format").eq_ignore_ascii_case("flowed") {
        let deletes_space = media_type.parameter("delsp").eq_ignore_ascii_case("yes");
        return Ok(join_flowed_lines(&content, deletes_space));
    }
    Ok(content)
}

/// Ignores ASCII, and Windows-1252 on attachments: mail programs declare these when they do not know the encoding.
fn parse_declared_code_page(charset: &str, role: MimePartRole) -> Option<CodePage> {
    match charset.parse::<CodePage>() {
        Ok(_) if charset.contains("ascii") => None,
        Ok(page) if role == MimePartRole::Attachment && page == CodePage::WINDOWS_1252 => None,
        declared => declared.ok(),
    }
}

/// Decodes the transfer encoding, and converts character sets that are not ASCII-compatible.
fn decode_body(body: &[u8], transfer_encoding: &str, charset: &str) -> Result<Vec<u8>> {
    let bytes = match transfer_encoding.trim().to_ascii_lowercase().as_str() {
        // The library drops an incomplete last group without an error.
        "base64" if body.iter().filter(|byte| !byte.is_ascii_whitespace()).count() % 4 != 0 => None,
        "base64" => base64::MIME.decode(body).ok(),
        "quoted-printable" => decode_quoted_printable(body),
        "" | "7bit" | "7-bit" | "8bit" | "8-bit" | "binary" => Some(body.to_vec()),
        _ => return Err(ExtractionError::Binary),
    };
    let bytes = bytes.ok_or(ExtractionError::Damaged)?;
    if ["", "utf-8", "utf8", "binary", "unknown-8bit"].contains(&charset) || charset.parse::<CodePage>().is_ok() {
        return Ok(bytes);
    }
    charset_decoder(charset.as_bytes()).map(|decode| decode(&bytes).into_bytes()).ok_or(ExtractionError::Binary)
}

/// Joins the lines that the sender's program has wrapped (RFC 3676).
fn join_flowed_lines(text: &[u8], deletes_space: bool) -> Vec<u8> {
    let mut joined = Vec::with_capacity(text.len());
    let mut open_quote_depth = None;
    for line in split_lines(text) {
        let (quote, rest) = split_quote_marks(line);

        // A line continues the previous one only if that was wrapped, and is quoted as deeply.
        if open_quote_depth != Some(quote.len()) {
            if open_quote_depth.is_some() {
                joined.push(b'\n');
            }
            joined.extend(quote);
        }

        // A wrapped line loses its line break, and stays open for the next.
        let wrapped = strip_soft_break(rest, deletes_space);
        joined.extend(wrapped.unwrap_or(rest));
        open_quote_depth = wrapped.is_some().then_some(quote.len());
    }
    joined
}

/// Splits a line into its leading `>` marks and its text, without the space between them.
fn split_quote_marks(line: &[u8]) -> (&[u8], &[u8]) {
    let (quote, rest) = line.split_at(line.iter().take_while(|byte| **byte == b'>').count());
    (quote, rest.strip_prefix(b" ").unwrap_or(rest))
}

/// Strips the break of a wrapped line: one with a trailing space, other than the signature separator `-- `.
fn strip_soft_break(line: &[u8], deletes_space: bool) -> Option<&[u8]> {
    let with_space = line.strip_suffix(b"\r\n").or_else(|| line.strip_suffix(b"\n"))?;
    let text = with_space.strip_suffix(b" ").filter(|text| *text != b"--")?;
    Some(if deletes_space { text } else { with_space })
}

fn split_lines(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.split_inclusive(|byte| *byte == b'\n')
}

/// The sections between separator lines. The predicate gets a line and what follows it.
fn split_at_separator_lines(bytes: &[u8], is_separator: impl Fn(&[u8], &[u8]) -> bool) -> Result<Vec<&[u8]>> {
    let mut sections = Vec::new();
    let mut start = 0;
    let mut end = 0;
    for line in split_lines(bytes) {
        end += line.len();
        if is_separator(line, bytes.get(end..).unwrap_or_default()) {
            sections.extend(bytes.get(start..end - line.len()));
            start = end;
        }
        if sections.len() > PARTS_MAX {
            return Err(ExtractionError::TooLarge);
        }
    }
    sections.extend(bytes.get(start..));
    Ok(sections)
}

/// A message without a byte order mark, blank lines and the first line of an mbox file.
fn strip_message_prefix(file: &[u8]) -> &[u8] {
    let file = file.strip_prefix(b"\xef\xbb\xbf").unwrap_or(file).trim_ascii_start();
    let envelope = if file.starts_with(b"From ") { split_lines(file).next() } else { None };
    file.split_at(envelope.map_or(0, <[u8]>::len)).1
}

fn parse_header_name(line: &[u8]) -> Option<&[u8]> {
    let length = line.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(byte)).count();
    let (name, rest) = line.split_at(length);
    (length > 0 && rest.starts_with(b":") && !rest.starts_with(b"://")).then_some(name)
}

/// The body begins with the first line that is not a header, so that a missing blank line hides no text.
fn split_headers_and_body(bytes: &[u8]) -> (&[u8], &[u8]) {
    let is_folded = |line: &[u8]| matches!(line, [b' ' | b'\t', ..]) && !line.trim_ascii().is_empty();
    let head = split_lines(bytes)
        .enumerate()
        .take_while(|(at, line)| parse_header_name(line).is_some() || *at > 0 && is_folded(line));
    let (head, body) = bytes.split_at(head.map(|(_, line)| line.len()).sum());
    (head, body.strip_prefix(b"\r\n").or_else(|| body.strip_prefix(b"\n")).unwrap_or(body))
}
