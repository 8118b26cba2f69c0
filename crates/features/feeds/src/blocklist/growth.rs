//! Holds back new values when one source grows suddenly. A source is the hub that published and signed an object.
//!
//! The result depends only on the objects that an account sees and on the stored decisions. Hidden objects and restarts therefore
//! do not affect a list, and no value is served before it is counted.

use std::collections::{HashSet, VecDeque};

use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::decisions::SourceDecisions;
use super::object::{BlockListObject, ListingStatus};

/// The time over which a source's new values are added up.
pub(super) const GROWTH_WINDOW_S: u64 = SECONDS_PER_DAY;
/// New values that every source may add within the window.
pub(super) const GROWTH_LIMIT_MIN: usize = 10_000;
/// A large source may add its accepted value count divided by this. Only TLP:CLEAR and TLP:GREEN values count, so that all accounts
/// get about the same limit.
const GROWTH_LIMIT_DIVISOR: usize = 2;

/// Keeps one source (a publishing hub) from flooding the block lists, for example after a faulty import. Marks each
/// of its `objects` as listed, rejected, or waiting for an operator because it exceeds the daily limit of new
/// values. `decisions` is what operators have accepted or rejected so far. `find_base` loads an object's last
/// accepted version into [`BlockListObject::base`].
pub(super) fn apply_growth_limit(
    objects: Vec<&mut BlockListObject>,
    decisions: &SourceDecisions,
    find_base: impl Fn(&mut BlockListObject) -> Result<(), StoreError>,
) -> Result<(), StoreError> {
    // Apply the stored decisions. Only the objects that none of them covers count as growth.
    let mut accepted = Vec::<&BlockListObject>::new();
    let mut undecided = Vec::<&mut BlockListObject>::new();
    for object in objects {
        object.listing_status = ListingStatus::Listed;
        if decisions.is_rejected(&object.table.object.uuid, object.stored) {
            find_base(object)?;
            object.listing_status = ListingStatus::Rejected;
        } else if object.stored <= decisions.accepted_until {
            accepted.push(object);
        } else if object.count_non_benign_rows() > 0 {
            undecided.push(object);
        }
    }

    // Skip the costly comparison if the source is within its limit even when every value counts as new.
    let undecided_values: usize = undecided.iter().map(|object| object.count_non_benign_rows()).sum();
    if undecided_values <= decisions.limit.unwrap_or(GROWTH_LIMIT_MIN) {
        return Ok(());
    }

    // An edited object counts only with the values that its last accepted version lacks.
    for object in &mut undecided {
        find_base(object)?;
    }

    // Admit the objects in queue order. Those that do not fit within the limit must wait.
    undecided.sort_by_key(|object| object.queue_position());
    let unrejected = accepted.iter().copied().chain(undecided.iter().map(|object| &**object));
    let daily_limit = compute_daily_limit(unrejected, decisions);

    let statuses = assign_statuses_within_growth_limit(&accepted, &undecided, daily_limit);
    for (object, status) in undecided.into_iter().zip(statuses) {
        object.listing_status = status;
    }
    Ok(())
}

/// Returns how many new values a source may add within the window. Duplicate values count once.
pub(super) fn compute_daily_limit<'a>(
    parts: impl Iterator<Item = &'a BlockListObject>,
    source: &SourceDecisions,
) -> usize {
    if let Some(limit) = source.limit {
        return limit;
    }

    let mut values = HashSet::<&str>::new();
    for part in parts {
        let is_accepted = part.stored <= source.accepted_until && part.listing_status != ListingStatus::Rejected;
        let rows = part
            .iter_non_benign_rows()
            .filter(|(row, is_in_base)| row.tlp <= Tlp::Green && (is_accepted || *is_in_base));
        values.extend(rows.map(|(row, _)| part.table.text(row)));
    }
    GROWTH_LIMIT_MIN.max(values.len() / GROWTH_LIMIT_DIVISOR)
}

/// Admits objects, oldest first, whose new values fit within the window's limit. A waiting object uses none of the limit, so a
/// small urgent event can overtake a large import.
fn assign_statuses_within_growth_limit(
    accepted: &[&BlockListObject],
    undecided: &[&mut BlockListObject],
    limit: usize,
) -> Vec<ListingStatus> {
    // A value is new only if no accepted object has it.
    let mut new_values: HashSet<&str> = undecided.iter().flat_map(|object| object.added_values()).collect();
    for object in accepted {
        for row in &object.table.rows {
            new_values.remove(object.table.text(row));
        }
    }

    // The arrival times and the growth of the objects that were admitted within the window, and the sum of that growth.
    let mut admitted = VecDeque::<(u64, usize)>::new();
    let mut used = 0;
    let mut statuses = Vec::with_capacity(undecided.len());

    for object in undecided {
        let (arrived, _) = object.queue_position();
        while let Some((_, count)) = admitted.pop_front_if(|(time, _)| *time + GROWTH_WINDOW_S <= arrived) {
            used -= count;
        }

        let mut added: Vec<&str> = object.added_values().filter(|text| new_values.contains(text)).collect();
        added.dedup();

        // Values that replace those which a feed has dropped are not growth.
        let replaceable = object.base.as_ref().map_or(0, |base| base.replaceable);
        let growth = added.len().saturating_sub(replaceable);
        if used + growth > limit {
            statuses.push(ListingStatus::Waiting(added.len()));
            continue;
        }

        used += growth;
        admitted.push_back((arrived, growth));
        for text in added {
            new_values.remove(text);
        }
        statuses.push(ListingStatus::Listed);
    }

    statuses
}
