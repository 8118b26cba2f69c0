//! Generates the next version of a local object with some units changed or removed. It works on any format through its schema, and
//! keeps the current version's recipients.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};

use cresset_crypto::random_bytes;
use cresset_interop::Format;
use cresset_interop::fields::text;
use cresset_policy::Ceiling;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use cresset_provenance::StoreError;
use jiff::Timestamp;

use crate::catalog::ownership::load_own_versions;
use crate::catalog::{VERSION_STEP, lineage};
use crate::error::ServiceError;
use crate::inputs::DerivationInput;
use crate::order::PublishParameters;
use crate::publish::erasure::UnitEdit;
use crate::publish::intake::{IntakeOptions, identity, normalise, related};
use crate::publish::release::dispatch::{self, ReleaseRequest};
use crate::publish::response::PublishedObject;
use crate::publish::versions::history::load_current_object_and_parameters;
use crate::publish::{PublishError, Publisher};

pub(crate) struct RevisedDocument {
    pub(crate) document: Vec<u8>,
    /// `None` if the revision is an object with another UUID.
    pub(crate) version: Option<ObjectVersion>,
    parameters: PublishParameters,
    pub(super) needs_second_person: bool,
}

#[derive(Default)]
struct AppliedEdits {
    changed: BTreeSet<usize>,
    removed: BTreeSet<usize>,
    /// Elements that are removed with all their contents.
    elements: BTreeSet<[u8; 16]>,
    has_lost_tag: bool,
    is_container_removed: bool,
}

impl AppliedEdits {
    /// Records the edit of the unit with this number, and gives it its new fields.
    fn apply_and_record_edit(&mut self, number: usize, unit: &mut Unit, edit: &UnitEdit) {
        match edit {
            UnitEdit::Keep => return,
            UnitEdit::Remove => {
                self.removed.insert(number);
                if matches!(unit.kind, UnitKind::Attribute | UnitKind::Object) {
                    self.elements.extend(unit.uuid.map(|uuid| uuid.0));
                }
                self.is_container_removed |= unit.kind == UnitKind::Container;
            }
            UnitEdit::Replace(fields) => {
                self.changed.insert(number);
                unit.attributes.clone_from(fields);
            }
        }
        self.has_lost_tag |= unit.kind == UnitKind::Tag;
    }

    /// Whether a field of the unit with this number is neither in a removed unit nor nested in a removed element.
    fn keeps_field(&self, number: usize, field: &Attribute) -> bool {
        let is_gone = |step: &PathStep| matches!(step, PathStep::Uuid(uuid) if self.elements.contains(uuid));
        !self.removed.contains(&number) && !field.path.iter().any(is_gone)
    }
}

#[derive(Clone, Copy)]
struct VersionAdvance {
    not_before: UnixSeconds,
    /// The hub assigned the version number, so unedited elements can keep their modification times.
    is_numbered_here: bool,
}

impl VersionAdvance {
    /// Whether a unit's modification time must advance. `has_advanced` says whether an earlier unit's has.
    fn must_advance_modification_time(self, unit: &Unit, edit: &UnitEdit, has_advanced: bool) -> bool {
        match edit {
            UnitEdit::Replace(_) => true,
            // If the top-level unit has no modification time, advance that of the first unit which has one.
            UnitEdit::Keep => !has_advanced && (unit.kind == UnitKind::Container || !self.is_numbered_here),
            UnitEdit::Remove => false,
        }
    }
}

/// The markings that the units of an edited object must keep.
struct MinimumMarkings {
    hasher: RandomState,
    markings: HashMap<u64, Marking>,
}

/// Builds, without publishing it, the next version of one of our objects with some parts (units) changed or
/// removed, for example to erase personal data. `edit` says what happens to each unit. Fails if an unchanged part
/// would end up less restricted, as removing a TLP tag could cause.
pub(crate) fn prepare_revision(
    service: &Publisher,
    uuid: &ObjectUuid,
    edit: impl Fn(&dyn Schema, &Unit) -> UnitEdit,
) -> Result<RevisedDocument, ServiceError> {
    let (mut object, parameters) = load_current_object_and_parameters(service, uuid)?;
    let parameters = service.limit_to_followers(uuid, parameters)?;
    let format = service.find_format(Some(&object.media_type));
    let version = object.version;

    // Apply the edits, and advance the modification times that have to change with them.
    let is_numbered_here = identity::was_version_assigned_locally(service, uuid, version)?;
    let not_before = if has_waiting_edit(service, uuid, version)? { UnixSeconds(0) } else { service.log.now() };
    let next = VersionAdvance { not_before, is_numbered_here };
    let edited = apply_edits(format.schema(), &mut object, edit, Some(next))?;

    // Advance the version, then write the object back in its own format. `floors` are the restrictions that its
    // fields must keep.
    object.version = ObjectVersion(version.0.saturating_add(VERSION_STEP));
    let (document, floors) = rebuild_document(format, object, &edited)?;

    // For STIX, first try leaving inherited restrictions to be inherited again. If that fails (say, the report that
    // they came from was removed), keep them written out.
    if let Some(inheriting) = related::strip_inherited_markings(service, uuid, &document)?
        && let Ok(revised) =
            normalise_and_validate_revision(service, uuid, version, inheriting, parameters.clone(), &floors)
    {
        return Ok(revised);
    }
    normalise_and_validate_revision(service, uuid, version, document, parameters, &floors)
}

/// Whether a later version has not left yet. A revision of the stored one then takes the smallest step, so as not to replace it.
fn has_waiting_edit(service: &Publisher, uuid: &ObjectUuid, stored: ObjectVersion) -> Result<bool, StoreError> {
    Ok(service.review.find_unsent(uuid)?.is_some_and(|(_, edit)| edit.version > stored))
}

impl Publisher {
    /// Publishes at once a next version that only restricts or removes parts of a local object. Nobody gets more of it than
    /// before, whatever its new labels. It blocks.
    pub fn publish_restricted_version(
        &self,
        uuid: &ObjectUuid,
        document: Vec<u8>,
    ) -> Result<PublishedObject, ServiceError> {
        let (object, parameters) = load_current_object_and_parameters(self, uuid)?;
        let mut parameters = self.limit_to_followers(uuid, parameters)?;

        // Whoever named the recipients did not name them for a stricter label.
        let tlp = self.find_unit_recipients(uuid, None)?.into_values().max().unwrap_or(Tlp::Clear);
        let unlimited = Ceiling { tlp, covers_unlabelled: true, covers_telemetry: true };
        let ceiling = parameters.addressing.ceiling.unwrap_or(unlimited);
        parameters.addressing.ceiling = Some(Ceiling { tlp: tlp.min(ceiling.tlp), ..ceiling });

        let schema = self.catalog.formats.schema(&object.media_type);
        let floors = MinimumMarkings::from_edited_object(schema, &object, &AppliedEdits::default());
        normalise_and_validate_revision(self, uuid, object.version, document, parameters, &floors)?.publish(self, None)
    }
}

/// Normalises an automatically edited `document`, and rehearses publishing it as the successor of `version`.
/// Returns it ready to publish. Fails if it does not come out as a newer version, or if a field is less
/// restricted than its minimum in `floors`.
fn normalise_and_validate_revision(
    service: &Publisher,
    uuid: &ObjectUuid,
    version: ObjectVersion,
    document: Vec<u8>,
    parameters: PublishParameters,
    floors: &MinimumMarkings,
) -> Result<RevisedDocument, ServiceError> {
    // Run a revision through intake with the operator's earlier label, which not every format keeps in its units.
    let format = service.find_format(parameters.media_type.as_deref());
    let newest = load_own_versions(&service.catalog, uuid)?.pop();
    let overrides = newest.map(|copy| identity::load_overrides(service, &copy)).transpose()?.unwrap_or_default();
    let below_edit =
        has_waiting_edit(service, uuid, version)?.then(|| ObjectVersion(version.0.saturating_add(VERSION_STEP)));
    let options = IntakeOptions { label: overrides.label, version: below_edit, ..IntakeOptions::default() };

    let (document, mut amendments) = normalise::prepare_document(service, format, document, options, overrides.user)?;
    for amendment in amendments.values_mut() {
        amendment.warning = None;
    }
    let mut parameters = PublishParameters { amendments, predecessor: Some(*uuid), ..parameters };

    let mut needs_second_person = false;
    let mut next_version = None;
    for planned in crate::publish::parse_and_plan(service, &document, &parameters)? {
        needs_second_person |= planned.plan.audit.needs_second_person();
        let next = &planned.parsed.object;
        if next.uuid == *uuid && next.version <= version {
            return Err(ServiceError::usage_error("this hub cannot number a new version of this format"));
        }
        floors.check_not_weakened(next)?;
        if next.uuid == *uuid {
            next_version = Some(next.version);
        }

        // A revision with a new UUID would lose the list of objects that it is derived from, so copy that list.
        if next.uuid != *uuid
            && let Some(sources) = lineage::load_sources(&service.store, uuid, version)?
        {
            let inputs =
                sources.iter().map(|source| DerivationInput { uuid: source.uuid, version: Some(source.version) });
            parameters.derived_from = Some(Box::new(inputs.collect()));
        }
    }
    Ok(RevisedDocument { document, version: next_version, parameters, needs_second_person })
}

/// [`prepare_revision`] for an object that is not published yet: its document, in the same version.
pub(crate) fn revise_draft(
    service: &Publisher,
    mut object: CtiObject,
    edit: impl Fn(&dyn Schema, &Unit) -> UnitEdit,
) -> Result<Vec<u8>, ServiceError> {
    let format = service.find_format(Some(&object.media_type));
    let edited = apply_edits(format.schema(), &mut object, edit, None)?;
    let (document, floors) = rebuild_document(format, object, &edited)?;
    floors.check_not_weakened(&crate::publish::parse_and_mark_single_object(service, format, &document)?)?;
    Ok(document)
}

/// Writes an edited object as a document, without its removed parts. Also returns the markings that its units must
/// keep.
fn rebuild_document(
    format: &dyn Format,
    object: CtiObject,
    edited: &AppliedEdits,
) -> Result<(Vec<u8>, MinimumMarkings), ServiceError> {
    let floors = MinimumMarkings::from_edited_object(format.schema(), &object, edited);

    // Formats rebuild documents from views. This one is never sent, so any seed will do.
    let seed = AttributeSeed::new(random_bytes().map_err(PublishError::from)?);
    let view = VerifiedView::of_own(object, Suite::Hybrid2026, seed).map_err(PublishError::from)?;
    let view = view.only(|number, _, field| edited.keeps_field(number, field));
    Ok((format.rebuild(&view).map_err(ServiceError::usage_error)?, floors))
}

impl MinimumMarkings {
    fn from_edited_object(schema: &dyn Schema, object: &CtiObject, edited: &AppliedEdits) -> Self {
        let mut floors = Self { hasher: RandomState::new(), markings: HashMap::new() };
        for (number, unit) in object.units.iter().enumerate() {
            // An edited unit may become less restricted, since the text that restricted it may be gone, unless a tag was also lost.
            let keeps_marking = edited.has_lost_tag || !edited.changed.contains(&number);
            if keeps_marking && let Some(field) = schema.value(&unit).or(unit.attributes.first()) {
                floors.markings.insert(floors.hash_field(&unit, field), unit.marking.clone());
            }
        }
        floors
    }

    /// The key includes the value, because positional paths shift when an element is removed.
    fn hash_field(&self, unit: &Unit, field: &Attribute) -> u64 {
        self.hasher.hash_one((&field.path, (unit.kind != UnitKind::Container).then_some(&field.value)))
    }

    fn check_not_weakened(&self, next: &CtiObject) -> Result<(), ServiceError> {
        let is_weaker = |unit: &Unit| {
            let mut before =
                unit.attributes.iter().filter_map(|field| self.markings.get(&self.hash_field(unit, field)));
            before.any(|before| !unit.marking.at_least_as_strict_as(before))
        };
        if next.units.iter().any(|unit| is_weaker(&unit)) {
            return Err(ServiceError::usage_error("the edit would release other parts more widely than before"));
        }
        Ok(())
    }
}

impl RevisedDocument {
    /// Publishes it at once. A format that derives the UUID from the content gives it a new one.
    pub(crate) fn publish(self, service: &Publisher, user: Option<u32>) -> Result<PublishedObject, ServiceError> {
        let request = ReleaseRequest::for_revision(self.document.into(), self.parameters, user);
        let published = dispatch::publish_restriction(service, &request)?.objects.into_iter().next();
        let mut published = published.ok_or_else(|| ServiceError::usage_error("nothing is left of it"))?;
        match published.refused.take() {
            Some(reason) => Err(ServiceError::usage_error(reason)),
            None => Ok(published),
        }
    }
}

/// Edits units in place. Removals are only recorded, because formats rebuild valid documents from redacted views, not from
/// arbitrary units. With `next`, modification times advance.
fn apply_edits(
    schema: &dyn Schema,
    object: &mut CtiObject,
    edit: impl Fn(&dyn Schema, &Unit) -> UnitEdit,
    next: Option<VersionAdvance>,
) -> Result<AppliedEdits, ServiceError> {
    let mut edited = AppliedEdits::default();
    let mut number = 0;
    let version = object.version;
    let mut has_advanced_time = false;

    object.units.change(|unit| {
        let unit_edit = edit(schema, unit);
        edited.apply_and_record_edit(number, unit, &unit_edit);
        if let Some(next) = next
            && next.must_advance_modification_time(unit, &unit_edit, has_advanced_time)
        {
            has_advanced_time |= advance_modification_times(schema, unit, version, next.not_before);
        }
        number += 1;
    });

    if edited.is_container_removed { Err(ServiceError::usage_error("nothing is left of it")) } else { Ok(edited) }
}

/// Moves the modification times of a unit past the version; returns whether it has any.
fn advance_modification_times(
    schema: &dyn Schema,
    unit: &mut Unit,
    version: ObjectVersion,
    not_before: UnixSeconds,
) -> bool {
    let times: Vec<_> =
        unit.attributes.iter().map(|field| next_modification_time(schema, unit, field, version, not_before)).collect();
    let has_any = times.iter().any(Option::is_some);
    for (field, time) in unit.attributes.iter_mut().zip(times) {
        if let Some(time) = time {
            field.value = time;
        }
    }
    has_any
}

/// The next value of a modification time as JSON, in the notation that the field has. `None` for any other field.
fn next_modification_time(
    schema: &dyn Schema,
    unit: &Unit,
    field: &Attribute,
    version: ObjectVersion,
    not_before: UnixSeconds,
) -> Option<String> {
    let time = text(field)?;
    if !schema.roles(unit, field).has(FieldRoles::MODIFIED) {
        return None;
    }

    // The smallest step, so that the next change at the source is still newer.
    if let Ok(seconds) = time.parse::<u64>() {
        let later = seconds.max(version.0).saturating_add(VERSION_STEP);
        return Some(if field.value.starts_with('"') { format!("\"{later}\"") } else { later.to_string() });
    }

    let seconds = u64::try_from(time.parse::<Timestamp>().ok()?.as_second()).ok()? + VERSION_STEP;
    let later = Timestamp::from_second(seconds.max(not_before.0).try_into().ok()?).ok()?;
    Some(format!("\"{later:.3}\""))
}
