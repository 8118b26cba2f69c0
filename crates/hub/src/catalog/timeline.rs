//! Scans ordered by storage time, which the index of months can limit to the objects reported in a period.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use cresset_interop::dates::{EARLIEST_DATE, StatedDates};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{CatalogQuery, ScanDirection, Term as Hashed, TimePosition, TimeScan};
use cresset_provenance::objects::ObjectRecord;
use jiff::Timestamp;
use jiff::tz::TimeZone;

use super::terms::{IndexHasher, REPORTED};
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

    /// All dates that a version states, without any policy applied.
    pub fn load_stated_dates(&self, record: &ObjectRecord) -> Result<StatedDates, StoreError> {
        let authorship = self.load_summary(record)?.and_then(|summary| summary.authorship).unwrap_or_default();
        Ok(authorship.dates.into_iter().map(|(_, dates)| dates).fold(StatedDates::default(), StatedDates::merge))
    }

    /// Narrows a query to the candidates for a period of reported time, as queries for consecutive periods of arrival.
    ///
    /// Nothing is reported after it arrives. An object that arrived within the period may lack a date, so the index applies only
    /// to those that arrived later.
    fn split_by_reported_period(
        &self,
        query: CatalogQuery,
        period: &RangeInclusive<u64>,
    ) -> Result<Vec<CatalogQuery>, StoreError> {
        let arrived = |from: u64, until: u64| CatalogQuery {
            stored: from.max(*query.stored.start())..=until.min(*query.stored.end()),
            ..query.clone()
        };

        let mut parts = vec![arrived(*period.start(), *period.end())];
        if let Some(next) = period.end().checked_add(1) {
            let mut later = arrived(next, u64::MAX);
            if !self.is_indexing_words() {
                later.terms.push(self.hasher()?.hash_period(period));
            }
            parts.push(later);
        }

        parts.retain(|part| !part.stored.is_empty() && !period.is_empty());
        Ok(parts)
    }
}

/// The start of 2100. Later dates share its month, which bounds the terms of a period.
const LATEST_DATE: u64 = 4_102_444_800;
/// Bytes of the hashes of the year and the month in a term. Part of the storage format.
const YEAR_BYTES: usize = 3;
const MONTH_BYTES: usize = 4;

/// A month in UTC.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Month {
    year: i16,
    number: i8,
}

impl Month {
    pub(super) fn from_unix_seconds(seconds: u64) -> Self {
        let time = Timestamp::from_second(seconds.clamp(EARLIEST_DATE, LATEST_DATE) as i64).unwrap_or_default();
        let date = TimeZone::UTC.to_datetime(time);
        Self { year: date.year(), number: date.month() }
    }
}

impl IndexHasher<'_> {
    pub(super) fn hash_month(self, Month { year, number }: Month) -> Hashed {
        let year = year.to_be_bytes();
        let month = [year.as_slice(), number.to_be_bytes().as_slice()].concat();
        self.0.nested(REPORTED, &[(year.as_slice(), YEAR_BYTES), (month.as_slice(), MONTH_BYTES)])
    }

    /// One term for each whole year of a period, and one for each other month.
    fn hash_period(self, period: &RangeInclusive<u64>) -> Vec<Hashed> {
        let wanted = Month::from_unix_seconds(*period.start())..=Month::from_unix_seconds(*period.end());
        let mut terms = Vec::new();
        for year in wanted.start().year..=wanted.end().year {
            let months = (1..=12).map(|number| Month { year, number });
            if months.clone().all(|month| wanted.contains(&month)) {
                terms.push(self.0.nested(REPORTED, &[(year.to_be_bytes().as_slice(), YEAR_BYTES)]));
            } else {
                terms.extend(months.filter(|month| wanted.contains(month)).map(|month| self.hash_month(month)));
            }
        }
        terms
    }
}
