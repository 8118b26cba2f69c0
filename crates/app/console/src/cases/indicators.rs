//! The indicators of a case: those of its objects, and the values that its entries name.

use std::collections::BTreeSet;

use cresset_alerts::cases::{CaseDetail, TimelineEntry};
use cresset_analysis::pages::indicators::{IndicatorFilter, IndicatorList, IndicatorTable, IndicatorTableRow};
use cresset_hub::access::Reader;
use cresset_interop::observable::{Observable, in_text};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{FormFields, PageError, Tab, Viewer};

/// Builds the table of a case. `reader` has TLP:RED closed: that of an object opens only on the object's own page.
pub(super) fn build_table(
    viewer: &Viewer,
    reader: &Reader<'_>,
    detail: &CaseDetail,
    request: &FormFields,
    is_opened: bool,
) -> Result<IndicatorTable, PageError> {
    let path = format!("/cases/{}", detail.case.id);
    let newest_first = || detail.timeline.iter().rev();

    let mut known = BTreeSet::new();
    let objects = newest_first().filter_map(|entry| ObjectUuid::parse_hyphenated(&entry.object.as_ref()?.id).ok());
    let objects = objects.filter(|id| known.insert(*id)).collect();
    let list = IndicatorList::load(viewer.context(), reader, objects, IndicatorFilter::from_request(viewer, request)?)?;

    let named = newest_first().flat_map(|entry| list_named_values(entry, &path)).collect();
    Ok(list.into_table(viewer, reader, Tab::Indicators.path(&path), request, is_opened, named)?)
}

/// A row for each value in the text of an entry.
fn list_named_values(entry: &TimelineEntry, path: &str) -> Vec<IndicatorTableRow> {
    // The host of a URL follows it, although the text does not name it.
    let mut parts = Vec::new();
    let is_named = |value: &Observable| {
        let is_part = parts.contains(value);
        if !is_part {
            parts = value.parts();
        }
        !is_part
    };

    let exercise = if entry.exercise { "exercise" } else { "" };
    let to_row = |value: Observable| IndicatorTableRow {
        kind: value.kind().to_owned(),
        values: vec![value.to_string()],
        marking: Some((entry.tlp, exercise.to_owned())),
        is_confined: entry.tlp == Tlp::Red,
        source: Some((format!("{path}#timeline"), format!("Written by {}", entry.from.country_name()))),
        ..IndicatorTableRow::default()
    };
    in_text(&entry.text).filter(is_named).map(to_row).collect()
}
