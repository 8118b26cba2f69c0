//! What one object adds to the lists of one kind of account.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use cresset_hub::access::HeldBackObject;
use cresset_hub::detection::{ExclusionReason, IndicatorReport};
use cresset_protocol::ids::HubId;
use cresset_provenance::objects::ObjectRef;

use super::table::{BenignRows, BlockValueRow, BlockValueTable};

/// Whether an object version's new values are in the block lists, or kept out by the daily growth limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum ListingStatus {
    /// The values are listed if they qualify for detection.
    Listed,
    /// The values await an operator's decision. Contains the number that are new for the source.
    Waiting(usize),
    /// An operator has rejected the values.
    Rejected,
}

/// The last accepted version of an object. Its values stay listed while a later version waits.
pub(super) struct LastAcceptedVersion {
    /// The revision of the decisions under which this version was selected.
    pub(super) revision: u64,
    /// `None` if no version has been accepted.
    pub(super) version: Option<ObjectRef>,
    /// For each row of the current version, whether the accepted version has the same value. Empty without an accepted version.
    pub(super) has_row: Box<[bool]>,
    /// For a feed: how many values it has dropped since. As many new ones take their place without counting as growth.
    pub(super) replaceable: usize,
    /// The storage time and log index of the first version that is not yet accepted.
    pub(super) arrival: (u64, u64),
}

pub(super) struct BlockListObject {
    pub(super) table: Arc<BlockValueTable>,
    pub(super) benign: Arc<BenignRows>,
    pub(super) origin: HubId,
    pub(super) stored: u64,
    /// The index of each table row that has sightings, ascending, with the indicator's report including those sightings.
    pub(super) sighted: Box<[(usize, IndicatorReport)]>,
    pub(super) listing_status: ListingStatus,
    /// The last accepted version. `None` until it is needed to count the values that the current version adds.
    /// Boxed, because most objects have none, and it would double their size in every view.
    pub(super) base: Option<Box<LastAcceptedVersion>>,
}

impl BlockListObject {
    pub(super) fn row_report_including_sightings(&self, at: usize, row: &BlockValueRow) -> IndicatorReport {
        let found = self.sighted.binary_search_by_key(&at, |(at, _)| *at).ok();
        found.and_then(|found| self.sighted.get(found)).map_or(row.report, |(_, report)| *report)
    }

    /// The object's place in the queue for its hub's daily limit. An edit keeps the place, so later objects do not move up.
    pub(super) fn queue_position(&self) -> (u64, u64) {
        self.base.as_ref().map_or((self.stored, self.table.object.index.0), |base| base.arrival)
    }

    /// What keeps a row out of the lists, whatever other objects say.
    pub(super) fn find_row_obstacle(&self, at: usize) -> Option<ExclusionReason> {
        match self.listing_status {
            _ if self.benign.contains(at) => Some(ExclusionReason::Benign),
            ListingStatus::Listed => None,
            _ if self.is_in_accepted_version(at) => None,
            ListingStatus::Waiting(_) => Some(ExclusionReason::Waiting),
            ListingStatus::Rejected => Some(ExclusionReason::Rejected),
        }
    }

    /// What other outputs need to know of an object that is not listed.
    pub(super) fn to_held_back(&self) -> HeldBackObject {
        let table = self.table.clone();
        let accepted = self.base.as_ref().map(|base| base.has_row.clone()).unwrap_or_default();
        let has_value =
            move |value: &str| table.find_row_index(value).is_some_and(|at| accepted.get(at) != Some(&true));
        HeldBackObject { is_rejected: self.listing_status == ListingStatus::Rejected, has_value: Box::new(has_value) }
    }

    /// The number of rows that are not benign.
    pub(super) fn count_non_benign_rows(&self) -> usize {
        self.table.rows.len() - self.benign.count()
    }

    /// The rows that are not benign, each with whether the last accepted version has its value too.
    pub(super) fn iter_non_benign_rows(&self) -> impl Iterator<Item = (&BlockValueRow, bool)> {
        let rows = self.table.rows.iter().enumerate().filter(|(at, _)| !self.benign.contains(*at));
        rows.map(|(at, row)| (row, self.is_in_accepted_version(at)))
    }

    /// The values that the last accepted version lacks, sorted.
    pub(super) fn added_values(&self) -> impl Iterator<Item = &str> {
        self.iter_non_benign_rows().filter(|(_, is_in_base)| !is_in_base).map(|(row, _)| self.table.text(row))
    }

    pub(super) fn hash_content(&self, state: &mut impl Hasher) {
        let base = match &self.base {
            Some(base) if self.listing_status != ListingStatus::Listed => base.version,
            _ => None,
        };
        (self.table.id, &self.sighted, self.listing_status, base).hash(state);
    }

    fn is_in_accepted_version(&self, at: usize) -> bool {
        self.base.as_ref().and_then(|base| base.has_row.get(at)) == Some(&true)
    }
}
