//! Generates the next version of a local object with some units changed or removed. It works on any format through its schema, and
//! keeps the current version's recipients.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use cresset_crypto::random_bytes;
use cresset_interop::Format;
use cresset_interop::fields::text;
use cresset_policy::Overrides;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use jiff::Timestamp;

use super::dispatch::{self, ReleaseRequest};
use super::eraser::UnitEdit;
use super::history::{ReleaseRecord, current};
use super::intake::{self, IntakeOptions};
use super::response::PublishedObject;
use super::{PublishError, Publisher, numbering, related};
use crate::catalog::ownership::own_versions;
use crate::catalog::{VERSION_STEP, lineage};
use crate::error::ServiceError;
use crate::inputs::{DerivationInput, DerivationInputs};
use crate::order::PublishParameters;

pub(crate) struct RevisedDocument {
    pub(crate) document: Vec<u8>,
    order: PublishParameters,
}

#[derive(Default)]
struct AppliedEdits {
    changed: BTreeSet<usize>,
    removed: BTreeSet<usize>,
    /// Elements that are removed with all their contents.
    elements: BTreeSet<[u8; 16]>,
    has_lost_tag: bool,
}

#[derive(Clone, Copy)]
struct VersionAdvance {
    now: UnixSeconds,
    /// The hub assigned the version number, so unedited elements can keep their modification times.
    is_numbered_here: bool,
}

/// The markings that the units of an edited object must keep.
struct MinimumMarkings {
    hasher: RandomState,
    markings: HashMap<u64, Marking>,
}

/// Applies `edit` to each unit of the current version. Fails if the result would be marked more weakly where nothing changed.
pub(crate) fn prepare(
    service: &Publisher,
    uuid: &ObjectUuid,
    edit: impl Fn(&dyn Schema, &Unit) -> UnitEdit,
) -> Result<RevisedDocument, ServiceError> {
    let (mut object, order) = current(service, uuid)?;
    let format = service.format(Some(&object.media_type));
    let version = object.version;
    let is_numbered_here = numbering::is_numbered_here(service, uuid, version)?;
    let next = VersionAdvance { now: service.log.now(), is_numbered_here };
    let edited = apply(format.schema(), &mut object, edit, Some(next))?;
    // The rebuilt document takes its version from the object, so advance that first.
    object.version = ObjectVersion(version.0.saturating_add(VERSION_STEP));
    let (document, floors) = rebuild(format, object, &edited)?;
    // Try STIX without inherited markings first. If that fails (say, their report was removed), keep them explicit.
    let inheriting = related::without_inherited(service, uuid, &document)?;
    let revised =
        inheriting.and_then(|document| checked(service, (uuid, version), document, order.clone(), &floors).ok());
    revised.map_or_else(|| checked(service, (uuid, version), document, order, &floors), Ok)
}

/// Runs the revised document through intake, and checks its plan.
fn checked(
    service: &Publisher,
    (uuid, version): (&ObjectUuid, ObjectVersion),
    document: Vec<u8>,
    order: PublishParameters,
    floors: &MinimumMarkings,
) -> Result<RevisedDocument, ServiceError> {
    let format = service.format(order.media_type.as_deref());
    // Not every format keeps the operator's label in its units.
    let overrides = own_overrides(service, uuid)?;
    let options = IntakeOptions { label: overrides.label, matchable: order.matchable, ..IntakeOptions::default() };
    let (document, mut amendments) = intake::take_in(service, format, document, options, overrides.user)?;
    amendments.values_mut().for_each(|amended| amended.warning = None);
    let mut order = PublishParameters { amendments, ..order };
    for planned in super::plan(service, &document, &order)? {
        let next = &planned.parsed.object;
        if next.uuid == *uuid && next.version <= version {
            return Err(ServiceError::usage("this hub cannot number a new version of this format"));
        }
        floors.check(next)?;
        super::check_second_person(service, &planned)?;
        if next.uuid != *uuid
            && let Some(sources) = lineage::sources(&service.store, uuid, version)?
        {
            // A revision with a new UUID would lose the list of objects that it is derived from, so copy that list.
            let inputs =
                sources.iter().map(|source| DerivationInput { uuid: source.uuid, version: Some(source.version) });
            order.derived_from = Some(Box::new(inputs.collect::<DerivationInputs>()));
        }
    }
    Ok(RevisedDocument { document, order })
}

/// [`prepare`] for an object that is not published yet: its document, in the same version.
pub(crate) fn draft(
    service: &Publisher,
    mut object: CtiObject,
    edit: impl Fn(&dyn Schema, &Unit) -> UnitEdit,
) -> Result<Vec<u8>, ServiceError> {
    let format = service.format(Some(&object.media_type));
    let edited = apply(format.schema(), &mut object, edit, None)?;
    let (document, floors) = rebuild(format, object, &edited)?;
    floors.check(&super::read_one(service, format, &document)?)?;
    Ok(document)
}

fn rebuild(
    format: &dyn Format,
    object: CtiObject,
    edited: &AppliedEdits,
) -> Result<(Vec<u8>, MinimumMarkings), ServiceError> {
    let mut floors = MinimumMarkings { hasher: RandomState::new(), markings: HashMap::new() };
    for (number, unit) in object.units.iter().enumerate() {
        // An edited unit may become less restricted, since the text that restricted it may be gone, unless a tag was also lost.
        if edited.has_lost_tag || !edited.changed.contains(&number) {
            let field = format.schema().value(&unit).or(unit.attributes.first());
            let key = field.map(|field| floors.key(&unit, field));
            floors.markings.extend(key.map(|key| (key, unit.marking.clone())));
        }
    }
    let seed = AttributeSeed::new(random_bytes().map_err(PublishError::from)?);
    let view = VerifiedView::of_own(object, Suite::Hybrid2026, seed).map_err(PublishError::from)?;
    let view = view.only(|number, _, field| {
        let is_gone = |step: &PathStep| matches!(step, PathStep::Uuid(uuid) if edited.elements.contains(uuid));
        !edited.removed.contains(&number) && !field.path.iter().any(is_gone)
    });
    Ok((format.rebuild(&view).map_err(ServiceError::usage)?, floors))
}

impl MinimumMarkings {
    /// The key includes the value, because positional paths shift when an element is removed.
    fn key(&self, unit: &Unit, field: &Attribute) -> u64 {
        self.hasher.hash_one((&field.path, (unit.kind != UnitKind::Container).then_some(&field.value)))
    }

    fn check(&self, next: &CtiObject) -> Result<(), ServiceError> {
        let is_weaker = |unit: &Unit| {
            let mut before = unit.attributes.iter().filter_map(|field| self.markings.get(&self.key(unit, field)));
            before.any(|before| !unit.marking.at_least_as_strict_as(before))
        };
        match next.units.iter().any(|unit| is_weaker(&unit)) {
            true => Err(ServiceError::usage("the edit would release other parts more widely than before")),
            false => Ok(()),
        }
    }
}

impl RevisedDocument {
    /// Publishes it at once. A format that derives the UUID from the content gives it a new one.
    pub(crate) fn publish(self, service: &Publisher, user: Option<u32>) -> Result<PublishedObject, ServiceError> {
        let request = ReleaseRequest::revision(self.document.into(), self.order, user);
        let published = dispatch::release(service, &request)?.objects.into_iter().next();
        let mut published = published.ok_or_else(|| ServiceError::usage("nothing is left of it"))?;
        published.refused.take().map_or(Ok(published), |reason| Err(ServiceError::usage(reason)))
    }
}

fn own_overrides(service: &Publisher, uuid: &ObjectUuid) -> Result<Overrides, ServiceError> {
    let Some(newest) = own_versions(&service.catalog, uuid)?.pop() else { return Ok(Overrides::default()) };
    Ok(ReleaseRecord::read(service, &newest.object)?.and_then(|release| release.overrides).unwrap_or_default())
}

/// Edits units in place. Removals are only recorded, because formats rebuild valid documents from redacted views, not from
/// arbitrary units. With `next`, modification times advance.
fn apply(
    schema: &dyn Schema,
    object: &mut CtiObject,
    edit: impl Fn(&dyn Schema, &Unit) -> UnitEdit,
    next: Option<VersionAdvance>,
) -> Result<AppliedEdits, ServiceError> {
    let mut edited = AppliedEdits::default();
    let mut number = 0;
    let version = object.version;
    let mut is_dated = false;
    let mut is_empty = false;
    object.units.change(|unit| {
        let edit = edit(schema, unit);
        match &edit {
            UnitEdit::Keep => {}
            UnitEdit::Remove => {
                edited.removed.insert(number);
                let is_element = matches!(unit.kind, UnitKind::Attribute | UnitKind::Object);
                edited.elements.extend(unit.uuid.filter(|_| is_element).map(|uuid| uuid.0));
                edited.has_lost_tag |= unit.kind == UnitKind::Tag;
                is_empty |= unit.kind == UnitKind::Container;
            }
            UnitEdit::Replace(fields) => {
                edited.changed.insert(number);
                edited.has_lost_tag |= unit.kind == UnitKind::Tag;
                unit.attributes.clone_from(fields);
            }
        }
        // If the top-level unit has no modification time, advance that of the first unit which has one.
        let may_carry = !is_dated && (unit.kind == UnitKind::Container || next.is_some_and(|it| !it.is_numbered_here));
        if matches!(edit, UnitEdit::Replace(_)) || (may_carry && matches!(edit, UnitEdit::Keep)) {
            is_dated |= next.is_some_and(|next| advance_times(schema, unit, version, next.now));
        }
        number += 1;
    });
    if is_empty { Err(ServiceError::usage("nothing is left of it")) } else { Ok(edited) }
}

/// Moves the modification times of a unit past the version; returns whether it has any.
fn advance_times(schema: &dyn Schema, unit: &mut Unit, version: ObjectVersion, now: UnixSeconds) -> bool {
    let later = |field: &Attribute| {
        let time = text(field).filter(|_| schema.roles(unit, field).has(FieldRoles::MODIFIED))?;
        // The smallest step, so that the next change at the source is still newer.
        if let Ok(seconds) = time.parse::<u64>() {
            let later = seconds.max(version.0).saturating_add(VERSION_STEP);
            return Some(if field.value.starts_with('"') { format!("\"{later}\"") } else { later.to_string() });
        }
        let seconds = u64::try_from(time.parse::<Timestamp>().ok()?.as_second()).ok()? + VERSION_STEP;
        Some(format!("\"{:.3}\"", Timestamp::from_second(seconds.max(now.0).try_into().ok()?).ok()?))
    };
    let times: Vec<_> = unit.attributes.iter().map(later).collect();
    let has_any = times.iter().any(Option::is_some);
    for (field, time) in unit.attributes.iter_mut().zip(times) {
        if let Some(time) = time {
            field.value = time;
        }
    }
    has_any
}
