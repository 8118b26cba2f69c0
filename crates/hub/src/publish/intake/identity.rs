//! Decides which object and version a file is that states neither, such as a list or a rule file.
//!
//! Its UUID follows from its content, so an edit would make a second object and leave the first one shared. The publisher
//! says which object it replaces. Where that seems to be forgotten, the hub asks.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use cresset_interop::fields::texts;
use cresset_interop::files::FileKind;
use cresset_interop::intake::{IntakeError, IntakeSummary, NormalisedDocument};
use cresset_interop::words::Phrase;
use cresset_interop::{Format, fingerprint};
use cresset_policy::Overrides;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::ownership::{Owner, load_own_versions};
use crate::catalog::{SearchTerm, extract_short_title};
use crate::publish::{PublishError, Publisher};
use crate::tables::Table;

/// How many units are looked up in the index.
const SAMPLE_UNITS: usize = 20;
/// How many of the objects that have most of them are examined.
const CANDIDATES_MAX: usize = 16;

/// What the publisher says about a file without a UUID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Identity {
    /// Nothing, and nobody can be asked.
    #[default]
    ByContent,
    /// Nothing, so it waits if it resembles a stored list.
    Ask,
    /// It replaces nothing.
    New,
    /// It is the next version of this object.
    Replaces(ObjectUuid),
    /// A saved plan gave it this UUID.
    Planned(ObjectUuid),
}

/// Which object one part of a document is.
pub(super) struct Identified {
    pub(super) uuid: ObjectUuid,
    pub(super) has_derived_uuid: bool,
    /// The stored list that it resembles.
    pub(super) resembles: Option<ObjectUuid>,
}

/// Identifies each of a document's `events`.
pub(super) fn identify(
    service: &Publisher,
    format: &dyn Format,
    document: &NormalisedDocument,
    events: &[IntakeSummary],
    identity: Identity,
) -> Result<Vec<Identified>, PublishError> {
    let derived: HashSet<_> = document.derived_uuids.iter().collect();
    let mut objects = None;
    let mut identified = Vec::with_capacity(events.len());

    for (position, event) in events.iter().enumerate() {
        let mut uuid = event.uuid.ok_or(PublishError::Parse(cresset_interop::ParseError::NoUuid("event")))?;
        let is_derived = derived.contains(&uuid);
        let mut resembles = None;

        match identity {
            Identity::Replaces(earlier) => {
                check_replaceable(service, format, &earlier, is_derived && events.len() == 1)?;
                uuid = earlier;
            }
            Identity::Planned(planned) if is_derived && find_operators_copy(service, format, &planned)?.is_some() => {
                uuid = planned;
            }
            Identity::Ask | Identity::New
                if is_derived && event.timestamp.is_none() && service.find_owner(&uuid)?.is_none() =>
            {
                if objects.is_none() {
                    objects = Some(format.parse_all(&document.document).map_err(PublishError::Parse)?);
                }
                if let Some(parsed) = objects.as_ref().and_then(|objects| objects.get(position)) {
                    resembles = find_same_list(service, format, &parsed.object)?;
                }
                if identity == Identity::Ask {
                    uuid = resembles.unwrap_or(uuid);
                }
            }
            _ => {}
        }
        identified.push(Identified {
            uuid,
            has_derived_uuid: is_derived && identity != Identity::ByContent,
            resembles,
        });
    }
    Ok(identified)
}

fn check_replaceable(
    service: &Publisher,
    format: &dyn Format,
    earlier: &ObjectUuid,
    is_one_file_without_uuid: bool,
) -> Result<(), PublishError> {
    if !is_one_file_without_uuid {
        let cause = "`--replaces` takes one list, rule file or other file that has no UUID of its own";
        return Err(IntakeError::new(cause, "leave it out: a document replaces the object with its UUID").into());
    }
    if find_operators_copy(service, format, earlier)?.is_none() {
        let cause =
            format!("this hub's operators have published no `{}` file as `{}`", format.name(), earlier.hyphenated());
        let hint = "`cresset list --from self` shows this hub's objects; only `--feed NAME` replaces a feed";
        return Err(IntakeError::new(cause, hint).into());
    }
    Ok(())
}

/// The newest version of an object that the operators have published in this format, unless it is a feed.
fn find_operators_copy(
    service: &Publisher,
    format: &dyn Format,
    uuid: &ObjectUuid,
) -> Result<Option<ObjectRecord>, StoreError> {
    if service.find_owner(uuid)? != Some(Owner::Operator)
        || Table::Feeds.open(&service.store).contains(uuid.hyphenated())?
    {
        return Ok(None);
    }
    Ok(load_own_versions(&service.catalog, uuid)?.pop().filter(|copy| copy.format == format.media_type()))
}

/// The operators' object that has the title of `object`, and half of the values of the longer one of the two.
fn find_same_list(
    service: &Publisher,
    format: &dyn Format,
    object: &CtiObject,
) -> Result<Option<ObjectUuid>, StoreError> {
    let schema = format.schema();
    let title = extract_short_title(schema, &object.units);
    let list_values =
        |units: &Units| HashSet::<_>::from_iter(fingerprint::of_content(schema, units).map(|it| it.to_bytes()));

    // A file that is shared unchanged has no values to compare, and all those without a title get the same.
    let has_own_title = !title.is_empty() && title != FileKind::File.generic_title();
    let is_known_by_title = format.media_type() == FileKind::File.media_type() && has_own_title;
    let terms = if is_known_by_title {
        Vec::from_iter(Phrase::of(&title).map(SearchTerm::Words))
    } else {
        sample_search_terms(schema, &object.units)
    };

    for uuid in rank_candidates(service, &terms)? {
        let Some(copy) = find_operators_copy(service, format, &uuid)? else { continue };
        if service.catalog.current_version(&uuid)?.live().is_none()
            || service.catalog.load_summary(&copy)?.is_none_or(|summary| summary.title != title)
        {
            continue;
        }
        if is_known_by_title {
            return Ok(Some(uuid));
        }

        let Some(view) = service.catalog.open_if_readable(&copy.object)? else { continue };
        let earlier = list_values(view.units());
        let values = list_values(&object.units);
        let common = values.intersection(&earlier).count();
        if common > 0 && 2 * common >= values.len().max(earlier.len()) {
            return Ok(Some(uuid));
        }
    }
    Ok(None)
}

/// The values, or else the names, of evenly spaced units.
fn sample_search_terms(schema: &dyn Schema, units: &Units) -> Vec<SearchTerm> {
    let mut terms = Vec::new();
    for unit in units.iter() {
        let value = texts(schema, &unit, FieldRoles::VALUE).next().map(|value| SearchTerm::Exact(value.into_owned()));
        let name = || Phrase::of(&texts(schema, &unit, FieldRoles::NAME).next()?).map(SearchTerm::Words);
        terms.extend(value.or_else(name));
    }

    let step = terms.len().div_ceil(SAMPLE_UNITS).max(1);
    terms.into_iter().step_by(step).collect()
}

/// The objects for which the index lists most of the terms, best first.
fn rank_candidates(service: &Publisher, terms: &[SearchTerm]) -> Result<Vec<ObjectUuid>, StoreError> {
    let mut hits = BTreeMap::<ObjectUuid, usize>::new();
    for uuid in service.catalog.find_candidates_per_term(terms)?.into_iter().flatten().flatten() {
        *hits.entry(uuid).or_default() += 1;
    }

    let mut ranked = Vec::from_iter(hits);
    ranked.sort_by_key(|(_, count)| Reverse(*count));
    Ok(ranked.into_iter().take(CANDIDATES_MAX).map(|(uuid, _)| uuid).collect())
}

/// Whether this hub gave an object its version, because the document had none.
pub(in crate::publish) fn was_version_assigned_locally(
    service: &Publisher,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<bool, StoreError> {
    Ok(load_assigned_version(service, uuid)?.is_some_and(|(numbered, _)| numbered == version.0))
}

/// The last version number that this hub assigned to an object, and the digest of that version's content.
pub(in crate::publish) fn load_assigned_version(
    service: &Publisher,
    uuid: &ObjectUuid,
) -> Result<Option<(u64, Vec<u8>)>, StoreError> {
    Ok(Table::AssignedVersions.open(&service.store).get(uuid.hyphenated())?.and_then(|row| {
        let (version, digest) = row.split_first_chunk()?;
        Some((u64::from_be_bytes(*version), digest.to_vec()))
    }))
}

/// What the publisher or the hub changed in the document of a local copy.
pub(in crate::publish) fn load_overrides(service: &Publisher, copy: &ObjectRecord) -> Result<Overrides, StoreError> {
    let record = service.store.logs.audit_part(&copy.object.log, copy.object.index)?;
    Ok(record.and_then(|record| Overrides::of_record(&record.audit)).unwrap_or_default())
}
