//! The operator's requirements for published objects: `[publish.quality]`.

use std::collections::{BTreeSet, HashSet};

use cresset_interop::fields;
use cresset_protocol::object::cti::{CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

use super::indicator::{has_first_and_last_seen, unit_path};
use crate::config::{QualityEnforcement, QualityRequirements, RequiredField};
use crate::review::quality::report::QualityGap;

const CONFIDENCE: &str =
    "estimative-language:confidence-in-analytic-judgment|misp:confidence-level|admiralty-scale:information-credibility";

impl QualityRequirements {
    /// Whether an incomplete object is refused.
    pub(super) fn is_enforced(&self) -> bool {
        self.gate == QualityEnforcement::Require
    }

    pub(super) fn find_unmet_requirements(&self, schema: &dyn Schema, object: &CtiObject) -> Vec<QualityGap> {
        if self.gate == QualityEnforcement::Off {
            return Vec::new();
        }

        let labels = fields::labels(schema, &object.units, FieldRoles::OBJECT_LABEL);
        let labels = labels.iter().map(|label| label.to_lowercase()).collect();

        let needs = self.needs.iter().filter_map(|need| match need {
            RequiredField::Title => report_missing_title(schema, &object.units),
            RequiredField::Confidence => report_missing_label(CONFIDENCE, &labels)
                .map(|lack| QualityGap { what: "a statement of confidence".to_owned(), ..lack }),
            RequiredField::Seen => find_undated_indicators(schema, &object.units),
        });
        needs.chain(self.labels.iter().filter_map(|choice| report_missing_label(choice, &labels))).collect()
    }
}

fn report_missing_title(schema: &dyn Schema, units: &Units) -> Option<QualityGap> {
    let title = fields::of_object(schema, units, FieldRoles::TITLE).unwrap_or_default();
    let field = schema.field_name(FieldRoles::TITLE).map_or("its title".to_owned(), |name| format!("`{name}`"));
    let is_blank = title.chars().all(|c| c.is_whitespace() || c.is_control());
    let advice = format!("say in {field} what it is about");
    is_blank.then(|| QualityGap { what: "a title".to_owned(), advice, units: Vec::new() })
}

fn report_missing_label(choice: &str, labels: &BTreeSet<String>) -> Option<QualityGap> {
    let is_of = |taxonomy: &str, label: &str| {
        label.strip_prefix(&taxonomy.to_lowercase()).is_some_and(|rest| rest.is_empty() || rest.starts_with([':', '=']))
    };
    let mut taxonomies = choice.split('|').map(str::trim);
    if taxonomies.any(|taxonomy| labels.iter().any(|label| is_of(taxonomy, label))) {
        return None;
    }

    let names = choice.split('|').map(|taxonomy| format!("`{}`", taxonomy.trim())).collect::<Vec<_>>().join(" or ");
    let advice = format!("add a tag of {names} to the event");
    Some(QualityGap { what: format!("a label of {names}"), advice, units: Vec::new() })
}

/// Finds indicators that have no first-seen and last-seen times, either themselves or on their enclosing object.
fn find_undated_indicators(schema: &dyn Schema, units: &Units) -> Option<QualityGap> {
    let dated = units.iter().filter(|unit| unit.kind == UnitKind::Object && has_first_and_last_seen(schema, unit));
    let dated: HashSet<Vec<PathStep>> = dated.filter_map(|unit| unit_path(&unit).map(<[_]>::to_vec)).collect();

    let mut undated = Vec::new();
    for (position, unit) in units.iter().enumerate() {
        if schema.is_for_detection(&unit) && !has_first_and_last_seen(schema, &unit) && !is_in_object(&unit, &dated) {
            undated.push(position);
        }
    }

    if undated.is_empty() {
        return None;
    }

    let times = match (schema.field_name(FieldRoles::FIRST_SEEN), schema.field_name(FieldRoles::LAST_SEEN)) {
        (Some(first), Some(last)) => format!("`{first}` and `{last}`"),
        _ => "the times".to_owned(),
    };
    Some(QualityGap {
        what: format!("{times} of {} indicators", undated.len()),
        advice: "add the times to each indicator, or to the object that contains it".to_owned(),
        units: undated,
    })
}

/// Whether an attribute belongs to an object with one of these paths.
fn is_in_object(unit: &Unit, objects: &HashSet<Vec<PathStep>>) -> bool {
    match unit_path(unit) {
        Some([object @ .., _attribute_list, _attribute]) => objects.contains(object),
        _ => false,
    }
}
