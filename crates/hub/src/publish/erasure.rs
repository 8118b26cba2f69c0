//! Erases or corrects a value in the units of an object. Free text is redacted; matching indicators, tags and attachments are removed.
//!
//! A view that another hub has signed still verifies, with hashes in place of the removed fields.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;

use cresset_interop::fields::text;
use cresset_interop::indicator::RULE_TYPES;
use cresset_interop::json::is_derived;
use cresset_interop::{FormatCategory, Formats};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::redact::redact_attributes;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{NewObject, ObjectRecord};

use crate::catalog::{Catalog, stored_view};
use crate::suppression::{SearchOutcome, SubjectValueMatcher};

pub(crate) struct RedactedView {
    pub(crate) payload: Vec<u8>,
    pub(crate) view: VerifiedView,
}

/// Whether a view has one of the values, or a file that cannot be searched for them.
pub(crate) fn contains_matching_value(formats: &Formats, view: &VerifiedView, matcher: &SubjectValueMatcher) -> bool {
    search_view(formats, view, matcher) != SearchOutcome::Absent
}

/// Searches a view for the values. Internal formats do not count: their pseudorandom bytes would match a short value by chance.
pub(crate) fn search_view(formats: &Formats, view: &VerifiedView, matcher: &SubjectValueMatcher) -> SearchOutcome {
    if matcher.is_empty() || formats.category(&view.share().media_type) == FormatCategory::Internal {
        return SearchOutcome::Absent;
    }
    SearchOutcome::combine(view.units().iter().map(|unit| matcher.search_unit(&unit)))
}

impl RedactedView {
    /// Redacts a view, given with its payload. `None` if all of it is about the subject, or if the rest is not a valid document.
    pub(crate) fn new(
        formats: &Formats,
        view: &VerifiedView,
        payload: &[u8],
        matcher: &SubjectValueMatcher,
    ) -> Option<Self> {
        if matches_top_level_fields(view.units(), matcher) {
            return None;
        }

        let payload = omit_matches(formats, view, payload, matcher)?;
        let view = verify(&payload, view.share()).ok()?;

        let has_content = view.units().iter().any(|unit| !matches!(unit.kind, UnitKind::Container | UnitKind::Tag));
        if !has_content || formats.check(&view).is_err() {
            return None;
        }
        Some(Self { payload, view })
    }

    /// The object to store in place of the received copy with this record.
    pub(crate) fn write_replacement_object(
        &self,
        catalog: &Catalog,
        record: &ObjectRecord,
    ) -> Result<NewObject, StoreError> {
        let Self { payload, view } = self;
        let mut stored = catalog.store.objects.view_writer(&record.object)?;
        let front = stored_view::write_front(&view.share().to_bytes(), payload.len() as u64, &mut stored);
        front.and_then(|()| stored.write_all(payload)).map_err(StoreError::of_stream)?;
        // No envelope matches this copy. `ownership::is_locally_redacted_copy` detects that by the missing header.
        let record = ObjectRecord { header: None, data_key: None, units: view.units().len() as u64, ..record.clone() };
        catalog.index_and_prepare_object(record, view.units(), stored.finish(view.units(), None)?, None)
    }
}

/// Leaves the matching units and fields out of a payload. Another hub has signed it, so they cannot be edited.
fn omit_matches(
    formats: &Formats,
    view: &VerifiedView,
    payload: &[u8],
    matcher: &SubjectValueMatcher,
) -> Option<Vec<u8>> {
    let schema = formats.schema(&view.share().media_type);
    let eraser = ValueEraser::new(schema, view.units(), matcher, ErasureMethod::Blank);

    // The elements that go as a whole, so that the fields nested in them must go too.
    let mut removed_elements = BTreeSet::new();
    for unit in view.units().iter() {
        let is_element = matches!(unit.kind, UnitKind::Attribute | UnitKind::Object);
        if is_element && matches!(eraser.plan_unit_edit(&unit), UnitEdit::Remove) {
            removed_elements.extend(unit.uuid.map(|uuid| uuid.0));
        }
    }

    let keep = |unit: &Unit, field: Option<&Attribute>| match field {
        None => !matches!(eraser.plan_unit_edit(unit), UnitEdit::Remove),
        Some(field) => {
            !matcher.is_in_field(field) && !enclosing_elements(field).any(|uuid| removed_elements.contains(&uuid))
        }
    };
    redact_attributes(payload, view.share(), &keep).ok()
}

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

        // Replace the value in each field that has it. Where that will not do, the unit goes, or else only the field.
        let mut fields = Vec::new();
        // Skip generalised copies of values; they are recomputed from the edited fields.
        for field in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
            if !matcher.is_in_field(field) {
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
fn enclosing_elements(field: &Attribute) -> impl Iterator<Item = [u8; 16]> {
    field.path.iter().filter_map(|step| if let PathStep::Uuid(uuid) = step { Some(*uuid) } else { None })
}

/// Whether a value is in the object's own fields, such as its title, so that all of it is about the subject.
pub(crate) fn matches_top_level_fields(units: &Units, matcher: &SubjectValueMatcher) -> bool {
    units.of_kind(UnitKind::Container).any(|unit| matcher.is_in_unit(&unit))
}

fn is_detection_rule(unit: &Unit) -> bool {
    unit.kind == UnitKind::Object && RULE_TYPES.contains(&unit.type_name.as_str())
}
