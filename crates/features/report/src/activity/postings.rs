//! Which objects have the terms that a report can be about: those that several hubs name, and vulnerabilities.
//!
//! They are found once for each count, in the background, so that a report need not compare all terms of its period.

use std::sync::Arc;

use super::fact::Fact;
use super::term::{Key, Kind, Term};

/// Terms that are sorted at a time: 64 MiB.
const PASS_TERMS: usize = 4 << 20;

/// A term of an object.
#[derive(Clone, Copy)]
pub(crate) struct Posting {
    pub(crate) term: Term,
    /// The place of the object in the order of arrival.
    pub(crate) object: u32,
}

/// Sorted by key, then by object.
pub(crate) struct Postings(Vec<Posting>);

impl Postings {
    /// Of objects in the order of their arrival, which have so many terms together. `hub` gives the hub of the object at a place.
    pub(super) fn of<'f, H: PartialEq>(
        facts: impl Iterator<Item = &'f Arc<Fact>> + Clone,
        terms: usize,
        hub: impl Fn(u32) -> H,
    ) -> Self {
        let order = |posting: &Posting| (posting.term.key(), posting.object);
        let passes = terms.div_ceil(PASS_TERMS) as u64;
        let mut sorted = Vec::new();
        let mut kept = Vec::new();
        for pass in 0..passes {
            sorted.clear();
            for (fact, object) in facts.clone().zip(0..) {
                let terms = fact.terms.iter().filter(|term| term.key().0 % passes == pass);
                sorted.extend(terms.map(|&term| Posting { term, object }));
            }
            sorted.sort_unstable_by_key(order);
            for equal in by_key(&sorted) {
                let Some((first, others)) = equal.split_first() else { continue };
                let crosses = || others.iter().any(|other| hub(other.object) != hub(first.object));
                if first.term.key().kind() == Kind::Vulnerability || crosses() {
                    kept.extend_from_slice(equal);
                }
            }
        }
        kept.sort_unstable_by_key(order);
        kept.shrink_to_fit();
        Self(kept)
    }

    /// Those of each key.
    pub(crate) fn by_key(&self) -> impl Iterator<Item = &[Posting]> {
        by_key(&self.0)
    }

    /// Those of one key; `None` if it is not among the kept ones, whatever objects have it.
    pub(crate) fn of_key(&self, key: Key) -> Option<&[Posting]> {
        let start = self.0.partition_point(|it| it.term.key() < key);
        let end = self.0.partition_point(|it| it.term.key() <= key);
        self.0.get(start..end).filter(|postings| !postings.is_empty())
    }
}

fn by_key(sorted: &[Posting]) -> impl Iterator<Item = &[Posting]> {
    sorted.chunk_by(|one, other| one.term.key() == other.term.key())
}
