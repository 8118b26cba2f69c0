//! Removes erased values from a view signed by another hub. The view still verifies, with hashes in place of the removed fields.

use std::collections::BTreeSet;
use std::io::Write;

use cresset_interop::{FormatCategory, Formats};
use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::redact::redact_attributes;
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{NewObject, ObjectRecord};

use super::eraser::{ErasureMethod, UnitEdit, ValueEraser, enclosing_elements, matches_top_level_fields};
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
    let removed_elements = find_removed_elements(view, &eraser);

    let keep = |unit: &Unit, field: Option<&Attribute>| match field {
        None => !matches!(eraser.plan_unit_edit(unit), UnitEdit::Remove),
        Some(field) => {
            !matcher.is_in_field(field) && !enclosing_elements(field).any(|uuid| removed_elements.contains(&uuid))
        }
    };
    redact_attributes(payload, view.share(), &keep).ok()
}

/// The elements that go as a whole, so that the fields nested in them must go too.
fn find_removed_elements(view: &VerifiedView, eraser: &ValueEraser<'_>) -> BTreeSet<[u8; 16]> {
    let mut removed = BTreeSet::new();
    for unit in view.units().iter() {
        let is_element = matches!(unit.kind, UnitKind::Attribute | UnitKind::Object);
        if is_element && matches!(eraser.plan_unit_edit(&unit), UnitEdit::Remove) {
            removed.extend(unit.uuid.map(|uuid| uuid.0));
        }
    }
    removed
}
