//! The alert document.

use std::ops::Not;

use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};

use super::geometry::Geometry;
use super::vocabulary::{AlertKind, Severity, tlp_label};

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
    /// Affected sectors, from [`SECTORS`](super::SECTORS).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sectors: Vec<String>,
    /// Affected countries, as two capital letters.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub countries: Vec<String>,
    /// When the sender became aware of the threat or incident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub aware_at: Option<u64>,
    /// When every recipient should have acknowledged it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub acknowledge_by: Option<u64>,
    /// Hyphenated UUIDs of objects with the details.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub related: Vec<String>,
    /// For an early warning, the UUID of the alert that it forwards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warns_of: Option<String>,
    /// What a sensor observed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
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
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub geometry: Option<Geometry>,
    /// References to imagery: URLs or product identifiers. They are text, and nothing fetches them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub imagery: Vec<String>,
}
