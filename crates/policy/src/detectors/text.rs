//! Finds personal identifiers and host names in free text, validating each to exclude similar-looking numbers.
//!
//! An IPv6 address is also found next to a label, port or brackets: `src:fd00::1`, `[fd00::1]:443`. Email addresses may be in
//! any script. Only a bounded window around each `@` is scanned, so the cost is linear.

use std::borrow::Cow;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::LazyLock;

use iban::Iban;
use percent_encoding::percent_decode_str;
use regex::Regex;

/// An identifier found in text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum IdentifierMatch<'t> {
    /// `mailbox@domain`.
    Mailbox(&'t str),
    /// An international number, with its `+`.
    Phone(&'t str),
    /// An IBAN with the right check digits.
    BankAccount(&'t str),
    /// A card number of a known issuer with the right check digit.
    PaymentCard(&'t str),
    /// An IP address, and whether the text around it calls it a version.
    Address(IpAddr, bool),
}

/// Calls `found` for each identifier until it returns `true`.
pub(super) fn scan_identifiers(text: &str, found: &mut dyn FnMut(IdentifierMatch<'_>) -> bool) -> bool {
    if text.contains('@') && find_mailboxes(text).map(IdentifierMatch::Mailbox).any(&mut *found) {
        return true;
    }

    // Most texts are UUIDs, times, names and hashes: counting their characters rules out nearly all searches.
    let counts = CharacterCounts::from_text(text);
    ((counts.dots >= IPV4_DOTS || counts.colons >= IPV6_COLONS_MIN) && find_ip_addresses(text).any(&mut *found))
        || (counts.digits >= PHONE_DIGITS_MIN && scan_phones(text, found))
        || (counts.digits >= IBAN_DIGITS_MIN && counts.has_two_capitals && scan_bank_accounts(text, found))
        || (counts.longest_number >= CARD_DIGITS_MIN && scan_payment_cards(text, found))
}

/// What a text has of the characters that identifiers need.
#[derive(Default)]
struct CharacterCounts {
    dots: usize,
    colons: usize,
    digits: usize,
    /// The most digits with only spaces and hyphens between them.
    longest_number: usize,
    /// Whether two capitals are adjacent, as in a country code.
    has_two_capitals: bool,
}

impl CharacterCounts {
    fn from_text(text: &str) -> Self {
        let mut counts = Self::default();
        let mut number = 0;
        let mut follows_capital = false;
        for &byte in text.as_bytes() {
            let is_capital = byte.is_ascii_uppercase();
            counts.has_two_capitals |= is_capital && follows_capital;
            follows_capital = is_capital;
            counts.dots += usize::from(byte == b'.');
            counts.colons += usize::from(byte == b':');

            match byte {
                b'0'..=b'9' => {
                    counts.digits += 1;
                    number += 1;
                    counts.longest_number = counts.longest_number.max(number);
                }
                b' ' | b'-' => {}
                _ => number = 0,
            }
        }
        counts
    }
}

/// Calls `found` for each international phone number until it returns `true`.
fn scan_phones(text: &str, found: &mut dyn FnMut(IdentifierMatch<'_>) -> bool) -> bool {
    text.contains('+')
        && find_whole_matches(&PHONE, text)
            .any(|phone| has_phone_digit_count(phone) && found(IdentifierMatch::Phone(phone)))
}

/// Calls `found` for each IBAN until it returns `true`.
fn scan_bank_accounts(text: &str, found: &mut dyn FnMut(IdentifierMatch<'_>) -> bool) -> bool {
    find_whole_matches(&IBAN, text).filter_map(find_iban_prefix).map(IdentifierMatch::BankAccount).any(found)
}

/// Calls `found` for each card number until it returns `true`.
fn scan_payment_cards(text: &str, found: &mut dyn FnMut(IdentifierMatch<'_>) -> bool) -> bool {
    find_whole_matches(&CARD, text)
        .any(|card| is_payment_card_number(card) && found(IdentifierMatch::PaymentCard(card)))
}

/// The length of the shortest E.164 numbers in use.
const PHONE_DIGITS_MIN: usize = 8;
/// Minimum number of digits in any country's IBAN, including the check digits.
const IBAN_DIGITS_MIN: usize = 8;
const CARD_DIGITS_MIN: usize = 14;
const IPV4_DOTS: usize = 3;
const IPV6_COLONS_MIN: usize = 2;

/// Yields the text with defanging undone (`jane[@]ministry[.]example`), and then percent-decoded if that differs.
pub(super) fn decode_variants(text: &str) -> impl Iterator<Item = Cow<'_, str>> {
    let plain = undo_defanging(text);
    let decoded = percent_decode_nested(&plain);
    [Some(plain), decoded.map(Cow::Owned)].into_iter().flatten()
}

fn undo_defanging(text: &str) -> Cow<'_, str> {
    let mut plain =
        if text.is_ascii() { Cow::Borrowed(text) } else { text.chars().filter_map(normalise_char).collect() };
    if !plain.bytes().any(|byte| matches!(byte, b'[' | b'(' | b'{' | b'&')) {
        return plain;
    }
    for (disguise, sign) in DISGUISES {
        if plain.contains(disguise) {
            plain = plain.replace(disguise, sign).into();
        }
    }
    plain
}

const DISGUISES: [(&str, &str); 16] = [
    ("[.]", "."),
    ("(.)", "."),
    ("{.}", "."),
    ("[dot]", "."),
    ("(dot)", "."),
    ("[DOT]", "."),
    ("[@]", "@"),
    ("(@)", "@"),
    ("{@}", "@"),
    ("(at)", "@"),
    ("[at]", "@"),
    ("[AT]", "@"),
    ("&#64;", "@"),
    ("&commat;", "@"),
    ("[:]", ":"),
    ("[::]", "::"),
];

/// Maps full-width characters to ASCII and drops invisible ones.
fn normalise_char(c: char) -> Option<char> {
    match c {
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}' | '\u{feff}' => None,
        '\u{3002}' | '\u{ff61}' => Some('.'),
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(c as u32 - 0xfee0),
        _ => Some(c),
    }
}

/// Percent-decodes a text, including nested encodings. Returns `None` if it has no escapes.
fn percent_decode_nested(text: &str) -> Option<String> {
    let mut decoded = text.contains('%').then(|| percent_decode_once(text))??;
    for _ in 1..DECODINGS_MAX {
        let Some(next) = percent_decode_once(&decoded) else { break };
        decoded = next;
    }
    Some(decoded)
}

/// Enough for URLs nested three deep.
const DECODINGS_MAX: usize = 3;

fn percent_decode_once(text: &str) -> Option<String> {
    let decoded = percent_decode_str(text).decode_utf8_lossy();
    (decoded != text).then(|| decoded.into_owned())
}

static PHONE: LazyLock<Regex> = LazyLock::new(|| compile_pattern(r"\+[1-9][0-9](?:[ ()./-]{0,2}[0-9]){5,13}"));
static IBAN: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(r"[A-Z]{2}[0-9]{2}(?: ?[A-Z0-9]{4}){2,7}(?: ?[A-Z0-9]{1,3})?"));
static CARD: LazyLock<Regex> =
    LazyLock::new(|| compile_pattern(r"[2-6][0-9]{13,15}|[2-6][0-9]{3}(?:-[0-9]{4}){3}|[2-6][0-9]{3}(?: [0-9]{4}){3}"));
static IPV4: LazyLock<Regex> = LazyLock::new(|| compile_pattern(r"[0-9]{1,3}(?:\.[0-9]{1,3}){3}"));

fn compile_pattern(text: &str) -> Regex {
    Regex::new(text).expect("a test compiles every pattern")
}

/// Returns the matches that are not part of a longer word or number.
fn find_whole_matches<'t>(pattern: &'static Regex, text: &'t str) -> impl Iterator<Item = &'t str> {
    pattern.find_iter(text).filter(move |found| is_whole_token(text, found)).map(|found| found.as_str())
}

fn is_whole_token(text: &str, found: &regex::Match<'_>) -> bool {
    let before = text.get(..found.start()).unwrap_or_default();
    let after = text.get(found.end()..).unwrap_or_default();

    let extends_left =
        before.ends_with(|c: char| c.is_alphanumeric() || matches!(c, '_' | '=' | '/' | '+' | '-' | '.'));
    let extends_right = after.starts_with(|c: char| c.is_alphanumeric() || c == '_')
        || (after.starts_with(['.', '-', '/']) && after.chars().nth(1).is_some_and(char::is_alphanumeric));
    !extends_left && !extends_right
}

fn find_ip_addresses(text: &str) -> impl Iterator<Item = IdentifierMatch<'_>> {
    let v4 = IPV4.find_iter(text).filter_map(move |found| parse_ipv4_match(text, found));
    v4.chain(find_addresses(text).map(|address| IdentifierMatch::Address(address.into(), false)))
}

/// Parses four dotted numbers as an address, unless they are part of a longer word or number.
fn parse_ipv4_match<'t>(text: &'t str, found: regex::Match<'t>) -> Option<IdentifierMatch<'t>> {
    let before = text.get(..found.start())?;
    let after = text.get(found.end()..)?;

    let extends_left = before.ends_with(|c: char| c.is_alphanumeric() || c == '.');
    let extends_right = after.starts_with(char::is_alphanumeric)
        || (after.starts_with('.') && after.chars().nth(1).is_some_and(char::is_alphanumeric));
    if extends_left || extends_right {
        return None;
    }

    let is_version = ends_with_version_prefix(before) || starts_with_version_suffix(after);
    Some(IdentifierMatch::Address(found.as_str().parse().ok()?, is_version))
}

/// The longest suffix of at most `bytes` bytes.
pub(super) fn take_suffix(text: &str, bytes: usize) -> &str {
    text.get(text.ceil_char_boundary(text.len().saturating_sub(bytes))..).unwrap_or_default()
}

/// Whether a text ends with `version`, `FileVersion="`, `build ` or the name of a product as in `Agent/`.
fn ends_with_version_prefix(before: &str) -> bool {
    const CONTEXT_BYTES: usize = 40;
    let before = take_suffix(before, CONTEXT_BYTES);
    if let Some(product) = before.strip_suffix('/') {
        let product = product.rsplit([' ', '(', '"', '\'']).next().unwrap_or_default();
        return product.starts_with(char::is_uppercase) && !product.contains(['/', '.', ':']);
    }

    let mut words = before.rsplit(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let word = words.next().unwrap_or_default().to_ascii_lowercase();
    let earlier = words.next().unwrap_or_default().to_ascii_lowercase();
    word.ends_with("version")
        || matches!(word.as_str(), "versions" | "ver" | "v" | "build" | "release" | "firmware")
        || matches!((earlier.as_str(), word.as_str()), ("prior" | "update" | "upgrade", "to") | ("fixed", "in"))
}

/// Whether a text starts with a phrase that follows a version number, such as `or later` or `and prior`.
fn starts_with_version_suffix(after: &str) -> bool {
    let rest = after.strip_prefix(" or ").or_else(|| after.strip_prefix(" and ")).unwrap_or_default();
    ["earlier", "higher", "later", "newer", "older", "prior"].iter().any(|word| rest.starts_with(word))
}

/// E.164: 8 to 15 digits.
fn has_phone_digit_count(text: &str) -> bool {
    (PHONE_DIGITS_MIN..=15).contains(&text.bytes().filter(u8::is_ascii_digit).count())
}

/// The longest prefix that is a valid IBAN. The match may include upper-case words after it.
fn find_iban_prefix(text: &str) -> Option<&str> {
    let beginnings = (IBAN_CHARS_MIN..=text.len()).rev().filter_map(|end| text.get(..end));
    beginnings.map(str::trim_end).find(|beginning| beginning.replace(' ', "").parse::<Iban>().is_ok())
}

/// The length of the shortest IBAN (Norway).
const IBAN_CHARS_MIN: usize = 15;

fn is_payment_card_number(text: &str) -> bool {
    let digits: Vec<u32> = text.chars().filter_map(|c| c.to_digit(10)).collect();
    let leading = |count: usize| digits.iter().take(count).fold(0, |number, digit| number * 10 + digit);
    let has_known_issuer = match digits.len() {
        16 => matches!(leading(2), 35 | 40..=49 | 51..=55 | 65) || matches!(leading(4), 2221..=2720 | 6011),
        15 => matches!(leading(2), 34 | 37),
        14 => matches!(leading(2), 36 | 38),
        _ => false,
    };
    has_known_issuer && has_valid_luhn_checksum(&digits)
}

/// ISO/IEC 7812-1, annex B.
fn has_valid_luhn_checksum(digits: &[u32]) -> bool {
    let doubled = |(place, digit): (usize, &u32)| match place % 2 {
        0 => *digit,
        _ => digit * 2 / 10 + digit * 2 % 10,
    };
    digits.iter().rev().enumerate().map(doubled).sum::<u32>() % 10 == 0
}

/// Colon-separated groups in a full address. The shortest form, such as `fd00::1`, has `GROUPS_MIN`.
const GROUPS: usize = 8;
const GROUPS_MIN: usize = 3;

/// Returns all assignable IPv6 addresses in a text.
pub(super) fn find_addresses(text: &str) -> impl Iterator<Item = Ipv6Addr> {
    let words = text.split(|c: char| !(c.is_alphanumeric() || c == ':'));
    words.filter(|word| word.contains("::") || word.matches(':').count() + 1 >= GROUPS).flat_map(find_addresses_in_word)
}

/// Finds the leftmost-longest, non-overlapping addresses in a word.
fn find_addresses_in_word(word: &str) -> Vec<Ipv6Addr> {
    let ends: Vec<usize> = word.match_indices(':').map(|(colon, _)| colon).chain([word.len()]).collect();

    let mut found = Vec::new();
    let mut group = 0;
    while group < ends.len() {
        if let Some((address, last_group)) = parse_longest_address(word, &ends, group) {
            found.push(address);
            group = last_group;
        }
        group += 1;
    }
    found
}

/// The longest address that begins at `first_group`, and its last group. `ends` holds the end of each group in `word`.
fn parse_longest_address(word: &str, ends: &[usize], first_group: usize) -> Option<(Ipv6Addr, usize)> {
    let start = if first_group == 0 { 0 } else { ends.get(first_group - 1)? + 1 };

    // A leading or trailing `::` adds an empty group, so try one group more than a full address has.
    for last_group in (first_group + GROUPS_MIN - 1..=first_group + GROUPS).rev() {
        if let Some(end) = ends.get(last_group)
            && let Some(candidate) = word.get(start..*end)
            && let Ok(address) = candidate.parse()
            && is_assignable(&address)
        {
            return Some((address, last_group));
        }
    }
    None
}

/// Accepts global unicast, unique local and link-local. Anything else is likely a label (`add:fd00::1`), time or fingerprint.
fn is_assignable(address: &Ipv6Addr) -> bool {
    matches!(address.segments(), [0x2000..=0x3fff | 0xfc00..=0xfdff | 0xfe80..=0xfebf, ..])
}

/// Longest name of a mailbox (RFC 5321, section 4.5.3.1.1), and longest domain.
const NAME_CHARS_MAX: usize = 64;
const DOMAIN_CHARS_MAX: usize = 253;

fn find_mailboxes(text: &str) -> impl Iterator<Item = &str> {
    text.match_indices('@').filter_map(move |(at, _)| parse_mailbox_at(text, at))
}

/// The email address around the `@` at byte `at`, if it is one.
fn parse_mailbox_at(text: &str, at: usize) -> Option<&str> {
    let name = take_suffix_while(text.get(..at)?, NAME_CHARS_MAX, |c| c.is_alphanumeric() || "._%+'-".contains(c));
    // A leading apostrophe is a quotation mark, as in a STIX pattern.
    let name = name.trim_start_matches('\'');

    let domain =
        take_prefix_while(text.get(at + 1..)?, DOMAIN_CHARS_MAX, |c| c.is_alphanumeric() || matches!(c, '-' | '.'));
    let domain = trim_to_domain(domain).filter(|domain| !has_known_file_extension(domain))?;

    let start = at - name.len();
    let before = text.get(..start)?;
    // `https://host/@name@home` is a link to a Fediverse account.
    if name.is_empty() || ends_in_userinfo(before) || before.ends_with("/@") {
        return None;
    }
    text.get(start..=at + domain.len())
}

/// The longest prefix that ends in a top-level domain. Versions such as `left-pad@1.3.0` have none.
fn trim_to_domain(text: &str) -> Option<&str> {
    let mut domain = text.split("..").next()?.trim_end_matches(['.', '-']);
    while let Some((parents, last)) = domain.rsplit_once('.') {
        if last.chars().take(2).filter(|c| c.is_alphabetic()).count() == 2 {
            return (!parents.is_empty()).then_some(domain);
        }
        domain = parents;
    }
    None
}

/// Whether `before` ends inside a URL's userinfo: `https://name:password@host` is not an email address.
fn ends_in_userinfo(before: &str) -> bool {
    let login = take_suffix_while(before, LOGIN_CHARS_MAX, |c| !c.is_whitespace() && !matches!(c, '/' | '?' | '#'));
    before.strip_suffix(login).is_some_and(|scheme| scheme.ends_with("://"))
}

/// Maximum userinfo length, which bounds the backward scan from each `@`.
const LOGIN_CHARS_MAX: usize = 256;

/// The longest suffix of at most `max` characters that all satisfy the predicate.
fn take_suffix_while(text: &str, max: usize, is_of_kind: impl Fn(char) -> bool) -> &str {
    let start = text.char_indices().rev().take(max).take_while(|(_, c)| is_of_kind(*c)).last();
    start.and_then(|(start, _)| text.get(start..)).unwrap_or_default()
}

/// The longest prefix of at most `max` characters that all satisfy the predicate.
fn take_prefix_while(text: &str, max: usize, is_of_kind: impl Fn(char) -> bool) -> &str {
    let end = text.char_indices().take(max).find(|(_, c)| !is_of_kind(*c)).map(|(end, _)| end);
    let end = end.or_else(|| text.char_indices().nth(max).map(|(end, _)| end));
    text.get(..end.unwrap_or(text.len())).unwrap_or_default()
}

/// Longest host name (RFC 1035).
const NAME_BYTES_MAX: usize = 253;

/// Returns every host name in a text, in lower-case ASCII (IDNA) form.
pub(super) fn find_host_names(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(is_name_delimiter);
    let names = words.flat_map(|word| word.split("..")).map(|word| word.trim_matches('.'));
    names.filter(|name| name.contains('.')).map(|name| to_ascii_domain(take_last_bytes(name, NAME_BYTES_MAX)))
}

/// Whether a name ends in a file extension that is not a top-level domain: `banner@2x.png` is not an email address.
pub(super) fn has_known_file_extension(name: &str) -> bool {
    #[rustfmt::skip] // A table.
    const EXTENSIONS: [&str; 58] = [
        "apk", "asp", "aspx", "avif", "bat", "bin", "bmp", "cfg", "cmd", "conf", "css", "csv", "dat", "dll", "doc", "docm", "docx",
        "elf", "exe", "gif", "gz", "hta", "htm", "html", "ico", "img", "ini", "iso", "jar", "jpeg", "jpg", "js", "json", "jsp", "lnk",
        "log", "msi", "pdb", "pdf", "php", "png", "rar", "rtf", "scr", "svg", "sys", "tar", "tif", "tiff", "tmp", "txt", "vbs", "webp",
        "xls", "xlsm", "xlsx", "xml", "yml",
    ];
    name.rsplit_once('.').is_some_and(|(_, last)| EXTENSIONS.iter().any(|known| last.eq_ignore_ascii_case(known)))
}

fn is_name_delimiter(c: char) -> bool {
    !c.is_alphanumeric() && !matches!(c, '-' | '.')
}

/// The last `bytes` bytes of a text, extended to a character boundary.
fn take_last_bytes(text: &str, bytes: usize) -> &str {
    text.get(text.floor_char_boundary(text.len().saturating_sub(bytes))..).unwrap_or_default()
}

/// Converts `ministère.example` to `xn--ministre-60a.example`. An invalid name is only lower-cased.
pub(super) fn to_ascii_domain(name: &str) -> String {
    let ascii = if name.is_ascii() { None } else { idna::domain_to_ascii(name).ok() };
    ascii.unwrap_or_else(|| name.to_lowercase())
}

/// The distinct spellings of an identifier, with its domain as given, in Punycode and in Unicode.
pub(super) fn list_spellings(identifier: &str) -> Vec<String> {
    let is_international = !identifier.is_ascii() || identifier.contains("xn--");
    let (mailbox, domain) = identifier.split_at(identifier.rfind('@').map_or(0, |at| at + 1));
    if !is_international || !domain.contains('.') || domain.contains(is_name_delimiter) {
        return vec![identifier.to_owned()];
    }

    let forms = [Cow::Borrowed(domain), to_ascii_domain(domain).into(), idna::domain_to_unicode(domain).0.into()];
    let mut spellings = forms.map(|form| format!("{mailbox}{form}")).to_vec();
    spellings.sort();
    spellings.dedup();
    spellings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(text: &str) -> Vec<String> {
        let mut all = Vec::new();
        for reading in decode_variants(text) {
            scan_identifiers(&reading, &mut |found| {
                all.push(format!("{found:?}"));
                false
            });
        }
        all.dedup();
        all
    }

    #[test]
    fn identifiers_are_found_in_the_middle_of_text() {
        let check = |text: &str, expected: &str| assert_eq!(found(text), [expected], "{text}");
        check("sent to Jane.Doe@ministry.example.", "Mailbox(\"Jane.Doe@ministry.example\")");
        check("victim: jane[@]ministry[.]example", "Mailbox(\"jane@ministry.example\")");
        check("https://evil.example/?u=jane@ministry.example", "Mailbox(\"jane@ministry.example\")");
        check("call +43 1 234 56 78 now", "Phone(\"+43 1 234 56 78\")");
        check("(+32) +32-2-555-12-12", "Phone(\"+32-2-555-12-12\")");
        check("to DE89 3704 0044 0532 0130 00 TODAY", "BankAccount(\"DE89 3704 0044 0532 0130 00\")");
        check("AT611904300234573201", "BankAccount(\"AT611904300234573201\")");
        check("card 4111 1111 1111 1111, stolen", "PaymentCard(\"4111 1111 1111 1111\")");
        check("378282246310005", "PaymentCard(\"378282246310005\")");
        check("https://evil.example/?u=jane%40ministry.example", "Mailbox(\"jane@ministry.example\")");
        check("https://evil.example/?u=jane%2540ministry%252eexample", "Mailbox(\"jane@ministry.example\")");
        check("jane&#64;ministry(dot)example", "Mailbox(\"jane@ministry.example\")");
        check("jane\u{ff20}ministry\u{3002}example", "Mailbox(\"jane@ministry.example\")");
        check("from 192.0.2.1.", "Address(192.0.2.1, false)");
        check("Mozilla/5.0 Agent/10.2.0.1", "Address(10.2.0.1, true)");
        check("FileVersion=\"10.2.0.1\"", "Address(10.2.0.1, true)");
        check("Update to 10.2.0.1", "Address(10.2.0.1, true)");
        check("Pump 10.2.0.1 and prior", "Address(10.2.0.1, true)");
        check("connects to 10.2.0.1 and waits", "Address(10.2.0.1, false)");
        check("https://evil.example/Bot/10.2.0.1", "Address(10.2.0.1, false)");
        check("src:10.1.2.3:443", "Address(10.1.2.3, false)");
        check("http%3A%2F%2F10.1.2.3%2Fx", "Address(10.1.2.3, false)");
        check("at fd00::1 inside", "Address(fd00::1, false)");
        check("at fd00:0:0:0:0:0:0:1 inside", "Address(fd00::1, false)");
    }

    #[test]
    fn other_numbers_and_signs_are_not_taken_for_identifiers() {
        for text in [
            "https://user:secret@evil.example/",
            "left-pad@1.3.0",
            "img/banner@2x.png",
            "https://medium.example/@author/post.html",
            "q=1+43123456789",
            "2026-09-21T10:11:12+02:00",
            "DE00 3704 0044 0532 0130 00",
            "D41D8CD98F00B204E9800998ECF8427E",
            "4111 1111 1111 1112",
            "1790000000000000",
            "https://x.example/status/4111111111111111",
            "e3b0c44298fc1c149afbf4c8996fb924",
            "OID 1.3.6.1.4.1",
            "10:11:12",
        ] {
            assert_eq!(found(text), [""; 0], "{text}");
        }
    }

    #[test]
    fn addresses_are_found_beside_anything() {
        let check = |text: &str, expected: &[&str]| {
            let expected: Vec<Ipv6Addr> = expected.iter().map(|address| address.parse().unwrap()).collect();
            assert_eq!(find_addresses(text).collect::<Vec<_>>(), expected, "{text}");
        };
        for text in [
            "fd00::1",
            "[fd00::1]:443",
            "src:fd00::1",
            "ip6:fd00::1.",
            "add:fd00::1",
            "fd00::1%eth0",
            "fd00::1/64",
            "x=fd00::1",
        ] {
            check(text, &["fd00::1"]);
        }
        check("fd00:0:0:0:0:0:0:1:443", &["fd00::1"]);
        check("host:fd00:0:0:0:0:0:0:1", &["fd00::1"]);
        check("2001:db8::1,fd00::2", &["2001:db8::1", "fd00::2"]);
        check("2001:db8:fd00::1", &["2001:db8:fd00::1"]);
        check("fd00::", &["fd00::"]);
        for none in ["10:11:12", "std::fade::add", "00:11:22:33:44:55:66:77", "::", "::1", "a::b", ":::::::::::"] {
            check(none, &[]);
        }
    }

    #[test]
    fn mailboxes_are_found_in_any_script() {
        let check =
            |text: &str, expected: &[&str]| assert_eq!(find_mailboxes(text).collect::<Vec<_>>(), expected, "{text}");
        check("to jane@agency.example, joe@x.example.", &["jane@agency.example", "joe@x.example"]);
        check("[email-addr:value = 'o'neil@agency.example']", &["o'neil@agency.example"]);
        check("jürgen@bücher.example", &["jürgen@bücher.example"]);
        check("x@пример.рф", &["x@пример.рф"]);
        check("x@a.xn--p1ai", &["x@a.xn--p1ai"]);
        check("jane@agency.example.5", &["jane@agency.example"]);
        check("jane@agency.example...", &["jane@agency.example"]);
        check("https://x.example/?jane@agency.example", &["jane@agency.example"]);
        check("https://social.example/@analyst@home.example/1111 by jane@agency.example", &["jane@agency.example"]);
        check("https://social.example/@jane.doe/1111", &[]);
        for none in ["left-pad@1.3.0", "@author", "jane@", "jane@localhost", "https://user:secret@evil.example/", "@@@"]
        {
            check(none, &[]);
        }
    }

    #[test]
    fn names_are_found_in_any_spelling() {
        let check =
            |text: &str, expected: &[&str]| assert_eq!(find_host_names(text).collect::<Vec<_>>(), expected, "{text}");
        check("at Mail.Ministry.example.", &["mail.ministry.example"]);
        check("https://user@a.example:443/x.html?y", &["a.example", "x.html"]);
        check("bücher.example", &["xn--bcher-kva.example"]);
        check("BÜCHER.example...and so on", &["xn--bcher-kva.example"]);
        check("no name", &[]);
        assert_eq!(find_host_names(&"a.".repeat(100_000)).next().unwrap().len(), NAME_BYTES_MAX);
    }

    #[test]
    fn an_identifier_is_known_in_both_spellings_of_its_domain() {
        let both = ["jane@bücher.example".to_owned(), "jane@xn--bcher-kva.example".to_owned()];
        assert_eq!(list_spellings("jane@bücher.example"), both);
        assert_eq!(list_spellings("jane@xn--bcher-kva.example"), both);
        assert_eq!(list_spellings("jane@books.example"), ["jane@books.example"]);
        assert_eq!(list_spellings("jürgen müller, dr."), ["jürgen müller, dr."]);
    }
}
