//! Finds the units that have a term, with one seek for each term and segment.

use super::rows::{DIRECTORY, INVALID, decode_page, kind_prefix, page_key, segment_prefix, slot_map_key};
use super::slot_map::SlotMap;
use crate::catalog::term::Term;
use crate::db::{Db, KeyRange, decode_row};
use crate::error::Result;
use crate::schema::{Cf, Key, range_end};

/// Pages in each further read of a term that does not end on its first page.
const PAGES_AT_ONCE: usize = 16;

/// The ascending positions in a version that have any of the terms. `None` if the version is not in a table, if the table changed
/// meanwhile, or if there are more than `limit` seeks or matches.
pub(crate) fn positions(db: &Db, object: &Key, terms: &[Term], limit: usize) -> Result<Option<Vec<usize>>> {
    let keys = [kind_prefix(object, DIRECTORY), slot_map_key(object)];
    let before = db.get_many(Cf::Summary, &keys)?;
    let [Some(directory), Some(map)] = before.as_slice() else { return Ok(None) };
    let segments: Vec<u64> = decode_row(Cf::Summary, directory)?;
    if terms.len() * segments.len() > limit {
        return Ok(None);
    }
    let mut unread: Vec<(Term, KeyRange)> = Vec::new();
    for segment in segments {
        let end = range_end(&segment_prefix(object, segment));
        unread.extend(terms.iter().map(|term| (*term, (page_key(object, segment, (term.first, 0)), end.clone()))));
    }
    let mut slots = Vec::new();
    let mut pages = 1;
    while !unread.is_empty() {
        let ranges = Vec::from_iter(unread.iter().map(|(_, range)| range.clone()));
        let found = db.ranges(Cf::Summary, &ranges, pages)?;
        for ((term, (_, end)), rows) in std::mem::take(&mut unread).into_iter().zip(found) {
            let mut rest = None;
            for (key, page) in &rows {
                let pairs = decode_page(page)?;
                slots.extend(pairs.iter().filter(|pair| term.contains(pair.0)).map(|pair| pair.1));
                rest = pairs.last().filter(|last| last.0 <= term.last).map(|_| [&**key, &[0]].concat());
            }
            unread.extend(rest.map(|from| (term, (from, end))));
        }
        if slots.len() > limit {
            return Ok(None);
        }
        pages = PAGES_AT_ONCE;
    }
    // Reads hold no snapshot, and a merge moves pairs to a new segment.
    if db.get_many(Cf::Summary, &keys)? != before {
        return Ok(None);
    }
    slots.sort_unstable();
    slots.dedup();
    Ok(Some(minicbor::decode::<SlotMap>(map).map_err(|_| INVALID)?.positions(&slots)))
}
