//! The forms in which a field's text is searched for erased values, besides the text itself.

use std::borrow::Cow;
use std::cell::Cell;
use std::time::{Duration, Instant};

use cresset_interop::extract::{self, ExtractionError};
use cresset_interop::fields::text;
use cresset_interop::observable::Observable;
use cresset_protocol::object::cti::Unit;
use data_encoding::BASE64_MIME;

/// Shortest text that may be an attachment in Base64.
const ATTACHMENT_CHARS_MIN: usize = 16;
/// After this time, no further document of a received object is parsed.
const OBJECT_PARSE_TIME_MAX: Duration = Duration::from_secs(300);

thread_local! {
    /// Inside [`limit_parsing`], the time from which documents count as unreadable.
    static PARSE_DEADLINE: Cell<Option<Instant>> = const { Cell::new(None) };
}

/// Runs the searches of one received object. The parser's limits are for one file, and an object can have thousands, so the rest
/// count as unreadable after the first failure or [`OBJECT_PARSE_TIME_MAX`].
pub(crate) fn limit_parsing<T>(search: impl FnOnce() -> T) -> T {
    /// Lifts the limit even after a panic, because the thread is reused.
    struct ResetGuard;
    impl Drop for ResetGuard {
        fn drop(&mut self) {
            PARSE_DEADLINE.set(None);
        }
    }

    PARSE_DEADLINE.set(Some(Instant::now() + OBJECT_PARSE_TIME_MAX));
    let _reset = ResetGuard;
    search()
}

/// The decoded forms of a text: as a Base64 file, without transfer encoding or markup, or as a canonical URL.
#[derive(Default)]
pub(super) struct DecodedForms {
    pub(super) texts: Vec<String>,
    /// Whether the parser process failed on the file.
    pub(super) is_incomplete: bool,
}

impl DecodedForms {
    pub(super) fn new(text: &str) -> Self {
        let mut forms = Self::default();
        if let Some(file) = find_embedded_file(text) {
            forms.add_text_of_file(&file);
        }
        if text.contains("//") && !text.contains(char::is_whitespace) {
            forms.texts.push(Observable::read(text).to_string());
        }

        forms.texts.retain(|form| form != text.trim_end());
        forms
    }

    fn add_text_of_file(&mut self, file: &[u8]) {
        let deadline = PARSE_DEADLINE.get();
        if deadline.is_some_and(|deadline| Instant::now() >= deadline) && extract::needs_parser_process(file) {
            self.is_incomplete = true;
            return;
        }

        let extracted = extract::read(file);
        self.is_incomplete = extracted.unread.is_some_and(ExtractionError::is_parser_fault);
        if self.is_incomplete && deadline.is_some() {
            PARSE_DEADLINE.set(Some(Instant::now()));
        }
        self.texts.extend(extracted.pieces.into_iter().map(|piece| piece.text));
    }
}

/// Whether a search of this unit needs the parser process, and so may take long.
pub(crate) fn has_embedded_document(unit: &Unit) -> bool {
    let is_document = |text: &str| find_embedded_file(text).is_some_and(|file| extract::needs_parser_process(&file));
    unit.attributes.iter().filter_map(text).any(|text| is_document(&text))
}

/// The file that a text has in Base64, or the text itself if it may have transfer encoding or markup.
fn find_embedded_file(text: &str) -> Option<Cow<'_, [u8]>> {
    let is_base64 = |byte: &u8| byte.is_ascii_alphanumeric() || b"+/=".contains(byte);
    let may_be_file = text.as_bytes().get(..ATTACHMENT_CHARS_MIN).is_some_and(|start| start.iter().all(is_base64))
        && !text.bytes().all(|byte| byte.is_ascii_hexdigit());
    if may_be_file && let Ok(file) = BASE64_MIME.decode(text.as_bytes()) {
        return Some(file.into());
    }

    (text.contains('=') || text.contains("</")).then(|| text.as_bytes().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::suppression::{SearchOutcome, SubjectValueMatcher};

    #[test]
    fn a_document_that_is_not_parsed_may_have_any_value() {
        let matcher = SubjectValueMatcher::new("jane.doe@mail.example").unwrap();
        let document = data_encoding::BASE64.encode(b"%PDF-1.7 without any name\n%%EOF\n");
        assert!(!limit_parsing(|| matcher.is_in_content(&document)));

        limit_parsing(|| {
            PARSE_DEADLINE.set(Some(Instant::now()));
            assert_eq!(matcher.search_content(&document), SearchOutcome::Incomplete);
            assert!(matcher.is_in_content(&document));
            assert!(matcher.is_in_document(format!(r#"{{"data":"{document}"}}"#).as_bytes()));
            assert!(!matcher.is_in_content("a=3Db, in plain text"));
        });
        assert!(!matcher.is_in_content(&document));
    }
}
