//! Finds the units that have a term, with one seek for each term and segment.

use super::rows::{DIRECTORY, INVALID, decode_page, page_key, segment_prefix, slot_map_key, table_row_kind_prefix};
use super::slot_map::SlotMap;
use crate::catalog::term::Term;
use crate::db::{Db, KeyRange, Row, decode_row};
use crate::error::Result;
use crate::schema::{Cf, Key, range_end};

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
