//! Headlines: an object's title, and the names of its actors, malware and campaigns.
//!
//! A search ranks matches in headlines first, and finds parts of their words: `neuron` in `LightNeuron`.
//! The index stores hashes of these words and parts, so changing the rules requires reindexing all objects.

use std::ops::Range;

use super::passage::{Passage, PassageKind, TopicKind};
use super::topic::Topic;
use super::words::{Phrase, each_word};

/// Minimum length of a part that a capital letter sets off.
const PART_CHARS_MIN: usize = 3;
/// Minimum length of an ending that is searched for. Shorter ones are mostly grammar.
const ENDING_CHARS_MIN: usize = 4;

/// The part of a passage that is a title or a name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Headline<'p> {
    text: &'p str,
    /// The byte offset of `text` in the passage.
    start: usize,
}

/// What a search looks for in headlines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HeadlineQuery {
    /// A phrase. A single word also matches a part that a capital letter sets off.
    Words(Phrase),
    /// The normalised end of a word, such as `petya` for `NOTPETYA`.
    Ending(String),
}

impl<'p> Headline<'p> {
    /// The headline of a passage, if it has one. Of a tag it is only the name, without the galaxy's prefix.
    pub fn of(passage: &'p Passage<'_>) -> Option<Self> {
        let is_named = |kind: TopicKind| matches!(kind, TopicKind::Actor | TopicKind::Malware | TopicKind::Campaign);
        let text: &str = &passage.text;
        match passage.place {
            PassageKind::Title => Some(Self { text, start: 0 }),
            PassageKind::Topic(kind) => is_named(kind).then_some(Self { text, start: 0 }),
            PassageKind::Tag => {
                let topic = Topic::all_in(passage).into_iter().find(|topic| is_named(topic.kind))?;
                let start = text.rfind(topic.name.as_str())?;
                Some(Self { text: text.get(start..start + topic.name.len())?, start })
            }
            _ => None,
        }
    }

    /// Calls `visit` with each word, each of its parts, and their byte ranges in the passage.
    pub fn each_word(&self, mut visit: impl FnMut(&str, Range<usize>)) {
        let shifted = |range: Range<usize>, by: usize| range.start + by..range.end + by;
        each_word(self.text, |word, source| {
            visit(word, shifted(source.clone(), self.start));
            let written = self.text.get(source.clone()).unwrap_or_default();
            for part in split_camel_case(written) {
                let offset = self.start + source.start + part.start;
                each_word(written.get(part).unwrap_or_default(), |word, range| {
                    if word.chars().count() >= PART_CHARS_MIN {
                        visit(word, shifted(range, offset));
                    }
                });
            }
        });
    }

    /// The byte range of the first match in the passage.
    pub fn find(&self, query: &HeadlineQuery) -> Option<Range<usize>> {
        match query {
            HeadlineQuery::Ending(ending) => self.find_first_word(|word| word.ends_with(ending.as_str())),
            HeadlineQuery::Words(phrase) => match find_sole_whole_word(phrase) {
                Some(sought) => self.find_first_word(|word| word == sought),
                None => phrase.find(self.text).map(|range| range.start + self.start..range.end + self.start),
            },
        }
    }

    fn find_first_word(&self, is_sought: impl Fn(&str) -> bool) -> Option<Range<usize>> {
        let mut found = None;
        self.each_word(|word, range| {
            if found.is_none() && is_sought(word) {
                found = Some(range);
            }
        });
        found
    }
}

impl HeadlineQuery {
    /// Searches for words that end in the last `chars_max` characters of `word`. `None` for several words or a very short one.
    pub fn ending(word: &Phrase, chars_max: usize) -> Option<Self> {
        let word = find_sole_whole_word(word)?;
        let chars = word.chars().count();
        (chars >= ENDING_CHARS_MIN).then(|| Self::Ending(word.chars().skip(chars.saturating_sub(chars_max)).collect()))
    }
}

fn find_sole_whole_word(phrase: &Phrase) -> Option<&str> {
    let mut words = phrase.words();
    let first = words.next()?;
    if words.next().is_some() || phrase.is_prefix() { None } else { Some(first) }
}

/// Splits `LightNeuron` and `HTTPSnoop` before the capital that begins a part. Empty for a word of one part.
fn split_camel_case(word: &str) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    let mut start = 0;
    let mut previous = None::<char>;
    let mut characters = word.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        let precedes_lower = characters.peek().is_some_and(|(_, next)| next.is_lowercase());
        if character.is_uppercase() && previous.is_some_and(|previous| previous.is_lowercase() || precedes_lower) {
            found.push(start..at);
            start = at;
        }
        previous = Some(character);
    }
    if start > 0 {
        found.push(start..word.len());
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(place: PassageKind, text: &str, query: &HeadlineQuery) -> Option<String> {
        let passage = Passage { place, text: text.into() };
        Headline::of(&passage)?.find(query).map(|range| text[range].to_owned())
    }

    #[test]
    fn words_parts_and_endings_are_found_in_titles_and_names_only() {
        let words = |text: &str| HeadlineQuery::Words(Phrase::of(text).unwrap());
        let ending = |text: &str| HeadlineQuery::ending(&Phrase::of(text).unwrap(), usize::MAX).unwrap();
        let tag = r#"misp-galaxy:threat-actor="Velvet NightHéron""#;
        for (place, text, query, expected) in [
            (PassageKind::Title, "New: DarkEgretNG", words("egret"), Some("Egret")),
            (PassageKind::Title, "New: DarkEgretNG", words("darkegretng"), Some("DarkEgretNG")),
            (PassageKind::Title, "New: DarkEgretNG", words("ng"), None),
            (PassageKind::Title, "DNSStork", words("stork"), Some("Stork")),
            (PassageKind::Title, "No regret", words("egret"), None),
            (PassageKind::Title, "NOTSTORK again", ending("stork"), Some("NOTSTORK")),
            (PassageKind::Tag, tag, words("heron"), Some("Héron")),
            (PassageKind::Tag, tag, words("velvet nightheron"), Some("Velvet NightHéron")),
            (PassageKind::Tag, tag, words("actor"), None),
            (PassageKind::Tag, "heron", words("heron"), None),
            (PassageKind::Topic(TopicKind::Malware), "DarkEgret", words("dark"), Some("Dark")),
            (PassageKind::Description, "DarkEgret", words("egret"), None),
        ] {
            assert_eq!(found(place, text, &query).as_deref(), expected, "{text}: {query:?}");
        }
        assert_eq!(HeadlineQuery::ending(&Phrase::of("ing").unwrap(), usize::MAX), None);
    }
}
