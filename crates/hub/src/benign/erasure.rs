//! Finds and erases a data subject's value in the operators' entries.

use std::collections::BTreeSet;

use super::{BenignEntry, BenignValueService};
use crate::error::ServiceError;
use crate::suppression::SubjectValueMatcher;

impl BenignValueService {
    /// The entries with the value in their own value or their reason, including expired ones that are still stored.
    pub(crate) fn find_entries_with_value(&self, needle: &SubjectValueMatcher) -> Vec<BenignEntry> {
        let stored = self.stored.read().clone();
        let has_value = |entry: &&BenignEntry| needle.is_in_text(&entry.value) || needle.is_in_text(&entry.reason);
        stored.entries.iter().filter(has_value).cloned().collect()
    }

    /// Deletes entries. If only an entry's reason contains the value, the reason is redacted and the entry stays in force.
    pub(crate) fn delete_or_redact_entries(
        &self,
        entries: &[BenignEntry],
        needle: &SubjectValueMatcher,
    ) -> Result<(), ServiceError> {
        let keys: BTreeSet<_> = entries.iter().map(BenignEntry::key).collect();
        self.update_and_save_entries(None, |stored| {
            stored.entries.retain(|entry| !(keys.contains(&entry.key()) && needle.is_in_text(&entry.value)));
            for entry in stored.entries.iter_mut().filter(|entry| keys.contains(&entry.key())) {
                entry.reason = needle.replace(&entry.reason, "[erased]").into_owned();
            }
            Ok(())
        })
    }
}
