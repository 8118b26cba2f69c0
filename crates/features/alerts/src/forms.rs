//! Input forms, and how they become alerts. Fields are strings, so that the API, the command line and the console share one
//! validation, which names each invalid field. An empty string counts as absent.

use cresset_hub::duration;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::alert::{Alert, AlertKind, FieldErrors, Geometry, SensorReport, Severity};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use utoipa::ToSchema;

/// Maximum size of a form as JSON, in bytes.
pub const FORM_BYTES_MAX: usize = 512 << 10;
/// Maximum number of fields that are examined to locate a deserialisation error.
const FIELDS_MAX: usize = 32;

/// Reads a form from JSON; an empty body is an empty form.
///
/// # Errors
/// Lists each field that is unknown or has the wrong type.
pub fn parse_json_form<T: DeserializeOwned + Default>(body: &[u8]) -> Result<T, FieldErrors> {
    if body.trim_ascii().is_empty() {
        return Ok(T::default());
    }

    let document: Value =
        serde_json::from_slice(body).map_err(|error| FieldErrors::of("body", format!("invalid JSON: {error}")))?;
    let Value::Object(fields) = &document else { return Err(FieldErrors::of("body", "must be a JSON object")) };

    T::deserialize(&document).map_err(|error| locate_field_errors::<T>(fields, &error))
}

/// Finds the fields that caused `error`, which serde does not name. Every field is optional, so each is tried alone.
fn locate_field_errors<T: DeserializeOwned>(fields: &Map<String, Value>, error: &serde_json::Error) -> FieldErrors {
    let shortened = |text: &str| text.chars().take(300).collect::<String>();
    let mut faults = FieldErrors::default();
    for (name, value) in fields.iter().take(FIELDS_MAX) {
        if let Err(error) = T::deserialize(json!({ name: value })) {
            faults.add(&shortened(name), shortened(&error.to_string()));
        }
    }
    faults.into_result().err().unwrap_or_else(|| FieldErrors::of("body", shortened(&error.to_string())))
}

/// A new alert.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AlertForm {
    /// A UUID of the caller's choice, which makes it safe to repeat the request. Generated if absent.
    pub id: String,
    /// The title, on one line. Required.
    pub title: String,
    /// The description, as plain text.
    pub description: String,
    /// `low`, `medium`, `high` or `critical`. Required.
    pub severity: String,
    /// `threat` (the default), `vulnerability`, `incident`, `large-scale`, `sensor` (the default with `sensor`) or `other`.
    pub kind: String,
    /// TLP: `clear`, `green`, `amber`, `amber+strict` or `red`. Required.
    pub label: String,
    /// Affected NIS2 sectors, or `undersea`.
    pub sectors: Vec<String>,
    /// Affected countries, two letters each.
    pub countries: Vec<String>,
    /// When you became aware: an RFC 3339 time (UTC without an offset), or how long ago, such as `20m`. By default now.
    pub aware_at: String,
    /// The deadline for acknowledgements: a time, a period such as `30m`, or `none`. By default 15 minutes if critical, an hour if
    /// high, and otherwise none.
    pub acknowledge_by: String,
    /// UUIDs of objects with the details.
    pub related: Vec<String>,
    /// Whether the alert is part of an exercise.
    pub exercise: bool,
    /// Hubs by country or domain. With `to` or `groups`, no other hub gets it. AMBER needs one of them, RED needs `to`.
    pub to: Vec<String>,
    /// Sharing groups by name.
    pub groups: Vec<String>,
    /// What a sensor observed.
    pub sensor: Option<SensorForm>,
}

/// The sensor report in an alert.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SensorForm {
    /// The kind of sensor, such as `das`, `sonar`, `ais` or `satellite`. Required.
    pub kind: String,
    /// The cable, pipeline or site.
    pub asset: String,
    /// A GeoJSON `Point`, `LineString` or `Polygon`, or a `Feature` with one. Required.
    #[schema(value_type = Object)]
    pub geometry: Value,
    /// References to imagery: URLs or product identifiers.
    pub imagery: Vec<String>,
}

/// An update of an alert that this hub sent. Omitted fields, the label and the recipients stay unchanged.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UpdateForm {
    /// What changed.
    pub note: String,
    /// A new title.
    pub title: String,
    /// A new description.
    pub description: String,
    /// A new severity.
    pub severity: String,
    /// A new kind.
    pub kind: String,
    /// Replaces the sectors; `none` removes them.
    pub sectors: Vec<String>,
    /// Replaces the countries; `none` removes them.
    pub countries: Vec<String>,
    /// Adds related objects.
    pub related: Vec<String>,
    /// A new deadline, which asks every recipient to acknowledge again; or `none`.
    pub acknowledge_by: String,
    /// Replaces the sensor report.
    pub sensor: Option<SensorForm>,
}

/// The all-clear for an alert that this hub sent.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ClearForm {
    /// The reason for the all-clear.
    pub note: String,
}

/// Changes to a draft early warning. Omitted fields keep the draft's values.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct EarlyWarningForm {
    /// Replaces the title.
    pub title: String,
    /// Replaces the description.
    pub description: String,
    /// This hub's assessment.
    pub note: String,
}

/// A request for information, an answer or a false-positive report.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct MessageForm {
    /// `request`, `answer` or `false-positive`. Required.
    pub kind: String,
    /// UUID of the object that the message is about, or of the request that it answers. Optional only for a request.
    pub about: String,
    /// UUID of one unit of the object, such as a MISP attribute.
    pub unit: String,
    /// Plain text. Required.
    pub text: String,
    /// A TLP that is stricter than the object's. Required without an object.
    pub label: String,
    /// Limits the recipients to these hubs of the object's audience, by country or domain.
    pub to: Vec<String>,
    /// Also sends an answer to the other hubs that hold the object which the request is about.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub all_holders: bool,
}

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
            form.imagery.iter().filter_map(|reference| trim_non_empty(reference)).map(str::to_owned).collect();
        SensorReport { kind: form.kind.trim().to_owned(), asset: form.asset.trim().to_owned(), geometry, imagery }
    }
}

/// Returns the `new` list, unless the form has left it empty. `none` stands for an empty one.
fn replace_list_unless_empty(new: Vec<String>, old: Vec<String>) -> Vec<String> {
    match new.as_slice() {
        [] => old,
        [only] if only.eq_ignore_ascii_case("none") => Vec::new(),
        _ => new,
    }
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
