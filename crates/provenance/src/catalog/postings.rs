//! Reading the index: for each term the uuids of the objects that have it, in ascending order.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::sync::atomic::Ordering;

use cresset_protocol::ids::ObjectUuid;

use super::entry::posting;
use super::term::{Term, UNINDEXED};
use crate::catalog::Catalog;
use crate::db::Keys;
use crate::error::{Result, StoreError};
use crate::schema::Cf;

/// Postings of one term that are read at a time.
const CHUNK: usize = 32;

/// Postings that one query holds in memory for terms that cannot be read lazily.
const COLLECTED_MAX: usize = 1 << 20;

pub(super) const FIRST_UUID: ObjectUuid = ObjectUuid([0; 16]);

/// Reads postings from the index.
pub(super) struct Postings<'a> {
    catalog: &'a Catalog,
    keys: Keys<'a>,
    /// What is left of [`COLLECTED_MAX`].
    room: usize,
}

impl<'a> Postings<'a> {
    pub(super) fn new(catalog: &'a Catalog) -> Self {
        Self { catalog, keys: catalog.db.keys(Cf::Index), room: COLLECTED_MAX }
    }

    /// Up to `limit` postings of a term, from a uuid on.
    fn read(&mut self, term: Term, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>> {
        let mut found = Vec::new();
        self.keys.seek(&posting(term.first, from.as_bytes()));
        while found.len() < limit
            && let Some(key) = self.keys.key()?
        {
            let (of, uuid) = parse(key)?;
            if of > term.last {
                break;
            }
            found.push(uuid);
            self.keys.advance();
        }
        self.catalog.count_catalog_rows(found.len() + 1);
        Ok(found)
    }

    /// All postings of a term, if there is room for that many copies of them.
    fn read_all(&mut self, term: Term, copies: usize) -> Result<Option<Vec<ObjectUuid>>> {
        let limit = self.room / copies.max(1);
        let found = self.read(term, &FIRST_UUID, limit + 1)?;
        self.room = self.room.saturating_sub(found.len() * copies);
        Ok((found.len() <= limit).then_some(found))
    }
}

pub(super) fn parse(key: &[u8]) -> Result<(u64, ObjectUuid)> {
    let parts = key.first_chunk().zip(key.last_chunk()).ok_or(StoreError::Inconsistent { what: "index" })?;
    Ok((u64::from_be_bytes(*parts.0), ObjectUuid(*parts.1)))
}

/// The uuids of one term that are not consumed yet.
struct List {
    buffer: VecDeque<ObjectUuid>,
    /// Set while the index may have more of them.
    term: Option<Term>,
}

impl List {
    fn complete(mut uuids: Vec<ObjectUuid>) -> Self {
        uuids.sort_unstable();
        Self { buffer: uuids.into(), term: None }
    }

    fn seek(&mut self, postings: &mut Postings<'_>, target: &ObjectUuid) -> Result<Option<ObjectUuid>> {
        self.buffer.drain(..self.buffer.partition_point(|uuid| uuid < target));
        if let Some(term) = self.term.filter(|_| self.buffer.is_empty()) {
            self.buffer = postings.read(term, target, CHUNK)?.into();
            self.term = (self.buffer.len() == CHUNK).then_some(term);
        }
        Ok(self.buffer.front().copied())
    }
}

/// The objects that have any of several terms.
pub(super) struct Union {
    lists: Vec<List>,
    /// The first uuid of each list that has one.
    heads: BinaryHeap<Reverse<(ObjectUuid, usize)>>,
}

impl Union {
    /// `None` if the terms match too much to narrow a scan down.
    pub(super) fn of_terms(postings: &mut Postings<'_>, terms: &[Term], from: &ObjectUuid) -> Result<Option<Self>> {
        let markers = [Term::WILDCARDS.first, Term::WILDCARDS.last].map(|key| Term { first: key, last: key });
        // In the order of the index, so that reading only moves forward.
        let terms: BTreeSet<Term> = terms.iter().copied().chain(markers).collect();
        let mut union = Self { lists: Vec::new(), heads: BinaryHeap::new() };
        for term in terms {
            let mut list = match term.first == term.last {
                true => List { buffer: VecDeque::new(), term: Some(term) },
                // The postings of a range are not in uuid order.
                false => match postings.read_all(term, 1)? {
                    Some(uuids) => List::complete(uuids),
                    None => return Ok(None),
                },
            };
            if let Some(head) = list.seek(postings, from)? {
                union.heads.push(Reverse((head, union.lists.len())));
                union.lists.push(list);
            }
        }
        Ok(Some(union))
    }

    pub(super) fn of_uuids(uuids: Vec<ObjectUuid>) -> Self {
        let list = List::complete(uuids);
        Self { heads: list.buffer.front().map(|head| Reverse((*head, 0))).into_iter().collect(), lists: vec![list] }
    }

    /// The first uuid at or after `target`. Targets must not decrease.
    pub(super) fn seek(&mut self, postings: &mut Postings<'_>, target: &ObjectUuid) -> Result<Option<ObjectUuid>> {
        while let Some(Reverse((head, number))) = self.heads.peek().copied() {
            if head >= *target {
                return Ok(Some(head));
            }
            self.heads.pop();
            if let Some(list) = self.lists.get_mut(number) {
                self.heads.extend(list.seek(postings, target)?.map(|head| Reverse((head, number))));
            }
        }
        Ok(None)
    }
}

impl Catalog {
    /// For each group of terms, the objects of which some version may have one of them. Unindexed objects are in every set.
    /// `None` for a group that matches too much to hold in memory; [`Catalog::scan`] has no such limit.
    ///
    /// # Errors
    /// The database's.
    pub fn candidates(&self, groups: &[Vec<Term>]) -> Result<Vec<Option<BTreeSet<ObjectUuid>>>> {
        let mut postings = Postings::new(self);
        let mut found = vec![postings.read_all(Term::WILDCARDS, groups.len())?.map(BTreeSet::from_iter); groups.len()];
        let numbered =
            groups.iter().enumerate().flat_map(|(number, terms)| terms.iter().map(move |term| (*term, number)));
        let mut wanted: Vec<(Term, usize)> = numbered.collect();
        wanted.sort_unstable();
        for same in wanted.chunk_by(|a, b| a.0 == b.0) {
            let Some((term, _)) = same.first() else { continue };
            let uuids = postings.read_all(*term, same.len())?;
            for (_, number) in same {
                match (found.get_mut(*number), &uuids) {
                    (Some(Some(set)), Some(uuids)) => set.extend(uuids),
                    (Some(set), None) => *set = None,
                    _ => {}
                }
            }
        }
        Ok(found)
    }

    /// As [`Catalog::candidates`] for single terms, but `None` for each that more than `limit` objects have. It reads no more than that.
    ///
    /// # Errors
    /// The database's.
    pub fn few_candidates(&self, terms: &[Term], limit: usize) -> Result<Vec<Option<Vec<ObjectUuid>>>> {
        let mut postings = Postings::new(self);
        let wildcards = postings.read(Term::WILDCARDS, &FIRST_UUID, limit + 1)?;
        let mut wanted: Vec<(Term, usize)> = terms.iter().copied().zip(0..).collect();
        wanted.sort_unstable();
        let mut found = Vec::with_capacity(terms.len());
        for (term, number) in wanted {
            let uuids = [postings.read(term, &FIRST_UUID, limit + 1)?, wildcards.clone()].concat();
            found.push((number, (uuids.len() <= limit).then_some(uuids)));
        }
        found.sort_unstable_by_key(|(number, _)| *number);
        Ok(found.into_iter().map(|(_, uuids)| uuids).collect())
    }

    /// The single terms within a range that any object has. It costs one seek for each, however many objects have it.
    ///
    /// # Errors
    /// The database's.
    pub fn terms_within(&self, range: Term) -> Result<Vec<Term>> {
        let (mut keys, mut found, mut next) = (self.db.keys(Cf::Index), Vec::new(), Some(range.first));
        while let Some(from) = next {
            keys.seek(&posting(from, FIRST_UUID.as_bytes()));
            let term = keys.key()?.map(parse).transpose()?.map(|(term, _)| term).filter(|term| range.contains(*term));
            found.extend(term.map(|term| Term { first: term, last: term }));
            next = term.and_then(|term| term.checked_add(1));
        }
        self.count_catalog_rows(found.len() + 1);
        Ok(found)
    }

    /// Up to `limit` objects that have an unindexed version, from a uuid on.
    ///
    /// # Errors
    /// The database's.
    pub fn unindexed(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>> {
        Postings::new(self).read(Term { first: UNINDEXED, last: UNINDEXED }, from, limit)
    }

    /// Compacts away the postings that marked objects as unindexed, which every query would have to skip.
    pub fn finish_indexing(&self) {
        self.db.compact(Cf::Index, &UNINDEXED.to_be_bytes());
        self.db.compact(Cf::Index, &Term::modified_since(u64::MAX).first.to_be_bytes());
    }

    /// Rows of the catalog that queries have read since the store was opened.
    pub fn catalog_rows_read(&self) -> u64 {
        self.catalog_rows.load(Ordering::Relaxed)
    }

    pub(super) fn count_catalog_rows(&self, rows: usize) {
        self.catalog_rows.fetch_add(rows as u64, Ordering::Relaxed);
    }
}
