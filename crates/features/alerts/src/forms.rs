//! Input forms. Fields are strings, so that the API, the command line and the console share one validation, which names each
//! invalid field. An empty string counts as absent.

use cresset_interop::alert::FieldErrors;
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
    /// Replaces the sectors.
    pub sectors: Vec<String>,
    /// Replaces the countries.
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
