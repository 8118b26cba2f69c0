//! Applies a reviewer's answer to a local object. If the format allows, the answer becomes a tag in the document, as if set at the
//! source. Otherwise the hub [remembers](super::remembered) it.

use std::collections::BTreeSet;

use cresset_interop::feed::is_held_for_unclear_text;
use cresset_interop::intake::Amendment;
use cresset_interop::signs::{Fingerprint, fingerprint};
use cresset_interop::{CorrectedDocument, Correction, CorrectionError, Format, ParsedObject, Warning};
use cresset_policy::detectors::answering_element;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use thiserror::Error;

use super::remembered::{EditionAnswers, RememberedAnswer, RememberedAnswers};
use super::{ReviewQueue, Waiting};
use crate::catalog::VERSION_STEP;
use crate::catalog::ownership::load_accepted_versions;
use crate::error::ServiceError;

/// The analyst's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReviewerAnswer {
    /// The TLP level for an object whose label is missing or unreadable, or whose text may indicate a restriction.
    Label(Tlp),
    /// The suspected restrictions are false positives.
    FalseAlarm,
    /// Assigns an identifier role to these units or, if none are listed, to all units in question.
    Role {
        /// Positions in the document.
        units: BTreeSet<u32>,
        /// Whom the values identify, such as an attacker or a victim.
        role: IdentifierRole,
    },
}

/// The result of applying an answer to a review case.
pub struct AppliedAnswer {
    /// The document to publish, with advice on what to fix at its source. The advice is empty if the document needed no fix.
    pub corrected: CorrectedDocument,
    /// The version that it will have.
    pub version: ObjectVersion,
    /// The object's remembered answers before and after this one, if they differ. Save the latter before publishing.
    pub remembered: Option<(RememberedAnswers, RememberedAnswers)>,
}

/// The fingerprints of text that may restrict sharing, such as "do not forward", and awaits a reviewer's decision.
pub fn unresolved_restriction_fingerprints(parsed: &ParsedObject) -> &[Fingerprint] {
    let open = parsed.warnings.iter().find_map(|warning| match warning {
        Warning::OpenSigns(units) => Some(units.as_slice()),
        _ => None,
    });
    open.unwrap_or_default()
}

/// Applies an answer to the document of a review case; `parsed` is that document as it is marked for a release.
pub fn apply_answer(
    queue: &ReviewQueue,
    format: &dyn Format,
    case: &Waiting,
    (native, parsed): (&[u8], &ParsedObject),
    answer: &ReviewerAnswer,
) -> Result<AppliedAnswer, ServiceError> {
    let object = &parsed.object;

    // Write the answer into the document where its format allows. The rest is recorded in `entry`.
    let mut entry = RememberedAnswer::default();
    let mut corrected = correct_document(format, case, native, parsed, answer, &mut entry)?
        .unwrap_or_else(|| CorrectedDocument { native: native.to_vec(), at_the_source: String::new() });

    assign_corrected_version(queue, format, object, &mut corrected, &mut entry)?;
    let version = ObjectVersion(entry.version);

    // Remember what the document cannot carry, and what the next edition of a feed will lack.
    let before = RememberedAnswers::load(&queue.store, &object.uuid)?;
    let mut after = before.clone();
    if !entry.signs.is_empty() || !entry.roles.is_empty() || entry.stated_version.is_some() {
        after.0.push(entry);
    }
    if let Some(answers) = &mut after.1 {
        if keep_for_next_editions(answers, case, (native, object), answer) {
            corrected.at_the_source.clear();
        } else if !corrected.at_the_source.is_empty() {
            corrected.at_the_source = "correct the list's text or title, or give the feed a `--label`".to_owned();
        }
    }

    let is_changed = after.0.len() > before.0.len() || after.1 != before.1;
    let remembered = is_changed.then_some((before, after));
    Ok(AppliedAnswer { corrected, version, remembered })
}

/// Applies a reviewer's answer to a document (`native`) that was held back because its handling was unclear. Where
/// the format allows, the answer becomes a tag in the document. What the document cannot carry goes into `entry`,
/// for the hub to remember. Returns the new document, or `None` if it is unchanged.
fn correct_document(
    format: &dyn Format,
    case: &Waiting,
    native: &[u8],
    parsed: &ParsedObject,
    answer: &ReviewerAnswer,
    entry: &mut RememberedAnswer,
) -> Result<Option<CorrectedDocument>, AnswerError> {
    // Signs are passages that hint at a restriction, such as "do not share" in a comment.
    let signs = unresolved_restriction_fingerprints(parsed);

    match answer {
        // The reviewer chose a TLP label, which settles all signs.
        ReviewerAnswer::Label(tlp) => {
            entry.signs = signs.to_vec();
            entry.label = Some(*tlp);
            add_label(format, native, *tlp, !signs.is_empty())
        }

        // The reviewer found the signs harmless. Only the hub remembers that.
        ReviewerAnswer::FalseAlarm if signs.is_empty() => Err(AnswerError::NoSign),
        ReviewerAnswer::FalseAlarm => {
            entry.signs = signs.to_vec();
            Ok(None)
        }

        // The reviewer said whom an identifier belongs to, such as a victim. If no parts (units) are named, that
        // holds for all that were in question.
        ReviewerAnswer::Role { units, role } => {
            let units_in_question = case.units_of_unknown_role(&parsed.object);
            let units = if units.is_empty() { &units_in_question } else { units };
            add_role_tags(format, native, &parsed.object, units, *role, entry)
        }
    }
}

/// Keeps an answer for the next editions of a feed. Returns whether it will hold for them.
fn keep_for_next_editions(
    answers: &mut EditionAnswers,
    case: &Waiting,
    (native, object): (&[u8], &CtiObject),
    answer: &ReviewerAnswer,
) -> bool {
    match answer {
        ReviewerAnswer::FalseAlarm => true,
        ReviewerAnswer::Label(label) => is_held_for_unclear_text(native) && answers.record_label(case.version, *label),
        ReviewerAnswer::Role { units, role } => {
            let units = if units.is_empty() { &case.units_of_unknown_role(object) } else { units };
            let values = object.units.numbered(units).filter_map(|(_, unit)| find_element_to_tag(object, &unit));
            let values: BTreeSet<ObjectUuid> = values.collect();
            answers.record_role(native, &values, *role);
            !values.contains(&object.uuid)
        }
    }
}

/// Chooses the version under which an object is published after a reviewer has corrected it, and sets it in
/// `entry`, the hub's record of the reviewer's answer. If the version has to be raised, it is also written into the
/// `corrected` document, where the format allows.
fn assign_corrected_version(
    queue: &ReviewQueue,
    format: &dyn Format,
    object: &CtiObject,
    corrected: &mut CorrectedDocument,
    entry: &mut RememberedAnswer,
) -> Result<(), ServiceError> {
    // A stored version is immutable, so its correction needs a higher one.
    let stored = load_accepted_versions(&queue.store, &object.uuid)?;
    let is_stored = stored.iter().any(|record| record.origin == queue.me && record.object.version >= object.version);
    let min_version = object.version.0.saturating_add(if is_stored { VERSION_STEP } else { 0 });

    // The correction itself may have raised the version far enough.
    entry.version = parse_stated_version(format, &corrected.native).unwrap_or(object.version.0);
    if entry.version > object.version.0 || entry.version >= min_version {
        return Ok(());
    }

    // Otherwise try to write the new version into the document.
    let amendment = Amendment { timestamp: Some(min_version), ..Amendment::default() };
    match format.amend(corrected.native.clone(), &[amendment]) {
        Ok(native) if parse_stated_version(format, &native) == Some(min_version) => corrected.native = native,
        // The format cannot carry it. Remember the document's own version, so that the hub can map it to the new
        // one.
        _ => entry.stated_version = Some(entry.version),
    }
    entry.version = min_version;
    Ok(())
}

fn parse_stated_version(format: &dyn Format, native: &[u8]) -> Option<u64> {
    format.summarise(native).ok()?.first()?.timestamp
}

/// Adds the label to the document; `None` if it cannot be added and only resolves suspected restrictions.
fn add_label(
    format: &dyn Format,
    native: &[u8],
    tlp: Tlp,
    has_signs: bool,
) -> Result<Option<CorrectedDocument>, AnswerError> {
    let error = match format.correct(native, &Correction::Label(tlp)) {
        Ok(corrected) => return Ok(Some(corrected)),
        Err(error) => error,
    };

    if error == CorrectionError::Unsupported
        && let Some(amended) = amend_with_label(format, native, tlp)
    {
        return Ok(Some(amended));
    }

    // Several unclear labels would stay held, while the reviewer believes that they are answered.
    let is_unanswered = matches!(error, CorrectionError::SeveralLabels(_));
    if has_signs && !is_unanswered { Ok(None) } else { Err(error.into()) }
}

/// Labels a document whose format has no corrections. `None` unless all its objects take the label.
fn amend_with_label(format: &dyn Format, native: &[u8], tlp: Tlp) -> Option<CorrectedDocument> {
    if !format.summarise(native).ok()?.iter().all(|object| object.takes_label(tlp)) {
        return None;
    }

    let native = format.amend(native.to_vec(), &[Amendment { label: Some(tlp), ..Amendment::default() }]).ok()?;
    Some(CorrectedDocument { native, at_the_source: format!("label it {tlp}") })
}

/// Records a reviewer's answer on whom some identifiers belong to, for example that these addresses are victims'.
/// `units` are the numbers of those parts of the object. The role becomes a tag in the document (`native`) where
/// possible, and otherwise goes into `entry`. Returns the new document if anything was tagged.
fn add_role_tags(
    format: &dyn Format,
    native: &[u8],
    object: &CtiObject,
    units: &BTreeSet<u32>,
    role: IdentifierRole,
    entry: &mut RememberedAnswer,
) -> Result<Option<CorrectedDocument>, AnswerError> {
    // The answer must name at least one unit, and only units that exist. The set is sorted, so check the last.
    let last = *units.last().ok_or(AnswerError::NotAsked)?;
    if last as usize >= object.units.len() {
        return Err(AnswerError::NoUnit(last));
    }

    // Tag as many as the format allows.
    let elements = object.units.numbered(units).filter_map(|(_, unit)| find_element_to_tag(object, &unit)).collect();
    let corrected = tag_elements(format, native, elements, role)?;

    // Remember the role of the others under a fingerprint, by which they are recognised next time.
    for (_, unit) in object.units.numbered(units) {
        let is_tagged = corrected.is_some() && find_element_to_tag(object, &unit).is_some();
        if !is_tagged {
            entry.roles.insert(fingerprint(format.schema(), &unit), role);
        }
    }

    Ok(corrected)
}

/// Writes a role tag on each element. `None` if there are no elements, or the format has no such tags.
fn tag_elements(
    format: &dyn Format,
    native: &[u8],
    elements: BTreeSet<ObjectUuid>,
    role: IdentifierRole,
) -> Result<Option<CorrectedDocument>, AnswerError> {
    if elements.is_empty() {
        return Ok(None);
    }
    match format.correct(native, &Correction::Role { elements, role }) {
        Ok(document) => Ok(Some(document)),
        Err(CorrectionError::Unsupported) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// The element that takes the identifier-role tag for a unit: the unit's own element, or the object itself.
fn find_element_to_tag(object: &CtiObject, unit: &Unit) -> Option<ObjectUuid> {
    match answering_element(unit).last() {
        None => Some(object.uuid),
        Some(PathStep::Uuid(uuid)) => Some(ObjectUuid(*uuid)),
        Some(_) => None,
    }
}

/// Why an answer cannot be applied.
#[derive(Debug, Error)]
pub enum AnswerError {
    /// No such unit.
    #[error("the object has no unit #{0}")]
    NoUnit(u32),
    /// No unit has an unknown identifier role.
    #[error("no unit of this object needs an identifier role")]
    NotAsked,
    /// The object is not held for a suspected restriction.
    #[error("no restriction hint in text holds this object; `cresset review show` says which answer it needs")]
    NoSign,
    /// The document cannot be corrected.
    #[error(transparent)]
    Correct(#[from] CorrectionError),
}

impl From<AnswerError> for ServiceError {
    fn from(error: AnswerError) -> Self {
        Self::usage_error(error.to_string())
    }
}
