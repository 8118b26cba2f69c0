//! The descriptions, notes and remediations of an object, as Markdown for event reports.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole};
use cresset_protocol::object::units::Units;

use crate::values::fields::texts;
use crate::values::labelling::escape_for_display;

/// Maximum total size of an event's reports. MISP renders each report as one page.
const TEXTS_BYTES_MAX: usize = 1 << 20;

/// The texts of an object that belong to no single value.
#[derive(Default)]
pub(super) struct ReportTexts {
    /// One report for each marking, so that a stricter text does not restrict the others.
    pub(super) by_marking: BTreeMap<Marking, String>,
    pub(super) omitted: usize,
}

impl ReportTexts {
    pub(super) fn from_units(schema: &dyn Schema, units: &Units, container: &Marking) -> Self {
        let mut reports = Self::default();
        let mut bytes = 0;

        for unit in units.iter().filter(|unit| may_have_report_text(schema, unit)) {
            let prose = texts(schema, &unit, FieldRoles::BODY | FieldRoles::COMMENT);
            for text in prose.filter(|text| !text.trim().is_empty()) {
                let section = format_section(schema, &unit, &text);
                if bytes + section.len() > TEXTS_BYTES_MAX {
                    reports.omitted += 1;
                    continue;
                }

                bytes += section.len();
                reports.by_marking.entry(unit.marking.merge(container)).or_default().push_str(&section);
            }
        }
        reports
    }
}

fn may_have_report_text(schema: &dyn Schema, unit: &Unit) -> bool {
    matches!(unit.kind, UnitKind::Object | UnitKind::Other) && schema.unit_role(unit) != UnitRole::Derived
}

/// Formats a text as a Markdown section, headed by the type and name of its unit.
fn format_section(schema: &dyn Schema, unit: &Unit, text: &str) -> String {
    let name = texts(schema, unit, FieldRoles::NAME).next().map(|name| format!(": {}", escape_for_display(&name)));
    format!("## {}{}\n\n{text}\n\n", escape_for_display(&unit.type_name), name.unwrap_or_default())
}
