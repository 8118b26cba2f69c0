//! Validation of alerts and messages. Every error names its field.

use std::fmt;

use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use super::document::{Alert, SensorReport};
use super::message::Message;
use super::vocabulary::{AlertKind, MessageKind, SECTORS};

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
