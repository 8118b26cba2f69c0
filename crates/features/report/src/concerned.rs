//! Finds the constituent organisations that objects and warnings concern, with the matching behind their own pages.
//!
//! Unlike the rest of a report, these numbers also rest on units about victims, as far as their label suits the audience.

use std::collections::BTreeSet;

use cresset_alerts::Alert;
use cresset_constituents::{MATCHED_MEDIA_TYPES, list_related_ids};
use cresset_hub::access::{ObjectHandle, ObjectTimes, Query};
use cresset_hub::error::ServiceError;
use cresset_interop::dates::StatedDates;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::{Marking, Pap, Tlp};

use crate::audience::ReportMarking;
use crate::draft::EntryState;
use crate::entries::EntryCollector;
use crate::inputs::{ReportObjectReader, ReportPart};
use crate::selection::ActivitySelection;

/// The organisations that one object concerns, and the labels of the units that were compared.
struct ObjectMatch {
    organisations: BTreeSet<ObjectUuid>,
    tlp: Tlp,
    pap: Pap,
    reported: u64,
}

/// The organisations whose assets an object names.
pub(crate) fn find_concerned_by_object(
    entries: &mut EntryCollector<'_>,
    id: &ObjectUuid,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    find_concerned_by_entry(entries, &id.hyphenated(), std::slice::from_ref(id))
}

/// The organisations that the related objects of the warning `id` concern, whenever those were reported.
pub(crate) fn find_concerned_by_warning(
    entries: &mut EntryCollector<'_>,
    id: &str,
    alert: &Alert,
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    find_concerned_by_entry(entries, id, &list_related_ids(alert))
}

/// Compares the objects behind an entry. Those that match raise the report's labels, unless the entry is dropped.
fn find_concerned_by_entry(
    entries: &mut EntryCollector<'_>,
    entry: &str,
    objects: &[ObjectUuid],
) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
    let opener = entries.opener;
    let mut organisations = BTreeSet::new();
    for id in objects {
        let Some(handle) = opener.reader.current_handle(id)? else { continue };
        let Some(found) = match_object(opener, &handle, &BTreeSet::new())? else { continue };
        if opener.draft.entry_state(entry) != EntryState::Dropped {
            entries.tracker.raise_labels(ReportPart::Concerned, found.tlp, found.pap);
        }
        organisations.extend(found.organisations);
    }
    Ok(organisations)
}

/// Adds the organisations that any other object of the period concerns, IntelMQ's events included.
pub(crate) fn add_concerned_by_period(
    entries: &mut EntryCollector<'_>,
    period: &ActivitySelection,
) -> Result<(), ServiceError> {
    let opener = entries.opener;
    if opener.concerns.is_none() {
        return Ok(());
    }

    for format in MATCHED_MEDIA_TYPES {
        // No object is reported later than it arrives.
        let query =
            Query { format: Some(format.to_owned()), stored: period.reported.start..=u64::MAX, ..Query::default() };
        for handle in opener.reader.scan_candidates(&query) {
            // An imported archive arrives in the period, and is too large to open for nothing.
            let handle = handle?;
            let Some(grant) = opener.reader.resolve_visibility(&handle)?.grant() else { continue };
            if !period.reported.contains(&opener.reader.load_times(&handle, &grant)?.reported) {
                continue;
            }

            if let Some(found) = match_object(opener, &handle, &entries.concerned)?
                && period.reported.contains(&found.reported)
                && !opener.is_dropped(&handle.object.uuid)
            {
                entries.tracker.raise_labels(ReportPart::Concerned, found.tlp, found.pap);
                entries.concerned.extend(found.organisations);
            }
        }
    }
    Ok(())
}

/// Compares the audience's part of an object with all assets. `None` unless it concerns an organisation beyond the `known`.
fn match_object(
    opener: &ReportObjectReader<'_>,
    handle: &ObjectHandle,
    known: &BTreeSet<ObjectUuid>,
) -> Result<Option<ObjectMatch>, ServiceError> {
    let ReportObjectReader { reader, audience, now, .. } = opener;
    let Some(concerns) = opener.concerns else { return Ok(None) };

    // Most objects concern nobody, which their extract shows without opening them.
    let candidates = concerns.find_possibly_concerned_accounts(reader, handle)?;
    if candidates.iter().all(|account| known.contains(&account.organisation.uuid)) {
        return Ok(None);
    }

    let Some(opened) = reader.open(handle)? else { return Ok(None) };
    let may_count = |marking: &Marking| audience.may_count_constituents_by(marking, *now);
    let view = opened.into_view();
    if !view.units().of_kind(UnitKind::Container).next().is_some_and(|unit| may_count(&unit.marking)) {
        return Ok(None);
    }
    let is_whole = view.units().markings().all(may_count);
    let view = if is_whole { view } else { view.only(|_, unit, _| may_count(&unit.marking)) };

    let accounts = concerns.find_accounts_for_view(&view)?;
    let organisations = BTreeSet::from_iter(accounts.iter().map(|account| account.organisation.uuid));
    if organisations.is_subset(known) {
        return Ok(None);
    }

    let labels = view.units().markings().map(|marking| ReportMarking::from_marking(marking).tlp_at(*now));
    let tlp = labels.max().unwrap_or(Tlp::Clear);
    let pap = view.units().markings().map(|marking| marking.pap).max().unwrap_or(Pap::Clear);
    let schema = opener.context.access.formats().schema(&view.share().media_type);
    let reported = ObjectTimes::new(StatedDates::of(schema, view.units()), handle.stored.0).reported;
    Ok(Some(ObjectMatch { organisations, tlp, pap, reported }))
}
