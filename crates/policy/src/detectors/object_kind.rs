//! Determines whether an object is telemetry, a victim notification or ordinary intelligence.

use std::collections::BTreeSet;

use cresset_protocol::object::cti::{CtiObject, ObjectKind, UnitKind};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::field::iter_labels;

/// Sources whose objects are all of one kind, by their format-specific id (for MISP, the organisation's UUID).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NationalSources {
    /// Sensors, log collectors.
    pub telemetry: BTreeSet<String>,
    /// Services to which victims report incidents.
    pub notifications: BTreeSet<String>,
}

/// Tags that set the kind of the whole object, wherever they appear. In lower case, without quotes or spaces.
const TAGS: [(&str, ObjectKind); 2] = [
    ("cresset:information=telemetry", ObjectKind::Telemetry),
    ("cresset:information=victim-notification", ObjectKind::VictimNotification),
];

impl NationalSources {
    /// Whether no source is listed.
    pub fn is_empty(&self) -> bool {
        self.telemetry.is_empty() && self.notifications.is_empty()
    }

    /// Whether objects from this source count as telemetry, victim notifications or ordinary intelligence.
    pub fn kind_of(&self, source: Option<&str>) -> ObjectKind {
        let is_in = |list: &BTreeSet<String>| {
            source.is_some_and(|source| list.iter().any(|listed| listed.eq_ignore_ascii_case(source)))
        };
        match (is_in(&self.notifications), is_in(&self.telemetry)) {
            (true, _) => ObjectKind::VictimNotification,
            (false, true) => ObjectKind::Telemetry,
            (false, false) => ObjectKind::Intelligence,
        }
    }
}

/// The most sensitive of the kinds that the parser, the source and the tags state.
pub(super) fn classify_object(schema: &dyn Schema, object: &CtiObject, sources: &NationalSources) -> ObjectKind {
    stated_kind_in(schema, &object.units).max(object.kind).max(sources.kind_of(object.source.as_deref()))
}

/// The kind that an object's tags state. A receiving hub has no other way to know the kind.
pub fn stated_kind_in(schema: &dyn Schema, units: &Units) -> ObjectKind {
    let mut kind = None;
    for tag in units.of_kind(UnitKind::Tag) {
        for (_, text) in iter_labels(schema, &tag) {
            kind = kind.max(parse_kind_tag(&text));
        }
    }
    kind.unwrap_or_default()
}

fn parse_kind_tag(tag: &str) -> Option<ObjectKind> {
    let normalised = tag.to_lowercase().replace(|c: char| c == '"' || c.is_whitespace(), "");
    TAGS.into_iter().find(|(known, _)| *known == normalised).map(|(_, kind)| kind)
}
