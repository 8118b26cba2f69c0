//! Holds back new values when one source grows suddenly. A source is the hub that published and signed an object.
//!
//! The result depends only on the objects that an account sees and on the stored decisions. Hidden objects and restarts therefore
//! do not affect a list, and no value is served before it is counted.

use std::collections::{HashSet, VecDeque};

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::decisions::SourceDecisions;
use super::part::{BlockListObject, ListingStatus};

/// The time over which a source's new values are added up.
pub(super) const GROWTH_WINDOW_S: u64 = 86_400;
/// New values that every source may add within the window.
pub(super) const GROWTH_LIMIT_MIN: usize = 10_000;
/// A large source may add its accepted value count divided by this. Only TLP:CLEAR and TLP:GREEN values count, so that all accounts
/// get about the same limit.
const GROWTH_LIMIT_DIVISOR: usize = 2;

/// Marks each object of one source as listed, waiting or rejected. `find_base` sets [`BlockListObject::base`].
pub(super) fn apply_growth_limit(
    parts: Vec<&mut BlockListObject>,
    source: &SourceDecisions,
    find_base: impl Fn(&mut BlockListObject) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    let mut accepted = Vec::<&BlockListObject>::new();
    let mut recent = Vec::<&mut BlockListObject>::new();
    for part in parts {
        part.standing = ListingStatus::Listed;
        if source.rejects(&part.table.object.uuid, part.stored) {
            find_base(part)?;
            part.standing = ListingStatus::Rejected;
        } else if part.stored <= source.accepted_until {
            accepted.push(part);
        } else if part.listable_count() > 0 {
            recent.push(part);
        }
    }
    if recent.iter().map(|part| part.listable_count()).sum::<usize>() <= source.limit.unwrap_or(GROWTH_LIMIT_MIN) {
        return Ok(());
    }
    recent.iter_mut().try_for_each(|part| find_base(part))?;
    recent.sort_by_key(|part| part.arrival());
    let limit = limit(accepted.iter().copied().chain(recent.iter().map(|part| &**part)), source);
    let standings = admit(&accepted, &recent, limit);
    recent.into_iter().zip(standings).for_each(|(part, standing)| part.standing = standing);
    Ok(())
}

/// Returns how many new values a source may add within the window. Duplicate values count once.
pub(super) fn limit<'a>(parts: impl Iterator<Item = &'a BlockListObject>, source: &SourceDecisions) -> usize {
    if let Some(limit) = source.limit {
        return limit;
    }
    let mut values = HashSet::<&str>::new();
    for part in parts {
        let is_accepted = part.stored <= source.accepted_until && part.standing != ListingStatus::Rejected;
        let rows = part.listable().filter(|(row, is_in_base)| row.tlp <= Tlp::Green && (is_accepted || *is_in_base));
        values.extend(rows.map(|(row, _)| part.table.text(row)));
    }
    GROWTH_LIMIT_MIN.max(values.len() / GROWTH_LIMIT_DIVISOR)
}

/// Admits objects, oldest first, whose new values fit within the window's limit. A waiting object uses none of the limit, so a
/// small urgent event can overtake a large import.
fn admit(accepted: &[&BlockListObject], recent: &[&mut BlockListObject], limit: usize) -> Vec<ListingStatus> {
    let mut new: HashSet<&str> = recent.iter().flat_map(|part| part.added()).collect();
    for text in accepted.iter().flat_map(|part| part.table.rows.iter().map(move |row| part.table.text(row))) {
        new.remove(text);
    }
    let mut window = VecDeque::<(u64, usize)>::new();
    let mut used = 0;
    let mut standings = Vec::with_capacity(recent.len());
    for part in recent {
        let (arrived, _) = part.arrival();
        while let Some((_, count)) = window.front().copied().filter(|(time, _)| time + GROWTH_WINDOW_S <= arrived) {
            used -= count;
            window.pop_front();
        }
        let mut added: Vec<&str> = part.added().filter(|text| new.contains(text)).collect();
        added.dedup();
        let growth = added.len().saturating_sub(part.base.as_ref().map_or(0, |base| base.replaceable));
        if used + growth > limit {
            standings.push(ListingStatus::Waiting(added.len()));
            continue;
        }
        used += growth;
        window.push_back((arrived, growth));
        for text in added {
            new.remove(text);
        }
        standings.push(ListingStatus::Listed);
    }
    standings
}
