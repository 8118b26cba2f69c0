//! Text as words. After [`normalise_accents_and_lookalikes`], every character outside ASCII is a letter, so words can be found byte by byte.

use std::borrow::Cow;
use std::ops::Range;

use unicode_normalization::char::{decompose_compatible, is_combining_mark};

use crate::values::labelling::{fold_look_alike, is_invisible};

/// The last letter of the Latin, Greek and Cyrillic blocks.
const LETTER_MAX: char = '\u{52f}';

/// Removes accents and invisible characters and folds look-alikes. Line feeds and the case of ASCII letters stay.
pub(super) fn normalise_accents_and_lookalikes(text: &str) -> Cow<'_, str> {
    if text.is_ascii() {
        return Cow::Borrowed(text);
    }
    let mut folded = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            _ if c.is_ascii() => folded.push(c),
            _ if c.is_whitespace() => folded.push(' '),
            _ if is_invisible(c) => {}
            '‐'..='―' | '−' => folded.push('-'),
            '‘' | '’' => folded.push('\''),
            '“' | '”' | '„' | '«' | '»' => folded.push('"'),
            'ß' => folded.push_str("ss"),
            _ => decompose_compatible(c, |part| folded.extend(normalise_lookalike_letter(part))),
        }
    }
    Cow::Owned(folded)
}

fn normalise_lookalike_letter(c: char) -> Option<char> {
    if c.is_ascii() || is_combining_mark(c) {
        return c.is_ascii().then_some(c);
    }
    let folded = match c.to_lowercase().next()? {
        'ø' => 'o',
        'æ' => 'a',
        'đ' => 'd',
        'ħ' => 'h',
        'ς' => 'σ',
        small => fold_look_alike(small),
    };
    Some(match folded {
        _ if folded.is_ascii() && c.is_uppercase() => folded.to_ascii_uppercase(),
        _ if folded.is_ascii() || (folded.is_alphabetic() && folded <= LETTER_MAX) => folded,
        // Symbols and other scripts separate words.
        _ => '*',
    })
}

pub(super) const fn is_alphanumeric_or_non_ascii(c: char) -> bool {
    c.is_ascii_alphanumeric() || !c.is_ascii()
}

const fn is_word_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || !byte.is_ascii()
}

/// The first word at or after a position.
pub(super) fn next_word(text: &str, from: usize) -> Option<Range<usize>> {
    let bytes = text.as_bytes();
    let mut start = from + bytes.get(from..)?.iter().position(|byte| is_word_byte(*byte))?;
    // An escaped line break in source code, as in `\nTLP:RED`.
    if matches!(bytes.get(start.saturating_sub(1)..), Some([b'\\', b'n' | b'r' | b't', b'A'..=b'Z', ..])) {
        start += 1;
    }
    let length = bytes.get(start..)?.iter().take_while(|byte| is_word_byte(**byte)).count();
    Some(start..start + length)
}

pub(super) fn split_words(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split(|c| !is_alphanumeric_or_non_ascii(c)).filter(|word| !word.is_empty())
}

pub(super) fn slice(text: &str, range: Range<usize>) -> &str {
    text.get(range).unwrap_or_default()
}

pub(super) fn is_in_capitals(text: &str) -> bool {
    text.contains(|c: char| c.is_ascii_uppercase()) && !text.contains(|c: char| c.is_ascii_lowercase())
}

/// Whether a text has something like a host name, an address, a mailbox or a hash.
pub(super) fn has_address_or_hash(text: &str) -> bool {
    const HASH_DIGITS_MIN: usize = 32;
    text.split(|c: char| !is_alphanumeric_or_non_ascii(c) && !".-@[]:".contains(c)).any(|token| {
        let token = token.trim_matches(|c| !is_alphanumeric_or_non_ascii(c));
        let is_dotted = token.contains(['.', '@']) && token.len() > "e.g.,".len();
        is_dotted
            || token.matches(':').count() > 1 && token.contains(|c: char| c.is_ascii_digit())
            || token.len() >= HASH_DIGITS_MIN && token.bytes().all(|byte| byte.is_ascii_hexdigit())
    })
}
