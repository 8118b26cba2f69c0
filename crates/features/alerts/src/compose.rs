//! Builds alerts from submitted forms, collecting all validation errors.

use cresset_hub::duration;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::alert::{Alert, AlertKind, FieldErrors, Geometry, SensorReport, Severity};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::Deserialize;

use crate::forms::{AlertForm, SensorForm, UpdateForm};

const CLOCK_SKEW_S: u64 = 300;
const TIME_FORMS: &str = "expected a time such as 2027-03-01T08:30:00Z or a period such as 30m";

/// Parses the fields of one form and collects their errors.
pub(crate) struct AlertFormParser {
    now: u64,
    pub(crate) faults: FieldErrors,
}

impl AlertFormParser {
    pub(crate) fn new(now: u64) -> Self {
        Self { now, faults: FieldErrors::default() }
    }

    /// Builds the first version of an alert from the text fields that a duty officer has filled in. This never
    /// fails: each missing or invalid field is recorded in `self.faults`, so that the form can show all mistakes at
    /// once. The caller must discard the result unless `self.faults` is empty.
    pub(crate) fn parse_alert(&mut self, form: &AlertForm) -> Alert {
        let severity = self.parse_severity(&form.severity);
        let severity = self.require_field("severity", severity).unwrap_or(Severity::Low);
        let tlp = self.parse_label(&form.label);
        let default_kind = if form.sensor.is_some() { AlertKind::Sensor } else { AlertKind::Threat };

        // An invalid field gets a stand-in value, so that parsing goes on and all errors are reported together.
        let alert = Alert {
            id: self.parse_uuid("id", &form.id).unwrap_or_else(new_time_ordered_id).hyphenated(),
            version: 1,
            tlp: self.require_field("label", tlp).unwrap_or(Tlp::Red),
            exercise: form.exercise,
            kind: self.parse_kind(&form.kind).unwrap_or(default_kind),
            severity,
            cleared: false,
            title: form.title.trim().to_owned(),
            description: form.description.trim().to_owned(),
            note: String::new(),
            sectors: parse_comma_lists(&form.sectors, str::to_lowercase),
            countries: parse_comma_lists(&form.countries, normalise_country_code),
            aware_at: Some(self.parse_awareness_time(&form.aware_at)),

            // Without a stated deadline, the severity decides how soon recipients must acknowledge.
            acknowledge_by: self
                .parse_deadline(&form.acknowledge_by)
                .unwrap_or(default_acknowledgement_deadline(severity, self.now)),
            related: parse_comma_lists(&form.related, str::to_lowercase),

            // Set only in an early warning, which forwards another alert.
            warns_of: None,
            sensor: form.sensor.as_ref().map(|sensor| self.parse_sensor_report(sensor)),
        };

        // Finally, validate the alert as a whole against the rules of its format.
        self.add_errors(alert.faults());
        alert
    }

    /// Builds the next version of an alert. Fields that the form leaves empty keep their values.
    ///
    /// A duty officer sends an update as an incident develops. Invalid fields are recorded in `self.faults`, and
    /// the result is valid only if there are none.
    pub(crate) fn build_updated_alert(&mut self, previous: Alert, form: &UpdateForm) -> Alert {
        let severity = self.parse_severity(&form.severity).unwrap_or(previous.severity);

        // Raising the severity sets a new deadline, so recipients must acknowledge again.
        let deadline =
            if severity > previous.severity { default_acknowledgement_deadline(severity, self.now) } else { None };

        let alert = Alert {
            version: previous.version.saturating_add(1),
            kind: self.parse_kind(&form.kind).unwrap_or(previous.kind),
            severity,
            title: trim_non_empty(&form.title).map_or(previous.title, str::to_owned),
            description: trim_non_empty(&form.description).map_or(previous.description, str::to_owned),

            // The note describes this update, so it is never carried over.
            note: form.note.trim().to_owned(),
            sectors: replace_list_unless_empty(parse_comma_lists(&form.sectors, str::to_lowercase), previous.sectors),
            countries: replace_list_unless_empty(
                parse_comma_lists(&form.countries, normalise_country_code),
                previous.countries,
            ),

            // A deadline in the form wins, then the one for a raised severity, then the old one.
            acknowledge_by: self.parse_deadline(&form.acknowledge_by).unwrap_or(deadline.or(previous.acknowledge_by)),

            // Related objects are added to the earlier ones.
            related: parse_comma_lists(&[previous.related, form.related.clone()].concat(), str::to_lowercase),
            sensor: form.sensor.as_ref().map(|sensor| self.parse_sensor_report(sensor)).or(previous.sensor),
            ..previous
        };

        self.add_errors(alert.faults());
        alert
    }

    pub(crate) fn add_errors(&mut self, faults: FieldErrors) {
        faults.0.into_iter().for_each(|fault| self.faults.add(&fault.field, fault.reason));
    }

    pub(crate) fn require_field<T>(&mut self, field: &str, value: Option<T>) -> Option<T> {
        if value.is_none() {
            self.faults.add(field, "is required");
        }
        value
    }

    pub(crate) fn parse_label(&mut self, text: &str) -> Option<Tlp> {
        let parse = |text: &str| parse_intake_options(Some(text), None).ok()?.label;
        self.parse_field("label", text, parse, "expected clear, green, amber, amber+strict or red")
    }

    pub(crate) fn parse_uuid(&mut self, field: &str, text: &str) -> Option<ObjectUuid> {
        self.parse_field(field, text, |text| ObjectUuid::parse_hyphenated(text).ok(), "must be a UUID")
    }

    /// Parses an optional field. Returns `None` if it is empty or invalid, and records an error if it is invalid.
    pub(crate) fn parse_field<T>(
        &mut self,
        field: &str,
        text: &str,
        parse: impl FnOnce(&str) -> Option<T>,
        reason: &str,
    ) -> Option<T> {
        let value = parse(trim_non_empty(text)?);
        if value.is_none() {
            self.faults.add(field, reason);
        }
        value
    }

    fn parse_severity(&mut self, text: &str) -> Option<Severity> {
        self.parse_field(
            "severity",
            &text.to_lowercase(),
            Severity::from_name,
            "expected low, medium, high or critical",
        )
    }

    fn parse_kind(&mut self, text: &str) -> Option<AlertKind> {
        let reason = "expected threat, vulnerability, incident, large-scale, sensor or other";
        self.parse_field("kind", &text.to_lowercase(), AlertKind::from_name, reason)
    }

    fn parse_awareness_time(&mut self, text: &str) -> u64 {
        let now = self.now;
        let parse = |text: &str| parse_time(text).or_else(|| now.checked_sub(duration::parse_seconds(text).ok()?));
        let aware = self.parse_field("aware_at", text, parse, TIME_FORMS).unwrap_or(now);
        if aware > now + CLOCK_SKEW_S {
            self.faults.add("aware_at", "is in the future; a time without an offset is UTC");
        }
        aware.min(now)
    }

    /// Parses the deadline. Returns `Some(None)` for the keyword `none`.
    fn parse_deadline(&mut self, text: &str) -> Option<Option<u64>> {
        if text.trim().eq_ignore_ascii_case("none") {
            return Some(None);
        }
        let now = self.now;
        let parse = |text: &str| parse_time(text).or_else(|| now.checked_add(duration::parse_seconds(text).ok()?));
        let deadline = self.parse_field("acknowledge_by", text, parse, TIME_FORMS)?;
        if deadline <= now {
            self.faults.add("acknowledge_by", "has passed already; a time without an offset is UTC");
        }
        Some(Some(deadline))
    }

    fn parse_sensor_report(&mut self, form: &SensorForm) -> SensorReport {
        let stated = form.geometry.get("geometry").unwrap_or(&form.geometry);
        let geometry = Geometry::deserialize(stated).ok();
        if geometry.is_none() && !stated.is_null() {
            self.faults.add("sensor.geometry", "expected a GeoJSON Point, LineString or Polygon");
        }
        let imagery =
            form.imagery.iter().filter_map(|reference| self::trim_non_empty(reference)).map(str::to_owned).collect();
        SensorReport { kind: form.kind.trim().to_owned(), asset: form.asset.trim().to_owned(), geometry, imagery }
    }
}

/// Returns the `new` list, unless the form has left it empty.
fn replace_list_unless_empty(new: Vec<String>, old: Vec<String>) -> Vec<String> {
    if new.is_empty() { old } else { new }
}

/// Generates a time-ordered UUID, so that alerts sent within the same second sort correctly.
pub(crate) fn new_time_ordered_id() -> ObjectUuid {
    ObjectUuid(uuid::Uuid::now_v7().into_bytes())
}

pub(crate) fn default_acknowledgement_deadline(severity: Severity, now: u64) -> Option<u64> {
    match severity {
        Severity::Critical => Some(now + 15 * 60),
        Severity::High => Some(now + 3_600),
        Severity::Medium | Severity::Low => None,
    }
}

pub(crate) fn trim_non_empty(text: &str) -> Option<&str> {
    Some(text.trim()).filter(|text| !text.is_empty())
}

/// Splits the entries of `list` at commas, normalises the words with `normalise` and removes duplicates.
pub(crate) fn parse_comma_lists(list: &[String], normalise: fn(&str) -> String) -> Vec<String> {
    let mut seen = std::collections::BTreeSet::new();
    let words = list.iter().flat_map(|entry| entry.split(',')).filter_map(trim_non_empty).map(normalise);
    words.filter(|word| seen.insert(word.clone())).collect()
}

/// Converts a two-letter code to upper case. Other input is kept as typed, because the validation error quotes it.
fn normalise_country_code(text: &str) -> String {
    if text.len() == 2 { text.to_uppercase() } else { text.to_owned() }
}

fn parse_time(text: &str) -> Option<u64> {
    let in_utc = || Some(text.parse::<DateTime>().ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp());
    u64::try_from(text.parse::<Timestamp>().ok().or_else(in_utc)?.as_second()).ok()
}
