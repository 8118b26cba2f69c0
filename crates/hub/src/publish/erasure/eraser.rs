//! Edits units to erase or correct a value. Free text is redacted; matching indicators, tags and attachments are removed.

use std::collections::BTreeMap;

use cresset_interop::fields::text;
use cresset_interop::indicator::RULE_TYPES;
use cresset_interop::json::is_derived;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;

use crate::suppression::SubjectValueMatcher;

/// Placeholder for an erased value in text.
const ERASED: &str = "[erased]";
/// Placeholder for rule files, where brackets are syntax. It is valid in a name, a string and a regular expression.
const ERASED_IN_RULES: &str = "erased_on_request";

pub(crate) enum UnitEdit {
    Keep,
    /// Remove the unit and everything nested in it.
    Remove,
    Replace(Vec<Attribute>),
}

#[derive(Clone, Copy)]
pub(crate) enum ErasureMethod<'a> {
    /// Replace the value with a placeholder in text.
    Blank,
    /// Remove every unit that contains the value. Used if the placeholder would make the document invalid.
    Remove,
    /// Replace the value with this text everywhere.
    Replace(&'a str),
}

pub(crate) struct ValueEraser<'a> {
    schema: &'a dyn Schema,
    matcher: &'a SubjectValueMatcher,
    method: ErasureMethod<'a>,
    replacement: &'a str,
    /// For each element with derived values, such as a STIX indicator: whether all its values match the data subject.
    sources: BTreeMap<[u8; 16], bool>,
}

impl<'a> ValueEraser<'a> {
    /// Creates an eraser for the values that `matcher` matches in one object.
    pub(crate) fn new(
        schema: &'a dyn Schema,
        units: &Units,
        matcher: &'a SubjectValueMatcher,
        method: ErasureMethod<'a>,
    ) -> Self {
        let replacement = match method {
            ErasureMethod::Replace(text) => text,
            _ if units.of_kind(UnitKind::Object).any(|unit| is_detection_rule(&unit)) => ERASED_IN_RULES,
            _ => ERASED,
        };

        // A correction removes no element.
        let sources = match method {
            ErasureMethod::Replace(_) => BTreeMap::new(),
            ErasureMethod::Blank | ErasureMethod::Remove => find_value_sources(schema, units, matcher),
        };

        Self { schema, matcher, method, replacement, sources }
    }

    /// Decides whether a unit stays, is removed, or gets new fields without the value. The top-level unit is never
    /// removed.
    pub(crate) fn plan_unit_edit(&self, unit: &Unit) -> UnitEdit {
        let matcher = self.matcher;
        let is_removable = unit.kind != UnitKind::Container;

        // Units that refer to a removed element carry its UUID, and so are removed with it.
        if is_removable && unit.uuid.is_some_and(|uuid| self.sources.get(&uuid.0) == Some(&true)) {
            return UnitEdit::Remove;
        }
        if !matcher.is_in_unit(unit) {
            return UnitEdit::Keep;
        }
        self.plan_field_edits(unit, is_removable)
    }

    /// Replaces the value in each field that has it. Where that will not do, the unit goes, or else only the field.
    fn plan_field_edits(&self, unit: &Unit, is_removable: bool) -> UnitEdit {
        let mut fields = Vec::new();
        // Skip generalised copies of values; they are recomputed from the edited fields.
        for field in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
            if !self.matcher.is_in_field(field) {
                fields.push(field.clone());
                continue;
            }

            let roles = self.schema.roles(unit, field);
            let replaced = self.replace_in_field(field, roles);
            if is_removable && (self.match_requires_unit_removal(unit, roles) || replaced.is_none()) {
                return UnitEdit::Remove;
            }
            fields.extend(replaced);
        }
        UnitEdit::Replace(fields)
    }

    /// The field with the value replaced. `None` if it is in the field's name or an attachment, or is still found.
    fn replace_in_field(&self, field: &Attribute, roles: FieldRoles) -> Option<Attribute> {
        let matcher = self.matcher;
        let content = text(field).unwrap_or_default();
        let new_content = matcher.replace(&content, self.replacement);
        if matcher.is_in_path(field) || roles.has(FieldRoles::ATTACHMENT) || matcher.is_in_content(&new_content) {
            return None;
        }
        Some(Attribute { path: field.path.clone(), value: serde_json::Value::from(new_content).to_string() })
    }

    /// Whether a match in a field with these roles removes its whole unit.
    fn match_requires_unit_removal(&self, unit: &Unit, roles: FieldRoles) -> bool {
        match self.method {
            // In a detection rule, the text is the search pattern, so treat it as a value.
            ErasureMethod::Blank => roles.has(FieldRoles::VALUE | FieldRoles::PROSE.when(is_detection_rule(unit))),
            ErasureMethod::Remove => true,
            ErasureMethod::Replace(_) => false,
        }
    }
}

/// The elements from which values were derived, each with whether all those values match.
fn find_value_sources(schema: &dyn Schema, units: &Units, matcher: &SubjectValueMatcher) -> BTreeMap<[u8; 16], bool> {
    let mut sources = BTreeMap::new();
    for unit in units.of_kind(UnitKind::Attribute) {
        let Some(value) = schema.value(&unit).filter(|value| is_derived(value)) else { continue };
        let Some(source) = enclosing_elements(value).next() else { continue };
        *sources.entry(source).or_insert(true) &= matcher.is_in_field(value);
    }
    sources
}

/// The UUIDs of the elements that a field is in, outermost first.
pub(crate) fn enclosing_elements(field: &Attribute) -> impl Iterator<Item = [u8; 16]> {
    field.path.iter().filter_map(|step| if let PathStep::Uuid(uuid) = step { Some(*uuid) } else { None })
}

/// Whether a value is in the object's own fields, such as its title, so that all of it is about the subject.
pub(crate) fn matches_top_level_fields(units: &Units, matcher: &SubjectValueMatcher) -> bool {
    units.of_kind(UnitKind::Container).any(|unit| matcher.is_in_unit(&unit))
}

fn is_detection_rule(unit: &Unit) -> bool {
    unit.kind == UnitKind::Object && RULE_TYPES.contains(&unit.type_name.as_str())
}
