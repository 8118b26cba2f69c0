//! The dates that an object states in any format: when its author reported it, and when the activity was observed.

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;
use minicbor::{Decode, Encode};

use super::fields::{parse_posix_seconds, text};
use super::json::{is_derived, keys};

/// The start of 1990. Programs write earlier dates, mostly of 1970, where they have none.
pub const EARLIEST_DATE: u64 = 631_152_000;

/// The tag of every edition. It is outside the namespace `cresset:`, where earlier releases hold objects with unknown tags.
pub const FEED_TAG: &str = "cresset-feed";

// How well a date says when the whole object was reported. These values are stored.
/// The creation of any STIX object or rule, the collection of an event, or the last sighting of a list's value.
const OF_PART: u8 = 0;
/// The creation of a STIX report, grouping or incident.
const OF_HEADING: u8 = 1;
/// The author's own date for the object.
const OF_OBJECT: u8 = 2;

/// In place of a time: the object counts as reported when it arrives, whatever its parts say.
const ON_ARRIVAL: u64 = 0;

/// STIX types whose times are those of the activity. An actor's or a malware's span its whole life.
const STIX_OBSERVATIONS: [&str; 5] = ["sighting", "observed-data", "campaign", "incident", "infrastructure"];
/// STIX types that are reused, so that their creation says nothing about the document.
const STIX_REUSED: [&str; 4] = ["identity", "location", "attack-pattern", "course-of-action"];

/// The dates in some units of an object, in POSIX seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Encode, Decode)]
pub struct StatedDates {
    /// The rank and the time. The best rank counts, and within it the latest time.
    #[n(0)]
    reported: Option<(u8, u64)>,
    #[n(1)]
    observed: Option<(u64, u64)>,
}

impl StatedDates {
    /// The dates of an object.
    pub fn of(schema: &dyn Schema, units: &Units) -> Self {
        units.iter().map(|unit| Self::of_unit_in(schema, &unit)).fold(Self::default(), Self::merge)
    }

    pub fn of_unit_in(schema: &dyn Schema, unit: &Unit) -> Self {
        let dates = unit.attributes.iter().filter_map(|field| Self::from_field(schema, unit, field));
        let dates = dates.fold(Self::default(), Self::merge);
        let is_ignored = || unit.kind != UnitKind::Container && schema.is_deleted(unit);
        if dates.is_empty() || is_ignored() { Self::default() } else { dates }
    }

    /// The dates of both parts together. The order of merging does not matter.
    #[must_use]
    pub fn merge(self, other: Self) -> Self {
        let periods = self.observed.into_iter().chain(other.observed);
        Self {
            reported: self.reported.max(other.reported),
            observed: periods.reduce(|one, other| (one.0.min(other.0), one.1.max(other.1))),
        }
    }

    /// Whether there is no date.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The author's date: MISP's `date`, STIX's `published` or else `created`, CSAF's first release, the date of the newest rule,
    /// when IntelMQ collected the newest event, or a list's newest sighting.
    pub fn reported(&self) -> Option<u64> {
        self.reported.map(|(_, time)| time).filter(|time| *time != ON_ARRIVAL)
    }

    /// Whether these dates can change what [`Self::reported`] says of the whole object.
    pub fn affects_report_time(&self) -> bool {
        self.reported.is_some()
    }

    /// The first and the last time at which the activity was seen.
    pub fn observed(&self) -> Option<(u64, u64)> {
        self.observed
    }

    /// Reads the date that one field of a document states, if any: either when its author reported it, or when the
    /// activity was observed.
    fn from_field(schema: &dyn Schema, unit: &Unit, field: &Attribute) -> Option<Self> {
        let reported = match keys(field).next_back()? {
            // Times of the activity itself are kept as a period, here of a single instant.
            key @ ("first_seen" | "last_seen" | "first_observed" | "last_observed" | "date_sighting"
            | "time.source" | "aware_at") => {
                let time = parse_stated_time(field).filter(|time| is_observation_time(unit, field, *time))?;
                // A list has no date of its own.
                let reported = (key == "last_seen" && !is_stix_property(field)).then_some((OF_PART, time));
                return Some(Self { reported, observed: Some((time, time)) });
            }
            // A feed vouches for its values now. Only those that it calls offline have sightings, which are old.
            "name" if unit.kind == UnitKind::Tag && text(field).is_some_and(|name| name == FEED_TAG) => {
                (OF_OBJECT, ON_ARRIVAL)
            }
            "text" if matches!(unit.type_name.as_str(), "sigma" | "yara") => (OF_PART, parse_rule_date(&text(field)?)?),
            key => (rank_reporting_date(schema, unit, field, key)?, parse_stated_time(field)?),
        };
        Some(Self { reported: Some(reported), observed: None })
    }
}

/// Ranks a field by how well it says when its document was reported. The date of the document itself beats the
/// creation of a report in it, which beats that of any other part. `None` if the field is not such a date.
fn rank_reporting_date(schema: &dyn Schema, unit: &Unit, field: &Attribute, key: &str) -> Option<u8> {
    let is_stix = || unit.kind == UnitKind::Object && is_stix_property(field);
    match (key, unit.type_name.as_str()) {
        ("published", "report") if is_stix() => Some(OF_OBJECT),
        ("created", "report" | "grouping" | "incident") if is_stix() => Some(OF_HEADING),
        ("created", type_name) if is_stix() && !STIX_REUSED.contains(&type_name) => Some(OF_PART),

        // CSAF and IntelMQ.
        ("initial_release_date", _) => Some(OF_OBJECT),
        ("time.observation", _) => Some(OF_PART),

        // The object's own date, such as that of a MISP event.
        _ if key == "date" || unit.kind == UnitKind::Container => {
            schema.roles(unit, field).has(FieldRoles::DATE).then_some(OF_OBJECT)
        }
        _ => None,
    }
}

/// Parses a field's time, unless it is one of the vaguer copies that the hub derives for redaction.
fn parse_stated_time(field: &Attribute) -> Option<u64> {
    if field.coarser_of().is_some() { None } else { parse_plausible_time(&text(field)?) }
}

fn is_stix_property(field: &Attribute) -> bool {
    keys(field).next() == Some("objects") && keys(field).count() == 2
}

fn is_observation_time(unit: &Unit, field: &Attribute, time: u64) -> bool {
    // STIX's values repeat their object's times, and an indicator's validity. Galaxies describe other activity.
    if is_derived(field) || unit.type_name.starts_with("Galaxy") {
        return false;
    }
    if keys(field).next() != Some("objects") {
        return true;
    }
    // `observed-data` must have times, so converters fill in the time of the last edit.
    let edited = || unit.find_field("modified").and_then(text).and_then(|text| parse_plausible_time(&text));
    STIX_OBSERVATIONS.contains(&unit.type_name.as_str())
        && is_stix_property(field)
        && (unit.type_name != "observed-data" || edited() != Some(time))
}

/// Reads Sigma's `date: 2021/03/04` and YARA's `date = "2021-03-04"`.
fn parse_rule_date(source: &str) -> Option<u64> {
    source.lines().find_map(|line| {
        let value = line.trim_start().strip_prefix("date")?.trim_start().strip_prefix([':', '='])?;
        let day = value.trim_start().trim_start_matches(['"', '\'']).get(.."2021-03-04".len())?;
        parse_plausible_time(&day.replace('/', "-"))
    })
}

fn parse_plausible_time(text: &str) -> Option<u64> {
    parse_posix_seconds(text).filter(|time| *time >= EARLIEST_DATE)
}

#[cfg(test)]
mod tests;
