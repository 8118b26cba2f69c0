//! What sort of information an object is, where its owner says that it is no ordinary intelligence.

use std::collections::BTreeSet;

use cresset_protocol::object::cti::{CtiObject, ObjectKind, UnitKind};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use super::field::labels;

/// Sources of which everything is of one sort, by the names that formats give them (of MISP the organisation's UUID).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NationalSources {
    /// Sensors, log collectors.
    pub telemetry: BTreeSet<String>,
    /// Desks where victims notify incidents.
    pub notifications: BTreeSet<String>,
}

/// Tags that say it (in lower case, without quotes and spaces), anywhere in an object: one part is not published apart from the others.
const TAGS: [(&str, ObjectKind); 2] = [
    ("cresset:information=telemetry", ObjectKind::Telemetry),
    ("cresset:information=victim-notification", ObjectKind::VictimNotification),
];

impl NationalSources {
    /// Whether no source is listed.
    pub fn is_empty(&self) -> bool {
        self.telemetry.is_empty() && self.notifications.is_empty()
    }

    /// The kind of everything that comes from a source.
    pub fn kind_of(&self, source: Option<&str>) -> ObjectKind {
        let is_in = |list: &BTreeSet<String>| {
            source.is_some_and(|source| list.iter().any(|it| it.eq_ignore_ascii_case(source)))
        };
        match (is_in(&self.notifications), is_in(&self.telemetry)) {
            (true, _) => ObjectKind::VictimNotification,
            (false, true) => ObjectKind::Telemetry,
            (false, false) => ObjectKind::Intelligence,
        }
    }
}

/// What the parser, the source and the tags say; where they differ, what is closest to a victim.
pub(super) fn kind_of(schema: &dyn Schema, object: &CtiObject, sources: &NationalSources) -> ObjectKind {
    stated_kind_in(schema, &object.units).max(object.kind).max(sources.kind_of(object.source.as_deref()))
}

/// What the tags of an object say: all that another hub's recipients can know of it.
pub fn stated_kind_in(schema: &dyn Schema, units: &Units) -> ObjectKind {
    let stated = |tag: &str| {
        let tag = tag.to_lowercase().replace(|c: char| c == '"' || c.is_whitespace(), "");
        TAGS.into_iter().find(|(known, _)| *known == tag).map(|(_, kind)| kind)
    };
    let tags = units.of_kind(UnitKind::Tag);
    tags.filter_map(|tag| labels(schema, &tag).filter_map(|(_, text)| stated(&text)).max()).max().unwrap_or_default()
}
