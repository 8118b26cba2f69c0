//! Splits text into normalised tokens with source ranges, and finds the indicators that it mentions. All spellings of a
//! name or address give the same tokens.

use std::borrow::Cow;
use std::net::IpAddr;
use std::ops::Range;

use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueKind};
use cresset_suffixes::PublicSuffixes;
use percent_encoding::percent_decode_str;
use psl::Psl;
use unicode_normalization::UnicodeNormalization;
use unicode_normalization::char::is_combining_mark;

use super::{Observable, join_defanged, name, refang};
use crate::values::background::{is_background, is_from_mitre_attack};
use crate::values::fields::texts;

/// The first code point of scripts written without spaces, in which each character is a token.
const UNSPACED_SCRIPTS: char = '\u{2e80}';
/// The longest IPv6 address, which ends with an IPv4 address.
const ADDRESS_CHARS_MAX: usize = 45;
const LABEL_BYTES_MAX: usize = 63;
const PUNYCODE_PREFIX: &str = "xn--";
/// Reserved and private top-level domains, which the public suffix list lacks.
const SPECIAL_DOMAINS: [&str; 7] = ["example", "internal", "invalid", "lan", "local", "localhost", "test"];
/// Top-level domains that end far more file names than host names.
const EXTENSIONS: [&str; 3] = ["md", "mov", "zip"];

/// A word, an IPv6 address, a symbol or a run of white space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Token {
    /// The text in lower case and NFKC. White space and underscores become one space.
    pub text: String,
    pub kind: TokenKind,
    /// The byte range in the source. Tokens decoded from one word share its range.
    pub range: Range<usize>,
}

/// The kinds of [`Token`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenKind {
    /// Letters and digits, or an IPv6 address.
    Word,
    /// `.`, `-`, `+` or `_`, which join the words of a mailbox, a host name or a file name.
    Joiner,
    /// Anything else.
    Separator,
}

/// The tokens of a text. Defanging, percent-encoding and Punycode are undone, and invisible characters are dropped.
pub fn tokens(text: &str) -> impl Iterator<Item = Token> {
    Tokens::new(text, false)
}

/// Whether the last word of a dotted name, in lower case, makes it the name of a file rather than of a host.
pub fn is_file_extension(word: &str) -> bool {
    let is_domain = PublicSuffixes.suffix(format!("a.{word}").as_bytes()).is_some_and(|suffix| suffix.is_known());
    EXTENSIONS.contains(&word) || !(is_domain || SPECIAL_DOMAINS.contains(&word))
}

struct Tokens<'t> {
    text: &'t str,
    offset: usize,
    /// Whether the text is already decoded, and so only needs splitting.
    is_decoded: bool,
    pending: std::vec::IntoIter<Token>,
}

impl<'t> Tokens<'t> {
    fn new(text: &'t str, is_decoded: bool) -> Self {
        Self { text, offset: 0, is_decoded, pending: Vec::new().into_iter() }
    }

    /// The characters from a position on, each with its end.
    fn decode_characters_from(&self, mut at: usize) -> impl Iterator<Item = (char, usize)> + use<'t> {
        let text = self.text;
        let decoded = std::iter::from_fn(move || {
            let (character, length) = decode_first_character(text.get(at..)?)?;
            at += length;
            Some((character, at))
        });
        decoded.filter(|(character, _)| !refang::is_invisible(*character))
    }

    /// Reads the IPv6 address that begins at the byte offset `start` of the text, if any, and returns it with the
    /// offset of its end. That end is not obvious in prose: in "see 2001:db8::1." the full stop could belong to an
    /// address. So all possible ends are collected, and the longest valid address wins.
    fn scan_ipv6_address(&self, start: usize) -> Option<(IpAddr, usize)> {
        // Skip ordinary words cheaply: an IPv6 address has a colon within its first five characters.
        self.decode_characters_from(start).take(5).find(|(character, _)| *character == ':')?;

        // Collect what could be an address. It can end wherever no letter or digit follows.
        let mut candidate = String::new();
        let mut possible_ends = Vec::new();
        let mut offset = start;
        let mut characters = self.decode_characters_from(start);
        while candidate.len() <= ADDRESS_CHARS_MAX {
            let next = characters.next();
            if next.is_none_or(|(character, _)| !is_word_character(character)) {
                // Keep both positions. They can drift apart, because invisible characters in the text are skipped.
                possible_ends.push((candidate.len(), offset));
            }
            match next {
                Some((character, end)) if character.is_ascii_hexdigit() || matches!(character, ':' | '.') => {
                    candidate.push(character);
                    offset = end;
                }
                _ => break,
            }
        }

        Self::parse_longest_address(&candidate, possible_ends)
    }

    /// Consumes an address in IPv6 notation, and returns its first token.
    fn tokenise_address(&mut self, address: IpAddr, range: Range<usize>) -> Option<Token> {
        // An IPv4 address in IPv6 notation must give the same tokens as its usual spelling.
        if address.is_ipv4() {
            return self.tokenise_decoded(&address.to_string(), range);
        }

        self.offset = range.end;
        Some(Token { text: address.to_string(), kind: TokenKind::Word, range })
    }

    /// Takes the longest prefix that parses. Without a digit, as in `add::face`, it is more likely source code.
    fn parse_longest_address(candidate: &str, possible_ends: Vec<(usize, usize)>) -> Option<(IpAddr, usize)> {
        for (length, end) in possible_ends.into_iter().rev() {
            let Some(prefix) = candidate.get(..length) else { continue };
            let is_plausible = prefix.contains(':') && prefix.contains(char::is_numeric);
            if is_plausible && let Some(address) = name::parse_address(prefix) {
                return Some((address, end));
            }
        }
        None
    }

    /// Decodes an A-label or a defanged `://` at `start`, and returns it with its end offset.
    fn decode_punycode_or_defanged_separator(&self, start: usize) -> Option<(String, usize)> {
        let rest = self.text.get(start..)?;
        if rest.starts_with('[') {
            let (plain, length) = refang::match_leading_defanged_symbol(rest).filter(|(plain, _)| plain.len() > 1)?;
            return Some((plain.to_owned(), start + length));
        }
        rest.get(..PUNYCODE_PREFIX.len()).filter(|prefix| prefix.eq_ignore_ascii_case(PUNYCODE_PREFIX))?;
        let label = rest.bytes().take(LABEL_BYTES_MAX).take_while(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
        let length = label.count();
        let decoded = idna::punycode::decode_to_string(&rest.get(PUNYCODE_PREFIX.len()..length)?.to_ascii_lowercase());
        Some((decoded.filter(|decoded| !decoded.is_empty())?, start + length))
    }

    /// Tokenises the decoded `text` of `range`. Returns the first token and queues the rest.
    fn tokenise_decoded(&mut self, text: &str, range: Range<usize>) -> Option<Token> {
        let folded = text.nfkc().flat_map(char::to_lowercase).map(|character| match character {
            'ς' => 'σ',
            '。' => '.',
            '’' => '\'',
            other => other,
        });
        let folded: String = folded.collect();
        let tokens = Tokens::new(&folded, true).map(|token| Token { range: range.clone(), ..token });
        self.offset = range.end;
        self.pending = tokens.collect::<Vec<_>>().into_iter();

        let empty = || Token { text: String::new(), kind: TokenKind::Separator, range };
        Some(self.pending.next().unwrap_or_else(empty))
    }

    /// Reads the word, run of white space or symbol at the current position. Its `first` character ends at `end`.
    fn read_plain_token(&mut self, first: char, mut end: usize) -> Option<Token> {
        let start = self.offset;

        // Words and white space run on. A symbol takes only its combining marks.
        let continues: fn(char) -> bool = match first {
            _ if is_word_character(first) => is_word_character,
            _ if is_word_separator(first) => is_word_separator,
            _ => is_combining_mark,
        };
        let mut text = String::from(first);
        for (character, character_end) in
            self.decode_characters_from(end).take_while(|(character, _)| continues(*character))
        {
            text.push(character);
            end = character_end;
        }
        self.offset = end;
        self.build_token(first, text, start..end)
    }

    /// Classifies and normalises the text of a token, which begins with `first`.
    fn build_token(&mut self, first: char, mut text: String, range: Range<usize>) -> Option<Token> {
        let kind = if first.is_alphanumeric() {
            TokenKind::Word
        } else if text.bytes().all(|byte| b".-+_".contains(&byte)) {
            TokenKind::Joiner
        } else {
            TokenKind::Separator
        };

        if is_word_separator(first) {
            text = " ".to_owned();
        } else if !text.is_ascii() && !self.is_decoded {
            // Unicode normalisation can turn one token into several.
            return self.tokenise_decoded(&text, range);
        } else if let Some(scheme) = refang::refang_scheme(&text) {
            text = scheme.to_owned();
        }
        text.make_ascii_lowercase();
        Some(Token { text, kind, range })
    }
}

impl Iterator for Tokens<'_> {
    type Item = Token;

    /// Returns the next token. Addresses and encoded names are tried first, because they span several plain tokens.
    fn next(&mut self) -> Option<Token> {
        if let Some(token) = self.pending.next() {
            return Some(token);
        }

        let start = self.offset;
        let (first, first_end) = self.decode_characters_from(start).next()?;
        if self.is_decoded {
            return self.read_plain_token(first, first_end);
        }

        let may_start_address = first.is_ascii_hexdigit() || first == ':';
        if may_start_address && let Some((address, end)) = self.scan_ipv6_address(start) {
            return self.tokenise_address(address, start..end);
        }

        if let Some((decoded, end)) = self.decode_punycode_or_defanged_separator(start) {
            return self.tokenise_decoded(&decoded, start..end);
        }
        self.read_plain_token(first, first_end)
    }
}

/// The character that a text starts with, and the length of its spelling.
fn decode_first_character(text: &str) -> Option<(char, usize)> {
    let first = text.chars().next()?;
    let decoded = match first {
        // The usual case: no encoding begins with these.
        'a'..='z' | 'A'..='Z' | '0'..='9' => return Some((first, 1)),
        '%' => decode_leading_percent_escape(text),
        _ => {
            refang::match_leading_defanged_symbol(text).and_then(|(plain, length)| Some((plain.parse().ok()?, length)))
        }
    };
    Some(decoded.unwrap_or((first, first.len_utf8())))
}

fn decode_leading_percent_escape(text: &str) -> Option<(char, usize)> {
    let bytes: Vec<u8> = percent_decode_str(text).take(char::MAX_LEN_UTF8).collect();
    let character = bytes.utf8_chunks().next()?.valid().chars().next()?;

    // A percent sign that begins no escape decodes to itself.
    let is_escape = character != '%' || text.starts_with("%25");
    is_escape.then_some((character, 3 * character.len_utf8()))
}

fn is_word_character(character: char) -> bool {
    // Ligatures and full-width forms are Latin letters and digits.
    let is_spaced = character < UNSPACED_SCRIPTS || matches!(character, '\u{fb00}'..='\u{fb06}' | '０'..='ｚ');
    (character.is_alphanumeric() && is_spaced) || (!character.is_ascii() && is_combining_mark(character))
}

fn is_word_separator(character: char) -> bool {
    character.is_whitespace() || character.is_control() || character == '_'
}

/// The shortest digest, MD5, in hexadecimal digits.
const DIGEST_CHARS_MIN: usize = 32;

/// The indicators that a text mentions, defanged or not, each followed by its parts, such as the host of a URL.
pub fn in_text(text: &str) -> impl Iterator<Item = Observable> {
    match join_defanged(text) {
        Cow::Borrowed(text) => find_observables_in_words(text).chain(Vec::new()),
        Cow::Owned(joined) => find_observables_in_words("").chain(Vec::from_iter(find_observables_in_words(&joined))),
    }
}

fn find_observables_in_words(text: &str) -> impl Iterator<Item = Observable> {
    let words = text.split(|c: char| c.is_whitespace() || c.is_control() || ",;<>\"`|“”‘’".contains(c));
    let words = words.flat_map(|word| word.split("](")).map(trim_punctuation).filter(|word| may_be_indicator(word));
    let found = words.map(Observable::read).filter(|found| match found {
        // Reject one-letter top-level domains, so that abbreviations such as "e.g" do not count.
        Observable::Domain(name) => name.as_str().rsplit('.').next().is_some_and(|top| top.len() > 1),
        other => !matches!(other, Observable::Text(_)),
    });
    found.flat_map(|found| {
        let parts = found.parts();
        std::iter::once(found).chain(parts)
    })
}

/// The indicators that a unit mentions in its title, its prose, or a value that is free text.
///
/// Background mentions none, except for the addresses and hashes in a text that may be the author's own, such as advice to block one.
pub fn mentioned_in(schema: &dyn Schema, unit: &Unit) -> Vec<Observable> {
    let is_background = is_background(unit);
    if is_background && is_from_mitre_attack(unit) {
        return Vec::new();
    }
    let is_text = schema.value_type(unit).is_some_and(|it| it.single() == Some(ValueKind::Text));
    let roles = FieldRoles::TITLE | FieldRoles::PROSE | FieldRoles::VALUE.when(is_text);
    let mut found = Vec::new();
    texts(schema, unit, roles).for_each(|text| found.extend(in_text(&text)));
    found.retain(|value| !is_background || matches!(value, Observable::Address(_) | Observable::Digest(_)));
    found
}

/// A word without the punctuation around it. An IPv6 address may start or end with `::`.
fn trim_punctuation(word: &str) -> &str {
    let word = word.trim_matches(['\'', '.', '(', ')', '[', ']', '*', '_', '!', '?']);
    if word.ends_with("::") { word } else { word.trim_end_matches(':') }
}

/// A cheap filter that avoids parsing ordinary words.
fn may_be_indicator(word: &str) -> bool {
    let starts_with = |start: &str| word.get(..start.len()).is_some_and(|head| head.eq_ignore_ascii_case(start));
    let is_identifier = (starts_with("cve") || starts_with("as")) && word.ends_with(|c: char| c.is_ascii_digit());
    word.contains(['.', ':', '[', '(', '{']) || word.len() >= DIGEST_CHARS_MIN || is_identifier
}

#[cfg(test)]
mod tests {
    use cresset_test_support::growth::assert_linear;

    use super::*;

    fn texts(text: &str) -> Vec<String> {
        tokens(text).map(|token| token.text).collect()
    }

    #[test]
    fn every_spelling_has_the_same_tokens() {
        let groups: [&[&str]; 6] = [
            &["Zoë Müller", "ZOE\u{308}\n MU\u{308}LLER", "zo%C3%AB%20m%c3%bcller", "Zoë_Mül\u{ad}ler", "Ｚｏë müller"],
            &["2001:db8::7", "2001:0DB8:0000:0000:0000:0000:0000:0007", "2001[:]db8[:]0[:][:]7"],
            &["192.0.2.4", "::ffff:c000:204", "192[.]0(dot)2{.}4", r"192\.0\.2\.4"],
            &["ann@bücher-eck.example", "ann[at]XN--bcher-eck-q9a[.]example", "ann%40bu\u{308}cher-eck。example"],
            &["http://x.example", "hXXp[://]x[dot]example"],
            &["김민준", "\u{1100}\u{1175}\u{11b7}\u{1106}\u{1175}\u{11ab}\u{110c}\u{116e}\u{11ab}"],
        ];
        for group in groups {
            group.iter().for_each(|spelling| assert_eq!(texts(spelling), texts(group[0]), "{spelling}"));
        }
    }

    #[test]
    fn an_address_ends_where_its_word_does() {
        assert_eq!(texts("ip:2001:db8:0::1.dat"), ["ip", ":", "2001:db8::1", ".", "dat"]);
        assert_eq!(texts("12:30 add::face"), ["12", ":", "30", " ", "add", ":", ":", "face"]);
        let ranges: Vec<_> = tokens("a[.]e\u{308}!").map(|token| token.range).collect();
        assert_eq!(ranges, [0..1, 1..4, 4..7, 7..8]);
    }

    #[test]
    fn tokens_take_linear_time() {
        for piece in ["1:", "%25", "xn--", "\u{200b}", "e\u{308}", "[."] {
            assert_linear(piece, 1 << 16, |bytes| drop(texts(&piece.repeat(bytes / piece.len()))));
        }
    }

    #[test]
    fn indicators_are_found_between_words_and_punctuation() {
        let text = "Beacons to 198.51.100[.]7, e.g. via [a link](hxxp://evil.example/a) (see CVE-2024-3094).\n\
                    Hash: `D41D8CD98F00B204E9800998ECF8427E`; from AS64500 and [2001:db8::7]. Nothing else: really.";
        let found: Vec<String> = in_text(text).map(|found| found.to_string()).collect();
        let expected = "198.51.100.7 http://evil.example/a evil.example CVE-2024-3094 d41d8cd98f00b204e9800998ecf8427e AS64500 2001:db8::7";
        assert_eq!(found.join(" "), expected);
    }
}
