//! Review answers that cannot be written into the document. They are keyed by object and unit content, so they work in every format
//! and apply to later versions while the unit is unchanged.

use std::collections::BTreeMap;

use cresset_interop::feed::Edition;
use cresset_interop::signs::{self, Fingerprint, SignVerdict};
use cresset_interop::{Format, ParseError, ParsedObject};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::feed_answers::EditionAnswers;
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
