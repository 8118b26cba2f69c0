//! Parses the text of a search.

use cresset_hub::access::SearchTerm;
use cresset_hub::catalog::PREFIX_CHARS_MIN;
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::words::Phrase;
use cresset_protocol::ids::ObjectUuid;

use crate::error::QueryError;

/// Maximum number of words, phrases and values in the search text, and of entries in each list field.
pub const CONDITIONS_MAX: usize = 64;
/// Maximum length of the search text.
pub const TEXT_BYTES_MAX: usize = 8 << 10;

/// Includes the typographic quotes that word processors insert.
const QUOTES: [char; 4] = ['"', '“', '”', '„'];

/// One space-separated word or quoted phrase of the search text.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SearchTextCondition {
    /// Words without quotes or `*`. If nothing matches, the last word is retried as a prefix.
    Plain(Phrase),
    /// Alternative terms, any of which may match.
    Fixed(Vec<SearchTerm>),
}

impl SearchTextCondition {
    /// Returns the terms to search for. With `prefix_chars`, a plain word becomes a prefix: 4 turns `ransom` into `rans*`.
    pub(super) fn terms(&self, prefix_chars: Option<usize>) -> Vec<SearchTerm> {
        match (self, prefix_chars) {
            (Self::Plain(phrase), Some(chars)) => vec![SearchTerm::Words(phrase.to_prefix(chars))],
            (Self::Plain(phrase), None) => vec![SearchTerm::Words(phrase.clone())],
            (Self::Fixed(terms), _) => terms.clone(),
        }
    }
}

/// Parses the search text into conditions. Blank text has none.
pub(super) fn read(text: &str) -> Result<Vec<SearchTextCondition>, QueryError> {
    let text = &*cresset_interop::observable::join_defanged(text);
    let fault = |at: usize, reason: String| {
        let position = text.char_indices().take_while(|(start, _)| *start < at).count() + 1;
        QueryError { field: "text", position: Some(position), reason }
    };
    if text.len() > TEXT_BYTES_MAX {
        return Err(fault(TEXT_BYTES_MAX, format!("it has more than {TEXT_BYTES_MAX} bytes; look up a list instead")));
    }
    let mut conditions = Vec::new();
    let mut start = 0;
    let mut open_quote = None;
    for (at, character) in text.char_indices().chain([(text.len(), ' ')]) {
        if QUOTES.contains(&character) {
            open_quote = open_quote.xor(Some(at));
        } else if character.is_whitespace() && open_quote.is_none() {
            let written = text.get(start..at).unwrap_or_default();
            conditions.extend(condition(written).map_err(|(offset, reason)| fault(start + offset, reason))?);
            if conditions.len() > CONDITIONS_MAX {
                return Err(fault(start, format!("it has more than {CONDITIONS_MAX} words; look up a list instead")));
            }
            start = at + character.len_utf8();
        }
    }
    match open_quote {
        Some(at) => Err(fault(at, "this quotation mark is never closed; close or remove it".to_owned())),
        None if conditions.is_empty() && !text.trim().is_empty() => {
            Err(fault(0, "the search text has no word; type letters or digits".to_owned()))
        }
        None => Ok(conditions),
    }
}

/// Parses one condition, or returns `None` for bare punctuation. An error includes its byte offset.
fn condition(written: &str) -> Result<Option<SearchTextCondition>, (usize, String)> {
    let is_excluded = written.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    if is_excluded || matches!(written, "OR" | "NOT") {
        let reason = "all words must match, and there is no `OR`, `NOT` or `-`; put it in quotes to search for it";
        return Err((0, reason.to_owned()));
    }
    let bare = written.trim_matches(QUOTES);
    let value = || SearchTerm::Value(SearchValue::read(bare));
    if let Ok(uuid) = ObjectUuid::parse_hyphenated(bare) {
        return Ok(Some(SearchTextCondition::Fixed(vec![SearchTerm::Element(uuid), value()])));
    }
    if bare.starts_with("*.") {
        return Ok(Some(SearchTextCondition::Fixed(vec![value()])));
    }
    let Some(phrase) = Phrase::of(bare).filter(|_| written != "AND") else { return Ok(None) };
    let last = phrase.words().next_back().unwrap_or_default();
    let is_long_enough = last.chars().count() >= PREFIX_CHARS_MIN;
    let terms = match Observable::read(bare) {
        _ if bare.ends_with('*') && !is_long_enough && phrase.words().count() == 1 => {
            return Err((0, format!("a prefix has at least {PREFIX_CHARS_MIN} characters before `*`; type more")));
        }
        Observable::Text(_) => {
            let is_inner = |at: &usize| written.get(at + 1..).is_some_and(|it| it.starts_with(char::is_alphanumeric));
            if let Some(at) = written.match_indices('*').map(|(at, _)| at).find(is_inner) {
                return Err((at, "`*` can only end a word, as in `ransom*`; remove it here".to_owned()));
            }
            let is_plain = !written.contains(QUOTES) && is_long_enough && last.chars().all(char::is_alphabetic);
            match (bare.ends_with('*'), is_plain) {
                (true, _) => vec![SearchTerm::Words(phrase.to_prefix(usize::MAX))],
                (false, true) => return Ok(Some(SearchTextCondition::Plain(phrase))),
                (false, false) => vec![SearchTerm::Words(phrase)],
            }
        }
        _ if bare.ends_with('*') => vec![SearchTerm::Words(phrase.to_prefix(usize::MAX))],
        // Search by value only. That also finds mentions in text, and as words these would be just common numbers.
        Observable::Address(_) | Observable::Network(_) | Observable::Digest(_) => vec![value()],
        // Search both ways: `Node.js`, for example, is both a domain and a product name.
        _ => vec![value(), SearchTerm::Words(phrase)],
    };
    Ok(Some(SearchTextCondition::Fixed(terms)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phrase(text: &str) -> Phrase {
        Phrase::of(text).unwrap()
    }

    #[test]
    fn a_text_is_words_phrases_prefixes_and_values() {
        let words = |text: &str| SearchTerm::Words(phrase(text));
        let prefix =
            |text: &str| SearchTextCondition::Fixed(vec![SearchTerm::Words(phrase(text).to_prefix(usize::MAX))]);
        let value = |text: &str| SearchTerm::Value(SearchValue::read(text));
        let text = "Héron AND „Cozy Bear“ - ransom* APT2* APT28 192.0.2[.]7 *.evil.example evil.example";
        let expected = [
            SearchTextCondition::Plain(phrase("heron")),
            SearchTextCondition::Fixed(vec![words("cozy bear")]),
            prefix("ransom"),
            prefix("apt 2"),
            SearchTextCondition::Fixed(vec![words("apt 28")]),
            SearchTextCondition::Fixed(vec![value("192.0.2[.]7")]),
            SearchTextCondition::Fixed(vec![value("*.evil.example")]),
            SearchTextCondition::Fixed(vec![value("evil.example"), words("evil example")]),
        ];
        assert_eq!(read(text).unwrap(), expected);
        assert!(read(" ").unwrap().is_empty());
    }

    #[test]
    fn a_fault_has_its_position_and_reason() {
        let many = "word ".repeat(CONDITIONS_MAX + 1);
        for (text, position, reason) in [
            ("Bär \"cozy bear", 5, "never closed"),
            ("new ran*ware", 8, "only end a word"),
            ("*ware", 1, "only end a word"),
            ("new ab*", 5, "at least 3"),
            ("this OR that", 6, "all words must match"),
            ("this -that", 6, "all words must match"),
            ("?!", 1, "no word"),
            (many.as_str(), 5 * CONDITIONS_MAX + 1, "more than 64 words"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.position == Some(position) && error.reason.contains(reason), "{text}: {error}");
        }
    }
}
