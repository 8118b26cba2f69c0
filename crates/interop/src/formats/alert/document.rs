//! The documents of alerts and messages, with their vocabularies and validation. Every error names its field.
//!
//! Positions and areas are GeoJSON geometry objects (RFC 7946).

use std::fmt;
use std::ops::Not;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::sector::SECTORS;
use serde::{Deserialize, Serialize};

use crate::values::vocabulary::vocabulary;

/// One version of an alert. Times are POSIX seconds. Policy may withhold its texts, lists and time of awareness, which are then empty.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alert {
    /// Hyphenated UUID, the same in every version.
    pub id: String,
    /// 1 for the alert, and one more for each update and for the all-clear.
    pub version: u64,
    /// The TLP label.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Part of an exercise: to be shown with a banner, and never counted.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exercise: bool,
    /// What the alert is about.
    pub kind: AlertKind,
    /// How serious it is.
    pub severity: Severity,
    /// Whether this version is the all-clear.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub cleared: bool,
    /// A one-line summary.
    #[serde(default)]
    pub title: String,
    /// Details, in plain text.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// What changed in this version, or the reason for the all-clear.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub note: String,
    /// Affected sectors, from [`SECTORS`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sectors: Vec<String>,
    /// Affected countries, as two capital letters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub countries: Vec<String>,
    /// When the sender became aware of the threat or incident.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub aware_at: Option<u64>,
    /// When every recipient should have acknowledged it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub acknowledge_by: Option<u64>,
    /// Hyphenated UUIDs of objects with the details.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<String>,
    /// For an early warning, the UUID of the alert that it forwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warns_of: Option<String>,
    /// What a sensor observed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sensor: Option<SensorReport>,
}

/// What a sensor observed, for example at an undersea cable.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SensorReport {
    /// The kind of sensor, such as `das`, `sonar`, `ais` or `satellite`.
    #[serde(default)]
    pub kind: String,
    /// The cable, pipeline or site.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub asset: String,
    /// Position or area.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub geometry: Option<Geometry>,
    /// References to imagery: URLs or product identifiers. They are text, and nothing fetches them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub imagery: Vec<String>,
}

/// A message between hubs about an object. It refers to the object by UUID and repeats none of its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The message's hyphenated UUID.
    pub id: String,
    pub kind: MessageKind,
    /// The TLP label, at least as strict as the object's.
    #[serde(with = "tlp_label")]
    pub tlp: Tlp,
    /// Part of an exercise.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub exercise: bool,
    /// When it was written, in POSIX seconds.
    pub at: u64,
    /// The UUID of the object concerned or, in an answer, of the request. Optional only in a request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about: Option<String>,
    /// The version of that object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub about_version: Option<u64>,
    /// For an acknowledgement, the alert deadline that it meets. It does not satisfy a different deadline of another version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deadline: Option<u64>,
    /// One unit of that object, such as a MISP attribute.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Plain text. Receipts and acknowledgements have none, and policy may withhold it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub text: String,
}

vocabulary! {
    /// How serious an alert is, ascending.
    Severity {
        /// For information.
        Low = "low",
        /// Needs attention during office hours.
        Medium = "medium",
        /// Needs the duty officer.
        High = "high",
        /// Needs action now.
        Critical = "critical",
    }
}

vocabulary! {
    /// What an alert is about.
    AlertKind {
        /// A threat that has not caused damage yet.
        Threat = "threat",
        /// A vulnerability that is, or will soon be, exploited.
        Vulnerability = "vulnerability",
        /// An incident.
        Incident = "incident",
        /// A potential or ongoing large-scale incident (Regulation 2025/38, article 7).
        LargeScale = "large-scale",
        /// The report of a sensor.
        Sensor = "sensor",
        /// The early warning that passes another alert on to the CSIRTs network and EU-CyCLONe.
        EarlyWarning = "early-warning",
        /// Anything else, and every kind that a later release adds.
        #[serde(other)]
        Other = "other",
    }
}

vocabulary! {
    /// The kind of a message.
    MessageKind {
        /// The hub has stored an alert. No person has seen it yet.
        Receipt = "receipt",
        /// Somebody at the hub has acknowledged an alert.
        Acknowledgement = "acknowledgement",
        /// A request for information.
        Request = "request",
        /// An answer to a request.
        Answer = "answer",
        /// An object, or one of its units, is a false positive.
        FalsePositive = "false-positive",
    }
}

/// A TLP as FIRST writes it, for `#[serde(with)]`.
pub mod tlp_label {
    use cresset_protocol::object::marking::Tlp;
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};

    /// Writes the label.
    pub fn serialize<S: Serializer>(tlp: &Tlp, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(tlp.label())
    }

    /// Reads the label.
    ///
    /// # Errors
    /// Fails unless the text is a canonical TLP label.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Tlp, D::Error> {
        let label = String::deserialize(deserializer)?;
        let tlp = Tlp::ALL.into_iter().find(|tlp| tlp.label() == label);
        tlp.ok_or_else(|| D::Error::custom("invalid TLP label, expected one such as `TLP:GREEN`"))
    }
}

/// Maximum characters in a title, an asset or a sensor kind.
pub const TITLE_CHARS_MAX: usize = 300;
/// Maximum characters in a description, a note or a message.
pub const TEXT_CHARS_MAX: usize = 20_000;
/// Maximum number of entries in a list.
pub const LIST_MAX: usize = 256;
const REFERENCE_CHARS_MAX: usize = 2_048;
/// The end of the year 9999.
pub(crate) const TIME_MAX: u64 = 253_402_300_799;

/// A validation error in one field.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FieldError {
    /// The field name, such as `title` or `sensor.geometry`.
    pub field: String,
    /// The reason, as a phrase to show next to the field.
    pub reason: String,
}

/// All validation errors of a document or form.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
pub struct FieldErrors(pub Vec<FieldError>);

impl FieldErrors {
    /// Creates a list with one error.
    pub fn of(field: &str, reason: impl Into<String>) -> Self {
        Self(vec![FieldError { field: field.to_owned(), reason: reason.into() }])
    }

    /// Adds an error, unless the field already has one.
    pub fn add(&mut self, field: &str, reason: impl Into<String>) {
        if self.reason(field).is_none() {
            self.0.push(FieldError { field: field.to_owned(), reason: reason.into() });
        }
    }

    /// Returns the error for a field, if any.
    pub fn reason(&self, field: &str) -> Option<&str> {
        self.0.iter().find(|fault| fault.field == field).map(|fault| fault.reason.as_str())
    }

    /// Returns `Ok` if there are no errors.
    pub fn into_result(self) -> Result<(), Self> {
        if self.0.is_empty() { Ok(()) } else { Err(self) }
    }

    pub(crate) fn add_error_unless(&mut self, field: &str, holds: bool, reason: &str) {
        if !holds {
            self.add(field, reason);
        }
    }

    fn check_text(&mut self, field: &str, text: &str, chars_max: usize) {
        let chars = text.chars().count();
        if chars > chars_max {
            self.add(field, format!("has {chars} characters; at most {chars_max} are allowed"));
        }
        let is_control = |letter: char| letter.is_control() && !matches!(letter, '\n' | '\r' | '\t');
        self.add_error_unless(field, !text.contains(is_control), "must not contain control characters");
    }

    pub(crate) fn check_single_line_text(&mut self, field: &str, text: &str, chars_max: usize) {
        self.check_text(field, text, chars_max);
        self.add_error_unless(field, !text.contains(['\n', '\r']), "must be one line");
    }

    fn check_list(&mut self, field: &str, members: &[String], is_valid: impl Fn(&str) -> bool, expected: &str) {
        if members.len() > LIST_MAX {
            self.add(field, format!("has {} entries; at most {LIST_MAX} are allowed", members.len()));
        }
        if let Some(member) = members.iter().find(|member| !is_valid(member)) {
            let shown: String = member.chars().take(40).flat_map(char::escape_debug).collect();
            self.add(field, format!("invalid entry `{shown}`: expected {expected}"));
        }
    }

    pub(crate) fn check_uuid(&mut self, field: &str, text: Option<&str>) {
        self.add_error_unless(field, text.is_none_or(is_uuid), "must be a UUID");
    }
}

impl fmt::Display for FieldErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let faults: Vec<String> = self.0.iter().map(|fault| format!("{}: {}", fault.field, fault.reason)).collect();
        f.write_str(&faults.join("; "))
    }
}

impl Alert {
    /// Validates an outgoing alert.
    pub fn faults(&self) -> FieldErrors {
        let mut faults = self.validate_received();
        faults.add_error_unless("title", !self.title.trim().is_empty(), "must not be empty");
        faults.add_error_unless("aware_at", self.aware_at.is_some(), "is required");

        let expected = format!("one of {}", SECTORS.join(", "));
        faults.check_list("sectors", &self.sectors, |sector| SECTORS.contains(&sector), &expected);

        let is_early_warning = self.kind == AlertKind::EarlyWarning;
        faults.add_error_unless(
            "kind",
            is_early_warning == self.warns_of.is_some(),
            "early warnings must have `warns_of`; other alerts must not",
        );

        match &self.sensor {
            Some(sensor) => {
                faults.add_error_unless("sensor.kind", !sensor.kind.trim().is_empty(), "must not be empty");
                faults.add_error_unless("sensor.geometry", sensor.geometry.is_some(), "is required");
            }
            None => faults.add_error_unless("sensor", self.kind != AlertKind::Sensor, "is required in a sensor report"),
        }
        faults
    }

    /// Validates a received alert leniently: policy may have removed fields, and a later release may know more sectors.
    pub(super) fn validate_received(&self) -> FieldErrors {
        let mut faults = FieldErrors::default();
        faults.check_uuid("id", Some(&self.id));
        faults.add_error_unless("version", self.version > 0, "starts at 1");

        faults.check_single_line_text("title", &self.title, TITLE_CHARS_MAX);
        faults.check_text("description", &self.description, TEXT_CHARS_MAX);
        faults.check_text("note", &self.note, TEXT_CHARS_MAX);

        faults.check_list("sectors", &self.sectors, is_sector_name, &format!("one of {}", SECTORS.join(", ")));
        faults.check_list("countries", &self.countries, is_country_code, "two letters, such as EE");

        faults.check_list("related", &self.related, is_uuid, "the UUID of an object");
        faults.check_uuid("warns_of", self.warns_of.as_deref());

        // An absent time passes, because `None` sorts before every `Some`.
        faults.add_error_unless("aware_at", self.aware_at <= Some(TIME_MAX), "must be in POSIX seconds");
        faults.add_error_unless("acknowledge_by", self.acknowledge_by <= Some(TIME_MAX), "must be in POSIX seconds");

        if let Some(sensor) = &self.sensor {
            check_sensor_report(sensor, &mut faults);
        }
        faults
    }
}

fn check_sensor_report(sensor: &SensorReport, faults: &mut FieldErrors) {
    let SensorReport { kind, asset, geometry, imagery } = sensor;
    faults.check_single_line_text("sensor.kind", kind, TITLE_CHARS_MAX);
    faults.check_single_line_text("sensor.asset", asset, TITLE_CHARS_MAX);
    if let Some(reason) = geometry.as_ref().and_then(|geometry| geometry.first_validation_error()) {
        faults.add("sensor.geometry", reason);
    }

    let is_reference = |text: &str| text.len() <= REFERENCE_CHARS_MAX && !text.contains(char::is_control);
    faults.check_list("sensor.imagery", imagery, is_reference, "one line of at most 2,048 bytes");
}

impl Message {
    /// Validates an outgoing message.
    pub fn faults(&self) -> FieldErrors {
        let mut faults = self.validate_received();
        faults.add_error_unless("text", self.is_receipt() || !self.text.trim().is_empty(), "must not be empty");
        faults
    }

    /// Whether it is a receipt or an acknowledgement.
    pub fn is_receipt(&self) -> bool {
        matches!(self.kind, MessageKind::Receipt | MessageKind::Acknowledgement)
    }

    pub(super) fn validate_received(&self) -> FieldErrors {
        let mut faults = FieldErrors::default();
        faults.check_uuid("id", Some(&self.id));
        faults.check_uuid("about", self.about.as_deref());
        faults.check_uuid("unit", self.unit.as_deref());
        faults.add_error_unless("about", self.about.is_some() || self.kind == MessageKind::Request, "is required");
        faults.add_error_unless("unit", self.unit.is_none() || self.about.is_some(), "requires the field `about`");
        faults.add_error_unless("at", self.at <= TIME_MAX, "must be in POSIX seconds");
        faults.check_text("text", &self.text, TEXT_CHARS_MAX);
        faults.add_error_unless(
            "text",
            !self.is_receipt() || self.text.is_empty(),
            "must be empty in an acknowledgement",
        );
        faults
    }
}

fn is_uuid(text: &str) -> bool {
    ObjectUuid::parse_hyphenated(text).is_ok()
}

fn is_sector_name(name: &str) -> bool {
    name.len() <= 64 && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'-')
}

fn is_country_code(code: &str) -> bool {
    code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase())
}

/// Maximum number of positions in a geometry.
pub const POSITIONS_MAX: usize = 1_000;

/// A GeoJSON geometry. A position is longitude and latitude in degrees (WGS 84), then optionally the altitude in metres, which is
/// negative under water.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(tag = "type", content = "coordinates")]
pub enum Geometry {
    /// A position.
    Point(Vec<f64>),
    /// A track, or a section of a cable.
    LineString(Vec<Vec<f64>>),
    /// An area: closed rings, the outer one first.
    Polygon(Vec<Vec<Vec<f64>>>),
}

impl Geometry {
    /// Longitude and latitude of the point, of the line or of the outer ring.
    pub fn outline(&self) -> Vec<(f64, f64)> {
        let positions = match self {
            Self::Point(position) => std::slice::from_ref(position),
            Self::LineString(line) => line.as_slice(),
            Self::Polygon(rings) => rings.first().map_or(&[][..], Vec::as_slice),
        };
        positions.iter().filter_map(|position| Some((*position.first()?, *position.get(1)?))).collect()
    }

    /// Longitude and latitude of the middle of its bounding box, for a marker.
    pub fn centre(&self) -> Option<(f64, f64)> {
        let (longitudes, latitudes): (Vec<f64>, Vec<f64>) = self.outline().into_iter().unzip();
        let middle = |values: &[f64]| {
            Some(f64::midpoint(values.iter().copied().reduce(f64::min)?, values.iter().copied().reduce(f64::max)?))
        };
        middle(&longitudes).zip(middle(&latitudes))
    }

    /// Returns the reason if the geometry is invalid.
    pub(crate) fn first_validation_error(&self) -> Option<String> {
        let positions: Vec<&Vec<f64>> = match self {
            Self::Point(position) => vec![position],
            Self::LineString(line) if line.len() < 2 => return Some("a line needs two positions".to_owned()),
            Self::LineString(line) => line.iter().collect(),
            Self::Polygon(rings) => {
                if rings.is_empty() || rings.iter().any(|ring| ring.len() < 4 || ring.first() != ring.last()) {
                    return Some("a ring needs four positions, and its last must equal its first".to_owned());
                }
                rings.iter().flatten().collect()
            }
        };

        if positions.len() > POSITIONS_MAX {
            return Some(format!("has {} positions; at most {POSITIONS_MAX} are allowed", positions.len()));
        }
        if !positions.iter().all(|position| is_valid_position(position)) {
            return Some("a position is [longitude, latitude], from -180 to 180 and from -90 to 90".to_owned());
        }

        None
    }
}

fn is_valid_position(position: &[f64]) -> bool {
    let [longitude, latitude, altitude @ ..] = position else { return false };

    let is_valid_altitude = altitude.len() <= 1 && altitude.iter().all(|metres| metres.is_finite());
    longitude.abs() <= 180.0 && latitude.abs() <= 90.0 && is_valid_altitude
}
