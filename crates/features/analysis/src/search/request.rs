//! The search request, and its translation into a `TimelineQuery`.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::str::FromStr;

use cresset_cli::period::{self, Period};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Query, ScanDirection, SearchTerm, TimelineQuery};
use cresset_interop::alert::SECTORS;
use cresset_interop::observable::Observable;
use cresset_interop::short_name;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::text::{CONDITIONS_MAX, build_value_condition};
use crate::error::QueryError;
use crate::export::ResultExportFormat;
use crate::lookup::detect_type_and_search_terms;
use crate::pasted::read_value;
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
            direction: if self.sort == SearchSortOrder::Oldest {
                ScanDirection::OldestFirst
            } else {
                ScanDirection::NewestFirst
            },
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
