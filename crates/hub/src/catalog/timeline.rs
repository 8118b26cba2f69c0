//! Scans ordered by storage time.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{ScanDirection, TimePosition, TimeScan};
use cresset_provenance::objects::ObjectRecord;

use super::{Catalog, Query};

/// A query ordered by storage time. The default selects all objects, newest first.
#[derive(Clone, Debug, Default)]
pub struct TimelineQuery {
    /// Filter by terms, origins and times.
    pub query: Query,
    /// Filter by media type; empty for any.
    pub formats: Vec<String>,
    /// Filter by the strictest visible TLP label; empty for any.
    pub tlps: Vec<Tlp>,
    /// Filter by the [reported time](crate::access::ObjectTimes::reported), in POSIX seconds.
    pub reported: Option<RangeInclusive<u64>>,
    /// Sort order.
    pub direction: ScanDirection,
    /// The last object of the previous page.
    pub after: Option<TimePosition>,
    /// Objects that the caller already has. They are passed over without being opened.
    pub skip: BTreeSet<TimePosition>,
    /// Set by a caller that also reads the elements that do not match. It gets a partial view only of an object with more units than
    /// this, of which nothing is hidden: otherwise its results would tell how much is hidden.
    pub whole_units_max: Option<u64>,
    /// Set by a caller that needs only one match of each condition. It gets only the beginning of a large object that has them
    /// there, because the index does not locate words.
    pub accepts_beginning: bool,
}

/// Scans of consecutive periods of arrival, in the order of the timeline.
pub(crate) struct TimelineScan<'a>(VecDeque<TimeScan<'a>>);

impl TimelineScan<'_> {
    /// As [`TimeScan::next_batch`].
    pub(crate) fn next_batch(&mut self, limit: usize) -> Result<Option<Vec<ObjectRecord>>, StoreError> {
        while let Some(scan) = self.0.front_mut() {
            if let Some(records) = scan.next_batch(limit)? {
                return Ok(Some(records));
            }
            self.0.pop_front();
        }
        Ok(None)
    }
}

impl Catalog {
    /// The candidates for a timeline. The caller must confirm terms, formats, labels and the reported time.
    pub(crate) fn scan_by_time(&self, timeline: &TimelineQuery) -> Result<TimelineScan<'_>, StoreError> {
        let TimelineQuery { query, formats, tlps, direction, after, .. } = timeline;
        let hasher = self.hasher()?;
        let mut groups = self.hash_term_groups(query)?;
        let filters = [
            Vec::from_iter(query.format.iter().map(|format| hasher.hash_format(format))),
            Vec::from_iter(formats.iter().map(|format| hasher.hash_format(format))),
            Vec::from_iter(tlps.iter().map(|tlp| hasher.hash_tlp(*tlp))),
        ];
        groups.extend(filters.into_iter().filter(|group| !group.is_empty()));

        let whole = query.with_terms(groups);
        let mut parts = match &timeline.reported {
            Some(period) => self.split_by_reported_period(whole, period)?,
            None => vec![whole],
        };
        if *direction == ScanDirection::NewestFirst {
            parts.reverse();
        }

        let scans = parts.into_iter().map(|part| self.store.catalog.scan_by_time(part, *direction, *after));
        scans.collect::<Result<_, _>>().map(TimelineScan)
    }
}
