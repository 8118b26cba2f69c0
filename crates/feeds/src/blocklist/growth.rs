//! Holds back a sudden growth of one source. A source is the hub that published an object, which its signature proves.
//!
//! The result follows from the objects that an account sees and from the stored decisions. So hidden objects change nobody's list, a
//! restart changes nothing, and no value is served before it was counted.

use std::collections::{HashSet, VecDeque};

use cresset_provenance::StoreError;

use super::decisions::Source;
use super::part::{Part, Standing};
use super::table::Table;

/// The time over which a source's new values are added up.
pub(super) const GROWTH_WINDOW_S: u64 = 86_400;
/// New values that every source may add within the window.
pub(super) const GROWTH_LIMIT_MIN: usize = 10_000;
/// A larger source may add this part of its accepted values. Only TLP:CLEAR and TLP:GREEN count, so that all accounts get about the
/// same limit.
const GROWTH_LIMIT_DIVISOR: usize = 2;

/// Sets the standing of each part of one source, and returns the source's limit. `find_base` sets [`Part::base`].
pub(super) fn judge(
    parts: Vec<&mut Part>,
    source: &Source,
    find_base: impl Fn(&mut Part) -> Result<(), StoreError>,
) -> Result<usize, StoreError> {
    let (mut accepted, mut recent) = (Vec::<&Table>::new(), Vec::<&mut Part>::new());
    for part in parts {
        part.standing = Standing::Listed;
        if source.rejects(&part.table.object.uuid, part.stored) {
            find_base(part)?;
            part.standing = Standing::Rejected;
        } else if part.stored <= source.accepted_until {
            accepted.push(&part.table);
        } else if part.table.listable > 0 {
            recent.push(part);
        }
    }
    let limit_at = |size: usize| source.limit.unwrap_or(GROWTH_LIMIT_MIN.max(size / GROWTH_LIMIT_DIVISOR));
    let mut size: usize = accepted.iter().map(|table| table.widely_shared).sum();
    if recent.iter().map(|part| part.table.listable).sum::<usize>() <= limit_at(size) {
        return Ok(limit_at(size));
    }
    for part in &mut recent {
        find_base(part)?;
        size += part.listable().filter(|(row, is_in_base)| *is_in_base && row.is_widely_shared()).count();
    }
    recent.sort_by_key(|part| (part.stored, part.table.object.index));
    let standings = admit(&accepted, &recent, limit_at(size));
    recent.into_iter().zip(standings).for_each(|(part, standing)| part.standing = standing);
    Ok(limit_at(size))
}

/// Admits each part, oldest first, if its new values fit into the window. One that waits takes no room, so a small urgent event passes
/// a large import.
fn admit(accepted: &[&Table], recent: &[&mut Part], limit: usize) -> Vec<Standing> {
    let mut new: HashSet<&str> = recent.iter().flat_map(|part| part.added()).collect();
    for table in accepted {
        for row in &table.rows {
            new.remove(table.text(row));
        }
    }
    let (mut window, mut used) = (VecDeque::<(u64, usize)>::new(), 0);
    let mut standings = Vec::with_capacity(recent.len());
    for part in recent {
        while let Some((_, count)) = window.front().copied().filter(|(time, _)| time + GROWTH_WINDOW_S <= part.stored) {
            used -= count;
            window.pop_front();
        }
        let mut added: Vec<&str> = part.added().filter(|text| new.contains(text)).collect();
        added.dedup();
        if used + added.len() > limit {
            standings.push(Standing::Waiting(added.len()));
            continue;
        }
        used += added.len();
        window.push_back((part.stored, added.len()));
        for text in added {
            new.remove(text);
        }
        standings.push(Standing::Listed);
    }
    standings
}
