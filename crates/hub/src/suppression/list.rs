//! The suppression list in memory, indexed so that a lookup does not depend on its length.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::log::leaf::WithdrawReason;

use super::entry::{SuppressedContent, SuppressionEntry, WithdrawnVersionDigests, object_entry_prefix};
use super::key::{KeyedDigest, SuppressionKey};
use super::matcher::SubjectValueMatcher;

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
    pub(super) fn has_incomplete_version(&self, object: &ObjectUuid) -> bool {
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
