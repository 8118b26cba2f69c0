//! Review answers that cannot be written into the document. They are keyed by object and unit content, so they work in every format
//! and apply to later versions while the unit is unchanged.
//!
//! The source of a feed cannot add tags, so the hub writes the answers about it into each edition.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::feed::{Edition, FeedAnswers, list_comments};
use cresset_interop::signs::{self, Fingerprint, SignVerdict};
use cresset_interop::{Format, ParseError, ParsedObject};
use cresset_policy::detectors::has_identifier;
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::tables::Table;

const PREFETCHED: usize = 1_024;

/// The answers about one object, oldest first.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub struct RememberedAnswers(
    #[n(0)] pub(super) Vec<RememberedAnswer>,
    /// Present if the object is a feed.
    #[n(1)]
    pub(super) Option<EditionAnswers>,
);

#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct RememberedAnswer {
    /// The first version that it applies to. Earlier versions are immutable.
    #[n(0)]
    pub(super) version: u64,
    /// The version in the document itself, if the format does not allow rewriting it to `version`.
    #[n(1)]
    pub(super) stated_version: Option<u64>,
    /// The suspected restrictions that it resolves.
    #[n(2)]
    pub(super) signs: Vec<Fingerprint>,
    /// The TLP level that they imply; `None` for a false positive.
    #[n(3)]
    pub(super) label: Option<Tlp>,
    /// Units whose identifiers had no role.
    #[n(4)]
    pub(super) roles: BTreeMap<Fingerprint, IdentifierRole>,
}

impl RememberedAnswers {
    pub(super) fn load(store: &Store, uuid: &ObjectUuid) -> Result<Self, StoreError> {
        Ok(Table::ReviewAnswers.open(store).get_cbor(uuid.hyphenated())?.unwrap_or_default())
    }

    /// Replaces the object's stored answers.
    pub fn save(&self, store: &Store, uuid: &ObjectUuid) -> Result<(), StoreError> {
        Table::ReviewAnswers.open(store).set_cbor(uuid.hyphenated(), self)
    }

    /// The answers that hold for the next edition of a feed.
    pub(crate) fn load_for_feed(store: &Store, feed: &ObjectUuid) -> Result<EditionAnswers, StoreError> {
        Ok(Self::load(store, feed)?.1.unwrap_or_default())
    }

    /// Records that a feed has a new edition. `confirmed` is the label under which its publisher has accepted its text.
    pub(crate) fn advance_feed(
        store: &Store,
        edition: &Edition,
        version: ObjectVersion,
        confirmed: Option<Tlp>,
    ) -> Result<(), StoreError> {
        let mut answers = Self::load(store, &edition.uuid)?;
        let before = answers.1.clone();
        let feed_answers = answers.1.get_or_insert_default();
        feed_answers.advance_to(edition, version);
        if let Some(label) = confirmed {
            feed_answers.record_label(version, label);
        }

        if answers.1 == before { Ok(()) } else { answers.save(store, &edition.uuid) }
    }

    /// Pairs each object with the answers that apply to it, and sets the version that they assigned.
    pub(crate) fn load_and_assign_versions(
        store: &Store,
        mut objects: Vec<ParsedObject>,
    ) -> Result<Vec<(ParsedObject, Self)>, StoreError> {
        let mut all = Vec::with_capacity(objects.len());
        for chunk in objects.chunks_mut(PREFETCHED) {
            let _prefetch =
                Table::ReviewAnswers.open(store).prefetch(chunk.iter().map(|parsed| parsed.object.uuid.hyphenated()));
            for ParsedObject { object, .. } in chunk {
                let mut answers = Self::load(store, &object.uuid)?;
                if let Some(entry) = answers.0.iter().rfind(|entry| entry.stated_version == Some(object.version.0)) {
                    object.version = ObjectVersion(entry.version);
                }
                answers.0.retain(|entry| entry.version <= object.version.0);
                all.push(answers);
            }
        }
        Ok(objects.into_iter().zip(all).collect())
    }

    /// Applies the restrictions indicated in an object's text, unless an answer dismisses them. Returns the text of its files.
    pub(crate) fn apply_text_restrictions(
        &self,
        format: &dyn Format,
        parsed: &mut ParsedObject,
    ) -> Result<signs::FileTexts, ParseError> {
        let verdict = |entry: &RememberedAnswer| entry.label.map_or(SignVerdict::FalseAlarm, SignVerdict::Label);
        let verdicts = self.0.iter().flat_map(|entry| entry.signs.iter().map(move |unit| (*unit, verdict(entry))));
        signs::restrict_and_read_files(format, parsed, &verdicts.collect())
    }

    /// Assigns the reviewed identifier roles to units whose role is unknown.
    pub(crate) fn apply_roles(&self, format: &dyn Format, object: &mut CtiObject) {
        let roles: BTreeMap<_, _> = self.0.iter().flat_map(|entry| &entry.roles).collect();
        if roles.is_empty() {
            return;
        }
        object.units.change(|unit| {
            if unit.marking.identifier_role == Some(IdentifierRole::Unknown)
                && let Some(&&role) = roles.get(&signs::fingerprint(format.schema(), unit))
            {
                unit.marking = replace_role(&unit.marking, role);
                unit.attributes.retain(|field| role != IdentifierRole::Attacker || field.coarser_of().is_none());
            }
        });
    }
}

/// Builds a new marking with the role, because merging could only make the role stricter.
fn replace_role(marking: &Marking, role: IdentifierRole) -> Marking {
    let handling = HandlingRules {
        identifier_role: Some(role).filter(|role| *role != IdentifierRole::Attacker),
        releasable_to: marking.releasable_to.clone(),
        not_releasable_to: marking.not_releasable_to.clone(),
        releasable_to_hubs: marking.releasable_to_hubs.clone(),
        not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
        groups: marking.groups.clone(),
        purposes: marking.purposes.clone(),
        lawful_bases: marking.lawful_bases.clone(),
        classifications: marking.classifications.clone(),
        licences: marking.licences.clone(),
        languages: marking.languages.clone(),
        ..**marking
    };
    Marking::stated(handling).unwrap_or_else(|_| marking.clone())
}

/// The answers that hold for the next edition. They have only UUIDs and digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct EditionAnswers {
    /// The role of each value, with the digest of the comment that the reviewer saw.
    #[n(0)]
    roles: BTreeMap<ObjectUuid, (IdentifierRole, Fingerprint)>,
    /// The label that each unclear line was given.
    #[n(1)]
    labels: BTreeMap<Fingerprint, Tlp>,
    /// The version of the last edition and its unclear lines, which are not in its document.
    #[n(2)]
    asked: Option<(ObjectVersion, BTreeSet<Fingerprint>)>,
}

impl EditionAnswers {
    /// Records the role of some values of the edition `native`.
    pub(super) fn record_role(&mut self, native: &[u8], values: &BTreeSet<ObjectUuid>, role: IdentifierRole) {
        for (value, comment) in list_comments(native).into_iter().filter(|(value, _)| values.contains(value)) {
            self.roles.insert(value, (role, digest_comment(&value, &comment)));
        }
    }

    /// Records a label for the unclear lines of the edition with this version. Returns whether those are known.
    pub(super) fn record_label(&mut self, version: ObjectVersion, label: Tlp) -> bool {
        let Some((_, lines)) = self.asked.as_ref().filter(|(asked, _)| *asked <= version) else { return false };
        self.labels = lines.iter().map(|line| (*line, label)).collect();
        true
    }

    /// Forgets the values that a new edition lacks, and notes what a reviewer of it would be asked.
    fn advance_to(&mut self, edition: &Edition, version: ObjectVersion) {
        self.roles.retain(|value, _| edition.values.contains(value));
        self.asked =
            edition.header.unclear_lines.clone().filter(|lines| !lines.is_empty()).map(|lines| (version, lines));
    }

    /// Makes no label wider than the one that the publisher sets now.
    pub(crate) fn raise_labels_to(&mut self, floor: Tlp) {
        self.labels.values_mut().for_each(|label| *label = floor.max(*label));
    }
}

impl FeedAnswers for EditionAnswers {
    fn find_role(&self, value: &ObjectUuid, comment: &str) -> Option<IdentifierRole> {
        let (role, seen) = self.roles.get(value)?;

        // The tag covers the comment too, so it must not release somebody whom a new comment names.
        let names_others = has_identifier(comment) && *seen != digest_comment(value, comment);
        if *role == IdentifierRole::Attacker && names_others { None } else { Some(*role) }
    }

    fn find_label(&self, unclear_lines: &BTreeSet<Fingerprint>) -> Option<Tlp> {
        let labels: Option<Vec<Tlp>> = unclear_lines.iter().map(|line| self.labels.get(line).copied()).collect();
        labels?.into_iter().max()
    }
}

fn digest_comment(value: &ObjectUuid, comment: &str) -> Fingerprint {
    domain::NATIVE.digest(&[value.0.as_slice(), comment.as_bytes()]).first_chunk().copied().unwrap_or_default()
}
