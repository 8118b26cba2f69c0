//! The first stage of reading a list: from bytes to text and tables. It decides nothing about what a line means.
//!
//! An undecodable file is an error. Inside a mail or archive it holds the list for review instead, as it may contain a label.

mod document;
mod json_records;
mod word;
mod xml;

use std::iter::Peekable;

use minicbor::{Decode, Encode};

use self::document::too_much_text_error;
use self::word::LinkChecker;
use super::cell::sanitise_and_shorten_name;
use super::hint::has_word;
use super::{LIST_BYTES_MAX, workbook};
use crate::formats::extract::mail::{self, MimePartRole};
use crate::formats::extract::{
    self, Archive, CodePage, ExtractionError, INFLATED_BYTES_MAX, TextFragment, TextLocation, html,
    is_archive_document_or_mail, is_pdf, is_zip,
};
use crate::formats::intake::{self, IntakeError, is_blank_or_json_or_xml};
use crate::values::parser::ParserJob;

pub(super) use self::document::DecodedFile;
pub(crate) use self::document::ListFileKind;
pub(crate) use self::json_records::{NO_RECORDS, may_be_json_records};

/// Maximum number of attachments, messages and archive members in one file.
const FILES_MAX: usize = 1_000;
const DEPTH_MAX: usize = 8;
const RULE_ENDINGS: [&str; 5] = [".yar", ".yara", ".yml", ".yaml", ".rules"];
/// Markers of n6, STIX or OpenIOC pasted into text. Reading those as lines would lose their markings and negations.
const PASTED_RECORDS: [&str; 4] = ["\"restriction\":", "\"object_marking_refs\":", "STIX_Package>", "</IndicatorItem>"];
const BY_ITSELF: &str = "publish it by itself";
const NAME_ENCODING: &str =
    "save it as UTF-8, or name its code page, as in `--encoding windows-1250`; a `[[list]]` has the key `encoding`";

/// Whether JSON or XML is n6, STIX 1 or OpenIOC.
pub(crate) fn is_n6_stix1_or_openioc(text: &[u8]) -> bool {
    json_records::is_n6(text)
        || xml::parse_root_name(text).is_some_and(|root| root == xml::ROOT || xml::ROOTS.contains(&&*root))
}

/// Decodes one file with all that is in it, within one set of limits.
#[derive(Default, Encode, Decode)]
pub(in crate::file_intake) struct Decoder {
    /// The code page given by the publisher.
    #[n(0)]
    code_page: Option<CodePage>,
    #[n(1)]
    inflated_left: usize,
    #[n(2)]
    text_bytes: usize,
    #[n(3)]
    files: usize,
    #[n(4)]
    depth: usize,
    #[n(5)]
    pub(super) notes: Vec<String>,
    /// Reasons to hold the list for review.
    #[n(6)]
    pub(super) holds: Vec<String>,
}

/// Decodes an archive, a document, a mail or XML records in this process. Returns the decoder with its notes and what is left of
/// its limits.
pub(in crate::file_intake) fn decode_container_in_place(
    mut decoder: Decoder,
    file: &[u8],
) -> (Decoder, Result<DecodedFile, IntakeError>) {
    let document = if is_zip(file) {
        decoder.decode_zip_file(file)
    } else if mail::is_mail(file) {
        decoder.decode_mailbox(file)
    } else if is_pdf(file) {
        decoder.decode_pdf(file)
    } else {
        decoder.decode_xml_records(&String::from_utf8_lossy(file))
    };
    (decoder, document)
}

impl Decoder {
    pub(super) fn new(code_page: Option<CodePage>) -> Self {
        Self { code_page, inflated_left: INFLATED_BYTES_MAX, ..Self::default() }
    }

    /// `declared` is the code page that a mail states for the file.
    pub(super) fn decode_file(&mut self, file: &[u8], declared: Option<CodePage>) -> Result<DecodedFile, IntakeError> {
        let document = if is_archive_document_or_mail(file) {
            self.decode_container(file)?
        } else {
            self.decode_text_file(file, declared)?
        };
        self.count_text_against_limits(document)
    }

    /// Has the parser process decode a file with all that is in it.
    fn decode_container(&mut self, file: &[u8]) -> Result<DecodedFile, IntakeError> {
        let result = ParserJob::DecodeList.run(std::mem::take(self), file, decode_container_in_place);
        let (decoder, document) = result.map_err(|reason| IntakeError::unreadable_error("document", reason))?;
        *self = decoder;
        document
    }

    fn count_text_against_limits(&mut self, document: DecodedFile) -> Result<DecodedFile, IntakeError> {
        self.text_bytes += document.sheets.iter().map(|sheet| sheet.text.len()).sum::<usize>();
        self.text_bytes += document.metadata.iter().map(|piece| piece.text.len()).sum::<usize>();
        self.check_limits().map(|()| document)
    }

    fn check_limits(&self) -> Result<(), IntakeError> {
        if self.text_bytes > LIST_BYTES_MAX || self.inflated_left == 0 {
            Err(too_much_text_error())
        } else if self.files > FILES_MAX {
            Err(IntakeError::limit_error(FILES_MAX, "files or messages"))
        } else {
            Ok(())
        }
    }

    /// Decodes a nested file. A failure holds the list for review, unless a limit of the outer file is exceeded.
    fn decode_nested_file(
        &mut self,
        name: &str,
        file: Vec<u8>,
        declared: Option<CodePage>,
    ) -> Result<DecodedFile, IntakeError> {
        self.files += 1;
        self.depth += 1;
        let decoded = self.unpack_and_check_nested_file(file).and_then(|file| self.decode_file(&file, declared));
        self.depth -= 1;
        self.check_limits()?;

        let mut document = decoded.unwrap_or_else(|error| {
            self.require_review_for_unreadable_part(name, &error);
            DecodedFile::default()
        });

        if RULE_ENDINGS.iter().any(|ending| name.to_ascii_lowercase().ends_with(ending)) {
            self.notes.push(format!("`{}` is read only for labels; {BY_ITSELF}", sanitise_and_shorten_name(name)));
            std::mem::take(&mut document.sheets).into_iter().for_each(|sheet| document.add_hidden_text(sheet.text));
        }
        Ok(DecodedFile { name: name.to_owned(), ..document })
    }

    fn unpack_and_check_nested_file(&mut self, file: Vec<u8>) -> Result<Vec<u8>, IntakeError> {
        if self.depth > DEPTH_MAX {
            return Err(IntakeError::new(format!("it is nested in more than {DEPTH_MAX} files"), BY_ITSELF));
        }
        if is_archive_document_or_mail(&file) {
            return Ok(file);
        }

        // Invalid gzip may have expanded up to the limit before it failed.
        let cost_of_failure = if intake::is_gzip(&file) { LIST_BYTES_MAX } else { 0 };
        let unpacked = intake::decode(file, LIST_BYTES_MAX);
        self.inflated_left = self.inflated_left.saturating_sub(unpacked.as_ref().map_or(cost_of_failure, Vec::len));
        let file = unpacked?;
        if is_archive_document_or_mail(&file) || extract::decode_text(&file) != Err(ExtractionError::Binary) {
            Ok(file)
        } else {
            Err(IntakeError::new("it is a picture or other binary data", BY_ITSELF))
        }
    }

    fn require_review_for_unreadable_part(&mut self, name: &str, cause: &dyn std::fmt::Display) {
        self.holds.push(format!("`{}` cannot be read ({cause})", sanitise_and_shorten_name(name)));
    }

    /// Decodes a file that is text: structured records, a mail, HTML or plain lines.
    fn decode_text_file(&mut self, file: &[u8], declared: Option<CodePage>) -> Result<DecodedFile, IntakeError> {
        let text = self.convert_to_utf8(file, declared.or_else(|| CodePage::from_xml_declaration(file)))?;

        if json_records::is_n6(text.as_bytes()) {
            return Ok(json_records::convert_events_to_table(text.as_bytes())?.finish(&mut self.notes));
        }
        if may_be_json_records(text.as_bytes()) {
            return json_records::convert_records_to_tables(text.as_bytes(), self.depth > 0, &mut self.notes);
        }

        // A mail with bare carriage returns is recognised only now that its line ends are normalised.
        if is_n6_stix1_or_openioc(text.as_bytes()) || mail::is_mail(text.as_bytes()) {
            return self.decode_container(text.as_bytes());
        }

        let mut document = DecodedFile::default();
        if html::is_html(&text) {
            let visible = self.extract_visible_and_hidden_text("HTML", &text, &mut document)?;
            document.add_visible_sheet("", visible);
        } else if self.depth > 0 && !text.trim().is_empty() && is_blank_or_json_or_xml(text.as_bytes()) {
            // Read as lines, a MISP event or a STIX bundle would lose its markings.
            return Err(IntakeError::new("it is JSON or XML that has to be published by itself", BY_ITSELF));
        } else {
            self.hold_if_encoded_or_structured(&text);
            document.add_visible_sheet("", text);
        }
        Ok(document)
    }

    /// Decodes a STIX 1 package or an OpenIOC document.
    fn decode_xml_records(&mut self, text: &str) -> Result<DecodedFile, IntakeError> {
        let root = xml::parse(text)?;
        if root.name == xml::ROOT {
            return Ok(xml::convert_package_to_table(&root, &mut self.holds)?.finish(&mut self.notes));
        }
        Ok(xml::convert_terms_to_table(&root)?.finish(&mut self.notes))
    }

    fn hold_if_encoded_or_structured(&mut self, text: &str) {
        let reason = extract::detect_encoded_content(text)
            .or(extract::declares_quoted_printable(text).then_some(ExtractionError::Embedded));
        self.holds.extend(reason.map(|reason| format!("a part of the text cannot be decoded ({reason})")));
        if PASTED_RECORDS.iter().any(|marker| text.contains(marker)) {
            self.holds.push("the text has n6, STIX or OpenIOC pasted into it, whose markings are not read".to_owned());
        }
    }

    /// Authors strike out wrong values, which the extracted text would still contain.
    fn require_review_if_strikethrough(&mut self, html: &str) {
        let html = html.to_ascii_lowercase();
        if ["<s>", "<s ", "<strike", "<del>", "<del "].iter().any(|tag| html.contains(tag)) {
            self.holds.push("it has struck-out text".to_owned());
        }
    }

    /// Converts text to UTF-8 with line feeds. Refuses other text than UTF-8, unless its code page is named.
    fn convert_to_utf8(&self, bytes: &[u8], declared: Option<CodePage>) -> Result<String, IntakeError> {
        match (std::str::from_utf8(bytes), self.code_page.or(declared)) {
            (Ok(text), _) => Ok(normalise_line_ends(text)),
            (Err(_), Some(code_page)) => Ok(normalise_line_ends(&code_page.decode(bytes))),
            (Err(error), None) => Err(IntakeError::encoding_error(bytes, error, NAME_ENCODING)),
        }
    }

    /// Converts a part of a mail or an archive. If that fails, a reviewer gets what is readable.
    fn convert_or_hold(&mut self, name: &str, bytes: &[u8], declared: Option<CodePage>) -> String {
        self.convert_to_utf8(bytes, declared).unwrap_or_else(|error| {
            self.require_review_for_unreadable_part(name, &error.cause);
            normalise_line_ends(&String::from_utf8_lossy(bytes))
        })
    }

    fn decode_zip_file(&mut self, file: &[u8]) -> Result<DecodedFile, IntakeError> {
        let is_workbook = workbook::is_workbook(file);
        let what = if is_workbook { "spreadsheet" } else { "ZIP archive or office document" };
        let mut archive = Archive::open(file).map_err(|reason| IntakeError::unreadable_error(what, reason))?;
        if !archive.is_office_document() {
            self.decode_archive(&mut archive)
        } else if let Some(body) = archive.find_word_body() {
            let unreadable = |reason| IntakeError::unreadable_error("Word document", reason);
            let metadata = self.extract_text("Word document", file)?.other;
            let xml = archive.decompress_member_within_budget(body, &mut self.inflated_left).map_err(unreadable)?;
            let root = xml::parse(&extract::decode_text(&xml).unwrap_or_default())?;
            word::decode_document(&root, metadata).map_err(unreadable)
        } else if is_workbook {
            let workbook::Workbook { sheets, outside_cells } =
                workbook::read_within_budget(file, &mut self.inflated_left)?;
            Ok(DecodedFile { sheets, metadata: outside_cells, ..DecodedFile::new(ListFileKind::Workbook) })
        } else {
            let hint = "save it as .docx, .xlsx, .ods or PDF; `--format file` shares it unchanged as a signed file";
            Err(IntakeError::new("it is an office document of a kind that is not read for indicators", hint))
        }
    }

    fn decode_archive(&mut self, archive: &mut Archive<'_>) -> Result<DecodedFile, IntakeError> {
        let mut document = DecodedFile::default();
        document.add_hidden_text(self.convert_or_hold("the comment", archive.read_comments().trim_ascii(), None));
        for (index, name) in archive.names.clone().iter().enumerate() {
            if name.is_empty() || name.ends_with(b"/") || extract::is_system_file(&String::from_utf8_lossy(name)) {
                continue;
            }

            // Names are not shared, but are scanned for restriction hints. ZIP's own code page is that of DOS.
            let name = self.convert_or_hold("a member's name", name, "cp850".parse().ok());
            let file = match archive.decompress_member_within_budget(index, &mut self.inflated_left) {
                Ok(file) if file.len() <= LIST_BYTES_MAX => file,
                Ok(_) | Err(ExtractionError::TooLarge) => return Err(too_much_text_error()),
                Err(reason) => return Err(IntakeError::unreadable_error("ZIP archive", reason)),
            };
            document.children.push(self.decode_nested_file(&name, file, None)?);
        }
        Ok(document)
    }

    fn extract_text(&mut self, what: &str, file: &[u8]) -> Result<extract::DocumentText, IntakeError> {
        let content = extract::extract_document_text(file, &mut self.inflated_left)
            .map_err(|reason| IntakeError::unreadable_error(what, reason))?;
        self.holds.extend(content.unread.map(|reason| format!("a part of the {what} cannot be read ({reason})")));
        Ok(content)
    }

    fn decode_pdf(&mut self, file: &[u8]) -> Result<DecodedFile, IntakeError> {
        if !word::has_eof_marker(file) {
            return Err(IntakeError::unreadable_error("PDF document", ExtractionError::Damaged));
        }
        let content = self.extract_text("PDF document", file)?;
        let text = word::join_wrapped_values_and_sentences(&content.body.join("\n"));
        self.holds.extend(word::find_misaligned_row(&text).map(|row| {
            let row = sanitise_and_shorten_name(&row.replace('\t', " "));
            format!("a table of the PDF names victims or labels, and the columns of `{row}` are unclear")
        }));
        let mut document = DecodedFile { metadata: content.other, ..DecodedFile::new(ListFileKind::Pdf) };
        document.add_visible_sheet("", text);
        Ok(document)
    }

    fn decode_mailbox(&mut self, file: &[u8]) -> Result<DecodedFile, IntakeError> {
        let messages = mail::split_messages(file).map_err(|reason| IntakeError::unreadable_error("mail", reason))?;
        if let [message] = messages.as_slice() {
            return self.decode_mail(message);
        }
        let child = |(number, message): (usize, &[u8])| {
            self.decode_nested_file(&format!("message {number}"), message.to_vec(), None)
        };
        let children = (1..).zip(messages).map(child).collect::<Result<_, _>>()?;
        Ok(DecodedFile { children, ..DecodedFile::new(ListFileKind::Mail) })
    }

    /// Decodes one mail. Its attachments and the messages that it quotes become nested files.
    fn decode_mail(&mut self, file: &[u8]) -> Result<DecodedFile, IntakeError> {
        let mail = mail::parse_message(file).map_err(|reason| IntakeError::unreadable_error("mail", reason))?;
        let mut document = DecodedFile { metadata: mail.headers, ..DecodedFile::new(ListFileKind::Mail) };
        document.subject = mail.subject;

        let mut body = String::new();
        for (number, mut part) in (1..).zip(mail.parts) {
            let name = part.file_name.take().unwrap_or_else(|| format!("part {number}"));
            self.decode_mail_part(&name, part, &mut document, &mut body)?;
        }

        self.add_body_and_quoted_messages(&mut document, &body)?;
        Ok(document)
    }

    /// Decodes one MIME part of a mail that is being imported as a list of indicators. An attachment becomes a child
    /// of `document`, visible text is appended to `body`, and other text becomes the document's metadata. If the part
    /// cannot be read, decoding goes on, and a reason to hold the list for review is recorded.
    fn decode_mail_part(
        &mut self,
        name: &str,
        part: mail::MimePart,
        document: &mut DecodedFile,
        body: &mut String,
    ) -> Result<(), IntakeError> {
        match (part.content, part.role) {
            // An attachment is decoded like any other file, and may contain further files.
            (Ok(file), MimePartRole::Attachment) => {
                document.children.push(self.decode_nested_file(name, file, part.code_page)?)
            }

            // A part that cannot be read may have a label such as TLP:RED, so a person must review the list.
            (Err(reason), _) => self.require_review_for_unreadable_part(name, &reason),
            (Ok(bytes), _) if is_binary(&bytes) => {
                self.require_review_for_unreadable_part(name, &ExtractionError::Binary)
            }

            // Everything else is text, plain or HTML.
            (Ok(bytes), role) => {
                let mut text = self.convert_or_hold(name, &bytes, part.code_page);
                if part.is_html {
                    text = self.extract_visible_and_hidden_text("mail", &text, document)?;
                } else if matches!(role, MimePartRole::Body) {
                    let mut links = LinkChecker::default();
                    text = links.rewrite_plain_text(&text);
                    document.add_hidden_text(links.report(&text, &mut self.notes, &mut self.holds));
                }
                self.hold_if_encoded_or_structured(&text);

                match role {
                    MimePartRole::Body => body.extend([&text, "\n"]),
                    // Text that a mail program does not show is searched for labels, but not for values.
                    _ => document.metadata.push(TextFragment { place: TextLocation::Body, text }),
                }
            }
        }
        Ok(())
    }

    /// Returns the visible text of HTML, and adds its hidden text to the document. `what` names the file in an error.
    fn extract_visible_and_hidden_text(
        &mut self,
        what: &str,
        markup: &str,
        document: &mut DecodedFile,
    ) -> Result<String, IntakeError> {
        self.require_review_if_strikethrough(markup);
        let mut links = LinkChecker::default();
        let html = html::extract_text_rewriting_links(markup, &mut |text, href| links.rewrite_link(text, href))
            .map_err(|reason| IntakeError::unreadable_error(what, reason))?;
        document.add_hidden_text(links.report(&html.text, &mut self.notes, &mut self.holds));
        document.add_hidden_text(html.hidden);
        Ok(html.text)
    }

    /// Adds the sender's own text to a mail, and each message that it quotes as a nested file.
    fn add_body_and_quoted_messages(&mut self, document: &mut DecodedFile, body: &str) -> Result<(), IntakeError> {
        for (number, message) in split_messages(body).enumerate() {
            document.metadata.extend(message.headers);
            if number == 0 {
                document.add_visible_sheet("body", message.text);
                continue;
            }

            let name = format!("quoted message {number}");
            let mut quoted = DecodedFile { name, subject: message.subject, ..DecodedFile::new(ListFileKind::Mail) };
            quoted.add_visible_sheet("", message.text);
            self.files += 1;
            document.children.push(self.count_text_against_limits(quoted)?);
        }
        Ok(())
    }
}

/// Old spreadsheets for macOS end lines with a carriage return alone.
fn normalise_line_ends(text: &str) -> String {
    text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n")
}

fn is_binary(bytes: &[u8]) -> bool {
    bytes.contains(&0) || extract::decode_text(bytes) == Err(ExtractionError::Binary)
}

/// The headers of a quoted message, as mail programs translate them.
const FROM: &str = "from von de da van od fra från lähettäjä saatja nuo no feladó šalje от από";
const SUBJECT: &str = "subject betreff objet asunto assunto oggetto onderwerp temat předmět predmet zadeva emne ämne aihe teema \
                       tema tēma tárgy subiect относно тема θέμα";
const OTHERS: &str = "to cc bcc reply-to sender date sent an kopie gesendet datum à pour envoyé para enviado fecha a inviato data \
                      aan verzonden do dw wysłano komu odesláno til sendt till skickat vastaanottaja lähetetty címzett до προς";

#[derive(Default)]
struct ThreadMessage {
    subject: String,
    headers: Vec<TextFragment>,
    text: String,
}

impl ThreadMessage {
    fn add_header(&mut self, line: &str) {
        let (name, value) = parse_header(line).unwrap_or((String::new(), line));
        if has_word(SUBJECT, &name) {
            value.clone_into(&mut self.subject);
            // Also scan the subject as prose, where a label can only tighten the marking.
            self.headers.push(TextFragment { place: TextLocation::Comment, text: value.to_owned() });
        }
        self.headers.push(TextFragment::property("quoted header", value));
    }
}

/// The sender's own text, and then each quoted message.
fn split_messages(body: &str) -> impl Iterator<Item = ThreadMessage> {
    let mut lines = body.lines().map(strip_quote_marks).peekable();
    let mut next = Some(ThreadMessage::default());

    std::iter::from_fn(move || {
        let mut message = next.take()?;
        while let Some(line) = lines.next() {
            if begins_quoted_message(line, lines.peek().copied()) {
                next = Some(read_quoted_headers(line, &mut lines));
                break;
            }
            message.text.extend([line, "\n"]);
        }
        Some(message)
    })
}

/// A quoted message begins with two headers in a row, or with a line such as "On …, X wrote:".
fn begins_quoted_message(line: &str, next_line: Option<&str>) -> bool {
    let is_first_header = parse_header(line).is_some_and(|(name, _)| !has_word(OTHERS, &name));
    (is_first_header && next_line.and_then(parse_header).is_some()) || is_quote_attribution_line(line)
}

/// Begins a message with the headers in `first` and the lines after it.
fn read_quoted_headers<'t>(first: &'t str, lines: &mut Peekable<impl Iterator<Item = &'t str>>) -> ThreadMessage {
    let mut quoted = ThreadMessage::default();
    let mut header_line = Some(first);
    while let Some(current) = header_line {
        quoted.add_header(current);
        let is_wrapped = current.trim_end().ends_with([',', ';', '<']);
        header_line = lines.next_if(|line| parse_header(line).is_some() || (is_wrapped && line.contains('@')));
    }
    quoted
}

fn strip_quote_marks(line: &str) -> &str {
    if line.starts_with('>') { line.trim_start_matches(['>', ' ']) } else { line }
}

/// Parses a header into its lower-case name and value. A defanged sender is a reported indicator, so it stays in the text.
fn parse_header(line: &str) -> Option<(String, &str)> {
    let (name, value) = line.split_once(':')?;
    let name = name.trim().trim_matches('*').to_lowercase();
    let is_defanged = ["[.]", "[@]", "[at]"].iter().any(|mark| value.contains(mark));
    let is_known = has_word(FROM, &name) && !is_defanged || has_word(SUBJECT, &name) || has_word(OTHERS, &name);
    (is_known && !name.is_empty()).then(|| (name, value.trim_start_matches('*').trim()))
}

/// `On 3 May 2026 at 10:15, Duty Officer wrote:`, or the same with an address in any language.
fn is_quote_attribution_line(line: &str) -> bool {
    let line = line.trim_end();
    let names_author = line.contains('<') && line.contains('@')
        || ["wrote", "schrieb", "a écrit"].iter().any(|verb| line.contains(verb));
    line.ends_with(':') && names_author && line.contains(|c: char| c.is_ascii_digit())
}
