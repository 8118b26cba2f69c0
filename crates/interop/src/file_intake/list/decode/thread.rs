//! Splits the body of a mail into its own text and the messages that it quotes or forwards, each of which has its own signature.

use std::iter::Peekable;

use crate::file_intake::list::hint::has_word;
use crate::formats::extract::{TextFragment, TextLocation};

/// The headers of a quoted message, as mail programs translate them.
const FROM: &str = "from von de da van od fra från lähettäjä saatja nuo no feladó šalje от από";
const SUBJECT: &str = "subject betreff objet asunto assunto oggetto onderwerp temat předmět predmet zadeva emne ämne aihe teema \
                       tema tēma tárgy subiect относно тема θέμα";
const OTHERS: &str = "to cc bcc reply-to sender date sent an kopie gesendet datum à pour envoyé para enviado fecha a inviato data \
                      aan verzonden do dw wysłano komu odesláno til sendt till skickat vastaanottaja lähetetty címzett до προς";

#[derive(Default)]
pub(super) struct ThreadMessage {
    pub(super) subject: String,
    pub(super) headers: Vec<TextFragment>,
    pub(super) text: String,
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
pub(super) fn split_messages(body: &str) -> impl Iterator<Item = ThreadMessage> {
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
