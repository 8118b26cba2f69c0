//! Turns a submitted file into the document that is planned: decoded, normalised, and amended by the operator's
//! options.
//!
//! Its objects are then parsed and marked. A resubmitted version is recognised even if its formatting differs.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use cresset_interop::feed::{Edition, ListDocument, is_imported_edition};
use cresset_interop::intake::{
    Amendment, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument, StatedLabel, decode,
};
use cresset_interop::{Format, ParseError, ParsedObject, Warning};
use cresset_policy::plan::file::PlanFile;
use cresset_policy::{Engine, Overrides};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::identity::{Identified, Identity, identify, load_assigned_version, load_overrides};
use super::{marking, related};
use crate::catalog::VERSION_STEP;
use crate::catalog::ownership::load_own_versions;
use crate::order::{EventAmendment, EventAmendments};
use crate::parallel;
use crate::publish::{PublishError, Publisher};
use crate::review::{self, RememberedAnswers};
use crate::tables::Table;

/// Maximum document size after decompression.
pub const DOCUMENT_BYTES_MAX: usize = OBJECT_BYTES_MAX as usize;
/// The age at which an unchanged edition of a feed gets a new version. Its values age from the version, and must stay in a block
/// list of the last day.
pub const EDITION_RENEWAL_S: u64 = 12 * 3_600;

/// Maximum units for rebuilding a stored copy for comparison, which takes many times its size in memory.
const REBUILT_UNITS_MAX: usize = 20_000;

/// The options that change a document or its version.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IntakeOptions {
    /// The TLP for objects that state none.
    pub label: Option<Tlp>,
    /// The TLP that `[[share]]` gives them without `label`.
    pub unlabelled: Option<Tlp>,
    /// The distribution level that replaces a narrower one.
    pub distribution: Option<u8>,
    /// Which object a file without a UUID is.
    pub identity: Identity,
    /// The version for an object that states none, in the place of the current time.
    pub version: Option<ObjectVersion>,
}

impl IntakeOptions {
    /// The options that a plan was made with, as far as they had any effect.
    pub fn from_plan(plan: &PlanFile) -> Self {
        let overrides = || plan.objects.iter().filter_map(|object| object.overrides);
        Self {
            label: overrides().find_map(|overrides| overrides.label),
            distribution: overrides().find_map(|overrides| overrides.distribution).map(|(_, to)| to),
            identity: match &plan.objects[..] {
                [only] => Identity::Planned(only.table.object),
                _ => Identity::Ask,
            },
            ..Self::default()
        }
    }
}

/// Decodes and normalises a submitted file, applies the options, and gives every object a UUID and a version.
pub fn prepare_document(
    service: &Publisher,
    format: &dyn Format,
    bytes: Vec<u8>,
    options: IntakeOptions,
    user: Option<u32>,
) -> Result<(Vec<u8>, EventAmendments), PublishError> {
    // An operator may also approve or explain an edition, which must then be the document that a publish would plan.
    let bytes = if is_imported_edition(&bytes) {
        screen_and_identify_edition(service, &bytes, None, options.label)?.edition.document
    } else {
        bytes
    };
    let (mut document, mut amendments) = normalise_and_amend(service, format, bytes, options, user)?;
    if related::format_has_cross_document_dependencies(format) {
        document = related::renumber_resubmitted_documents(service, document, &mut amendments)?;
    }
    Ok((document, amendments))
}

/// An edition without its suppressed rows.
pub(in crate::publish) struct ScreenedEdition {
    pub(in crate::publish) edition: Edition,
    /// The objects whose withdrawal kept rows out.
    pub(in crate::publish) withdrawn: BTreeSet<ObjectUuid>,
}

/// Turns an imported list into an edition (one issue) of its feed, and gives it its UUIDs. Values that were erased
/// here, or are known from another hub's withdrawal, are left out: refusing the whole list would stop the feed for
/// good. Also returns the withdrawn objects because of which values were left out. Reviewers' earlier answers
/// become tags, though no label wider than the publisher's `label`.
pub(in crate::publish) fn screen_and_identify_edition(
    service: &Publisher,
    document: &[u8],
    owner: Option<ObjectUuid>,
    label: Option<Tlp>,
) -> Result<ScreenedEdition, PublishError> {
    let secret = load_or_create_uuid_secret(service)?;
    let erased_values = service.suppressions.suppressed_values();
    let screener = service.suppressions.create_screener_unless_list_empty()?.map(RefCell::new);

    // The callback cannot fail, so a failed lookup leaves the row out and is reported afterwards.
    let withdrawn = RefCell::new(BTreeSet::new());
    let failure = Cell::new(None);
    let is_erased = |text: &str| {
        if !erased_values.is_empty() && erased_values.is_in_content(text) {
            return true;
        }

        // Other hubs' erasures are known here only through their withdrawals.
        let Some(screener) = &screener else { return false };
        match screener.borrow_mut().find_withdrawn_object_containing_text(text) {
            Ok(None) => return false,
            Ok(Some(object)) => {
                withdrawn.borrow_mut().insert(object);
            }
            Err(error) => failure.set(Some(error)),
        }
        true
    };

    let no_list_error = || PublishError::Intake(IntakeError::new("a feed must be a list", "send the list itself"));
    let list = ListDocument::parse(document).ok_or_else(no_list_error)?;
    let feed = list.derive_uuid(&secret, owner).ok_or_else(no_list_error)?;
    let mut answers = RememberedAnswers::load_for_feed(&service.store, &feed)?;
    answers.raise_labels_to(label.unwrap_or(Tlp::Clear));

    let edition = list.into_answered_edition(&secret, owner, &is_erased, Some(&answers));
    if let Some(error) = failure.into_inner() {
        return Err(error.into());
    }
    Ok(ScreenedEdition { edition: edition.ok_or_else(no_list_error)?, withdrawn: withdrawn.into_inner() })
}

/// Normalises a document, and writes the operator's label, distribution and a version into each event that needs
/// them. Also returns what was changed, for the audit record.
fn normalise_and_amend(
    service: &Publisher,
    format: &dyn Format,
    bytes: Vec<u8>,
    options: IntakeOptions,
    user: Option<u32>,
) -> Result<(Vec<u8>, EventAmendments), PublishError> {
    let secret = load_or_create_uuid_secret(service)?;
    let mut normalised = normalise_with_secret(service, format, bytes, &secret)?;
    if related::format_has_cross_document_dependencies(format) {
        normalised.document = related::reassign_reused_uuids(service, normalised.document, &secret)?;
    }

    let has_options = options.label.or(options.unlabelled).is_some()
        || options.distribution.is_some()
        || matches!(options.identity, Identity::Replaces(_) | Identity::Planned(_));
    if !has_options && !normalised.lacks_timestamp {
        return Ok((normalised.document, EventAmendments::new()));
    }

    let events = format.summarise(&normalised.document)?;
    let identities = identify(service, format, &normalised, &events, options.identity)?;
    let mut edits = Vec::new();
    let mut amendments = EventAmendments::new();
    for (event, identified) in events.iter().zip(identities) {
        edits.push(plan_and_record_event_amendment(
            service,
            event,
            identified,
            options,
            user,
            &secret,
            &mut amendments,
        )?);
    }
    Ok((format.amend(normalised.document, &edits)?, amendments))
}

/// Applies the publisher's options to one event of a file, such as a TLP label or MISP distribution given on the
/// command line. Returns the label, distribution and version to write into the event, and records in `amendments`
/// what was overridden.
fn plan_and_record_event_amendment(
    service: &Publisher,
    event: &IntakeSummary,
    Identified { uuid, has_derived_uuid, mut resembles }: Identified,
    options: IntakeOptions,
    user: Option<u32>,
    secret: &[u8; 32],
    amendments: &mut EventAmendments,
) -> Result<Amendment, PublishError> {
    // An option counts only for the events that it changes.
    let mut label = options.label.filter(|label| event.takes_label(*label));
    if let Some(standing) = options.unlabelled
        && label.is_none()
        && event.label == StatedLabel::Absent
        && (standing > Tlp::Green || !service.has_named_recipients(&uuid)?)
    {
        label = Some(standing);
    }
    let level = options.distribution.filter(|level| event.takes_distribution(*level));
    let requested = Overrides { label, distribution: event.distribution.zip(level), ..Overrides::default() };
    let is_overridden = requested != Overrides::default();

    let version = match event.timestamp.map(ObjectVersion).or(options.version) {
        Some(stated) => stated,
        None => assign_version_by_content(service, &uuid, secret, event.digest.unwrap_or_default(), &requested)?,
    };

    // A person has already said that this very content replaces the list.
    if resembles.is_some()
        && load_own_versions(&service.catalog, &uuid)?.iter().any(|copy| copy.object.version == version)
    {
        resembles = None;
    }

    // The audit record says who overrode what.
    let overrides = is_overridden.then_some(Overrides { user, ..requested });
    let warning = build_unapplied_label_warning(event, options);
    let amendment = EventAmendment { overrides, warning, has_derived_uuid, resembles, ..EventAmendment::default() };
    amendments.insert((uuid, version), amendment);

    Ok(Amendment { label, distribution: level, timestamp: Some(version.0), uuid: has_derived_uuid.then_some(uuid) })
}

/// [`prepare_document`] without options for a STIX bundle whose UUID this hub has just made, and whose objects are validated. Nothing is parsed.
pub fn prepare_validated_bundle(service: &Publisher, uuid: ObjectUuid, bundle: &str) -> Result<Vec<u8>, PublishError> {
    let secret = load_or_create_uuid_secret(service)?;
    cresset_interop::stix::normalise_validated(uuid, bundle, |digest| {
        assign_version_by_content(service, &uuid, &secret, digest, &Overrides::default()).map(|version| version.0)
    })
}

/// [`prepare_document`] for a connector, which sets versions itself.
pub fn normalise(service: &Publisher, format: &dyn Format, bytes: Vec<u8>) -> Result<Vec<u8>, PublishError> {
    Ok(normalise_with_secret(service, format, bytes, &load_or_create_uuid_secret(service)?)?.document)
}

fn normalise_with_secret(
    service: &Publisher,
    format: &dyn Format,
    bytes: Vec<u8>,
    secret: &[u8; 32],
) -> Result<NormalisedDocument, PublishError> {
    Ok(format.normalise(decode(bytes, DOCUMENT_BYTES_MAX)?, &IntakeContext { secret, groups: &service.group_ids() })?)
}

fn build_unapplied_label_warning(event: &IntakeSummary, options: IntakeOptions) -> Option<Warning> {
    let asked = options.label.filter(|label| !event.takes_label(*label))?;
    match event.label {
        StatedLabel::Tag(stated) | StatedLabel::InText(stated) if stated != asked => {
            Some(Warning::LabelNotApplied { asked, stated })
        }
        _ => None,
    }
}

/// Chooses a version number for an event without a timestamp: the time at which its content was first seen. The
/// choice is stored, so that submitting the same file again, for example after a dry run with a saved plan, gives
/// the same version.
fn assign_version_by_content(
    service: &Publisher,
    uuid: &ObjectUuid,
    secret: &[u8; 32],
    content_digest: [u8; 32],
    overrides: &Overrides,
) -> Result<ObjectVersion, PublishError> {
    // Fingerprint the content together with the publisher's overrides: changing either makes a new version.
    let digest = domain::NATIVE.digest(&[&secret[..], &content_digest[..], &codec::encode(overrides)[..]]);
    let last_assigned = load_assigned_version(service, uuid)?;

    // The newest version still stands for the assigned one if the hub only numbered that again, for narrower terms.
    let mut newest = None;
    let mut current = None;
    if let Some(record) = load_own_versions(&service.catalog, uuid)?.pop() {
        let version = record.object.version;
        newest = Some(version.0);
        if !is_feed_edition_stale(service, &record)? {
            let is_answered = review::is_reviewed(&service.review, uuid, version)?;
            let stated = if is_answered { None } else { load_overrides(service, &record)?.stated_version };
            current = Some((version.0, stated.map(|stated| stated.0)));
        }
    }

    // The same content keeps its number. But a withdrawn version is never released again, so content that an
    // operator has since allowed needs a new one.
    if let Some((version, assigned_digest)) = &last_assigned
        && (Some(*version) > newest || current.is_some_and(|(own, stated)| *version == own || Some(*version) <= stated))
        && !service.suppressions.is_republication_allowed(uuid, ObjectVersion(*version))
        && *assigned_digest == digest
    {
        return Ok(ObjectVersion(*version));
    }

    // Otherwise take the current time, but stay above every earlier version.
    let last = newest.max(last_assigned.map(|(version, _)| version));
    let version = last.map_or(0, |last| last.saturating_add(VERSION_STEP)).max(service.log.now().0);

    // Remember the choice: the version as 8 bytes, followed by the fingerprint.
    Table::AssignedVersions
        .open(&service.store)
        .set(uuid.hyphenated(), &[&version.to_be_bytes()[..], &digest].concat())?;
    Ok(ObjectVersion(version))
}

/// Whether a version is an edition of a feed that is old, or has used up a quarter of its retention period.
fn is_feed_edition_stale(service: &Publisher, record: &ObjectRecord) -> Result<bool, StoreError> {
    let period = record.retain_until.map_or(u64::MAX, |time| time.0.saturating_sub(record.stored.0));
    let age = service.log.now().0.saturating_sub(record.stored.0.min(record.object.version.0));
    // An expired edition has no tags left, so go by the row.
    Ok(age >= EDITION_RENEWAL_S.min(period / 4)
        && Table::Feeds.open(&service.store).contains(record.object.uuid.hyphenated())?)
}

/// The secret that UUIDs are derived with. Releases up to 0.4.0 stored a random one, which stays in use.
pub(in crate::publish) fn load_or_create_uuid_secret(service: &Publisher) -> Result<[u8; 32], PublishError> {
    if let Some(secret) = Table::UuidSecret.open(&service.store).get("")?.and_then(|row| row.try_into().ok()) {
        return Ok(secret);
    }
    let secret = service.secrets.derive_uuid_secret();
    Table::UuidSecret.open(&service.store).set("", &secret)?;
    Ok(secret)
}

/// Parses a document (`native`) into objects, and gives each of their parts (units) a marking: the rules for who
/// may see it. Markings come from labels, source defaults, hints in text such as "do not share", and detectors of
/// sensitive data. Detectors split units, so unit numbers always refer to the result of this function.
pub(in crate::publish) fn parse_and_mark(
    service: &Publisher,
    engine: &Engine,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<Vec<ParsedObject>, PublishError> {
    // STIX documents also inherit markings from each other.
    if related::format_has_cross_document_dependencies(format) {
        return related::parse_and_mark_stix(service, engine, native, &[]);
    }

    // Mark the objects in parallel, with the answers that reviewers gave about them earlier.
    let objects = format.parse_all(native).map_err(PublishError::Parse)?;
    let with_answers = RememberedAnswers::load_and_assign_versions(&service.store, objects)?;
    let results = parallel::PUBLISH.map(with_answers, |(mut parsed, answers)| -> Result<_, PublishError> {
        let files = marking::apply_labels(engine, format, &answers, &mut parsed)?;
        marking::apply_detectors(service, format, &answers, &mut parsed, &files)?;
        Ok(parsed)
    });

    // Pass each restriction on to the units that depend on the restricted one.
    let mut marked = Vec::with_capacity(results.len());
    for result in results {
        let mut parsed = result?;
        format.restrict_dependents(&mut parsed.object).map_err(PublishError::Parse)?;
        marked.push(parsed);
    }
    Ok(marked)
}

/// Parses a single-object document and gives it the markings that it would get if published now.
pub fn parse_and_mark_single_object(
    service: &Publisher,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<CtiObject, PublishError> {
    Ok(parse_single_object_with_warnings(service, format, native)?.object)
}

/// Like [`parse_and_mark_single_object`], and also returns the warnings.
pub fn parse_single_object_with_warnings(
    service: &Publisher,
    format: &(dyn Format + Sync),
    native: &[u8],
) -> Result<ParsedObject, PublishError> {
    let mut objects = parse_and_mark(service, &service.policy.current_engine(), format, native)?;
    match (objects.pop(), objects.len()) {
        (Some(one), 0) => Ok(one),
        (one, others) => Err(PublishError::Parse(ParseError::Several(others + usize::from(one.is_some())))),
    }
}

/// Reuses the stored copy's digest if the object differs only in formatting or normalisation, so that it is not rejected as
/// different content. Returns whether the digest changed.
pub(in crate::publish) fn adopt_stored_digest(
    service: &Publisher,
    object: &mut CtiObject,
) -> Result<bool, PublishError> {
    let stored = load_own_versions(&service.catalog, &object.uuid)?
        .into_iter()
        .rfind(|record| record.object.version == object.version);
    // A copy that cannot be read is reported when its seed is needed.
    let Some(Ok(Some(view))) = stored.map(|record| service.catalog.open(&record.object)) else {
        return Ok(false);
    };
    let Some(digest) = view.native_digest().filter(|digest| **digest != object.native_digest) else { return Ok(false) };

    let is_same = has_units_of(service, object, &view);
    if is_same {
        object.native_digest = *digest;
    }
    Ok(is_same)
}

/// Whether an object has the content and markings of a stored copy, apart from formatting.
pub(in crate::publish) fn has_units_of(service: &Publisher, object: &CtiObject, copy: &VerifiedView) -> bool {
    are_units_equal(copy.units(), &object.units)
        || reparse_stored_units(service, copy, &object.media_type)
            .is_some_and(|units| are_units_equal(&units, &object.units))
}

/// The units that a stored copy would have if it were submitted now. `None` if it is too large, or that fails.
fn reparse_stored_units(service: &Publisher, view: &VerifiedView, media_type: &str) -> Option<Units> {
    if view.units().len() > REBUILT_UNITS_MAX {
        return None;
    }
    let format = service.catalog.formats.get(media_type).ok()?;
    let document = normalise(service, format, format.rebuild(view).ok()?).ok()?;
    Some(parse_and_mark_single_object(service, format, &document).ok()?.units)
}

fn are_units_equal(one: &Units, other: &Units) -> bool {
    one.len() == other.len() && one.iter().zip(other.iter()).all(|(one, other)| *one == *other)
}
