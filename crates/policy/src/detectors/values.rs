//! Extracts the values of a restricted unit that must not leak through other units, and searches for many of them at
//! once, as sequences of words.
//!
//! Short and common values are left out: a restricted port 443 or the word `Victim` would hold back half an event.
//!
//! Only letters and digits count, in any case, so that a value is found however it is defanged, escaped or wrapped, and never as part
//! of a longer word. Phrases are kept as 64-bit hashes: an automaton for 200,000 values would take more memory than a hub has. A
//! collision can only hold back too much. The hashes are the same in every run, since a version must always get the same markings.

use std::collections::{HashMap, VecDeque};
use std::iter::Peekable;
use std::net::Ipv6Addr;

use cresset_protocol::object::cti::{Attribute, Unit};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind, ValueType};
use data_encoding::BASE64;

use super::field::{decode_scalar_text, decode_text};
use super::text::{
    IdentifierMatch, decode_variants, find_host_names, has_known_file_extension, list_spellings, scan_identifiers,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueOccurrence {
    /// The unit's main value, to which its label applies.
    Subject,
    /// A value that is only mentioned. The label of an indicator with the same value takes precedence.
    Mention,
}

/// Calls `on_value` for each value of a unit that must not leak: its main value, the indicators in its prose, and
/// its name. `is_labelled` is false if only the identifier's role restricts the unit.
pub(super) fn for_each_value(
    schema: &dyn Schema,
    unit: &Unit,
    is_labelled: bool,
    on_value: &mut dyn FnMut(ValueOccurrence, &str, Phrase),
) {
    let occurrence = match schema.unit_role(unit) {
        UnitRole::Derived => return,
        // A deleted indicator counts as a mention, because its value may have been added again with a new label.
        UnitRole::Indicator if !schema.is_deleted(unit) => ValueOccurrence::Subject,
        _ => ValueOccurrence::Mention,
    };

    let mut collector = ValueCollector { on_value, chars_min: CHARS_MIN };
    if let Some(value) = schema.value(unit).and_then(decode_scalar_text) {
        let value_type = schema.value_type(unit).unwrap_or(ValueType::of(ValueKind::Other));
        collector.add_indicator(&value, value_type, occurrence, is_labelled);
    }
    collect_mentions(schema, unit, &mut collector);
}

/// Adds the indicators in a unit's prose, and then its name.
fn collect_mentions(schema: &dyn Schema, unit: &Unit, collector: &mut ValueCollector<'_>) {
    let mut name: Option<&Attribute> = None;
    for field in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
        let roles = schema.roles(unit, field);
        // The outermost name is the unit's own. Deeper ones belong to its parts, such as a country that many units share.
        if roles.has(FieldRoles::NAME) && name.is_none_or(|name| field.path.len() < name.path.len()) {
            name = Some(field);
        }
        if roles.has(FieldRoles::PROSE)
            && let Some(prose) = decode_text(field)
        {
            collector.add_values_from_prose(&prose, roles.has(FieldRoles::BODY));
        }
    }

    if let Some(name) = name.and_then(decode_scalar_text) {
        collector.add_spellings(ValueOccurrence::Mention, &name);
    }
}

/// Calls `on_value` for the names of the organisation that created an object.
pub(super) fn for_each_creator_name(
    schema: &dyn Schema,
    container: &Unit,
    on_value: &mut dyn FnMut(ValueOccurrence, &str, Phrase),
) {
    let mut collector = ValueCollector { on_value, chars_min: NAME_CHARS_MIN };
    for field in &container.attributes {
        if schema.roles(container, field).has(FieldRoles::CREATOR_NAME | FieldRoles::CREATOR_ID) {
            collector.add_spellings(ValueOccurrence::Mention, &decode_text(field).unwrap_or_default());
        }
    }
}

struct ValueCollector<'f> {
    on_value: &'f mut dyn FnMut(ValueOccurrence, &str, Phrase),
    chars_min: usize,
}

impl ValueCollector<'_> {
    /// Adds an indicator's value to those that must not leak, with the parts and variants that would reveal it.
    fn add_indicator(&mut self, value: &str, value_type: ValueType, occurrence: ValueOccurrence, is_labelled: bool) {
        let kind = value_type.single().unwrap_or(ValueKind::Other);
        match kind {
            ValueKind::Generic => return,
            // A victim's country or nationality identifies nobody, so other fields may repeat it unless it has its own label.
            ValueKind::Demographic | ValueKind::TargetCountry if !is_labelled => return,
            ValueKind::Term => return self.add_values_from_prose(value, false),
            _ => {}
        }

        let is_composite = value_type.second.is_some();
        for reading in decode_variants(value) {
            // A composite value has the form `domain|ip`.
            for part in reading.split(|c| is_composite && c == '|').map(str::trim) {
                if value_type.is_name {
                    self.add_name(occurrence, part);
                } else {
                    self.add_spellings(occurrence, strip_scheme(part));
                }
                self.add_revealing_parts(part, occurrence, kind, is_labelled);
            }
        }
    }

    /// Adds a name, which may be shorter than other values. "Acme GmbH" also appears as "Acme".
    fn add_name(&mut self, occurrence: ValueOccurrence, name: &str) {
        self.chars_min = NAME_CHARS_MIN;
        self.add_spellings(occurrence, strip_scheme(name));
        if let Some(short_name) = strip_legal_form(name) {
            self.add_spellings(ValueOccurrence::Mention, short_name);
        }
        self.chars_min = CHARS_MIN;
    }

    /// Adds the parts and encodings of a confidential `value` that would give it away, so that the rest of the
    /// document is searched for them too. Withholding a URL is useless, for example, if a comment names its host.
    /// `is_labelled` is false if the value is confidential only because of whom it identifies. Parts are added as
    /// mentions, which yield to the label of an indicator with the same value.
    fn add_revealing_parts(&mut self, value: &str, occurrence: ValueOccurrence, kind: ValueKind, is_labelled: bool) {
        // Free text: pick out the indicators in it. `false` means that it is not also added as a whole.
        if value.contains(char::is_whitespace) {
            return self.add_values_from_prose(value, false);
        }

        if !value.contains('/')
            && let Some((_, domain)) = value.rsplit_once('@')
        {
            self.add_mailbox_variants(value, domain, occurrence, kind);
        } else if value.contains(['/', ':', '|']) {
            self.add_url_host(value, kind);
        } else {
            self.add_short_host_name(value, kind, is_labelled);
        }
    }

    /// Adds the forms that give away an email address at `domain`.
    fn add_mailbox_variants(&mut self, mailbox: &str, domain: &str, occurrence: ValueOccurrence, kind: ValueKind) {
        // Phishing links carry their recipient in Base64.
        self.add_spellings(occurrence, &BASE64.encode(mailbox.as_bytes()));

        // A target's domain names their organisation, unless it is a known public mail provider's.
        if kind == ValueKind::TargetMailbox && !is_mail_provider(domain) {
            self.add_spellings(ValueOccurrence::Mention, domain);
        }
    }

    /// Adds the host of a URL, except for a link to a report, which does not make the hosting site sensitive.
    fn add_url_host(&mut self, url: &str, kind: ValueKind) {
        if kind != ValueKind::Link {
            let host = strip_scheme(url).split(['/', '?', '#']).next().unwrap_or_default();
            self.add_values_from_word(host);
        }
    }

    /// Adds a host name without its `www`, or as the bare name of the machine.
    fn add_short_host_name(&mut self, host: &str, kind: ValueKind, is_labelled: bool) {
        let Some((first_label, parent_domain)) = host.split_once('.') else { return };
        if first_label.eq_ignore_ascii_case("www") {
            self.add_spellings(ValueOccurrence::Mention, parent_domain);
        } else if !is_labelled && kind == ValueKind::HostName && is_machine_name(first_label) {
            self.add_spellings(ValueOccurrence::Mention, first_label);
        }
    }

    /// Adds the indicators that a text mentions. A short report body is also added whole, to detect verbatim copies.
    fn add_values_from_prose(&mut self, prose: &str, is_body: bool) {
        if is_body
            && let Some(phrase) =
                Phrase::from_text(prose).filter(|all| !all.is_truncated && all.chars >= TOKEN_CHARS_MIN)
        {
            (self.on_value)(ValueOccurrence::Mention, prose, phrase);
        }

        for reading in decode_variants(prose) {
            let words = reading.split(|c: char| c.is_whitespace() || "\"'`<>(),;".contains(c));
            for word in words.map(|word| word.trim_matches(|c: char| !c.is_alphanumeric())) {
                if word.contains("://") {
                    self.add_spellings(ValueOccurrence::Mention, strip_scheme(word));
                } else if word.len() >= CHARS_MIN {
                    self.add_values_from_word(word);
                }
            }
        }
    }

    /// Adds the IP and email addresses, host names, hashes and similar tokens found in one word.
    fn add_values_from_word(&mut self, word: &str) {
        let has_personal_identifier = self.add_identifiers(word);

        // The domain of an email address is shared with others, so it is not added by itself.
        if !has_personal_identifier {
            for host in find_host_names(word).filter(|host| has_plausible_top_level_domain(host)) {
                self.add_spellings(ValueOccurrence::Mention, &host);
            }
        }

        if looks_like_opaque_identifier(word) {
            self.add_spellings(ValueOccurrence::Mention, word);
        }
    }

    /// Adds the addresses and numbers in `word`. Returns whether any of them is more than an IP address.
    fn add_identifiers(&mut self, word: &str) -> bool {
        let mut has_personal_identifier = false;
        scan_identifiers(word, &mut |identifier| {
            match identifier {
                IdentifierMatch::Address(address, _) => {
                    self.add_spellings(ValueOccurrence::Mention, &address.to_string())
                }
                IdentifierMatch::Mailbox(text)
                | IdentifierMatch::Phone(text)
                | IdentifierMatch::BankAccount(text)
                | IdentifierMatch::PaymentCard(text) => {
                    has_personal_identifier = true;
                    self.add_spellings(ValueOccurrence::Mention, text);
                }
            }
            // Keep searching.
            false
        });
        has_personal_identifier
    }

    fn add_spellings(&mut self, occurrence: ValueOccurrence, value: &str) {
        for spelling in list_spellings(&value.to_lowercase()) {
            if let Some(phrase) = Phrase::from_text(&spelling).filter(|phrase| self.is_distinctive(&spelling, phrase)) {
                (self.on_value)(occurrence, &spelling, phrase);
            }
        }
    }

    fn is_distinctive(&self, value: &str, phrase: &Phrase) -> bool {
        let is_ipv4 = phrase.words >= 4;
        let is_long_enough =
            if phrase.has_letters { phrase.chars >= self.chars_min } else { is_ipv4 || phrase.chars >= DIGITS_MIN };
        is_long_enough && !COMMON_WORDS.contains(&value)
    }
}

/// Minimum numbers of letters and digits for a value, an organisation's name and a plain number.
const CHARS_MIN: usize = 4;
const NAME_CHARS_MIN: usize = 3;
const DIGITS_MIN: usize = 7;
/// Minimum length at which a word in free text is treated as an identifier.
const TOKEN_CHARS_MIN: usize = 12;

/// Strips the URL scheme, so that defanged `hxxps://` matches `https://`.
fn strip_scheme(value: &str) -> &str {
    match value.split_once("://") {
        Some((scheme, rest)) if !scheme.contains([' ', '/', '.']) => rest,
        _ => value,
    }
}

fn strip_legal_form(name: &str) -> Option<&str> {
    const FORMS: [&str; 24] = [
        "ab", "ag", "aps", "as", "bv", "co", "corp", "ev", "gmbh", "inc", "kft", "kg", "llc", "ltd", "nv", "oy", "plc",
        "sa", "sarl", "sas", "se", "spa", "srl", "sro",
    ];
    let (rest, form) = name.rsplit_once(' ')?;
    FORMS.contains(&form.replace('.', "").to_ascii_lowercase().as_str()).then_some(rest)
}

fn has_plausible_top_level_domain(name: &str) -> bool {
    let top = name.rsplit('.').next().unwrap_or_default();
    let is_top_level = top.len() >= 2 && (top.starts_with("xn--") || top.bytes().all(|c| c.is_ascii_alphabetic()));
    is_top_level && !has_known_file_extension(name)
}

/// Whether a DNS label identifies one machine (`ws-0147`) instead of a common service (`mail`, `intranet`).
fn is_machine_name(label: &str) -> bool {
    label.len() >= 6 && label.contains(|c: char| c.is_ascii_digit()) && label.contains(char::is_alphabetic)
}

/// Whether a word looks like a hash, key or case number: long, with letters and digits. CVE ids are public and do not count.
fn looks_like_opaque_identifier(word: &str) -> bool {
    let count = |is_counted: fn(&u8) -> bool| word.bytes().filter(is_counted).count();
    let letters = count(u8::is_ascii_alphabetic);
    let digits = count(u8::is_ascii_digit);
    let is_cve = word.get(..4).is_some_and(|start| start.eq_ignore_ascii_case("cve-"));
    letters > 2 && digits > 2 && letters + digits >= TOKEN_CHARS_MIN && !is_cve
}

fn is_mail_provider(domain: &str) -> bool {
    const PROVIDERS: [&str; 12] =
        ["aol", "gmail", "gmx", "hotmail", "icloud", "live", "mail", "outlook", "proton", "protonmail", "web", "yahoo"];
    PROVIDERS.iter().any(|provider| domain.split('.').next().is_some_and(|name| name.eq_ignore_ascii_case(provider)))
}

/// Values too common to search for. `deleted` is the placeholder of a deleted element.
#[rustfmt::skip] // A table.
const COMMON_WORDS: [&str; 25] = [
    "admin", "administrator", "attacker", "default", "deleted", "false", "guest", "identity", "linux", "localhost", "malware", "none",
    "null", "other", "password", "phishing", "root", "server", "system", "test", "true", "unknown", "user", "victim", "windows",
];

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
