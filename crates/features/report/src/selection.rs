//! Selects and lists the objects behind a count. A selection is encoded as a query string.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::{Class, class_name};
use cresset_interop::alert::tlp_label;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::sector::Sectors;
use cresset_ui::text;
use serde::{Deserialize, Serialize};
use url::form_urlencoded;

use crate::activity::counts::Posting;
use crate::activity::extract::ActivityTermKey;
use crate::activity::object_stats::ObjectStats;
use crate::activity::{ActivitySnapshot, CountedObject, HubCountries};
use crate::audience::ReportAudience;

/// The country placeholder for anonymous hubs.
const UNNAMED: &str = "none";
/// Maximum length of a list parameter, above the number of countries in any consortium.
const NAMES_MAX: usize = 64;
const ALWAYS: Range<u64> = 0..u64::MAX;

/// A count, with the query that lists the counted objects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedCount {
    /// The number.
    pub count: u64,
    /// The query that lists its objects.
    pub query: String,
}

/// A filter on the counted objects. An empty list of countries, sectors or formats matches all.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActivitySelection {
    /// The range of arrival (or withdrawal) times, in POSIX seconds.
    pub span: Range<u64>,
    /// The range of reported times.
    pub reported: Range<u64>,
    /// Selects withdrawn objects instead of live ones.
    pub is_withdrawn: bool,
    /// Selects only objects with detection indicators.
    pub has_indicators: bool,
    /// Counts only the parts that this audience may see. `None` counts all that the viewer sees.
    pub audience: Option<ReportAudience>,
    countries: Vec<String>,
    sectors: Vec<String>,
    formats: Vec<String>,
    /// Alternatives, such as the names of one actor.
    terms: Vec<ActivityTermKey>,
    min_tlp: Option<Tlp>,
}

impl Default for ActivitySelection {
    fn default() -> Self {
        Self {
            span: ALWAYS,
            reported: ALWAYS,
            is_withdrawn: false,
            has_indicators: false,
            audience: None,
            countries: Vec::new(),
            sectors: Vec::new(),
            formats: Vec::new(),
            terms: Vec::new(),
            min_tlp: None,
        }
    }
}

impl ActivitySelection {
    /// Parses the output of [`Self::to_query_string`]. Unknown parameters are ignored.
    pub fn parse(query: &str) -> Result<Self, ServiceError> {
        let mut selection = Self::default();
        for (name, value) in form_urlencoded::parse(query.as_bytes()) {
            selection.set_parameter(&name, &value).ok_or_else(|| {
                ServiceError::usage_error(format!("the parameter `{name}` is invalid"))
                    .with_hint("copy the `query` from the report unchanged")
            })?;
        }
        Ok(selection)
    }

    /// Applies one query parameter. Returns `None` if its value is invalid.
    fn set_parameter(&mut self, name: &str, value: &str) -> Option<()> {
        match name {
            "from" => self.span.start = value.parse().ok()?,
            "to" => self.span.end = value.parse().ok()?,
            "reported_from" => self.reported.start = value.parse().ok()?,
            "reported_to" => self.reported.end = value.parse().ok()?,
            "min_tlp" => self.min_tlp = Some(Tlp::from_user_input(value)?),
            "withdrawn" => self.is_withdrawn = value.parse().ok()?,
            "indicators" => self.has_indicators = value.parse().ok()?,
            "country" => self.countries = parse_names(value)?,
            "sector" => self.sectors = parse_names(value)?,
            "format" => self.formats = parse_names(value)?,
            "term" => self.terms = parse_term_keys(value)?,
            "shared" => self.audience.get_or_insert_default().is_shared = value.parse().ok()?,
            "max_tlp" => self.audience.get_or_insert_default().ceiling = Tlp::from_user_input(value)?,
            _ => {}
        }
        Some(())
    }

    /// Encodes the selection as a URL query string.
    pub fn to_query_string(&self) -> String {
        let list = |names: &[String]| (!names.is_empty()).then(|| names.join(","));
        let flag = |is_set: bool| is_set.then(|| true.to_string());
        let pairs = [
            ("from", Some(self.span.start.to_string())),
            ("to", (self.span.end < u64::MAX).then(|| self.span.end.to_string())),
            ("reported_from", (self.reported.start > 0).then(|| self.reported.start.to_string())),
            ("reported_to", (self.reported.end < u64::MAX).then(|| self.reported.end.to_string())),
            ("min_tlp", self.min_tlp.map(tlp_name)),
            ("withdrawn", flag(self.is_withdrawn)),
            ("indicators", flag(self.has_indicators)),
            ("country", list(&self.countries)),
            ("sector", list(&self.sectors)),
            ("format", list(&self.formats)),
            ("term", list(&Vec::from_iter(self.terms.iter().map(|key| key.0.to_string())))),
            ("max_tlp", self.audience.map(|audience| tlp_name(audience.ceiling))),
            ("shared", flag(self.audience.is_some_and(|audience| audience.is_shared))),
        ];
        let pairs = pairs.into_iter().filter_map(|(name, value)| Some((name, value?)));
        form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish()
    }

    /// Pairs `count` with this selection's query.
    pub fn to_linked_count(&self, count: u64) -> LinkedCount {
        LinkedCount { count, query: self.to_query_string() }
    }

    /// Selects the objects that arrived within `span`, whenever they were reported.
    pub fn with_arrival_span(&self, span: Range<u64>) -> Self {
        Self { span, reported: ALWAYS, ..self.clone() }
    }

    /// Selects the objects that were reported within `span`. None of them arrived before it.
    pub fn with_reported_span(&self, span: Range<u64>) -> Self {
        Self { span: span.start..u64::MAX, reported: span, ..self.clone() }
    }

    /// Selects the objects that arrived within this period of reported times, but were reported before it.
    pub fn select_late_arrivals(&self) -> Self {
        Self { span: self.reported.clone(), reported: 0..self.reported.start, ..self.clone() }
    }

    /// Selects objects from any of these countries. `None` matches anonymous hubs.
    pub fn with_countries<'n>(&self, codes: impl IntoIterator<Item = Option<&'n str>>) -> Self {
        Self { countries: to_owned_names(codes.into_iter().map(|code| code.unwrap_or(UNNAMED))), ..self.clone() }
    }

    /// Selects objects that mention any of these sectors.
    pub fn with_sectors<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> Self {
        Self { sectors: to_owned_names(names), ..self.clone() }
    }

    /// Selects objects in any of these formats.
    pub fn with_formats<'n>(&self, names: impl IntoIterator<Item = &'n str>) -> Self {
        Self { formats: to_owned_names(names), ..self.clone() }
    }

    /// Selects objects with detection indicators.
    pub fn with_indicators(&self) -> Self {
        Self { has_indicators: true, ..self.clone() }
    }

    /// Selects the objects withdrawn in the same time range.
    pub fn select_withdrawn(&self) -> Self {
        Self { is_withdrawn: true, ..self.clone() }
    }

    /// Restricts the selection to what a report for `audience` may use.
    pub fn for_audience(self, audience: ReportAudience) -> Self {
        Self { audience: Some(audience), ..self }
    }

    pub(crate) fn with_terms(&self, keys: &[ActivityTermKey]) -> Self {
        Self { terms: keys.iter().copied().take(NAMES_MAX).collect(), ..self.clone() }
    }

    /// Selects objects with a part that has this label or a stricter one.
    pub(crate) fn with_min_tlp(&self, tlp: Tlp) -> Self {
        Self { min_tlp: Some(tlp), ..self.clone() }
    }

    /// Describes the time range, for display.
    pub fn describe_period(&self) -> String {
        if self.reported == ALWAYS {
            text::capitalise_first_letter(format_day_range(&self.span))
        } else if self.reported.start == 0 {
            let reported_before = text::format_day_number(self.reported.end / SECONDS_PER_DAY);
            format!("Received {}, and reported before {}", format_day_range(&self.span), reported_before)
        } else {
            format!("Reported {}", format_day_range(&self.reported))
        }
    }

    /// Describes the filters other than the time range, for display.
    pub fn describe_filters(&self) -> Vec<String> {
        let list = |what: &str, names: &[String], name: &dyn Fn(&str) -> String| {
            let names: Vec<String> = names.iter().map(|one| name(one)).collect();
            (!names.is_empty()).then(|| format!("{what}: {}", names.join(", ")))
        };
        let conditions = [
            list("Source", &self.countries, &|code| {
                text::format_source_country(Some(code).filter(|code| *code != UNNAMED))
            }),
            list("Sector", &self.sectors, &|name| text::humanise_sector_name(name)),
            list("Format", &self.formats, &text::humanise_format_name),
            self.has_indicators.then(|| "With indicators for detection".to_owned()),
            self.terms.first().map(|_| "With the same campaign, value or vulnerability".to_owned()),
            self.min_tlp.map(|tlp| format!("With a part that counts as {tlp}")),
            self.audience.map(|audience| match audience.is_shared {
                true => "As in a report for other hubs".to_owned(),
                false => format!("As in a report up to {}", audience.ceiling),
            }),
        ];
        conditions.into_iter().flatten().collect()
    }

    /// The objects, newest first, each with the number of its indicators.
    pub(crate) fn find_matching_objects<'c>(
        &'c self,
        snapshot: &'c ActivitySnapshot,
        countries: &'c HubCountries,
        now: u64,
    ) -> impl Iterator<Item = (&'c Arc<ObjectStats>, u32)> {
        let sectors = Sectors::named(|name| self.sectors.iter().any(|known| known == name));

        // All objects of a class pass or fail the filters together, so each class is checked only once.
        let by_class = Vec::from_iter(
            snapshot.classes.iter().map(|class| self.indicator_count_if_matching(class, countries, sectors, now)),
        );

        let entries = self.find_candidates(snapshot, now).filter(move |entry| self.is_in_period(snapshot, entry, now));
        entries.filter_map(move |entry| Some((&entry.stats, (*by_class.get(entry.class)?)?)))
    }

    /// Returns the number of indicators in each object of a class, or `None` if the class fails a filter.
    fn indicator_count_if_matching(
        &self,
        class: &ObjectStats,
        countries: &HubCountries,
        sectors: Sectors,
        now: u64,
    ) -> Option<u32> {
        let has = |names: &[String], name: &str| names.iter().any(|known| known == name);
        let country = countries.get(class.source.hub).unwrap_or(UNNAMED);
        let totals = class.sum_visible_parts(self.audience, now)?;
        let fits = (self.formats.is_empty() || has(&self.formats, class.format))
            && (self.countries.is_empty() || has(&self.countries, country))
            && (self.sectors.is_empty() || totals.sectors.intersects(sectors))
            && self.min_tlp.is_none_or(|tlp| totals.tlp >= tlp)
            && (totals.indicators > 0 || !self.has_indicators);
        fits.then_some(totals.indicators)
    }

    /// The sorted indices of the live objects of the period that have the term of `postings`.
    pub(crate) fn find_mentioning_objects(
        &self,
        snapshot: &ActivitySnapshot,
        postings: &[Posting],
        places: &Range<usize>,
        now: u64,
    ) -> Vec<u32> {
        let mut objects = snapshot.find_mentioning_objects(postings, places, self.audience, now);
        objects.retain(|index| {
            snapshot.live.get(*index as usize).is_some_and(|entry| self.is_in_period(snapshot, entry, now))
        });
        objects
    }

    fn is_in_period(&self, snapshot: &ActivitySnapshot, entry: &CountedObject, now: u64) -> bool {
        let shows_date =
            snapshot.classes.get(entry.class).is_some_and(|class| class.is_date_visible(self.audience, now));
        self.reported.contains(if shows_date { &entry.reported.0 } else { &entry.stats.time.0 })
    }

    /// The objects that match the range of arrivals and a term, newest first.
    fn find_candidates<'c>(
        &'c self,
        snapshot: &'c ActivitySnapshot,
        now: u64,
    ) -> Box<dyn Iterator<Item = &'c CountedObject> + 'c> {
        let (entries, places) = match self.is_withdrawn {
            true => (&snapshot.withdrawn, snapshot.find_withdrawal_index_range(&self.span)),
            false => (&snapshot.live, snapshot.find_arrival_index_range(&self.span)),
        };

        // The index has only live objects, and not every term.
        if !self.is_withdrawn
            && !self.terms.is_empty()
            && let Some(indexed) = self.terms.iter().map(|key| snapshot.postings.get(*key)).collect::<Option<Vec<_>>>()
        {
            let find_holders = |postings| snapshot.find_mentioning_objects(postings, &places, self.audience, now);
            let holders: BTreeSet<u32> = indexed.into_iter().flat_map(find_holders).collect();
            return Box::new(holders.into_iter().rev().filter_map(|object| entries.get(object as usize)));
        }

        let has_term = move |entry: &&CountedObject| {
            self.terms.is_empty() || entry.stats.visible_keys(self.audience, now).any(|key| self.terms.contains(&key))
        };
        Box::new(entries.get(places).unwrap_or_default().iter().rev().filter(has_term))
    }
}

/// Formats the days that a range of POSIX seconds covers.
fn format_day_range(span: &Range<u64>) -> String {
    let first = text::format_day_number(span.start / SECONDS_PER_DAY);
    let last = text::format_day_number(span.end.saturating_sub(1) / SECONDS_PER_DAY);
    match span.end {
        u64::MAX => format!("since {first}"),
        _ if first == last => first,
        _ => format!("{first} to {last}"),
    }
}

pub(crate) fn tlp_name(tlp: Tlp) -> String {
    tlp.label().trim_start_matches("TLP:").to_lowercase()
}

/// Splits a comma-separated list. Returns `None` if it is too long.
fn parse_names(list: &str) -> Option<Vec<String>> {
    let names = to_owned_names(list.split(','));
    (names.len() <= NAMES_MAX).then_some(names)
}

fn parse_term_keys(list: &str) -> Option<Vec<ActivityTermKey>> {
    parse_names(list)?.iter().map(|key| key.parse().ok().map(ActivityTermKey)).collect()
}

fn to_owned_names<'n>(names: impl IntoIterator<Item = &'n str>) -> Vec<String> {
    names.into_iter().map(str::to_owned).collect()
}

/// Objects on a page.
pub const PAGE_SIZE: usize = 50;

/// A page of selected objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportObjectPage {
    /// The number of objects on all pages.
    pub total: usize,
    /// The number of detection indicators on all pages.
    pub indicators: u64,
    /// The page number, starting at 1.
    pub page: usize,
    /// The number of pages, at least 1.
    pub pages: usize,
    /// Newest first.
    pub objects: Vec<ListedObject>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedObject {
    /// The hyphenated UUID.
    pub uuid: String,
    /// `None` if the title is missing or withheld, or if the object was withdrawn for a reason other than an error.
    pub title: Option<String>,
    /// The strictest TLP label of the visible units.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// The country of the sharing hub, or `None` if it is anonymous.
    pub country: Option<String>,
    /// The origin if imported from another consortium, such as `FI in north`. `country` is then the importing hub's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The name of its format.
    pub format: String,
    /// When it arrived, or was withdrawn, in POSIX seconds.
    pub time: u64,
    /// The author's date, or else the time of arrival.
    pub reported: u64,
    /// The number of detection indicators.
    pub indicators: u32,
    /// The category of the reason for withdrawal, if the object was withdrawn.
    pub withdrawal: Option<String>,
}

impl ReportObjectPage {
    /// Builds one page. Pages start at 1, and pages beyond the last are empty. Blocking.
    pub fn load(
        context: &GatewayContext,
        reader: &Reader<'_>,
        snapshot: &ActivitySnapshot,
        selection: &ActivitySelection,
        page: usize,
    ) -> Result<Self, ServiceError> {
        let countries = HubCountries::from_roster(&context.hub);
        let page = page.max(1);
        let mut listing = Self { total: 0, indicators: 0, page, pages: 1, objects: Vec::new() };

        for (stats, indicators) in selection.find_matching_objects(snapshot, &countries, context.hub.now().0) {
            if listing.total / PAGE_SIZE + 1 == page {
                let country = countries.get(stats.source.hub).map(str::to_owned);
                let object = ListedObject::load(context, reader, stats)?;
                listing.objects.extend(object.map(|object| ListedObject { country, indicators, ..object }));
            }
            listing.total += 1;
            listing.indicators += u64::from(indicators);
        }

        Ok(Self { pages: listing.total.div_ceil(PAGE_SIZE).max(1), ..listing })
    }
}

impl ListedObject {
    /// `None` if it was hidden, withdrawn or destroyed since it was counted.
    fn load(context: &GatewayContext, reader: &Reader<'_>, stats: &ObjectStats) -> Result<Option<Self>, ServiceError> {
        let newest = reader.list_version_handles(&stats.uuid)?.pop();
        let Some(handle) = newest.filter(|version| version.is_withdrawn == stats.withdrawn.is_some()) else {
            return Ok(None);
        };
        let Some(grant) = reader.decide_grant_uncached(&handle)? else { return Ok(None) };

        let class = if handle.is_withdrawn { context.withdrawals.latest_withdrawal_class(&stats.uuid)? } else { None };
        let has_title = !handle.is_withdrawn || class == Some(Class::Error);
        let title =
            reader.describe_and_log_red_read(&handle, &grant)?.title.filter(|title| has_title && !title.is_empty());
        Ok(Some(Self {
            uuid: stats.uuid.hyphenated(),
            title: title.map(str::to_owned),
            tlp: grant.strictest_tlp(),
            country: None,
            imported_from: if stats.source.hub.is_some() {
                reader.describe_import_origin(&handle, &grant)?
            } else {
                None
            },
            format: stats.format.to_owned(),
            time: stats.withdrawn.unwrap_or(stats.time).0,
            reported: stats.reported.0,
            indicators: 0,
            withdrawal: class.map(|class| class_name(class).to_owned()),
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_is_read_back_and_a_bad_one_names_its_parameter() {
        let all = ActivitySelection::default()
            .with_reported_span(5..9)
            .with_min_tlp(Tlp::Green)
            .with_countries([Some("EE"), None])
            .with_sectors(["energy"]);
        let all =
            all.with_formats(["misp"]).with_indicators().select_withdrawn().with_terms(&[7, 8].map(ActivityTermKey));
        let all = all.for_audience(ReportAudience { ceiling: Tlp::AmberStrict, is_shared: true });
        assert_eq!(ActivitySelection::parse(&all.to_query_string()).unwrap(), all);
        assert_eq!(ActivitySelection::parse("from=-1").unwrap_err().message, "the parameter `from` is invalid");
    }
}
