//! The search request, and its translation into a `TimelineQuery`.
//!
//! Parses the text of a search.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::str::FromStr;

use cresset_cli::period::{self, Period};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, ScanDirection, SearchTerm, TimelineQuery};
use cresset_hub::catalog::PREFIX_CHARS_MIN;
use cresset_interop::alert::SECTORS;
use cresset_interop::headline::HeadlineQuery;
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::short_name;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::Phrase;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::QueryError;
use crate::export::ResultExportFormat;
use crate::lookup::detect_type_and_search_terms;
use crate::pasted::{read_value, strip_port};
use crate::reference::ReferenceCatalogue;

/// Default number of hits per page.
pub const PAGE_HITS: usize = 50;
/// Maximum number of hits in a response, an export or a sort by title.
pub const HITS_MAX: usize = 10_000;

/// A search for objects. All its conditions must hold; without any it lists every object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SearchRequest {
    /// Words, `"phrases"`, `prefixes*` and values such as addresses. All must match, or one of those that `OR` joins. Case and
    /// accents are ignored.
    pub text: String,
    /// Values or tags. All must match.
    pub values: Vec<String>,
    /// Topics such as `actor:APT28` or `technique:T1059.001`, under any alias and with sub-techniques. All must match.
    pub topics: Vec<String>,
    /// Country codes of the publishing hub. Any may match.
    pub countries: Vec<String>,
    /// Sectors such as `energy`. Any may match.
    pub sectors: Vec<String>,
    /// Formats such as `misp` or `csaf`. Any may match.
    pub formats: Vec<String>,
    /// Labels such as `amber`, compared with the object's strictest visible label. Any may match.
    pub tlp: Vec<String>,
    /// Earliest storage time: a duration before now (`24h`, `7d`), a year, month or day, an ISO 8601 time, or POSIX seconds.
    pub since: Option<String>,
    /// Latest storage time. A year, month or day is included in full, in UTC.
    pub until: Option<String>,
    /// Earliest date that the author gave the object, in the forms of `since`. An object without a date counts as reported on arrival.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_since: Option<String>,
    /// Latest date that the author gave the object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reported_until: Option<String>,
    /// The order of the hits.
    pub sort: SearchSortOrder,
    /// Hits per page, at most 10,000. The default is 50, or 10,000 for an export.
    pub limit: Option<usize>,
    /// The `next` value of the previous page. The conditions must be the same.
    pub cursor: Option<String>,
    /// Returns the result as a file in this format.
    pub export: Option<ResultExportFormat>,
}

/// The order of hits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = SearchSort)]
pub enum SearchSortOrder {
    /// The most recently stored first.
    #[default]
    Newest,
    /// The earliest stored first.
    Oldest,
    /// By title, without regard to case and accents.
    Title,
    /// The best match first: in the title, in an actor or malware, in another name, in a description. Without words, as `newest`.
    Relevance,
}

impl SearchSortOrder {
    const fn to_scan_direction(self) -> ScanDirection {
        match self {
            Self::Oldest => ScanDirection::OldestFirst,
            Self::Newest | Self::Title | Self::Relevance => ScanDirection::NewestFirst,
        }
    }
}

impl FromStr for SearchSortOrder {
    type Err = QueryError;

    fn from_str(name: &str) -> Result<Self, QueryError> {
        match name {
            "newest" => Ok(Self::Newest),
            "oldest" => Ok(Self::Oldest),
            "title" => Ok(Self::Title),
            "relevance" => Ok(Self::Relevance),
            _ => Err(QueryError::unexpected_value("sort", name, "relevance, newest, oldest or title")),
        }
    }
}

impl SearchRequest {
    /// Translates a user's search into a query of the hub's index, or names the first invalid field. `terms` were
    /// already parsed from the free text. Each inner list holds alternatives, and an object must match one of every
    /// list. The request's other conditions are added here.
    pub(super) fn to_timeline_query(
        &self,
        context: &GatewayContext,
        catalogue: &ReferenceCatalogue,
        mut terms: Vec<Vec<SearchTerm>>,
    ) -> Result<TimelineQuery, QueryError> {
        terms.extend(self.parse_term_groups(catalogue)?);

        // The index knows the hub that published an object, so turn each country into its hubs.
        let origins =
            parse_entries("countries", &self.countries, |country| find_hubs_in_country(context, country))?.concat();

        // One period limits when an object arrived here, the other when its source reported it.
        let now = context.hub.now();
        let stored = parse_time_range(("since", self.since.as_deref()), ("until", self.until.as_deref()), now)?;
        let reported = parse_time_range(
            ("reported_since", self.reported_since.as_deref()),
            ("reported_until", self.reported_until.as_deref()),
            now,
        )?;

        Ok(TimelineQuery {
            query: Query { terms, origins, stored: stored.unwrap_or(0..=u64::MAX), ..Query::default() },
            reported,
            formats: parse_entries("formats", &self.formats, |name| parse_media_type(context, name))?,
            tlps: parse_entries("tlp", &self.tlp, parse_tlp)?,
            direction: self.sort.to_scan_direction(),
            ..TimelineQuery::default()
        })
    }

    /// Parses the groups of terms that must all match. Each value and topic is a group, while any one sector is enough.
    fn parse_term_groups(&self, catalogue: &ReferenceCatalogue) -> Result<Vec<Vec<SearchTerm>>, QueryError> {
        let mut groups = parse_entries("values", &self.values, |value| Ok(list_value_terms(value)))?;
        groups.extend(parse_entries("topics", &self.topics, |text| {
            parse_topic(text).map(|topic| catalogue.build_search_terms(&topic))
        })?);
        let sectors = parse_entries("sectors", &self.sectors, parse_sector)?;
        if !sectors.is_empty() {
            groups.push(sectors);
        }
        Ok(groups)
    }

    pub(super) fn resolve_page_size(&self) -> Result<usize, QueryError> {
        match self.limit {
            None => Ok(if self.export.is_some() { HITS_MAX } else { PAGE_HITS }),
            Some(limit @ 1..=HITS_MAX) => Ok(limit),
            Some(limit) => Err(QueryError::unexpected_value("limit", &limit.to_string(), format!("1 to {HITS_MAX}"))),
        }
    }
}

/// The terms of a value or tag. A value with a port also finds its host.
fn list_value_terms(typed: &str) -> Vec<SearchTerm> {
    let value = read_value(typed);
    match Observable::read(&value) {
        Observable::Service(..) => build_value_condition(&value).to_search_terms(None),
        _ => detect_type_and_search_terms(&value).1,
    }
}

fn parse_entries<T>(
    field: &'static str,
    entries: &[String],
    read: impl Fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, QueryError> {
    if entries.len() > CONDITIONS_MAX {
        return Err(QueryError::new(field, format!("it has more than {CONDITIONS_MAX} entries; give fewer")));
    }
    let one =
        |entry: &String| read(entry.trim()).map_err(|expected| QueryError::unexpected_value(field, entry, expected));
    entries.iter().map(one).collect()
}

fn format_choices<'n>(names: impl IntoIterator<Item = &'n str>) -> String {
    format!("one of {}", Vec::from_iter(names).join(", "))
}

fn parse_topic(text: &str) -> Result<Topic, String> {
    Topic::parse(text).ok_or_else(|| {
        let kinds = format_choices(TopicKind::ALL.map(TopicKind::name));
        format!("KIND:NAME, with {kinds}, and with an ATT&CK or CVE id as the name of a technique or vulnerability")
    })
}

fn parse_sector(name: &str) -> Result<SearchTerm, String> {
    let known = SECTORS.into_iter().find(|known| known.eq_ignore_ascii_case(name));
    known.map(|known| SearchTerm::Sector(known.to_owned())).ok_or_else(|| format_choices(SECTORS))
}

/// Also takes the other names of `cresset list --from`: a domain, `self` and `others`.
fn find_hubs_in_country(context: &GatewayContext, country: &str) -> Result<Vec<HubId>, String> {
    let snapshot = context.hub.membership();
    let hubs = snapshot.roster.hubs();
    let named = hubs.iter().filter(|hub| match country {
        "self" => hub.id == context.hub.id(),
        "others" => hub.id != context.hub.id(),
        _ => hub.country.as_str().eq_ignore_ascii_case(country) || hub.domain.eq_ignore_ascii_case(country),
    });
    let named = Vec::from_iter(named.map(|hub| hub.id));
    if named.is_empty() {
        return Err(format_choices(BTreeSet::from_iter(hubs.iter().map(|hub| hub.country.as_str()))));
    }
    Ok(named)
}

fn parse_media_type(context: &GatewayContext, name: &str) -> Result<String, String> {
    let searched = Vec::from_iter(context.access.formats().content_types());
    let named =
        searched.iter().find(|known| known.eq_ignore_ascii_case(name) || short_name(known).eq_ignore_ascii_case(name));
    named.map(|known| (*known).to_owned()).ok_or_else(|| format_choices(searched.iter().copied().map(short_name)))
}

fn parse_tlp(name: &str) -> Result<Tlp, String> {
    Tlp::from_user_input(name).ok_or_else(|| "clear, green, amber, amber+strict or red".to_owned())
}

/// Reads two fields, each given by its name and value, as the ends of a range. `None` if both are absent.
fn parse_time_range(
    (since_field, since): (&'static str, Option<&str>),
    (until_field, until): (&'static str, Option<&str>),
    now: UnixSeconds,
) -> Result<Option<RangeInclusive<u64>>, QueryError> {
    let start = parse_period_field(since_field, since, now)?.map_or(0, |period| period.start.0);
    let end = parse_period_field(until_field, until, now)?.map_or(u64::MAX, |period| period.end.0);
    if end < start {
        return Err(QueryError::new(until_field, format!("it is before `{since_field}`; swap them")));
    }
    Ok(since.or(until).map(|_| start..=end))
}

fn parse_period_field(field: &'static str, text: Option<&str>, now: UnixSeconds) -> Result<Option<Period>, QueryError> {
    text.map(|text| Period::parse(text, now).ok_or_else(|| QueryError::unexpected_value(field, text, period::FORMS)))
        .transpose()
}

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
