//! Parses what a table cell or line begins with: indicator values, ranges of addresses, dates, or a yes or no.
//!
//! Commas, semicolons and bars are valid in a URL, and feeds do not encode its spaces, so its end must be searched for.

use std::net::{IpAddr, Ipv4Addr};

use ipnet::{IpNet, IpSubnets, Ipv4Net, Ipv4Subnets, Ipv6Subnets};
use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;

use super::entry::{ListValue, is_free_text_type, is_sink_address};
use super::hint::{self, TypeHint, has_word, split_words};
use super::prose;
use crate::formats::signs;
use crate::values::observable::{clean_and_refang, strip_surrounding_marks};

/// Maximum values in a cell or line. Longer ones are treated as unreadable.
const VALUES_MAX: usize = 100_000;
/// Only this many words of a remark are searched for further values.
const REMARK_WORDS_MAX: usize = 100;
const REGISTRY_ROOTS: [&str; 6] = ["HKEY_", "HKCU\\", "HKLM\\", "HKCR\\", "HKU\\", "HKCC\\"];

/// Some values, and the text after them.
#[derive(Default)]
pub(super) struct LeadingValues<'t> {
    pub(super) entries: Vec<ListValue>,
    pub(super) rest: &'t str,
}

/// Whether a cell is empty or a placeholder such as `n/a`.
pub(super) fn is_blank_or_placeholder(cell: &str) -> bool {
    ["", "-", "--", "–", "—", "n/a", "na", "null", "none"].iter().any(|blank| cell.eq_ignore_ascii_case(blank))
}

pub(super) fn has_only_values(cell: &str) -> bool {
    let LeadingValues { entries, rest } = parse_leading_values(cell, TypeHint::Any);
    !entries.is_empty() && rest.is_empty()
}

/// Whether a cell begins with an IP address or a network.
pub(super) fn starts_with_address_or_network(cell: &str) -> bool {
    parse_leading_values(cell, TypeHint::Any).entries.first().is_some_and(ListValue::is_address)
}

/// The values of a text whose type its column or its prefix states.
pub(super) fn parse_typed_values(text: &str, hint: TypeHint) -> LeadingValues<'_> {
    let context = if hint == TypeHint::Url { UrlContext::Cell } else { UrlContext::FreeText };
    let mut values = parse_values_in_context(text, hint, context);
    let is_whole_text = match hint {
        // A file can be called `evil.com` or `a@b.zip`, and a "file" can be given by its hash or its URL.
        TypeHint::File => !values.entries.first().is_some_and(|first| {
            first.is_digest() || first.type_name == "url" || first.type_name == "filename" && values.rest.is_empty()
        }),
        TypeHint::Name => true,
        TypeHint::Type("uri") => values.entries.is_empty(),
        TypeHint::Type(name) => is_free_text_type(name),
        _ => values.entries.is_empty(),
    };

    if is_whole_text && let Some(entry) = ListValue::from_typed_text(text, hint) {
        values = LeadingValues { entries: vec![entry], rest: "" };
    }
    values.entries.iter_mut().for_each(|entry| entry.is_announced = true);
    values
}

/// The run of values at the beginning of a text.
pub(super) fn parse_leading_values(text: &str, hint: TypeHint) -> LeadingValues<'_> {
    parse_values_in_context(text, hint, UrlContext::FreeText)
}

fn parse_values_in_context(text: &str, hint: TypeHint, context: UrlContext) -> LeadingValues<'_> {
    let mut values = LeadingValues { entries: Vec::new(), rest: skip_separators(text) };
    if let Some(entry) = parse_path_or_registry_key(values.rest, hint) {
        return LeadingValues { entries: vec![entry], rest: "" };
    }

    while let Some((entries, rest)) = parse_next_value(values.rest, hint, context) {
        if let Some(first) = values.entries.first()
            && let Some(entry) = entries.first()
            && only_describes_first_value(first, entry)
        {
            break;
        }
        if values.entries.len() >= VALUES_MAX {
            return LeadingValues { entries: Vec::new(), rest: text };
        }

        values.entries.extend(entries);
        values.rest = skip_separators(if hint == TypeHint::Host { skip_path_between_hosts(rest) } else { rest });
    }
    values
}

/// Skips the path in `a.example,/path,b.example`, which is how Cobalt Strike's configuration lists its servers.
fn skip_path_between_hosts(text: &str) -> &str {
    let Some(path) = text.strip_prefix(",/") else { return text };
    let (_, rest) = split_first_word(path);
    if rest.starts_with(',') { rest } else { text }
}

/// Finds the first word of a remark that would be an indicator by itself.
pub(super) fn find_indicator_in_remark(remark: &str) -> Option<&str> {
    let is_indicator = |word: &&str| ListValue::from_word(word, TypeHint::Any).is_some_and(|it| it.is_for_detection());
    remark.split(is_separator).take(REMARK_WORDS_MAX).find(is_indicator)
}

/// A name after a hash, or a file name after any value, is a description and not a further indicator.
fn only_describes_first_value(first: &ListValue, entry: &ListValue) -> bool {
    let is_name = !entry.is_for_detection() || entry.is_host() && first.is_digest() && !entry.is_defanged;
    is_name && first.is_for_detection()
}

/// A registry key, or a path under a heading for files. Both can have spaces.
fn parse_path_or_registry_key(text: &str, hint: TypeHint) -> Option<ListValue> {
    let bare = text.trim_start_matches('`');
    let is_path = || bare.starts_with(['%', '/', '~']) || bare.get(1..3) == Some(":\\");
    match hint {
        _ if [" -", " /", " (", "\t"].iter().any(|remark| bare.contains(remark)) => None,
        _ if REGISTRY_ROOTS.iter().any(|root| bare.starts_with(root)) => {
            ListValue::from_typed_text(text, TypeHint::Type("regkey"))
        }
        TypeHint::File | TypeHint::Type("pdb") if is_path() => ListValue::from_typed_text(text, hint),
        _ => None,
    }
}

/// Parses the value or address range at the start of a text, and returns it with the text after it.
fn parse_next_value(text: &str, hint: TypeHint, context: UrlContext) -> Option<(Vec<ListValue>, &str)> {
    // A range can take up to three words, as in `192.0.2.1 - 192.0.2.9`.
    let (word, after) = split_first_word(text);
    let (second, after_second) = split_first_word(after.trim_start());
    let (third, after_third) = split_first_word(after_second.trim_start());
    if let Some((entries, taken)) = parse_leading_range(&[word, second, third], hint) {
        return Some((entries, *[after, after_second, after_third].get(taken - 1)?));
    }

    let entry = ListValue::from_word(word, hint)?;
    let end = match entry.type_name {
        "url" | "link" => find_url_end(text, word, context),
        _ => word.len() + measure_port_suffix(after),
    };
    if end == word.len() {
        return Some((vec![entry], after));
    }

    let (whole, rest) = text.split_at_checked(end)?;
    Some((vec![ListValue::from_word(whole, hint)?], rest))
}

/// The length of a port at the start of a text, which MISP writes as `|443`; 0 if there is none.
fn measure_port_suffix(text: &str) -> usize {
    match text.strip_prefix('|').map(split_first_word) {
        Some((port, _)) if port.parse::<u16>().is_ok() => 1 + port.len(),
        _ => 0,
    }
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || matches!(c, ',' | ';' | '|')
}

fn split_first_word(text: &str) -> (&str, &str) {
    text.split_at(text.find(is_separator).unwrap_or(text.len()))
}

fn skip_separators(text: &str) -> &str {
    text.trim_start_matches(is_separator)
}

/// Characters of a column's or a sheet's name that are reported.
pub(super) const NAME_CHARS_MAX: usize = 80;

pub(super) fn sanitise_and_shorten_name(name: &str) -> String {
    name.chars().filter(|c| !c.is_control()).take(NAME_CHARS_MAX).collect()
}

/// Enough of a text for a defanged scheme.
const SCHEME_BYTES_MAX: usize = 20;
const SEPARATORS: [char; 3] = [',', ';', '|'];

/// What is known about the text that a URL stands in.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UrlContext {
    /// It ends at a space, and other values can follow.
    FreeText,
    /// The cell is one URL, unless another begins in it.
    Cell,
}

pub(super) fn starts_with_scheme(text: &str) -> bool {
    let start = clean_and_refang(text.get(..text.floor_char_boundary(SCHEME_BYTES_MAX)).unwrap_or_default());
    let scheme = start.trim_start_matches(['"', '\'', '`', '<']).split_once("://").map_or("", |(scheme, _)| scheme);
    !scheme.is_empty() && scheme.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// The length of the URL at the start of `text`. `first_word` is its text up to the first separator.
fn find_url_end(text: &str, first_word: &str, context: UrlContext) -> usize {
    let mut end = first_word.len();
    if end == text.len() || !has_path(first_word) || first_word.ends_with(['"', '`', '>']) {
        return end;
    }

    let may_be_row = context == UrlContext::FreeText && !first_word.contains('?');
    while let Some(rest) = text.get(end..).filter(|rest| rest.starts_with(SEPARATORS)) {
        let next = rest.trim_start_matches(SEPARATORS);
        let word = next.split(|c: char| c.is_whitespace() || SEPARATORS.contains(&c)).next().unwrap_or_default();
        if word.is_empty() || starts_with_scheme(word) || may_be_row && is_separate_value(word, first_word) {
            return end;
        }
        end = text.len() - next.len() + word.len();
    }

    match context {
        UrlContext::Cell => end + find_spaced_path(text.get(end..).unwrap_or_default()).len(),
        UrlContext::FreeText => end,
    }
}

/// Encodes the spaces of a line in a list of URLs, if what follows them is the rest of the path and no remark.
pub(super) fn encode_spaces_in_line(line: &str) -> Option<String> {
    let (start, rest) = line.split_at(line.find(' ')?);
    let is_whole =
        starts_with_scheme(start) && has_path(start) && ends_like_path(rest) && find_spaced_path(rest) == rest;
    let has_file_name = !start.contains('?') && start.rsplit('/').next().is_some_and(|name| name.contains('.'));
    (is_whole && !has_file_name).then(|| line.replace(' ', "%20"))
}

fn has_path(url: &str) -> bool {
    let plain = clean_and_refang(url);
    plain.split_once("://").map_or(&*plain, |(_, rest)| rest).contains(['/', '?'])
}

/// Whether a word after `url` is another URL, its host, an address, a hash or defanged.
fn is_separate_value(word: &str, url: &str) -> bool {
    let Some(value) = ListValue::from_word(word, TypeHint::Any) else { return false };
    value.is_hash_or_defanged()
        || value.is_address()
        || value.type_name == "url"
        || value.is_host() && url.contains(word)
}

/// The start of `rest` that continues a URL after a space. Empty if it is a remark, which may restrict the row.
fn find_spaced_path(rest: &str) -> &str {
    let mut length = 0;
    for piece in rest.split_inclusive(char::is_whitespace) {
        if starts_with_scheme(piece) || is_separate_value(piece.trim_end(), "") {
            break;
        }
        length += piece.len();
        if !piece.ends_with(' ') {
            break;
        }
    }

    let path = rest.get(..length).unwrap_or_default().trim_end().trim_end_matches(SEPARATORS);
    let is_between_values = length < rest.len() && !ends_like_path(path);
    if is_between_values || is_remark(path.trim_start()) { "" } else { path }
}

fn is_remark(text: &str) -> bool {
    if text.starts_with('#') || !signs::find_signs_in_list_cell(text).is_empty() {
        return true;
    }
    if ends_like_path(text) {
        // `seen at bank.example` ends like a file name too.
        let last = text.rsplit(' ').next().and_then(|word| ListValue::from_word(word, TypeHint::Any));
        let names_party = last.is_some_and(|value| value.is_host_url_or_mailbox() && !value.value.contains('='));
        return names_party || text.split(' ').any(signs::names_victim);
    }
    !text.starts_with(char::is_alphanumeric)
        || text.split([' ', ',', ';', '|']).any(|word| signs::colour(word).is_some())
        || signs::names_victim(text)
        || prose::remark_needs_review(text)
        || hint::states_benign_verdict(&split_words(text))
}

fn ends_like_path(text: &str) -> bool {
    let last = text.rsplit(' ').next().unwrap_or_default();
    last.contains(['.', '/', '=']) && !last.ends_with(['.', ')', ']'])
}

/// Longest address, defanged.
const ADDRESS_BYTES_MAX: usize = 64;
pub(crate) const DASHES: [char; 3] = ['-', '–', '—'];

/// Parses a range at the start of `words`, and returns it with the number of words consumed.
pub(super) fn parse_leading_range(words: &[&str], hint: TypeHint) -> Option<(Vec<ListValue>, usize)> {
    let first = words.first().filter(|word| word.len() <= 2 * ADDRESS_BYTES_MAX && word.contains(['.', ':']))?;
    if let Some((from, to)) = first.split_once(DASHES) {
        let from = parse_non_sink_address(from)?;
        let to = parse_non_sink_address(to).or_else(|| replace_last_octet(from, to))?;
        return Some((to_list_values(split_range_into_networks(from, to)?, hint), 1));
    }
    if let Some((network, mask)) = first.split_once('/') {
        let address = parse_non_sink_address(network)?;
        let networks = match mask.parse() {
            Ok(length) if address.is_ipv4() && has_zero_padded_octet(network) => {
                vec![IpNet::new(address, length).ok()?]
            }
            _ => network_from_mask(address, parse_non_sink_address(mask)?)?,
        };
        return Some((to_list_values(networks, hint), 1));
    }

    let from = parse_non_sink_address(first)?;
    let spaced = match words {
        [_, "-" | "–" | "—" | "to", to, ..] => {
            parse_non_sink_address(to).and_then(|to| split_range_if_plausible(from, to)).zip(Some(3))
        }
        [_, second, ..] => {
            parse_non_sink_address(second).and_then(|to| network_from_mask_or_bounds(from, to)).zip(Some(2))
        }
        _ => None,
    };

    // An address with leading zeros is recognised nowhere else.
    let (networks, taken) = spaced.or_else(|| has_zero_padded_octet(first).then(|| (vec![from.into()], 1)))?;
    Some((to_list_values(networks, hint), taken))
}

fn has_zero_padded_octet(word: &str) -> bool {
    word.split(['.', ']']).any(|octet| matches!(octet.as_bytes(), [b'0', b'0'..=b'9', ..]))
}

/// The range in two cells.
pub(super) fn parse_range_in_cells(from: &str, to: &str, hint: TypeHint) -> Option<Vec<ListValue>> {
    let from = parse_non_sink_address(from)?;
    let to = parse_non_sink_address(to)?;
    Some(to_list_values(network_from_mask(from, to).or_else(|| split_range_into_networks(from, to))?, hint))
}

/// Whether two cells without a header are one network.
pub(super) fn cells_form_one_network(from: &str, to: &str) -> bool {
    parse_non_sink_address(from)
        .zip(parse_non_sink_address(to))
        .and_then(|(from, to)| network_from_mask_or_bounds(from, to))
        .is_some()
}

fn to_list_values(networks: Vec<IpNet>, hint: TypeHint) -> Vec<ListValue> {
    networks.iter().filter_map(|network| ListValue::from_word(&network.to_string(), hint)).collect()
}

fn parse_non_sink_address(word: &str) -> Option<IpAddr> {
    let word = clean_and_refang(Some(strip_surrounding_marks(word)).filter(|word| word.len() <= ADDRESS_BYTES_MAX)?);
    word.parse().ok().or_else(|| parse_zero_padded_ipv4(&word).map(IpAddr::V4)).filter(|address| {
        // `255.255.255.255` is a mask too.
        !is_sink_address(*address) || *address == Ipv4Addr::BROADCAST
    })
}

/// Parses an address such as `203.000.113.007`. Some programs read `010` as octal 8, so it is accepted only if all
/// octets are padded to three digits, as feeds do for sorting.
fn parse_zero_padded_ipv4(word: &str) -> Option<Ipv4Addr> {
    let is_fixed_width = word.split('.').all(|octet| octet.len() == 3);
    let octet =
        |text: &str| text.parse::<u8>().ok().filter(|number| is_fixed_width || *number < 8 || !text.starts_with('0'));
    let octets: Vec<u8> = word.split('.').map(octet).collect::<Option<_>>()?;
    <[u8; 4]>::try_from(octets).ok().map(Ipv4Addr::from)
}

pub(crate) fn replace_last_octet(from: IpAddr, last: &str) -> Option<IpAddr> {
    let IpAddr::V4(from) = from else { return None };
    let [a, b, c, _] = from.octets();
    Some(IpAddr::from([a, b, c, last.parse().ok()?]))
}

/// The fewest networks that cover a range exactly.
pub(crate) fn split_range_into_networks(from: IpAddr, to: IpAddr) -> Option<Vec<IpNet>> {
    let networks: IpSubnets = match (from, to) {
        _ if from > to => return None,
        (IpAddr::V4(from), IpAddr::V4(to)) => Ipv4Subnets::new(from, to, 0).into(),
        (IpAddr::V6(from), IpAddr::V6(to)) => Ipv6Subnets::new(from, to, 0).into(),
        _ => return None,
    };
    Some(networks.collect())
}

/// Reads `a - b` as a range if it stays within one /24 or runs from `.0` to `.255`. Otherwise it may be a connection.
fn split_range_if_plausible(from: IpAddr, to: IpAddr) -> Option<Vec<IpNet>> {
    let is_range = match (from, to) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            let from = from.to_bits();
            let to = to.to_bits();
            from >> 8 == to >> 8 || (from & 0xff, to & 0xff) == (0, 0xff)
        }
        _ => IpNet::new(from, 64).is_ok_and(|network| network.contains(&to)),
    };
    if is_range { split_range_into_networks(from, to) } else { None }
}

/// An address and a mask, or the first and last address of one network.
fn network_from_mask_or_bounds(from: IpAddr, second: IpAddr) -> Option<Vec<IpNet>> {
    network_from_mask(from, second)
        .or_else(|| split_range_into_networks(from, second).filter(|networks| networks.len() == 1 && from != second))
}

fn network_from_mask(network: IpAddr, mask: IpAddr) -> Option<Vec<IpNet>> {
    let (IpAddr::V4(network), IpAddr::V4(mask)) = (network, mask) else { return None };
    let network = Ipv4Net::with_netmask(network, mask).ok().filter(|network| network.prefix_len() >= 8)?;
    Some(vec![network.trunc().into()])
}

const YES: &str = "1 1.0 true yes y x ja j oui sí si wahr vrai tak";
const NO: &str = "0 0.0 false no n nein non nee nie falsch faux";

pub(super) fn parse_flag(cell: &str) -> Option<bool> {
    let word = Some(split_words(cell).join(".")).filter(|word| !word.is_empty())?;
    if has_word(YES, &word) { Some(true) } else { has_word(NO, &word).then_some(false) }
}

/// Words before the date of a list or a value.
const INTRODUCTIONS: &str = "added aktualisiert am as at date dated datum detected exported first generated jour last list mis \
                             mise modified observed of on published report reported seen sent stand time timestamp update \
                             updated vom zuletzt à le mon tue wed thu fri sat sun monday tuesday wednesday thursday friday \
                             saturday sunday";
const INTRODUCTION_WORDS_MAX: usize = 6;
const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
/// Digits of POSIX seconds in this century.
const EPOCH_DIGITS: usize = 10;

/// Plausible spreadsheet day numbers (1982 to 2064), as shown by a date cell that has lost its format.
const SERIALS: std::ops::Range<f64> = 30_000.0..60_000.0;
const EPOCH_SERIAL: f64 = 25_569.0;

/// Parses a time, in UTC unless it has an offset. Returns `None` for ambiguous dates such as `01/02/2026`.
pub(super) fn parse_time(cell: &str) -> Option<Timestamp> {
    let cell = cell.replace(char::is_whitespace, " ");
    let cell = cell.trim_end_matches("UTC").trim();
    // JSON also has fractions of seconds, and milliseconds.
    let whole = cell.split('.').next().unwrap_or_default();
    if [EPOCH_DIGITS, EPOCH_DIGITS + 3].contains(&whole.len()) && cell.bytes().all(|c| c.is_ascii_digit() || c == b'.')
    {
        return Timestamp::from_second(whole.get(..EPOCH_DIGITS)?.parse().ok()?).ok();
    }
    if let Some(days) = cell.parse::<f64>().ok().filter(|days| SERIALS.contains(days)) {
        return Timestamp::from_second(((days - EPOCH_SERIAL) * 86_400.0).round() as i64).ok();
    }
    let time = cell.parse().ok().or_else(|| {
        let civil =
            cell.parse::<DateTime>().ok().or_else(|| Some(parse_date(cell)?.to_datetime(parse_time_of_day(cell))))?;
        Offset::UTC.to_timestamp(civil).ok()
    });
    time.filter(|time: &Timestamp| *time >= Timestamp::UNIX_EPOCH)
}

/// The time at the end of a cell, or else midnight.
fn parse_time_of_day(cell: &str) -> Time {
    let last = cell.rsplit(' ').next().filter(|word| word.contains(':') && !word.contains(['+', '-']));
    last.and_then(|word| word.parse().ok()).unwrap_or_default()
}

/// Like [`parse_time`], but rejects bare numbers. Used when the text is not known to be a date.
pub(super) fn parse_non_numeric_time(text: &str) -> Option<Timestamp> {
    if text.parse::<f64>().is_ok() { None } else { parse_time(text) }
}

/// The date that a text begins with, after words such as `Last updated:`.
pub(super) fn parse_leading_date(text: &str) -> Option<Timestamp> {
    if !text.contains("20") && !text.contains("19") {
        return None;
    }

    let mut rest = text;
    for _ in 0..=INTRODUCTION_WORDS_MAX {
        rest = rest.trim_matches(|c: char| !c.is_alphanumeric());
        let (word, after) = rest.split_at(rest.find(|c: char| !c.is_alphabetic())?);
        if word.is_empty() || !split_words(word).iter().all(|word| has_word(INTRODUCTIONS, word)) {
            return parse_non_numeric_time(rest);
        }
        rest = after;
    }
    None
}

/// The end of the period that a cell covers: a date without a time means the whole day.
pub(super) fn extend_date_to_day_end(cell: &str, time: Timestamp) -> Timestamp {
    const DAY_S: i64 = cresset_protocol::ids::SECONDS_PER_DAY as i64;
    let is_epoch = cell.len() == EPOCH_DIGITS && cell.bytes().all(|c| c.is_ascii_digit());
    let is_day = !is_epoch && !cell.contains(':') && time.as_second() % DAY_S == 0;
    if is_day { Timestamp::from_second(time.as_second() + DAY_S - 1).unwrap_or(time) } else { time }
}

/// Parses a date whose year, month and day are in any usual order. Returns `None` if day and month could be
/// swapped.
fn parse_date(cell: &str) -> Option<Date> {
    let mut parts = cell.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty());
    let first = parts.next()?;
    let second = parts.next()?;
    let third = parts.next()?;

    if first.len() == 4 && first.starts_with(['1', '2']) {
        return build_date(first, second.parse().ok()?, third.parse().ok()?);
    }

    let (month, day) = match (parse_month_name(first), parse_month_name(second)) {
        (Some(month), _) => (month, second.parse().ok()?),
        (_, Some(month)) => (month, first.parse().ok()?),
        // With dots the day comes first.
        _ if cell.contains('.') => (second.parse().ok()?, first.parse().ok()?),
        // If two numbers differ, only one above 12 shows which is the day.
        _ => match (first.parse().ok()?, second.parse().ok()?) {
            (day, month) if day > 12 || day == month => (month, day),
            (month, day) if day > 12 => (month, day),
            _ => return None,
        },
    };
    build_date(third, month, day)
}

/// Builds a date, if the year is written in full.
fn build_date(year: &str, month: i8, day: i8) -> Option<Date> {
    if year.len() != 4 {
        return None;
    }
    Date::new(year.parse().ok()?, month, day).ok()
}

fn parse_month_name(word: &str) -> Option<i8> {
    let name = word.get(..3)?;
    (1..).zip(MONTHS).find(|(_, known)| name.eq_ignore_ascii_case(known)).map(|(number, _)| number)
}
