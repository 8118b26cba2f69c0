//! The suppression list in memory, and what the digests that an object shares with withdrawn versions say about it.
//!
//! The list is indexed, so that a lookup does not depend on its length.

use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_interop::fingerprint::Fingerprint;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;

use super::entry::{SuppressedContent, SuppressionEntry, WithdrawnVersionDigests, object_entry_prefix};
use super::matcher::{KeyedDigest, SubjectValueMatcher, SuppressionKey};
use crate::catalog::SearchTerm;

/// Digests of withdrawn versions that are kept: some 130 MB of memory, or a million indicators.
const DIGESTS_MAX: usize = 4_000_000;
/// The most versions compared for one digest, newest first. Only versions of a single object share a digest that often.
const VERSIONS_PER_DIGEST_MAX: usize = 64;

#[derive(Clone, Copy, PartialEq, Eq)]
enum MatchedValues {
    Erased,
    ErasedAndCorrected,
}

pub(super) struct SuppressionIndex {
    key: SuppressionKey,
    entries: Vec<SuppressionEntry>,
    positions: BTreeMap<String, usize>,
    index: BTreeSet<(KeyedDigest, usize)>,
    digest_count: usize,
    /// The objects that have, or had, a version that was withdrawn for personal data.
    pub(super) personal: BTreeSet<ObjectUuid>,
    /// The objects that have, or had, a withdrawn version with each digest in its sample.
    samples: BTreeSet<(KeyedDigest, ObjectUuid)>,
    /// Erased and corrected values.
    pub(super) values: Arc<SubjectValueMatcher>,
    /// Erased values only.
    pub(super) erased: Arc<SubjectValueMatcher>,
}

impl SuppressionIndex {
    pub(super) fn new(key: SuppressionKey) -> Self {
        let empty = Arc::new(SubjectValueMatcher::from_spellings(&key, []));
        Self {
            key,
            entries: Vec::new(),
            positions: BTreeMap::new(),
            index: BTreeSet::new(),
            digest_count: 0,
            personal: BTreeSet::new(),
            samples: BTreeSet::new(),
            values: empty.clone(),
            erased: empty,
        }
    }

    pub(super) fn entries(&self) -> &[SuppressionEntry] {
        &self.entries
    }

    pub(super) fn get(&self, name: &str) -> Option<&SuppressionEntry> {
        self.entries.get(*self.positions.get(name)?)
    }

    pub(super) fn entries_with_prefix(&self, prefix: &str) -> impl Iterator<Item = &SuppressionEntry> {
        let named = self.positions.range(prefix.to_owned()..).take_while(move |(name, _)| name.starts_with(prefix));
        named.filter_map(|(_, position)| self.entries.get(*position))
    }

    pub(super) fn find_objects_with_sample(&self, digest: KeyedDigest) -> impl Iterator<Item = ObjectUuid> {
        let range = (digest, ObjectUuid([0; 16]))..=(digest, ObjectUuid([u8::MAX; 16]));
        self.samples.range(range).map(|(_, object)| *object)
    }

    /// Whether a restore had lost some or all of any listed version of an object.
    fn has_incomplete_version(&self, object: &ObjectUuid) -> bool {
        let prefix = object_entry_prefix(object);
        self.entries_with_prefix(&prefix).any(|entry| match &entry.content {
            SuppressedContent::Withdrawn(withdrawn) => withdrawn.is_incomplete == Some(true),
            _ => false,
        })
    }

    pub(super) fn has_withdrawn_version_digests(&self) -> bool {
        !self.index.is_empty()
    }

    /// The positions of the withdrawn versions with a digest.
    pub(super) fn positions_with_digest(&self, digest: KeyedDigest) -> impl Iterator<Item = usize> {
        let found = self.index.range((digest, 0)..=(digest, usize::MAX));
        found.rev().take(VERSIONS_PER_DIGEST_MAX).map(|(_, position)| *position)
    }

    pub(super) fn withdrawn_version_at(&self, position: usize) -> Option<&WithdrawnVersionDigests> {
        match &self.entries.get(position)?.content {
            SuppressedContent::Withdrawn(withdrawn) => Some(withdrawn),
            _ => None,
        }
    }

    /// Adds entries, each in place of an earlier one with its name.
    pub(super) fn extend(&mut self, entries: impl IntoIterator<Item = SuppressionEntry>) {
        let mut has_values = false;
        for entry in entries {
            if self.get(&entry.name).is_some_and(|known| known.changed >= entry.changed) {
                continue;
            }
            has_values |= !matches!(entry.content, SuppressedContent::Withdrawn(_) | SuppressedContent::Evicted);
            self.insert(entry);
        }

        if has_values {
            self.values = self.build_matcher(MatchedValues::ErasedAndCorrected);
            self.erased = self.build_matcher(MatchedValues::Erased);
        }
    }

    /// Adds an entry, or replaces the one with its name, and updates the index of digests.
    fn insert(&mut self, entry: SuppressionEntry) {
        let position = *self.positions.entry(entry.name.clone()).or_insert(self.entries.len());
        self.remove_digests(position);

        if let SuppressedContent::Withdrawn(withdrawn) = &entry.content {
            self.index.extend(withdrawn.indexed_digests().map(|digest| (digest, position)));
            self.digest_count += withdrawn.digest_count();
            self.samples.extend(withdrawn.sample.iter().flatten().map(|digest| (*digest, withdrawn.object)));
            if withdrawn.is_personal_data_withdrawal() {
                self.personal.insert(withdrawn.object);
            }
        }

        match self.entries.get_mut(position) {
            Some(replaced) => *replaced = entry,
            None => self.entries.push(entry),
        }
    }

    /// Takes the digests of the entry at `position`, if there is one, out of the index.
    fn remove_digests(&mut self, position: usize) {
        let Some(entry) = self.entries.get(position) else { return };
        let SuppressedContent::Withdrawn(withdrawn) = &entry.content else { return };
        for digest in withdrawn.indexed_digests() {
            self.index.remove(&(digest, position));
        }
        self.digest_count -= withdrawn.digest_count();
    }

    /// The versions to evict so that the list fits: superseded ones, then errors, then the oldest. Values are never evicted.
    pub(super) fn select_evictions(&self) -> Vec<String> {
        let mut excess = self.digest_count.saturating_sub(DIGESTS_MAX);
        if excess == 0 {
            return Vec::new();
        }

        // The entries of withdrawn versions, the most dispensable first.
        let mut versions = Vec::new();
        for (position, entry) in self.entries.iter().enumerate() {
            versions.extend(self.withdrawn_version_at(position).map(|version| (entry, version)));
        }
        versions.sort_by_key(|(entry, version)| {
            (version.is_newest, version.class.0 != WithdrawReason::Error, entry.changed)
        });

        let mut names = Vec::new();
        for (entry, version) in versions {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(version.digest_count());
            names.push(entry.name.clone());
        }
        names
    }

    fn build_matcher(&self, matched: MatchedValues) -> Arc<SubjectValueMatcher> {
        let spellings = self.entries.iter().flat_map(|entry| match &entry.content {
            SuppressedContent::Erased(spellings) => spellings.as_slice(),
            SuppressedContent::Corrected(spellings) if matched == MatchedValues::ErasedAndCorrected => {
                spellings.as_slice()
            }
            _ => &[],
        });
        Arc::new(SubjectValueMatcher::from_spellings(&self.key, spellings.copied()))
    }
}

pub(super) struct DigestMatch {
    /// `None` for the object as a whole.
    pub(super) source: Option<(usize, Fingerprint)>,
    pub(super) tlp: Tlp,
}

impl DigestMatch {
    /// Whether it is a value, such as a domain, that other sources find by themselves.
    fn is_technical_value(&self) -> bool {
        matches!(self.source, Some((_, Fingerprint::Value { is_personal: false, .. })))
    }

    pub(super) fn is_observation(&self) -> bool {
        matches!(self.source, Some((_, Fingerprint::Observation { .. })))
    }

    /// The term by which the catalog finds this part. It can be searched for elements and values, but not for text.
    pub(super) fn to_search_term(&self) -> Option<SearchTerm> {
        let (_, fingerprint) = self.source.as_ref()?;
        match fingerprint {
            Fingerprint::Version { element, .. } | Fingerprint::Element { element, .. } => {
                Some(SearchTerm::Element(*element))
            }
            Fingerprint::Observation { value, .. } | Fingerprint::Value { value, .. } => {
                Some(SearchTerm::Exact(value.clone()))
            }
            Fingerprint::Text(_) => None,
        }
    }
}

/// An object that has digests in common with withdrawn versions.
pub(super) struct ScreenedObject<'a> {
    pub(super) object: &'a CtiObject,
    pub(super) schema: &'a dyn Schema,
    pub(super) by_operator: bool,
    /// Whether its source has numbered it, rather than this hub.
    pub(super) has_source_version: bool,
    pub(super) is_edition: bool,
    /// Computed only if it is compared as a whole.
    pub(super) details: OnceCell<HashSet<KeyedDigest>>,
}

impl ScreenedObject<'_> {
    /// Whether this hub withdrew a version of this very object.
    pub(super) fn is_own_withdrawn_object(&self, withdrawn: &WithdrawnVersionDigests) -> bool {
        withdrawn.is_own && withdrawn.object == self.object.uuid
    }

    /// Whether only content that a restore has lost could tell a correction of `withdrawn` from a withdrawn version.
    pub(super) fn needs_lost_content_of(&self, withdrawn: &WithdrawnVersionDigests, list: &SuppressionIndex) -> bool {
        if !withdrawn.is_newest || !self.is_own_withdrawn_object(withdrawn) {
            return false;
        }

        // An erased value is refused by itself.
        if withdrawn.has_listed_value == Some(true) {
            return false;
        }

        let is_compared_by_content = !self.has_source_version || withdrawn.is_personal_data_withdrawal();
        is_compared_by_content && list.has_incomplete_version(&withdrawn.object)
    }

    /// Whether this is a feed, and something else was withdrawn for personal data.
    pub(super) fn is_feed_unrelated_to_erasure(&self, withdrawn: &WithdrawnVersionDigests) -> bool {
        self.is_edition && !self.is_own_withdrawn_object(withdrawn) && withdrawn.is_personal_data_withdrawal()
    }

    /// Whether it may be a copy of the newest withdrawn version, and has all of that one's content.
    pub(super) fn may_be_copy_of(
        &self,
        withdrawn: &WithdrawnVersionDigests,
        hits: &[(KeyedDigest, &DigestMatch)],
    ) -> bool {
        let shared = hits.iter().filter(|(digest, _)| withdrawn.content.binary_search(digest).is_ok()).count();
        if !withdrawn.is_newest || shared != withdrawn.content.len() {
            return false;
        }

        let is_comparable = withdrawn.is_personal_data_withdrawal() || !self.has_source_version;
        self.is_own_withdrawn_object(withdrawn)
            || (shared > 0 && is_comparable && !self.is_feed_unrelated_to_erasure(withdrawn))
    }
}

/// Adds a digest to `hits` if it is on the list. Of two occurrences, the one with the less restrictive TLP stays.
pub(super) fn record_hit_if_digest_listed(
    list: &SuppressionIndex,
    hits: &mut BTreeMap<KeyedDigest, DigestMatch>,
    digest: KeyedDigest,
    hit: DigestMatch,
) {
    let is_listed = list.positions_with_digest(digest).next().is_some();
    if is_listed && hits.get(&digest).is_none_or(|known| hit.tlp < known.tlp) {
        hits.insert(digest, hit);
    }
}

/// Whether a part of a withdrawn version is refused by itself, provided that nothing serves it any more.
pub(super) fn is_refused_part(
    withdrawn: &WithdrawnVersionDigests,
    digest: &KeyedDigest,
    hit: &DigestMatch,
    is_correction: bool,
) -> bool {
    let is_identity = !is_correction && withdrawn.identities.binary_search(digest).is_ok();
    let Some(correction) = &withdrawn.correction else { return is_identity };

    // The owner's next version kept this part, so it was not the reason.
    if correction.left_out.binary_search(digest).is_err() {
        return false;
    }

    // An inexact correction may have dropped a value such as a domain for ordinary reasons.
    let is_content = withdrawn.content.binary_search(digest).is_ok();
    is_identity || (is_content && (correction.is_exact || !hit.is_technical_value()))
}

/// Groups hits by the list position of each withdrawn version that has their digest.
pub(super) fn group_by_version<'h>(
    list: &SuppressionIndex,
    hits: &'h BTreeMap<KeyedDigest, DigestMatch>,
) -> BTreeMap<usize, Vec<(KeyedDigest, &'h DigestMatch)>> {
    let mut by_version = BTreeMap::<usize, Vec<_>>::new();
    for (digest, hit) in hits {
        for position in list.positions_with_digest(*digest) {
            by_version.entry(position).or_default().push((*digest, hit));
        }
    }
    by_version
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::ObjectVersion;
    use cresset_protocol::log::private::WithdrawCode;

    use super::*;

    fn entry(name: &str, changed: u64, class: WithdrawReason, details: usize) -> SuppressionEntry {
        let withdrawn = WithdrawnVersionDigests {
            sample: None,
            object: ObjectUuid([1; 16]),
            version: ObjectVersion(1),
            class: WithdrawCode(class),
            is_own: true,
            is_newest: true,
            identities: vec![changed],
            content: Vec::new(),
            details: vec![0; details],
            title: None,
            correction: None,
            has_listed_value: None,
            is_incomplete: None,
        };
        SuppressionEntry { name: name.to_owned(), changed, content: SuppressedContent::Withdrawn(withdrawn) }
    }

    #[test]
    fn the_later_copy_counts_and_errors_make_room_first() {
        let mut list = SuppressionIndex::new(SuppressionKey::derive(b"secret"));
        list.extend([
            entry("a", 2, WithdrawReason::PersonalData, DIGESTS_MAX / 2),
            entry("a", 1, WithdrawReason::Error, 0),
        ]);
        assert_eq!(
            (
                list.positions_with_digest(2).count(),
                list.positions_with_digest(1).count(),
                list.select_evictions().len()
            ),
            (1, 0, 0)
        );
        list.extend([entry("b", 3, WithdrawReason::Error, DIGESTS_MAX / 2)]);
        assert_eq!(list.select_evictions(), ["b"]);
        list.extend([SuppressionEntry { name: "b".to_owned(), changed: 4, content: SuppressedContent::Evicted }]);
        assert_eq!((list.positions_with_digest(3).count(), list.select_evictions().len()), (0, 0));
    }
}
