//! Splits text into words for search, ignoring case, accents and separators.
//!
//! A word is a run of letters and digits. The first digit after two or more letters starts a new word, so that `APT28`, `APT-28`
//! and `APT 28` are equal. The rest of the run stays whole, so that a hash does not split into common fragments.
//!
//! The index stores hashes of these words, so changing these rules requires reindexing all objects.

use std::ops::Range;

use unicode_normalization::char::{decompose_compatible, is_combining_mark};

use super::observable::is_invisible;

/// Longer words are compared by their beginning.
const WORD_BYTES_MAX: usize = 64;

/// Calls `visit` with each word of a text and its byte range.
pub fn each_word(text: &str, visit: impl FnMut(&str, Range<usize>)) {
    let mut cutter = WordSplitter { word: String::new(), source: 0..0, letters: 0, has_digit: false, visit };
    for (at, character) in text.char_indices() {
        let source = at..at + character.len_utf8();
        if character.is_ascii() {
            cutter.push(character.to_ascii_lowercase(), source);
        } else if is_combining_mark(character) || is_invisible(character) {
            cutter.source.end = source.end;
        } else if character.is_alphanumeric() {
            fold_character(character, |plain| cutter.push(plain, source.clone()));
        } else {
            cutter.finish_word();
        }
    }
    cutter.finish_word();
}

/// The words of a text, for comparing it with many phrases, and for sorting.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct NormalisedWords(String);

impl NormalisedWords {
    /// Cuts a text into words.
    pub fn of(text: &str) -> Self {
        // With a space on both sides of each word, a phrase is found as a substring.
        let mut spaced = String::with_capacity(text.len() + 2);
        spaced.push(' ');
        each_word(text, |word, _| spaced.extend([word, " "]));
        Self(spaced)
    }

    pub fn contain(&self, phrase: &Phrase) -> bool {
        self.0.contains(&phrase.0)
    }
}

/// One or more consecutive words. The last may be a prefix, which matches every word that begins with it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Phrase(String);

impl Phrase {
    /// The whole words of a text; `None` if it has none.
    pub fn of(text: &str) -> Option<Self> {
        let NormalisedWords(spaced) = NormalisedWords::of(text);
        (spaced.len() > 1).then_some(Self(spaced))
    }

    /// Turns the last word into a prefix of at most `chars_max` characters.
    #[must_use]
    pub fn to_prefix(&self, chars_max: usize) -> Self {
        let (others, last) = self.0.trim_end().rsplit_once(' ').unwrap_or_default();
        Self(format!("{others} {}", beginning(last, chars_max.max(1))))
    }

    /// Its words, in order.
    pub fn words(&self) -> impl DoubleEndedIterator<Item = &str> {
        self.0.split_ascii_whitespace()
    }

    /// Whether the last word is a prefix.
    pub fn is_prefix(&self) -> bool {
        !self.0.ends_with(' ')
    }

    /// The byte range of the phrase's first occurrence in `text`.
    pub fn find(&self, text: &str) -> Option<Range<usize>> {
        let NormalisedWords(spaced) = NormalisedWords::of(text);
        let first = spaced.get(..spaced.find(&self.0)?)?.matches(' ').count();
        let numbers = first..first + self.words().count();
        let mut number = 0;
        let mut found = None::<Range<usize>>;
        each_word(text, |_, source| {
            if numbers.contains(&number) {
                found = Some(found.as_ref().map_or(source.start, |found| found.start)..source.end);
            }
            number += 1;
        });
        found
    }
}

/// The first characters of a text.
pub fn beginning(text: &str, chars: usize) -> &str {
    text.char_indices().nth(chars).and_then(|(end, _)| text.get(..end)).unwrap_or(text)
}

struct WordSplitter<V> {
    word: String,
    source: Range<usize>,
    letters: usize,
    has_digit: bool,
    visit: V,
}

impl<V: FnMut(&str, Range<usize>)> WordSplitter<V> {
    fn push(&mut self, character: char, source: Range<usize>) {
        let is_digit = character.is_ascii_digit();
        if !character.is_alphanumeric() {
            return self.finish_word();
        }

        if is_ideograph(character) || (is_digit && !self.has_digit && self.letters >= 2) {
            self.finish_word();
        }

        self.append_to_word(character, source);
        if is_ideograph(character) {
            self.finish_word();
        }
    }

    /// Extends the current word and its source range. Characters beyond the length limit are not stored.
    fn append_to_word(&mut self, character: char, source: Range<usize>) {
        if self.word.is_empty() {
            self.source.start = source.start;
        }
        if self.word.len() < WORD_BYTES_MAX {
            self.word.push(character);
        }
        self.source.end = source.end;
        self.has_digit |= character.is_ascii_digit();
        self.letters += usize::from(!character.is_ascii_digit());
    }

    fn finish_word(&mut self) {
        if !self.word.is_empty() {
            (self.visit)(&self.word, self.source.clone());
        }
        self.word.clear();
        self.letters = 0;
        self.has_digit = false;
    }
}

/// Emits a character as unaccented lower-case letters.
fn fold_character(character: char, mut emit: impl FnMut(char)) {
    // Decomposing separates a letter from its accents, which are then dropped.
    decompose_compatible(character, |part| {
        for letter in part.to_lowercase().filter(|letter| !is_combining_mark(*letter)) {
            match transliterate_letter(letter) {
                Some(plain) => plain.chars().for_each(&mut emit),
                None => emit(letter),
            }
        }
    });
}

/// Returns the plain spelling of a special letter that has no Unicode decomposition.
fn transliterate_letter(letter: char) -> Option<&'static str> {
    Some(match letter {
        'ß' => "ss",
        'æ' => "ae",
        'œ' => "oe",
        'þ' => "th",
        'ø' => "o",
        'ł' => "l",
        'đ' | 'ð' => "d",
        'ħ' => "h",
        'ı' => "i",
        'ς' => "σ",
        _ => return None,
    })
}

/// Chinese and Japanese have no spaces, so each character counts as a word, and a word is found as a phrase.
fn is_ideograph(character: char) -> bool {
    matches!(character, '\u{3040}'..='\u{9fff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(text: &str) -> String {
        NormalisedWords::of(text).0.trim().to_owned()
    }

    #[test]
    fn case_accents_and_punctuation_do_not_matter() {
        for (text, expected) in [
            ("Größe STRAẞE Ørsted Łódź Đakovo", "grosse strasse orsted lodz dakovo"),
            ("Re\u{301}seau réseau İstanbul Œuvre", "reseau reseau istanbul oeuvre"),
            ("ΕΠΊΘΕΣΗ Ιός ΙΟΣ", "επιθεση ιοσ ιοσ"),
            ("Кібератака ЁЖ", "кібератака еж"),
            ("APT28, APT-28, apt 28", "apt 28 apt 28 apt 28"),
            ("Log4j CVE-2021-44228 T1059.001", "log 4j cve 2021 44228 t1059 001"),
            (r#"misp-galaxy:threat-actor="Cozy Bear""#, "misp galaxy threat actor cozy bear"),
            ("Win\u{ad}dows™ ﬁle_name 3fa9c1", "windows file name 3fa9c1"),
            ("勒索软件 x", "勒 索 软 件 x"),
            (" -- ", ""),
        ] {
            assert_eq!(words(text), expected);
        }
        assert_eq!(words(&"a".repeat(1_000)).len(), WORD_BYTES_MAX);
    }

    #[test]
    fn a_phrase_is_found_where_its_words_follow_each_other() {
        let text = "Neue Angriffe: APT-28 nutzt Log4Shell gegen Behörden";
        let found = |phrase: Phrase| phrase.find(text).map(|range| &text[range]);
        let whole = |sought: &str| Phrase::of(sought).unwrap();
        assert_eq!(found(whole("apt28")), Some("APT-28"));
        assert_eq!(found(whole("GEGEN behorden")), Some("gegen Behörden"));
        assert_eq!(found(whole("neue")), Some("Neue"));
        assert_eq!(found(whole("log4").to_prefix(usize::MAX)), Some("Log4Shell"));
        assert_eq!(found(whole("angriffswelle").to_prefix(7)), Some("Angriffe"));
        for absent in ["apt2", "angriff", "28 apt", "apt nutzt"] {
            assert!(found(whole(absent)).is_none() && !NormalisedWords::of(text).contain(&whole(absent)), "{absent}");
        }
        assert_eq!(Phrase::of("?!"), None);
    }
}
