//! The index: for each term the uuids of the objects that have it.
//!
//! A term's single postings are in uuid order, so a scan reads them lazily. Runs, and postings for a range of terms or times, are
//! unordered and must be read completely before they can be used.
//!
//! A *run* is one row of the index for all objects of a batch that share a term, such as their origin or a tag.
//!
//! A run's key is the term, the nil uuid and the batch id; the value lists the uuids. Each object stores the batch id after its
//! terms, so that an erasure can find the rows. Indicator values are never stored in runs.
//!
//! A *term* is one byte that names its kind, and seven bytes of keyed hash.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap, VecDeque};
use std::sync::atomic::Ordering;

use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::hmac;
use cresset_protocol::ids::ObjectUuid;
use minicbor::{Decode, Encode};

use crate::catalog::Catalog;
use crate::db::{Batch, KeyRange};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key, range_end};

/// Index rows per term in the first read, which covers all terms of a query, and in each later read.
const FIRST_ROWS: usize = 16;
const ROWS: usize = 128;
const TERMS_AT_ONCE: usize = 1_024;
/// Postings that a group of terms holds in memory.
const COLLECTED_MAX: usize = 1 << 20;
/// Cost model: rejecting an object costs about as much as reading 64 rows, and a row as much as 16 postings of a run.
const ROWS_PER_REJECTION: usize = 64;
const POSTINGS_PER_ROW: usize = 16;
/// Number of index rows read up front for a range of terms, such as an IP network.
const RANGE_ROWS: usize = 4_096;

pub(super) const FIRST_UUID: ObjectUuid = ObjectUuid([0; 16]);
/// A term's multi-object index rows (runs) sort between its keys for [`FIRST_UUID`] and for this UUID.
const AFTER_RUNS: ObjectUuid = ObjectUuid(1_u128.to_be_bytes());

/// The first rows of a range of keys.
struct Postings {
    uuids: Vec<ObjectUuid>,
    rows: usize,
    rest: Option<KeyRange>,
}

/// The uuids of one term that are not consumed yet, ascending.
struct PostingList {
    buffer: VecDeque<ObjectUuid>,
    /// Set while the index may have more uuids for the term.
    term: Option<Term>,
}

impl PostingList {
    fn seek(&mut self, catalog: &Catalog, target: &ObjectUuid) -> Result<Option<ObjectUuid>> {
        self.buffer.drain(..self.buffer.partition_point(|uuid| uuid < target));
        if self.buffer.is_empty()
            && let Some(term) = self.term
        {
            let from = posting_key(term.first, AFTER_RUNS.max(*target).as_bytes()).to_vec();
            let Postings { uuids, rest, .. } =
                catalog.read_postings(Cf::Index, (from, term_key_range(term).1), ROWS)?;
            self.buffer = uuids.into();
            self.term = rest.map(|_| term);
        }
        Ok(self.buffer.front().copied())
    }
}

/// The objects that have any of several terms, or a time within a range.
///
/// A group is *open* while it has unread unordered postings. The scan then tests each object, and reads more postings after each
/// mismatch. A rare term is thus soon read completely, while a common term fills a page without reading its postings.
pub(super) struct PostingGroup {
    cf: Cf,
    /// Empty for a range of times, which the scan checks by itself.
    pub(super) terms: Vec<Term>,
    collected: Vec<ObjectUuid>,
    unread: Vec<KeyRange>,
    /// Rows read in excess of the budget, which grows with each rejected object.
    debt: usize,
    lists: Vec<PostingList>,
    /// A lower bound on the first uuid of each non-empty list.
    heads: BinaryHeap<Reverse<(ObjectUuid, usize)>>,
}

impl PostingGroup {
    /// Creates the group of the objects that have any of `terms`, and reads the first postings of each term.
    pub(super) fn from_terms(catalog: &Catalog, terms: &[Term]) -> Result<Self> {
        let terms = add_wildcard_markers(terms);
        let mut group = Self::new(Cf::Index);
        let mut has_range = false;
        for chunk in terms.chunks(TERMS_AT_ONCE) {
            for (term, Postings { uuids, rest, .. }) in chunk.iter().zip(catalog.read_term_postings(chunk, FIRST_ROWS)?)
            {
                group.collected.extend(uuids);
                if let Some(rest) = rest {
                    has_range |= term.first < term.last;
                    group.register_unread_range(*term, rest);
                }
            }
        }

        group.terms = terms;
        group.read_within_budget(catalog, if has_range { RANGE_ROWS } else { 0 })?;
        Ok(group)
    }

    /// Registers the rows of a term that the first read did not reach.
    fn register_unread_range(&mut self, term: Term, (from, end): KeyRange) {
        // The postings of a range of terms are not in UUID order, so all must be read before any is used.
        if term.first < term.last {
            self.unread.push((from, end));
            return;
        }

        // The same holds for a term's multi-object rows (runs). The rows after them are ordered, and are read on demand.
        let end_of_runs = posting_key(term.first, AFTER_RUNS.as_bytes()).to_vec();
        if from < end_of_runs {
            self.unread.push((from, end_of_runs));
        }
        self.add_list(PostingList { buffer: VecDeque::new(), term: Some(term) });
    }

    /// A group for a scan that is not in uuid order, and so needs all postings before using any. See [`Self::into_uuids`].
    pub(super) fn from_terms_unordered(catalog: &Catalog, terms: &[Term]) -> Result<Self> {
        let terms = add_wildcard_markers(terms);
        let mut group = Self::new(Cf::Index);
        for terms in terms.chunks(TERMS_AT_ONCE) {
            for Postings { uuids, rest, .. } in catalog.read_term_postings(terms, FIRST_ROWS)? {
                group.collected.extend(uuids);
                group.unread.extend(rest);
            }
        }
        group.terms = terms;
        group.read_within_budget(catalog, 0)?;
        Ok(group)
    }

    /// Returns the sorted UUIDs of an [unordered](Self::from_terms_unordered) group. All its postings must have been read.
    pub(super) fn into_uuids(self) -> Vec<ObjectUuid> {
        let mut uuids = Vec::from_iter(self.lists.into_iter().flat_map(|list| list.buffer));
        uuids.dedup();
        uuids
    }

    /// Creates a group for a time range, from a column family whose keys start with a time and a UUID.
    pub(super) fn from_time_range(catalog: &Catalog, cf: Cf, first: u64, last: u64) -> Result<Self> {
        let Postings { uuids, rest, .. } =
            catalog.read_postings(cf, term_key_range(Term { first, last }), FIRST_ROWS)?;
        let mut group = Self { collected: uuids, unread: Vec::from_iter(rest), ..Self::new(cf) };
        group.read_within_budget(catalog, 0)?;
        Ok(group)
    }

    fn new(cf: Cf) -> Self {
        let lists = Vec::new();
        let heads = BinaryHeap::new();
        Self { cf, terms: Vec::new(), collected: Vec::new(), unread: Vec::new(), debt: 0, lists, heads }
    }

    pub(super) fn has_unread_postings(&self) -> bool {
        !self.unread.is_empty()
    }

    /// Reads more postings, at about the cost of testing `rejected` objects.
    pub(super) fn read_more_postings(&mut self, catalog: &Catalog, rejected: usize) -> Result<()> {
        self.read_within_budget(catalog, rejected * ROWS_PER_REJECTION)
    }

    fn read_within_budget(&mut self, catalog: &Catalog, row_budget: usize) -> Result<()> {
        while self.debt < row_budget
            && self.collected.len() < COLLECTED_MAX
            && let Some(range) = self.unread.pop()
        {
            let Postings { uuids, rows, rest } = catalog.read_postings(self.cf, range, ROWS)?;
            self.debt += rows + uuids.len() / POSTINGS_PER_ROW;
            self.collected.extend(uuids);
            self.unread.extend(rest);
        }
        self.debt = self.debt.saturating_sub(row_budget);

        if !self.has_unread_postings() && !self.collected.is_empty() {
            let mut uuids = std::mem::take(&mut self.collected);
            uuids.sort_unstable();
            self.add_list(PostingList { buffer: uuids.into(), term: None });
        }
        Ok(())
    }

    fn add_list(&mut self, list: PostingList) {
        self.heads.push(Reverse((FIRST_UUID, self.lists.len())));
        self.lists.push(list);
    }

    /// The first UUID at or after `target`. All unordered postings must have been read, and targets must not decrease.
    pub(super) fn seek(&mut self, catalog: &Catalog, target: &ObjectUuid) -> Result<Option<ObjectUuid>> {
        while let Some(Reverse((bound, number))) = self.heads.pop() {
            let Some(list) = self.lists.get_mut(number) else { continue };
            let Some(head) = list.seek(catalog, target)? else { continue };
            self.heads.push(Reverse((head, number)));
            if head == bound {
                return Ok(Some(head));
            }
        }
        Ok(None)
    }
}

/// The objects that each group of terms matches, within one memory limit.
struct CandidateSets {
    /// `None` for a group whose matches did not fit.
    sets: Vec<Option<BTreeSet<ObjectUuid>>>,
    /// How many more UUIDs the sets may hold together.
    capacity: usize,
}

impl CandidateSets {
    /// Copies `uuids` into the set of each group. If the copies do not fit, gives those sets up.
    fn add_to_groups(&mut self, uuids: &[ObjectUuid], group_numbers: &[usize]) {
        let needed = uuids.len() * group_numbers.len();
        let fits = needed <= self.capacity;
        self.capacity = self.capacity.saturating_sub(needed);

        for number in group_numbers {
            match self.sets.get_mut(*number) {
                Some(Some(set)) if fits => set.extend(uuids),
                Some(set) => *set = None,
                None => {}
            }
        }
    }
}

/// Terms and the markers that match every query, in the order of the index, so that reading only moves forward.
fn add_wildcard_markers(terms: &[Term]) -> Vec<Term> {
    let markers = [UNINDEXED, OVERFLOW].map(|key| Term { first: key, last: key });
    Vec::from_iter(BTreeSet::from_iter(terms.iter().copied().chain(markers)))
}

/// Key of [`Cf::Index`]: the term, and the uuid with which an object key starts.
pub(super) fn posting_key(term: u64, object_key: &[u8]) -> [u8; 24] {
    let mut key = [0; 24];
    let bytes = term.to_be_bytes().into_iter().chain(object_key.iter().copied());
    key.iter_mut().zip(bytes).for_each(|(to, from)| *to = from);
    key
}

/// The keys of all postings of a term.
fn term_key_range(term: Term) -> KeyRange {
    (term.first.to_be_bytes().to_vec(), range_end(&term.last.to_be_bytes()))
}

/// Maps each term to the numbers of the groups that have it. The wildcards belong to every group.
fn index_groups_by_term(groups: &[Vec<Term>]) -> BTreeMap<Term, Vec<usize>> {
    let mut groups_by_term = BTreeMap::from([(Term::WILDCARDS, Vec::from_iter(0..groups.len()))]);
    for (number, terms) in groups.iter().enumerate() {
        for term in terms {
            groups_by_term.entry(*term).or_default().push(number);
        }
    }
    groups_by_term
}

impl Catalog {
    /// For each group of terms, the objects of which some version may have one of them. Unindexed objects are in every set.
    /// `None` for a group that matches too much to hold in memory; [`Catalog::scan`] has no such limit.
    pub fn candidates(&self, groups: &[Vec<Term>]) -> Result<Vec<Option<BTreeSet<ObjectUuid>>>> {
        // A term is read once, however many groups have it.
        let (terms, groups_by_term): (Vec<_>, Vec<_>) = index_groups_by_term(groups).into_iter().unzip();
        let mut candidates = CandidateSets { sets: vec![Some(BTreeSet::new()); groups.len()], capacity: COLLECTED_MAX };

        for (term_chunk, groups_chunk) in terms.chunks(TERMS_AT_ONCE).zip(groups_by_term.chunks(TERMS_AT_ONCE)) {
            let first_postings = self.read_term_postings(term_chunk, FIRST_ROWS)?;
            for (postings, group_numbers) in first_postings.into_iter().zip(groups_chunk) {
                let uuids = self.read_remaining_uuids(postings, group_numbers.len(), candidates.capacity)?;
                candidates.add_to_groups(&uuids, group_numbers);
            }
        }
        Ok(candidates.sets)
    }

    /// Reads the rest of a term's postings. Stops early once `copies` copies of them exceed `capacity`.
    fn read_remaining_uuids(&self, postings: Postings, copies: usize, capacity: usize) -> Result<Vec<ObjectUuid>> {
        let Postings { mut uuids, mut rest, .. } = postings;
        while uuids.len() * copies <= capacity
            && let Some(range) = rest
        {
            let more = self.read_postings(Cf::Index, range, ROWS * 8)?;
            uuids.extend(more.uuids);
            rest = more.rest;
        }
        Ok(uuids)
    }

    /// Like [`Catalog::candidates`] for single terms, but stops with `None` for a term that matches more than `limit` objects.
    pub fn few_candidates(&self, terms: &[Term], limit: usize) -> Result<Vec<Option<Vec<ObjectUuid>>>> {
        let wildcards = self.read_postings(Cf::Index, term_key_range(Term::WILDCARDS), limit + 1)?.uuids;
        let mut found = Vec::with_capacity(terms.len());
        for terms in terms.chunks(TERMS_AT_ONCE) {
            for Postings { mut uuids, .. } in self.read_term_postings(terms, limit + 1)? {
                uuids.extend(&wildcards);
                found.push((uuids.len() <= limit).then_some(uuids));
            }
        }
        Ok(found)
    }

    /// The single terms within a range that any object has. It costs one seek for each, however many objects have it.
    pub fn terms_within(&self, range: Term) -> Result<Vec<Term>> {
        let mut found = Vec::new();
        let mut keys = term_key_range(range);
        while let Some((key, _)) = self.db.read_ranges(Cf::Index, std::slice::from_ref(&keys), 1)?.concat().pop() {
            let term = key.first_chunk().ok_or(StoreError::Inconsistent { what: "index" })?;
            found.push(Term { first: u64::from_be_bytes(*term), last: u64::from_be_bytes(*term) });
            keys.0 = range_end(term);
        }
        self.add_to_rows_read(found.len() + 1);
        Ok(found)
    }

    /// Up to `limit` objects that have an unindexed version, from a uuid on.
    pub fn unindexed(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>> {
        let range = (posting_key(UNINDEXED, from.as_bytes()).to_vec(), range_end(&UNINDEXED.to_be_bytes()));
        Ok(self.read_postings(Cf::Index, range, limit)?.uuids)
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

    pub(super) fn add_to_rows_read(&self, rows: usize) {
        self.catalog_rows.fetch_add(rows as u64, Ordering::Relaxed);
    }

    fn read_term_postings(&self, terms: &[Term], limit: usize) -> Result<Vec<Postings>> {
        self.read_posting_ranges(Cf::Index, terms.iter().copied().map(term_key_range).collect(), limit)
    }

    fn read_postings(&self, cf: Cf, range: KeyRange, limit: usize) -> Result<Postings> {
        self.read_posting_ranges(cf, vec![range], limit)?.pop().ok_or(StoreError::Inconsistent { what: "index" })
    }

    /// Up to `limit` rows of each range, in one read.
    fn read_posting_ranges(&self, cf: Cf, ranges: Vec<KeyRange>, limit: usize) -> Result<Vec<Postings>> {
        let mut found = Vec::with_capacity(ranges.len());
        for (rows, (_, end)) in self.db.read_ranges(cf, &ranges, limit)?.into_iter().zip(ranges) {
            self.add_to_rows_read(rows.len() + 1);
            let mut uuids = Vec::new();
            for (key, run) in &rows {
                let listed = if run.is_empty() { key.get(8..24) } else { Some(&**run) };
                let listed = listed.ok_or(StoreError::Inconsistent { what: "index" })?;
                uuids.extend(listed.as_chunks().0.iter().copied().map(ObjectUuid));
            }

            let rest = match rows.last() {
                Some((key, _)) if rows.len() == limit => Some(([&**key, &[0]].concat(), end)),
                _ => None,
            };
            found.push(Postings { uuids, rows: rows.len(), rest });
        }
        Ok(found)
    }

    /// The hasher for this store's index.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if no data keys are attached.
    pub fn term_hasher(&self) -> Result<TermHasher<'_>> {
        Ok(TermHasher(&self.keys.data_keys()?.derived.index))
    }
}

/// Maximum objects per shared index row (run). Keeps the row below the 2 kB at which PostgreSQL moves a value out of line.
pub(super) const OBJECTS_MAX: usize = 120;
/// Objects with more terms stay out of runs: erasing one looks up a row for each of its terms.
pub(super) const TERMS_MAX: usize = 512;
/// Smaller sets are stored as single postings, which can be read in uuid order.
const POSTINGS_MIN: usize = 4;

/// Identifies a batch. Terms have 8 bytes and this has 12, so the length of a row of terms shows whether an id is appended.
pub(super) type RunId = [u8; 12];

/// The runs of up to [`OBJECTS_MAX`] objects.
pub(super) struct PostingRuns {
    pub(super) id: RunId,
    uuids: BTreeMap<u64, Vec<u8>>,
}

impl PostingRuns {
    /// Builds runs from each object's key and common terms. The id is a digest of the keys, so a repeated batch writes the same
    /// rows.
    pub(super) fn new<'k>(objects: impl Iterator<Item = (&'k Key, impl Iterator<Item = u64>)>) -> Self {
        let mut hash = Context::new(&SHA256);
        let mut uuids = BTreeMap::<u64, Vec<u8>>::new();
        for (key, terms) in objects {
            hash.update(key.as_ref());
            terms.for_each(|term| uuids.entry(term).or_default().extend(object_key_uuid_bytes(key)));
        }
        uuids.retain(|_, uuids| uuids.len() >= POSTINGS_MIN * 16);
        Self { id: hash.finish().as_ref().first_chunk().copied().unwrap_or_default(), uuids }
    }

    pub(super) fn has_term(&self, term: u64) -> bool {
        self.uuids.contains_key(&term)
    }

    pub(super) fn put_index_rows(&self, batch: &mut Batch<'_>) {
        self.uuids.iter().for_each(|(term, uuids)| batch.put(Cf::Index, run_key(*term, &self.id), uuids));
    }
}

/// Takes one version out of the runs of its batch. Another version of the object in the same run has a posting of its own.
pub(super) fn remove_version_from_runs(
    batch: &mut Batch<'_>,
    object: &Key,
    id: &RunId,
    terms: impl Iterator<Item = u64>,
) -> Result<()> {
    let keys: Vec<Vec<u8>> = terms.map(|term| run_key(term, id)).collect();
    for (stored, key) in batch.db().get_many(Cf::Index, &keys)?.into_iter().zip(keys) {
        let Some(mut uuids) = batch.rewritten_runs.remove(&key).or(stored) else { continue };
        if let Some(at) = uuids.chunks(16).position(|uuid| uuid == object_key_uuid_bytes(object)) {
            uuids.drain(16 * at..16 * (at + 1));
        }
        match uuids.is_empty() {
            true => batch.delete(Cf::Index, &key),
            false => batch.put(Cf::Index, &key, &uuids),
        }
        batch.rewritten_runs.insert(key, uuids);
    }
    Ok(())
}

fn run_key(term: u64, id: &RunId) -> Vec<u8> {
    [posting_key(term, &[]).as_slice(), id].concat()
}

fn object_key_uuid_bytes(object: &Key) -> &[u8] {
    object.as_ref().get(..16).unwrap_or_default()
}

/// Bytes of a term that follow its kind.
pub const TERM_HASH_BYTES: usize = 7;
const HASH_BITS: u32 = 8 * TERM_HASH_BYTES as u32;
const HASH_MASK: u64 = (1 << HASH_BITS) - 1;
/// The first term kind available to callers. Lower kinds are reserved for the store.
const FIRST_CALLER_KIND: u8 = 2;

/// The object has no catalog entry yet.
pub(super) const UNINDEXED: u64 = 0;
/// The object has more terms than an entry holds.
pub(super) const OVERFLOW: u64 = 1;
/// The other terms of the version are in its object's term table.
pub(super) const IN_TABLE: u64 = 2;

/// A key of the index, or all keys that start with the same bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct Term {
    #[n(0)]
    pub(super) first: u64,
    #[n(1)]
    pub(super) last: u64,
}

impl Term {
    /// Objects whose terms are unknown, and which therefore match everything.
    const WILDCARDS: Self = Self { first: UNINDEXED, last: OVERFLOW };

    /// Objects modified at or after a time.
    pub(super) fn modified_since(time: u64) -> Self {
        let kind = 1 << HASH_BITS;
        Self { first: kind | time.min(HASH_MASK), last: kind | HASH_MASK }
    }

    pub(super) fn contains(self, key: u64) -> bool {
        (self.first..=self.last).contains(&key)
    }
}

/// Makes terms under the index key, which is derived from the key-encryption key.
#[derive(Clone, Copy, Debug)]
pub struct TermHasher<'a>(&'a hmac::Key);

impl TermHasher<'_> {
    /// The term for a value. `kind` (below 250) keeps unrelated values apart, and is stored in the clear.
    pub fn term(&self, kind: u8, value: &[u8]) -> Term {
        self.nested(kind, &[(value, TERM_HASH_BYTES)])
    }

    /// The term for a value in a hierarchy, such as an address in its networks. Each level contributes the given number of bytes of
    /// its hash. With fewer than [`TERM_HASH_BYTES`] in all, the term matches everything below the last level.
    pub fn nested(&self, kind: u8, levels: &[(&[u8], usize)]) -> Term {
        let mut key = u64::from(kind.saturating_add(FIRST_CALLER_KIND));
        let mut filled = 0;
        for (value, width) in levels {
            let mut mac = hmac::Context::with_key(self.0);
            mac.update(&[kind, filled]);
            mac.update(value);
            for byte in mac.sign().as_ref().iter().take((*width).min(TERM_HASH_BYTES - usize::from(filled))) {
                key = key << 8 | u64::from(*byte);
                filled += 1;
            }
        }

        let open_bits = HASH_BITS - 8 * u32::from(filled);
        let first = key << open_bits;
        Term { first, last: first | ((1 << open_bits) - 1) }
    }
}
