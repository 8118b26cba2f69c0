//! Search for many values at once, as sequences of words.
//!
//! Only letters and digits count, in any case, so that a value is found however it is defanged, escaped or wrapped, and never as part
//! of a longer word. Phrases are kept as 64-bit hashes: an automaton for 200,000 values would take more memory than a hub has. A
//! collision can only hold back too much. The hashes are the same in every run, since a version must always get the same markings.

use std::collections::{HashMap, VecDeque};
use std::iter::Peekable;
use std::net::Ipv6Addr;

/// Maximum number of words compared per phrase, and so of lookups per word of text.
const WORDS_MAX: usize = 32;

/// The searchable form of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Phrase {
    /// The hash of its words.
    pub(super) key: u64,
    last_word: u64,
    /// The number of words, at most [`WORDS_MAX`].
    pub(super) words: usize,
    /// The number of letters and digits.
    pub(super) chars: usize,
    pub(super) has_letters: bool,
    /// Whether the value was truncated to `WORDS_MAX` words.
    pub(super) is_truncated: bool,
}

impl Phrase {
    /// `None` for a text without words.
    pub(super) fn from_text(text: &str) -> Option<Self> {
        if let Ok(address) = text.parse::<Ipv6Addr>() {
            let mapped = address.to_ipv4_mapped().and_then(|v4| Self::from_text(&v4.to_string()));
            return Some(mapped.unwrap_or(Self::from_ipv6(address)));
        }

        let mut hashed_words: Vec<HashedWord> = hash_words(text.chars()).take(WORDS_MAX + 1).collect();
        let is_truncated = hashed_words.len() > WORDS_MAX;
        hashed_words.truncate(WORDS_MAX);

        Some(Self {
            key: hashed_words.iter().rev().fold(FNV_OFFSET, |key, word| mix_hash(key, word.hash)),
            last_word: hashed_words.last()?.hash,
            words: hashed_words.len(),
            chars: hashed_words.iter().map(|word| word.chars).sum(),
            has_letters: hashed_words.iter().any(|word| word.has_letters),
            is_truncated,
        })
    }

    /// Hashes the parsed address, because IPv6 has many spellings and the written groups are ambiguous without `::`.
    pub(super) fn from_ipv6(address: Ipv6Addr) -> Self {
        let key = address.segments().into_iter().fold(!FNV_OFFSET, |key, group| mix_hash(key, group.into()));
        Self { key, last_word: key, words: 1, chars: 32, has_letters: true, is_truncated: false }
    }
}

/// Finds the places in a text where a known phrase may end.
#[derive(Default)]
pub(super) struct PhraseIndex {
    /// By last word: bit `n` is set if a phrase of `n + 1` words ends with it.
    lengths: HashMap<u64, u32>,
}

impl PhraseIndex {
    pub(super) fn record_phrase_length(&mut self, phrase: &Phrase) {
        *self.lengths.entry(phrase.last_word).or_default() |= 1 << (phrase.words - 1);
    }

    /// Scans `text` once for many known phrases, for example to find a victim's name in a comment. The index knows
    /// only each phrase's last word and its number of words. So this calls `candidate` with the hash of every run
    /// of words that fits, and the caller looks it up. Runs of fewer than `chars_min` letters and digits are
    /// skipped.
    pub(super) fn for_each_candidate_phrase(
        &self,
        text: impl Iterator<Item = char>,
        chars_min: usize,
        candidate: &mut dyn FnMut(u64),
    ) {
        // A sliding window of the latest words, newest first, as long as the longest possible phrase.
        let mut recent: VecDeque<HashedWord> = VecDeque::new();
        for word in hash_words(text) {
            recent.truncate(WORDS_MAX - 1);
            recent.push_front(word);

            // Most words end no phrase.
            if let Some(&lengths) = self.lengths.get(&word.hash) {
                for_each_suffix_hash(&recent, lengths, chars_min, candidate);
            }
        }
    }
}

/// Calls `candidate` with the hash of each run of the latest words that has one of `lengths` and at least `chars_min`
/// characters. `recent` has the newest word first. `lengths` is a bit set: 0b101 stands for one word and three words.
fn for_each_suffix_hash(recent: &VecDeque<HashedWord>, lengths: u32, chars_min: usize, candidate: &mut dyn FnMut(u64)) {
    let longest = (u32::BITS - lengths.leading_zeros()) as usize;

    let mut key = FNV_OFFSET;
    let mut chars = 0;
    for (index, word) in recent.iter().take(longest).enumerate() {
        key = mix_hash(key, word.hash);
        chars += word.chars;

        let is_phrase_length = lengths & (1 << index) != 0;
        if is_phrase_length && chars >= chars_min {
            candidate(key);
        }
    }
}

#[derive(Clone, Copy)]
struct HashedWord {
    hash: u64,
    chars: usize,
    has_letters: bool,
}

impl HashedWord {
    const EMPTY: Self = Self { hash: FNV_OFFSET, chars: 0, has_letters: false };

    const fn append(self, c: char) -> Self {
        Self {
            hash: (self.hash ^ c as u64).wrapping_mul(FNV_PRIME),
            chars: self.chars + 1,
            has_letters: self.has_letters || !c.is_ascii_digit(),
        }
    }
}

const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0000_0100_0000_01b3;

const fn mix_hash(key: u64, word: u64) -> u64 {
    (key.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Separators that are spelled out: `jane (at) agency dot example`.
const SPELLED_OUT: [u64; 2] =
    [HashedWord::EMPTY.append('a').append('t').hash, HashedWord::EMPTY.append('d').append('o').append('t').hash];

/// The words of a text, in lower case and without accents.
fn hash_words(text: impl Iterator<Item = char>) -> impl Iterator<Item = HashedWord> {
    let mut text = text.filter(|c| !is_invisible(*c)).peekable();
    std::iter::from_fn(move || hash_next_word(&mut text))
}

/// Consumes and hashes the next word, skipping separators, also spelled-out ones such as `(at)` and `dot`.
fn hash_next_word(text: &mut Peekable<impl Iterator<Item = char>>) -> Option<HashedWord> {
    loop {
        let last_separator = skip_separators(text);
        let first = text.next()?;
        if is_ideograph(first) {
            // These scripts have no spaces between words. Count each character as a word of two letters.
            return Some(HashedWord { chars: 2, ..HashedWord::EMPTY.append(first) });
        }

        let mut word = append_folded(HashedWord::EMPTY, first);
        while let Some(c) = text.next_if(|c| c.is_alphanumeric() && !is_ideograph(*c)) {
            word = append_folded(word, c);
        }

        if !is_spelled_out_separator(word, last_separator, text.peek().copied()) {
            return Some(word);
        }
    }
}

/// Consumes everything before the next letter or digit, and returns the last character of it.
fn skip_separators(text: &mut Peekable<impl Iterator<Item = char>>) -> Option<char> {
    let mut last = None;
    while let Some(separator) = text.next_if(|c| !c.is_alphanumeric()) {
        last = Some(separator);
    }
    last
}

/// Returns whether `word` is `at` or `dot` between spaces or brackets. Elsewhere, `.at` is also a top-level domain.
fn is_spelled_out_separator(word: HashedWord, before: Option<char>, after: Option<char>) -> bool {
    let is_isolated =
        matches!(before, Some(' ' | '[' | '(' | '{' | '<')) && matches!(after, Some(' ' | ']' | ')' | '}' | '>'));
    is_isolated && SPELLED_OUT.contains(&word.hash)
}

/// Appends the character `c` to the running hash of a word, in lower case and without its accent, and returns the
/// result. Words are compared by hash, so this makes a search for the name `Müller` also find `muller`. Characters
/// that are not in the table are only lower-cased.
fn append_folded(word: HashedWord, c: char) -> HashedWord {
    if c.is_ascii() {
        return word.append(c.to_ascii_lowercase());
    }

    // Lower-casing can yield several characters, among them combining accents. Drop those, and map the rest.
    c.to_lowercase().filter(|c| !is_invisible(*c)).fold(word, |word, c| match c {
        'à'..='å' | 'ā' | 'ă' | 'ą' => word.append('a'),
        'ç' | 'ć' | 'č' => word.append('c'),
        'è'..='ë' | 'ē' | 'ė' | 'ę' | 'ě' => word.append('e'),
        'ì'..='ï' | 'ī' | 'į' | 'ı' => word.append('i'),
        'ł' | 'ľ' | 'ļ' => word.append('l'),
        'ñ' | 'ń' | 'ň' | 'ņ' => word.append('n'),
        'ò'..='ö' | 'ø' | 'ő' => word.append('o'),
        'ř' => word.append('r'),
        'ś' | 'š' | 'ş' | 'ș' => word.append('s'),
        'ß' => word.append('s').append('s'),
        'ť' | 'ţ' | 'ț' => word.append('t'),
        'ù'..='ü' | 'ū' | 'ů' | 'ű' | 'ų' => word.append('u'),
        'ý' | 'ÿ' => word.append('y'),
        'ź' | 'ż' | 'ž' => word.append('z'),

        // Greek writes sigma differently at the end of a word.
        'ς' => word.append('σ'),
        _ => word.append(c),
    })
}

/// Combining accents, soft hyphens and characters of no width.
pub(super) const fn is_invisible(c: char) -> bool {
    matches!(c, '\u{ad}' | '\u{300}'..='\u{36f}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{feff}')
}

const fn is_ideograph(c: char) -> bool {
    matches!(c, '\u{2e80}'..='\u{d7ff}' | '\u{20000}'..='\u{3ffff}')
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(value: &str, text: &str) -> bool {
        let phrase = Phrase::from_text(value).unwrap();
        let mut endings = PhraseIndex::default();
        let mut found = false;
        endings.record_phrase_length(&phrase);
        endings.for_each_candidate_phrase(text.chars(), 0, &mut |key| found |= key == phrase.key);
        found
    }

    #[test]
    fn a_value_is_found_whatever_stands_between_its_words() {
        for text in [
            "https://WWW.Gate-7.example/x",
            "gate-7[.]example",
            "/gate\\-7\\.example$/",
            "gate-7 dot example",
            "gate-7 [DOT] example",
            "_gate-7.exam\u{ad}ple_",
            "访问gate-7.example的",
        ] {
            assert!(is_found("gate-7.example", text), "{text}");
        }
        assert!(is_found("jane@agency.example", "jane (at) agency.example"));
        assert!(is_found("Klinik Süd", "KLINIK\nSU\u{308}D"));
    }

    #[test]
    fn a_value_is_not_found_in_longer_words() {
        for (value, text) in [
            ("j.doe", "xj.doe"),
            ("j.doe", "j.doesnt"),
            ("192.0.2.1", "192.0.2.10"),
            ("firma.at", "firma in Graz"),
            ("a.example", "example.a"),
        ] {
            assert!(!is_found(value, text), "{value} in {text}");
        }
    }

    #[test]
    fn a_long_value_is_found_by_its_beginning() {
        let value: String = (0..100).map(|number| format!("w{number} ")).collect();
        assert!(Phrase::from_text(&value).unwrap().is_truncated);
        assert!(is_found(&value, &format!("quoted: {value}")));
        assert!(!is_found(&value, &value[..50]));
    }
}
