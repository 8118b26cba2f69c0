//! Parses the text of a search.

use cresset_hub::access::SearchTerm;
use cresset_hub::catalog::PREFIX_CHARS_MIN;
use cresset_interop::headline::HeadlineQuery;
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::words::Phrase;
use cresset_protocol::ids::ObjectUuid;

use crate::error::QueryError;
use crate::pasted::{read_value, strip_port};

/// Maximum number of words, phrases and values in the search text, and of entries in each list field.
pub const CONDITIONS_MAX: usize = 64;
/// Maximum length of the search text.
pub const TEXT_BYTES_MAX: usize = 8 << 10;

/// Includes the typographic quotes that word processors insert.
const QUOTES: [char; 4] = ['"', '“', '”', '„'];
const OR: &str = "OR";
/// Words in a row that are tried as the name of an actor or malware.
const NAME_WORDS_MAX: usize = 4;

/// A byte offset in the text, and what is wrong there.
type SyntaxError = (usize, String);

/// One space-separated word or quoted phrase of the search text.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum SearchTextCondition {
    /// Words without quotes or `*`, which also match parts of names. If nothing matches, they are retried as a prefix or an ending.
    Plain(Phrase),
    /// Alternative terms, any of which may match.
    Fixed(Vec<SearchTerm>),
    /// The name that a word forms with its neighbours. Only the catalogues have terms for it.
    Name(String),
}

impl SearchTextCondition {
    /// Returns the terms to search for. With `part_chars`, a plain word becomes a prefix and an ending: 4 turns `ransom` into `rans*`
    /// and `*nsom`.
    pub(super) fn to_search_terms(&self, part_chars: Option<usize>) -> Vec<SearchTerm> {
        let phrase = match self {
            Self::Plain(phrase) => phrase,
            Self::Fixed(terms) => return terms.clone(),
            Self::Name(_) => return Vec::new(),
        };
        let words = part_chars.map_or_else(|| phrase.clone(), |chars| phrase.to_prefix(chars));
        let part = (phrase.words().count() == 1).then(|| HeadlineQuery::Words(phrase.clone()));
        let ending = part_chars.and_then(|chars| HeadlineQuery::ending(phrase, chars));
        [SearchTerm::Words(words)].into_iter().chain(part.into_iter().chain(ending).map(SearchTerm::Headline)).collect()
    }

    /// Its words, if they may be the whole name of an actor or malware.
    pub(super) fn to_entity_name(&self) -> Option<String> {
        if let Self::Name(name) = self {
            return Some(name.clone());
        }
        self.to_search_terms(None).iter().find_map(|term| match term {
            SearchTerm::Words(phrase) if !phrase.is_prefix() => Some(Vec::from_iter(phrase.words()).join(" ")),
            _ => None,
        })
    }
}

/// Parses the search text. All groups must match, and a group holds the alternatives that `OR` joins. Blank text has none.
pub(super) fn parse_search_text(text: &str) -> Result<Vec<Vec<SearchTextCondition>>, QueryError> {
    let text = &*cresset_interop::observable::join_defanged(text);
    let groups = split_outside_quotes(text).and_then(|parts| parse_condition_groups(&parts)).and_then(|groups| {
        if groups.is_empty() && !text.trim().is_empty() {
            return Err((0, "the search text has no word; type letters or digits".to_owned()));
        }
        Ok(groups)
    });
    groups.map_err(|(at, reason)| {
        let position = text.char_indices().take_while(|(start, _)| *start < at).count() + 1;
        QueryError { field: "text", position: Some(position), reason }
    })
}

/// The condition for a value, which also finds its host under any other port or none.
pub(super) fn build_value_condition(value: &str) -> SearchTextCondition {
    let observable = Observable::read(value);
    let mut terms = vec![SearchTerm::Value(SearchValue::read(value))];
    match observable {
        // By value only. That also finds mentions in text, and as words these would be just common numbers.
        Observable::Address(_) | Observable::Network(_) | Observable::Digest(_) | Observable::Text(_) => {}
        Observable::Service(..) => {
            terms.push(SearchTerm::Value(SearchValue::read(&strip_port(observable).to_string())))
        }
        // Both ways: `Node.js`, for example, is both a domain and a product name.
        _ => terms.extend(Phrase::of(value).map(SearchTerm::Words)),
    }
    SearchTextCondition::Fixed(terms)
}

/// Lets each run of words that `is_name` accepts also match as that name, as if it were in quotes.
pub(super) fn add_names_of_several_words(groups: &mut [Vec<SearchTextCondition>], is_name: impl Fn(&str) -> bool) {
    let words = Vec::from_iter(groups.iter().map(|group| match group.as_slice() {
        [condition] => condition.to_entity_name(),
        _ => None,
    }));

    for length in 2..=NAME_WORDS_MAX {
        for (start, run) in words.windows(length).enumerate() {
            let Some(run) = run.iter().cloned().collect::<Option<Vec<_>>>() else { continue };
            let name = run.join(" ");
            if is_name(&name) {
                for group in groups.iter_mut().skip(start).take(length) {
                    group.push(SearchTextCondition::Name(name.clone()));
                }
            }
        }
    }
}

/// Cuts the text at spaces outside quotes. Each part comes with its byte offset.
fn split_outside_quotes(text: &str) -> Result<Vec<(usize, &str)>, SyntaxError> {
    if text.len() > TEXT_BYTES_MAX {
        return Err((TEXT_BYTES_MAX, format!("it has more than {TEXT_BYTES_MAX} bytes; look up a list instead")));
    }
    let mut parts = Vec::new();
    let mut start = 0;
    let mut open_quote = None;
    for (at, character) in text.char_indices().chain([(text.len(), ' ')]) {
        if QUOTES.contains(&character) {
            open_quote = open_quote.xor(Some(at));
        } else if character.is_whitespace() && open_quote.is_none() {
            parts.push((start, text.get(start..at).unwrap_or_default()));
            start = at + character.len_utf8();
        }
    }
    open_quote.map_or(Ok(parts), |at| Err((at, "this quotation mark is never closed; close or remove it".to_owned())))
}

/// Parses the parts of a search text, each with its byte offset, into groups of conditions that `OR` joins.
fn parse_condition_groups(parts: &[(usize, &str)]) -> Result<Vec<Vec<SearchTextCondition>>, SyntaxError> {
    // Without `OR`, brackets cannot change the meaning, and may belong to a value.
    let has_or = parts.iter().any(|(_, part)| *part == OR);

    let mut parser = GroupParser::default();
    for &(at, part) in parts {
        if part == OR {
            parser.add_or_operator(at)?;
        } else {
            parser.add_part(at, part, has_or)?;
        }
    }

    match parser.pending_or {
        Some(at) => Err(missing_or_operand_error(at)),
        None => Ok(parser.groups),
    }
}

fn missing_or_operand_error(at: usize) -> SyntaxError {
    (at, "`OR` needs a word on each side; put it in quotes to search for it".to_owned())
}

/// The state of [`parse_condition_groups`] between two parts.
#[derive(Default)]
struct GroupParser {
    groups: Vec<Vec<SearchTextCondition>>,
    /// The offset of an `OR` that still lacks its right side.
    pending_or: Option<usize>,
    is_in_brackets: bool,
    follows_lone_bracket: bool,
    count: usize,
}

impl GroupParser {
    /// Records an `OR`, which must follow a condition.
    fn add_or_operator(&mut self, at: usize) -> Result<(), SyntaxError> {
        if self.groups.is_empty() || self.pending_or.is_some() {
            return Err(missing_or_operand_error(at));
        }
        self.pending_or = Some(at);
        Ok(())
    }

    /// Parses one part other than `OR`. With `has_or`, it may open or close brackets.
    fn add_part(&mut self, at: usize, part: &str, has_or: bool) -> Result<(), SyntaxError> {
        let without_opening = if has_or { part.trim_start_matches('(') } else { part };
        let bare = if has_or { without_opening.trim_end_matches(')') } else { part };
        let opens_bracket = without_opening.len() < part.len();
        let closes_bracket = bare.len() < without_opening.len();
        let start = at + part.len() - without_opening.len();

        match parse_condition(bare).map_err(|(offset, reason)| (start + offset, reason))? {
            Some(condition) => self.add_condition(at, condition)?,
            None => self.follows_lone_bracket |= opens_bracket,
        }
        self.is_in_brackets = (self.is_in_brackets || opens_bracket) && !closes_bracket;
        Ok(())
    }

    /// After `OR`, a condition joins the last group. Otherwise it begins a new one.
    fn add_condition(&mut self, at: usize, condition: SearchTextCondition) -> Result<(), SyntaxError> {
        self.count += 1;
        if self.count > CONDITIONS_MAX {
            return Err((at, format!("it has more than {CONDITIONS_MAX} words; look up a list instead")));
        }

        match (self.pending_or.take(), self.groups.last_mut()) {
            (Some(_), Some(alternatives)) => alternatives.push(condition),
            (None, Some(_)) if self.is_in_brackets && !self.follows_lone_bracket => {
                let reason = "brackets can hold only words that `OR` joins; put a phrase in quotes";
                return Err((at, reason.to_owned()));
            }
            _ => self.groups.push(vec![condition]),
        }
        self.follows_lone_bracket = false;
        Ok(())
    }
}

/// Parses one word or quoted phrase of a search text. Returns `None` for bare punctuation and for `AND`, which is
/// implied.
fn parse_condition(part: &str) -> Result<Option<SearchTextCondition>, SyntaxError> {
    let is_excluded = part.strip_prefix('-').is_some_and(|rest| rest.starts_with(char::is_alphabetic));
    if is_excluded || part == "NOT" {
        let reason = "words cannot be excluded with `NOT` or `-`; put it in quotes to search for it";
        return Err((0, reason.to_owned()));
    }

    // UUIDs and wildcard domains are never read as words.
    let bare = part.trim_matches(QUOTES);
    let value_term = || SearchTerm::Value(SearchValue::read(bare));
    if let Ok(uuid) = ObjectUuid::parse_hyphenated(bare) {
        return Ok(Some(SearchTextCondition::Fixed(vec![SearchTerm::Element(uuid), value_term()])));
    }
    if bare.starts_with("*.") {
        return Ok(Some(SearchTextCondition::Fixed(vec![value_term()])));
    }

    if part == "AND" {
        return Ok(None);
    }
    let Some(phrase) = Phrase::of(bare) else { return Ok(None) };
    parse_phrase_condition(part, phrase).map(Some)
}

/// Decides whether `part`, whose words are `phrase`, is searched for as words, as a prefix or as a value.
///
/// `part` is one word or quoted phrase of the user's search text. A value is an observable, such as an address or
/// a hash. An error has the position of the mistake in `part`, and advice.
fn parse_phrase_condition(part: &str, phrase: Phrase) -> Result<SearchTextCondition, SyntaxError> {
    let bare = part.trim_matches(QUOTES);
    let is_prefix = bare.ends_with('*');
    if is_prefix && find_last_word_if_prefixable(&phrase).is_none() && phrase.words().count() == 1 {
        return Err((0, format!("a prefix has at least {PREFIX_CHARS_MIN} characters before `*`; type more")));
    }

    // Refuse a `*` inside ordinary text. In a value such as a URL, it is just a character.
    let value = read_value(bare);
    let is_text = matches!(Observable::read(&value), Observable::Text(_));
    if is_text && let Some(at) = find_inner_asterisk(part) {
        return Err((at, "`*` can only end a word, as in `ransom*`; remove it here".to_owned()));
    }

    if is_prefix {
        // `usize::MAX` keeps the prefix at the length that the user typed.
        return Ok(SearchTextCondition::Fixed(vec![SearchTerm::Words(phrase.to_prefix(usize::MAX))]));
    }
    if !is_text {
        return Ok(build_value_condition(&value));
    }

    // An ordinary, unquoted word can be retried as a prefix.
    let is_plain = !part.contains(QUOTES)
        && find_last_word_if_prefixable(&phrase).is_some_and(|word| word.chars().all(char::is_alphabetic));
    Ok(if is_plain {
        SearchTextCondition::Plain(phrase)
    } else {
        SearchTextCondition::Fixed(vec![SearchTerm::Words(phrase)])
    })
}

/// Returns the last word of `phrase`, if it is long enough to be searched for as a prefix.
fn find_last_word_if_prefixable(phrase: &Phrase) -> Option<&str> {
    phrase.words().next_back().filter(|word| word.chars().count() >= PREFIX_CHARS_MIN)
}

/// Returns the byte offset of the first `*` that a letter or digit follows.
fn find_inner_asterisk(text: &str) -> Option<usize> {
    let is_inner = |at: &usize| text.get(at + 1..).is_some_and(|rest| rest.starts_with(char::is_alphanumeric));
    text.match_indices('*').map(|(at, _)| at).find(is_inner)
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
        assert_eq!(parse_search_text(text).unwrap(), expected.map(|condition| vec![condition]));
        assert!(parse_search_text(" ").unwrap().is_empty());
    }

    #[test]
    fn or_joins_its_neighbours() {
        let sizes = |text: &str| Vec::from_iter(parse_search_text(text).unwrap().iter().map(Vec::len));
        assert_eq!(sizes("grid heron OR \"cozy bear\" OR 192.0.2.7 lure"), [1, 3, 1]);
        assert_eq!(sizes("(heron OR egr*) AND ( stork OR crane )"), [2, 2]);
        assert_eq!(sizes("heron or \"OR\" (second wave)"), [1; 5]);
    }

    #[test]
    fn a_fault_has_its_position_and_reason() {
        let many = "word ".repeat(CONDITIONS_MAX + 1);
        for (text, position, reason) in [
            ("Bär \"cozy bear", 5, "never closed"),
            ("new ran*ware", 8, "only end a word"),
            ("*ware", 1, "only end a word"),
            ("new ab*", 5, "at least 3"),
            ("OR that", 1, "on each side"),
            ("this OR", 6, "on each side"),
            ("this OR OR that", 9, "on each side"),
            ("(cozy bear) OR heron", 7, "put a phrase in quotes"),
            ("this -that", 6, "cannot be excluded"),
            ("?!", 1, "no word"),
            (many.as_str(), 5 * CONDITIONS_MAX + 1, "more than 64 words"),
        ] {
            let error = parse_search_text(text).unwrap_err();
            assert!(error.position == Some(position) && error.reason.contains(reason), "{text}: {error}");
        }
    }
}
