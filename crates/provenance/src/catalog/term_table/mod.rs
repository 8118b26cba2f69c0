//! Term tables: the terms of a large object, each with the units that have it.
//!
//! All versions of an object share one table. It maps terms to *slots*, and the *slot map* of a version gives the slot of each of
//! its units. A unit whose terms are unchanged keeps its slot, so a later version writes only its slot map and its new terms.
//!
//! The table consists of a few sorted *segments*, each stored in pages. A version adds one segment, and segments of similar size
//! are merged.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;

use cresset_protocol::codec;
use minicbor::{Decode, Decoder, Encode, Encoder};

use super::postings::Term;
use crate::catalog::postings::posting_key;
use crate::db::{Batch, Db, KeyRange, Row, decode_row};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key, range_end};

/// First byte of the keys of all tables in the family of summaries. The object's UUID and one of the kinds below follow.
const TABLE_ROW: u8 = 2;
/// The one row that lists the numbers of the segments.
const DIRECTORY: u8 = 0;
/// One row for each version.
const SLOT_MAP: u8 = 1;
/// Keyed by segment and last pair, so that one seek finds the first page that may have a term.
const PAGE: u8 = 2;
/// Keeps a page below the 2 kB at which PostgreSQL moves a value out of line.
const PAGE_PAIRS_MAX: usize = 128;
const UUID_BYTES: usize = 16;

const INVALID: StoreError = StoreError::Inconsistent { what: "term table" };

/// A term, and the slot or position of a unit that has it.
type Pair = (u64, u32);

/// The terms of a version that is not stored yet.
#[derive(Clone, Debug, Default, Encode, Decode)]
pub(crate) struct UnitTerms {
    /// The number of units.
    #[n(0)]
    pub(crate) units: u32,
    /// Terms with positions, sorted and distinct. A term that belongs to no unit has a position of its own after the last unit.
    #[n(1)]
    pub(crate) pairs: Vec<Pair>,
}

/// The prefix of all rows of a table. `object` is the key of any version.
fn table_prefix(object: &Key) -> Vec<u8> {
    [&[TABLE_ROW], object.as_ref().get(..UUID_BYTES).unwrap_or_default()].concat()
}

fn table_row_kind_prefix(object: &Key, kind: u8) -> Vec<u8> {
    [table_prefix(object), vec![kind]].concat()
}

fn slot_map_key(object: &Key) -> Vec<u8> {
    [table_row_kind_prefix(object, SLOT_MAP).as_slice(), object.as_ref().get(UUID_BYTES..).unwrap_or_default()].concat()
}

fn segment_prefix(object: &Key, segment: u64) -> Vec<u8> {
    [table_row_kind_prefix(object, PAGE).as_slice(), &segment.to_be_bytes()].concat()
}

fn page_key(object: &Key, segment: u64, (term, slot): Pair) -> Vec<u8> {
    [segment_prefix(object, segment).as_slice(), &term.to_be_bytes(), &slot.to_be_bytes()].concat()
}

/// The object's UUID and the segment in the key of a page; `None` for other rows of a table.
fn parse_page_key(key: &[u8]) -> Option<(&[u8], u64)> {
    let (uuid, rest) = key.get(1..)?.split_at_checked(UUID_BYTES)?;
    Some((uuid, u64::from_be_bytes(*rest.strip_prefix(&[PAGE])?.first_chunk()?)))
}

/// Encodes sorted pairs as differences, so that a term that many units have costs about two bytes for each.
fn encode_page(pairs: &[Pair]) -> Result<Vec<u8>> {
    let mut encoder = Encoder::new(Vec::new());
    let mut previous = (0, 0);
    for &(term, slot) in pairs {
        let step = if term == previous.0 { slot.wrapping_sub(previous.1) } else { slot };
        encoder.u64(term.wrapping_sub(previous.0)).and_then(|encoder| encoder.u32(step)).map_err(|_| INVALID)?;
        previous = (term, slot);
    }
    Ok(encoder.into_writer())
}

fn decode_page(page: &[u8]) -> Result<Vec<Pair>> {
    let mut decoder = Decoder::new(page);
    let mut pairs = Vec::with_capacity(PAGE_PAIRS_MAX);
    let mut pair: Pair = (0, 0);
    while decoder.position() < page.len() {
        let gap = decoder.u64().map_err(|_| INVALID)?;
        let step = decoder.u32().map_err(|_| INVALID)?;
        pair = (pair.0.wrapping_add(gap), if gap == 0 { pair.1.wrapping_add(step) } else { step });
        pairs.push(pair);
    }
    Ok(pairs)
}

#[derive(Encode, Decode)]
struct SlotMap {
    /// The number of the version's pairs, by which `fsck` notices a lost page.
    #[n(0)]
    pairs: usize,
    /// First slot and length of each stretch of consecutive slots, in the order of the units.
    #[n(1)]
    stretches: Vec<(u32, u32)>,
}

impl SlotMap {
    fn new(pairs: usize, slots: &[u32]) -> Self {
        let stretches = slots.chunk_by(|slot, next| slot + 1 == *next);
        let stretches = stretches.filter_map(|slots| Some((*slots.first()?, slots.len() as u32))).collect();
        Self { pairs, stretches }
    }

    fn ranges(&self) -> impl Iterator<Item = Range<u32>> {
        self.stretches.iter().map(|&(first, length)| first..first.saturating_add(length))
    }

    /// The ascending positions that have one of these sorted, distinct slots.
    fn find_positions(&self, slots: &[u32]) -> Vec<usize> {
        let mut positions = Vec::new();
        let mut start = 0;
        for range in self.ranges() {
            let from = slots.iter().skip(slots.partition_point(|slot| *slot < range.start));
            let inside = from.take_while(|slot| **slot < range.end);
            positions.extend(inside.map(|slot| start + (slot - range.start) as usize));
            start += range.len();
        }
        positions
    }
}

/// Which slots any of these versions uses, indexed by slot.
fn build_used_slot_mask(maps: &[SlotMap]) -> Vec<bool> {
    let ranges = || maps.iter().flat_map(SlotMap::ranges);
    let mut used = vec![false; ranges().map(|range| range.end as usize).max().unwrap_or(0)];
    for range in ranges() {
        used.get_mut(range.start as usize..range.end as usize).unwrap_or_default().fill(true);
    }
    used
}

/// The first of `count` consecutive free slots. Reusing slots keeps their numbers small, however many versions have passed.
fn find_free_slot_range_start(used: &[bool], count: usize) -> u32 {
    let stretches = used.chunk_by(|slot, next| slot == next);
    let before = stretches.take_while(|slots| slots.first() == Some(&true) || slots.len() < count);
    before.map(|slots| slots.len() as u32).sum()
}

/// Pages in each further read of a term that does not end on its first page.
const PAGES_AT_ONCE: usize = 16;

/// The ascending positions in a version that have any of the terms. `None` if the version is not in a table, if the table changed
/// meanwhile, or if there are more than `limit` seeks or matches.
pub(crate) fn find_positions(db: &Db, object: &Key, terms: &[Term], limit: usize) -> Result<Option<Vec<usize>>> {
    let keys = [table_row_kind_prefix(object, DIRECTORY), slot_map_key(object)];
    let before = db.get_many(Cf::Summary, &keys)?;
    let [Some(directory), Some(map)] = before.as_slice() else { return Ok(None) };
    let segments: Vec<u64> = decode_row(Cf::Summary, directory)?;
    if terms.len() * segments.len() > limit {
        return Ok(None);
    }

    let Some(mut slots) = find_slots(db, object, &segments, terms, limit)? else { return Ok(None) };

    // Reads hold no snapshot, and a merge moves pairs to a new segment.
    if db.get_many(Cf::Summary, &keys)? != before {
        return Ok(None);
    }

    slots.sort_unstable();
    slots.dedup();
    Ok(Some(minicbor::decode::<SlotMap>(map).map_err(|_| INVALID)?.find_positions(&slots)))
}

/// Searches each segment of an object's term table for the slots that have any of the terms. Returns `None` if there
/// are more than `limit`.
fn find_slots(db: &Db, object: &Key, segments: &[u64], terms: &[Term], limit: usize) -> Result<Option<Vec<u32>>> {
    let mut unread = list_page_ranges(object, segments, terms);

    // The first round reads one page of each range. Only terms that go on beyond it need further rounds.
    let mut slots = Vec::new();
    let mut pages_per_range = 1;
    while !unread.is_empty() {
        let ranges = Vec::from_iter(unread.iter().map(|(_, range)| range.clone()));
        let pages_by_range = db.read_ranges(Cf::Summary, &ranges, pages_per_range)?;
        for ((term, (_, end)), pages) in std::mem::take(&mut unread).into_iter().zip(pages_by_range) {
            if let Some(next_key) = collect_slots(&pages, term, &mut slots)? {
                unread.push((term, (next_key, end)));
            }
        }

        if slots.len() > limit {
            return Ok(None);
        }
        pages_per_range = PAGES_AT_ONCE;
    }
    Ok(Some(slots))
}

/// Lists, for each segment and term, the keys from the term's first possible page to the end of the segment.
fn list_page_ranges(object: &Key, segments: &[u64], terms: &[Term]) -> Vec<(Term, KeyRange)> {
    let mut ranges = Vec::new();
    for &segment in segments {
        let end = range_end(&segment_prefix(object, segment));
        for &term in terms {
            let start = page_key(object, segment, (term.first, 0));
            ranges.push((term, (start, end.clone())));
        }
    }
    ranges
}

/// Adds the slots that have `term` to `slots`. Returns the key at which to continue if later pages may have more.
fn collect_slots(pages: &[Row], term: Term, slots: &mut Vec<u32>) -> Result<Option<Vec<u8>>> {
    let mut next_key = None;
    for (key, page) in pages {
        let pairs = decode_page(page)?;
        slots.extend(pairs.iter().filter(|pair| term.contains(pair.0)).map(|pair| pair.1));
        next_key = match pairs.last() {
            Some((last_term, _)) if *last_term <= term.last => Some([&**key, &[0]].concat()),
            _ => None,
        };
    }
    Ok(next_key)
}

/// A version gets new slots throughout once its stretches are shorter than this on average, because every lookup reads its map.
const STRETCH_LENGTH_MIN: usize = 4;
/// A new segment absorbs the one before it unless that has at least this many times its pages.
const SEGMENT_RATIO: usize = 2;

/// All rows of the table to which the version `object` belongs.
struct Table<'k> {
    object: &'k Key,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// Makes one version of a large object searchable, by adding the search terms of its units (records) to the
/// object's term table. The caller holds the commit lock.
///
/// All versions share that table, so that a small edit costs a small write. Each unit has a numbered slot in it,
/// and the table stores (term, slot) pairs. Returns `false`, and writes nothing, if it would grow too large.
pub(crate) fn try_insert_version(batch: &mut Batch<'_>, object: &Key, terms: &UnitTerms) -> Result<bool> {
    // Load the table, with any changes from this batch. Each stored version has a map of the slots that it uses.
    let mut table = Table::take_from_batch(batch, object)?;
    let maps = table.decode_slot_maps()?;
    let stored = table.decode_pairs()?;

    // Unchanged units keep their slots from the previous version where possible. Only the others add pairs.
    let used = build_used_slot_mask(&maps);
    let slots = assign_slots(terms, maps.last(), &stored, &used);
    let added = list_new_term_slot_pairs(terms, &slots, &used);

    // The size counts the pairs, and the maps' runs of consecutive slots (stretches).
    let stretches: usize = maps.iter().map(|map| map.stretches.len()).sum();
    if stored.len() + stretches + added.len() > batch.db().term_table_size_max {
        table.return_to_batch(batch);
        return Ok(false);
    }

    // The global index leads from a term to the table, so only terms that are new to the table need a row there.
    let new_terms = list_new_terms(&added, &stored);

    // Write the new pairs (one segment) first, so that their memory is freed before the index rows fill the batch.
    table.add_and_merge_segment(batch, added)?;
    for term in new_terms {
        batch.put(Cf::Index, posting_key(term, object.as_ref()), []);
    }

    // The slot map says which slots make up this version.
    table.put(batch, slot_map_key(object), codec::encode(&SlotMap::new(terms.pairs.len(), &slots)));
    table.write_directory_and_release(batch);
    Ok(true)
}

/// Lists the pairs of term and slot to add. The table already has those of a slot that another version uses.
fn list_new_term_slot_pairs(terms: &UnitTerms, slots: &[u32], used: &[bool]) -> Vec<Pair> {
    let mut added = Vec::with_capacity(terms.pairs.len());
    for &(term, position) in &terms.pairs {
        if let Some(&slot) = slots.get(position as usize)
            && !is_slot_used(used, slot)
        {
            added.push((term, slot));
        }
    }
    added
}

/// Lists the distinct terms of `added` that `stored` lacks.
fn list_new_terms(added: &[Pair], stored: &[Pair]) -> Vec<u64> {
    let mut terms = Vec::from_iter(added.chunk_by(|a, b| a.0 == b.0).filter_map(|pairs| Some(pairs.first()?.0)));
    retain_terms_without_pairs(&mut terms, stored);
    terms
}

/// Chooses the slot of each unit of a new version. Unchanged units keep the slots that they have in `base`, unless
/// that would fragment the slot map.
fn assign_slots(terms: &UnitTerms, base: Option<&SlotMap>, stored: &[Pair], used: &[bool]) -> Vec<u32> {
    let new = compute_fingerprints(&terms.pairs);
    let free = find_free_slot_range_start(used, new.len());
    if let Some(base) = base {
        let slots = reuse_or_allocate_slots(base, &compute_fingerprints(stored), &new, free);
        let is_compact = SlotMap::new(0, &slots).stretches.len() * STRETCH_LENGTH_MIN <= slots.len();
        if is_compact {
            return slots;
        }
    }

    (free..).take(new.len()).collect()
}

fn is_slot_used(used: &[bool], slot: u32) -> bool {
    used.get(slot as usize) == Some(&true)
}

/// Removes a version, and the pairs that no other version uses. Adds their terms to `unused`, and then takes out of `unused` every
/// term that the table still has.
pub(crate) fn remove_version_and_unused_pairs(
    batch: &mut Batch<'_>,
    object: &Key,
    unused: &mut Vec<u64>,
) -> Result<()> {
    let mut table = Table::take_from_batch(batch, object)?;
    if table.rows.is_empty() {
        table.return_to_batch(batch);
        return Ok(());
    }

    table.delete(batch, &slot_map_key(object));
    let used = build_used_slot_mask(&table.decode_slot_maps()?);
    for key in table.keys_with_prefix(table_row_kind_prefix(object, PAGE)) {
        let dropped = table.prune_page(batch, &key, &used)?;
        unused.extend(dropped.iter().map(|(term, _)| *term));
    }

    unused.sort_unstable();
    retain_terms_without_pairs(unused, &table.decode_pairs()?);
    table.write_directory_and_release(batch);
    Ok(())
}

/// Whether the table has all pairs of a version.
pub(crate) fn has_all_version_pairs(db: &Db, object: &Key) -> Result<bool> {
    let table = Table::read(db, object)?;
    let Some(map) = table.rows.get(&slot_map_key(object)) else { return Ok(false) };
    let map: SlotMap = decode_row(Cf::Summary, map)?;
    let mut counts = HashMap::<u32, usize>::new();
    for (_, slot) in table.decode_pairs()? {
        *counts.entry(slot).or_default() += 1;
    }
    let found: usize = map.ranges().flatten().filter_map(|slot| counts.get(&slot)).sum();
    Ok(found >= map.pairs && table.rows.contains_key(&table_row_kind_prefix(object, DIRECTORY)))
}

/// Writes the postings of all tables again. Not synced.
pub(crate) fn rewrite_all_table_postings(db: &Db) -> Result<()> {
    let mut batch = db.new_batch();
    for row in db.scan(Cf::Summary, &[TABLE_ROW], None) {
        let (key, page) = row?;
        let Some((uuid, _)) = parse_page_key(&key) else { continue };
        decode_page(&page)?.into_iter().for_each(|(term, _)| batch.put(Cf::Index, posting_key(term, uuid), []));
        batch.commit_if_full()?;
    }
    batch.commit_unsynced()
}

/// A digest of the terms of each slot or position, from sorted pairs. Terms are keyed hashes, so nobody can choose a collision.
fn compute_fingerprints(pairs: &[Pair]) -> Vec<u64> {
    const ODD_MULTIPLIER: u64 = 0x9e37_79b9_7f4a_7c15;
    let mut digests = vec![0_u64; pairs.iter().map(|pair| pair.1 as usize + 1).max().unwrap_or(0)];
    for (term, slot) in pairs {
        if let Some(digest) = digests.get_mut(*slot as usize) {
            *digest = (*digest ^ term).wrapping_mul(ODD_MULTIPLIER).rotate_left(32).wrapping_mul(ODD_MULTIPLIER);
        }
    }
    digests
}

/// Gives each new fingerprint a slot of `base` that has the same one, or else the next free slot.
fn reuse_or_allocate_slots(base: &SlotMap, stored: &[u64], new: &[u64], mut free: u32) -> Vec<u32> {
    let fingerprint_of = |slot: u32| stored.get(slot as usize).copied().unwrap_or(0);
    let old = Vec::from_iter(base.ranges().flatten().map(|slot| (fingerprint_of(slot), slot)));

    let unique = index_unique_fingerprints(&old);

    let mut slots = Vec::with_capacity(new.len());
    let mut next = 0;
    for fingerprint in new {
        let position = unique.get(fingerprint).copied().flatten().unwrap_or(next);
        if let Some((_, slot)) = old.get(position).filter(|(known, _)| known == fingerprint) {
            slots.push(*slot);
            next = position + 1;
        } else {
            slots.push(free);
            free += 1;
        }
    }
    slots
}

/// Maps each fingerprint to its position, or to `None` if it is repeated. A repeated unit, such as a common tag, does
/// not show where in the earlier version to continue.
fn index_unique_fingerprints(units: &[(u64, u32)]) -> HashMap<u64, Option<usize>> {
    let mut unique = HashMap::<u64, Option<usize>>::with_capacity(units.len());
    for (position, (fingerprint, _)) in units.iter().enumerate() {
        unique.entry(*fingerprint).and_modify(|known| *known = None).or_insert(Some(position));
    }
    unique
}

/// Keeps one of each term that no pair has. Both lists are sorted.
fn retain_terms_without_pairs(terms: &mut Vec<u64>, pairs: &[Pair]) {
    terms.dedup();
    terms.retain(|term| pairs.binary_search_by_key(term, |pair| pair.0).is_err());
}

impl<'k> Table<'k> {
    fn read(db: &Db, object: &'k Key) -> Result<Self> {
        let rows = db.scan(Cf::Summary, &table_prefix(object), None);
        let rows = rows.map(|row| row.map(|(key, value)| (key.into_vec(), value.into_vec())));
        Ok(Self { object, rows: rows.collect::<Result<_>>()? })
    }

    /// The table with the changes that the batch has made so far.
    fn take_from_batch(batch: &mut Batch<'_>, object: &'k Key) -> Result<Self> {
        match batch.term_tables.remove(&table_prefix(object)) {
            Some(rows) => Ok(Self { object, rows }),
            None => Self::read(batch.db(), object),
        }
    }

    fn return_to_batch(self, batch: &mut Batch<'_>) {
        batch.term_tables.insert(table_prefix(self.object), self.rows);
    }

    fn write_directory_and_release(mut self, batch: &mut Batch<'_>) {
        let key = table_row_kind_prefix(self.object, DIRECTORY);
        let segments = self.list_segment_numbers();
        if segments.is_empty() {
            self.delete(batch, &key);
        } else {
            self.put(batch, key, codec::encode(&segments));
        }
        self.return_to_batch(batch);
    }

    fn rows_with_prefix(&self, prefix: Vec<u8>) -> impl Iterator<Item = (&Vec<u8>, &Vec<u8>)> {
        let end = range_end(&prefix);
        self.rows.range(prefix..end)
    }

    fn keys_with_prefix(&self, prefix: Vec<u8>) -> Vec<Vec<u8>> {
        self.rows_with_prefix(prefix).map(|(key, _)| key.clone()).collect()
    }

    /// Oldest version first.
    fn decode_slot_maps(&self) -> Result<Vec<SlotMap>> {
        self.rows_with_prefix(table_row_kind_prefix(self.object, SLOT_MAP))
            .map(|(_, row)| decode_row(Cf::Summary, row))
            .collect()
    }

    fn list_segment_numbers(&self) -> Vec<u64> {
        let mut segments = Vec::from_iter(self.rows.keys().filter_map(|key| Some(parse_page_key(key)?.1)));
        segments.dedup();
        segments
    }

    /// All pairs, sorted.
    fn decode_pairs(&self) -> Result<Vec<Pair>> {
        let mut pairs = Vec::new();
        for (_, page) in self.rows_with_prefix(table_row_kind_prefix(self.object, PAGE)) {
            pairs.extend(decode_page(page)?);
        }
        // The stable sort only has to merge the segments.
        pairs.sort();
        Ok(pairs)
    }

    fn add_and_merge_segment(&mut self, batch: &mut Batch<'_>, mut pairs: Vec<Pair>) -> Result<()> {
        let segments = self.list_segment_numbers();
        for segment in segments.iter().rev() {
            let keys = self.keys_with_prefix(segment_prefix(self.object, *segment));
            if keys.len() >= SEGMENT_RATIO * pairs.len().div_ceil(PAGE_PAIRS_MAX) {
                break;
            }
            for key in keys {
                pairs.extend(decode_page(self.rows.get(&key).ok_or(INVALID)?)?);
                self.delete(batch, &key);
            }
        }
        pairs.sort();
        self.put_pages(batch, segments.last().map_or(0, |last| last + 1), &pairs)
    }

    fn put_pages(&mut self, batch: &mut Batch<'_>, segment: u64, pairs: &[Pair]) -> Result<()> {
        for page in pairs.chunks(PAGE_PAIRS_MAX) {
            let key = page_key(self.object, segment, *page.last().ok_or(INVALID)?);
            self.put(batch, key, encode_page(page)?);
        }
        Ok(())
    }

    fn put(&mut self, batch: &mut Batch<'_>, key: Vec<u8>, value: Vec<u8>) {
        batch.put(Cf::Summary, &key, &value);
        self.rows.insert(key, value);
    }

    fn delete(&mut self, batch: &mut Batch<'_>, key: &[u8]) {
        if self.rows.remove(key).is_some() {
            batch.delete(Cf::Summary, key);
        }
    }

    /// Removes the pairs of unused slots from the page at `key`, and returns them.
    fn prune_page(&mut self, batch: &mut Batch<'_>, key: &[u8], used: &[bool]) -> Result<Vec<Pair>> {
        let pairs = decode_page(self.rows.get(key).ok_or(INVALID)?)?;
        let (retained, dropped): (Vec<Pair>, Vec<Pair>) =
            pairs.into_iter().partition(|(_, slot)| is_slot_used(used, *slot));

        if !dropped.is_empty() {
            // A page's key contains its last term, which may be a dropped one, so the page gets a new key.
            self.delete(batch, key);
            let (_, segment) = parse_page_key(key).ok_or(INVALID)?;
            self.put_pages(batch, segment, &retained)?;
        }
        Ok(dropped)
    }
}
