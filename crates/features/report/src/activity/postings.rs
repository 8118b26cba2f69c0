//! An inverted index of the terms relevant to reports: topics, vulnerabilities, and values that several hubs mention.
//!
//! It is built in the background for each snapshot, so that a report need not compare all terms of its period.

use std::sync::Arc;

use super::object_stats::ObjectStats;
use super::term::{ActivityTermKey, ObjectTerm, TermKeyKind};

/// Number of terms sorted in one pass, which takes 64 MiB of memory.
const PASS_TERMS: usize = 4 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Posting {
    pub(crate) term: ObjectTerm,
    /// The object's index in arrival order.
    pub(crate) object: u32,
}

/// Sorted by key, then by object.
pub(crate) struct Postings(Vec<Posting>);

impl Postings {
    /// Builds an inverted index: a sorted list of postings, each of which says that one object mentions one term.
    /// `objects` come in arrival order and have `term_count` terms in all. `hub_of` maps an object's index to its
    /// hub.
    pub(super) fn build<'f, H: PartialEq>(
        objects: impl Iterator<Item = &'f Arc<ObjectStats>> + Clone,
        term_count: usize,
        hub_of: impl Fn(u32) -> H,
    ) -> Self {
        let sort_key = |posting: &Posting| (posting.term.key(), posting.object);
        let mut candidates = Vec::new();
        let mut indexed = Vec::new();

        // To bound memory, each pass sorts only the terms whose hash leaves one remainder. All mentions of a term
        // therefore fall into the same pass.
        let passes = term_count.div_ceil(PASS_TERMS) as u64;
        for pass in 0..passes {
            candidates.clear();
            for (stats, object) in objects.clone().zip(0..) {
                let terms = stats.terms.iter().filter(|term| term.key().0 % passes == pass);
                candidates.extend(terms.map(|&term| Posting { term, object }));
            }
            candidates.sort_unstable_by_key(sort_key);

            // Sorting has put the postings of each term together. Drop values, such as addresses, that only one hub
            // mentions: reports look for those that hubs have in common.
            for group in group_by_key(&candidates).filter(|group| is_worth_indexing(group, &hub_of)) {
                indexed.extend_from_slice(group);
            }
        }

        // Merge the results of the passes.
        indexed.sort_unstable_by_key(sort_key);
        indexed.shrink_to_fit();
        Self(indexed)
    }

    pub(crate) fn group_by_key(&self) -> impl Iterator<Item = &[Posting]> {
        group_by_key(&self.0)
    }

    /// Returns the postings of `key`, or `None` if the key is not indexed. Objects may still contain such a key.
    pub(crate) fn get(&self, key: ActivityTermKey) -> Option<&[Posting]> {
        let start = self.0.partition_point(|posting| posting.term.key() < key);
        let end = self.0.partition_point(|posting| posting.term.key() <= key);
        self.0.get(start..end).filter(|postings| !postings.is_empty())
    }
}

/// Whether to index the mentions of one term. A value is indexed only if several hubs mention it. Other terms
/// always are, because another hub may know an actor by another name.
fn is_worth_indexing<H: PartialEq>(group: &[Posting], hub_of: &impl Fn(u32) -> H) -> bool {
    let Some((first, others)) = group.split_first() else { return false };
    let is_value = first.term.key().kind() == TermKeyKind::Value;
    !is_value || others.iter().any(|other| hub_of(other.object) != hub_of(first.object))
}

fn group_by_key(sorted: &[Posting]) -> impl Iterator<Item = &[Posting]> {
    sorted.chunk_by(|one, other| one.term.key() == other.term.key())
}
