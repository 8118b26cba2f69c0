//! Queries: the intersection of posting lists and time ranges, in uuid order.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use cresset_protocol::ids::{HubId, ObjectUuid};

use super::current::CurrentVersion;
use super::postings::{FIRST_UUID, PostingGroup};
use super::term::Term;
use crate::catalog::Catalog;
use crate::error::Result;
use crate::record::ObjectRecord;
use crate::schema::Cf;

/// Initial and maximum number of objects per batch. The size doubles with each batch.
const FIRST_BATCH: usize = 4;
const BATCH_MAX: usize = 256;
/// Maximum age of a buffered record. An older one is read again, because it may have been replaced or withdrawn.
const FRESH: Duration = Duration::from_millis(100);
const ANY_TIME: RangeInclusive<u64> = 0..=u64::MAX;

/// Which objects a scan yields. The default is all of them.
#[derive(Clone, Debug)]
pub struct CatalogQuery<T = Term> {
    /// Media type.
    pub format: Option<String>,
    /// Publishing hubs; empty for any.
    pub origins: Vec<HubId>,
    /// When the object was stored at this hub, in seconds.
    pub stored: RangeInclusive<u64>,
    pub versions: RangeInclusive<u64>,
    /// Earliest time of its last modification, in seconds.
    pub modified_since: u64,
    pub uuids: RangeInclusive<ObjectUuid>,
    /// The object must have a term from each group. Only this condition has false positives (hash collisions, older versions,
    /// unindexed objects). It has no false negatives.
    pub terms: Vec<Vec<T>>,
}

impl<T> Default for CatalogQuery<T> {
    fn default() -> Self {
        Self {
            format: None,
            origins: Vec::new(),
            stored: ANY_TIME,
            versions: ANY_TIME,
            modified_since: 0,
            uuids: FIRST_UUID..=ObjectUuid([u8::MAX; 16]),
            terms: Vec::new(),
        }
    }
}

impl<T> CatalogQuery<T> {
    /// The same query with other terms.
    pub fn with_terms<U>(&self, terms: Vec<Vec<U>>) -> CatalogQuery<U> {
        CatalogQuery {
            format: self.format.clone(),
            origins: self.origins.clone(),
            stored: self.stored.clone(),
            versions: self.versions.clone(),
            modified_since: self.modified_since,
            uuids: self.uuids.clone(),
            terms,
        }
    }
}

/// The current, live version of each object that a [`CatalogQuery`] selects, in uuid order.
pub struct CatalogScan<'a> {
    catalog: &'a Catalog,
    query: CatalogQuery,
    groups: Vec<PostingGroup>,
    /// Where the next batch begins; `None` at the end.
    next: Option<ObjectUuid>,
    batch_size: usize,
    ready: VecDeque<ObjectRecord>,
    read_at: Instant,
}

impl Catalog {
    /// Runs a query. The cost of a page depends on the page and on the rarest condition, not on the size of the store.
    pub fn scan(&self, query: CatalogQuery) -> Result<CatalogScan<'_>> {
        // Check times first, so that an empty poll ends before it reads more postings of a common term.
        let mut groups = Vec::new();
        if query.stored != ANY_TIME {
            groups.push(PostingGroup::from_time_range(
                self,
                Cf::ObjectByTime,
                *query.stored.start(),
                *query.stored.end(),
            )?);
        }
        let since = query.modified_since.max(*query.versions.start());
        if since > 0 {
            let term = Term::modified_since(since);
            groups.push(PostingGroup::from_time_range(self, Cf::Index, term.first, term.last)?);
        }
        for terms in &query.terms {
            groups.push(PostingGroup::from_terms(self, terms)?);
        }

        let next = query.terms.iter().all(|terms| !terms.is_empty()).then_some(*query.uuids.start());
        let read_at = Instant::now();
        Ok(CatalogScan { catalog: self, query, groups, next, batch_size: FIRST_BATCH, ready: VecDeque::new(), read_at })
    }

    /// Whether a version meets the conditions of a query other than its terms.
    pub(super) fn matches_query_ignoring_terms(&self, query: &CatalogQuery, record: &ObjectRecord) -> Result<bool> {
        Ok(query.format.as_ref().is_none_or(|format| *format == record.format)
            && (query.origins.is_empty() || query.origins.contains(&record.origin))
            && query.uuids.contains(&record.object.uuid)
            && query.stored.contains(&record.stored.0)
            && query.versions.contains(&record.object.version.0)
            && self.may_be_modified_since(record, query.modified_since)?)
    }
}

impl CatalogScan<'_> {
    fn find_next(&mut self) -> Result<Option<ObjectRecord>> {
        while let Some(record) = self.ready.pop_front() {
            if self.read_at.elapsed() < FRESH {
                return Ok(Some(record));
            }
            if let Some(record) = self.catalog.current(&record.object.uuid)?.live()
                && self.catalog.matches_query_ignoring_terms(&self.query, &record)?
            {
                return Ok(Some(record));
            }
        }

        while self.ready.is_empty()
            && let Some(from) = self.next.take()
        {
            self.buffer_next_matches(from)?;
        }
        Ok(self.ready.pop_front())
    }

    fn buffer_next_matches(&mut self, from: ObjectUuid) -> Result<()> {
        let (candidates, next) = self.read_next_candidates(from)?;
        let count = candidates.len();
        self.catalog.add_to_rows_read(count);
        let records = self.select_matches(candidates)?;

        // The more candidates were rejected, the more of the index is worth reading.
        let rejected = count - records.len();
        for group in &mut self.groups {
            group.read_more_postings(self.catalog, rejected)?;
        }

        self.next = next;
        self.batch_size = BATCH_MAX.min(2 * self.batch_size);
        self.ready = records.into();
        self.read_at = Instant::now();
        Ok(())
    }

    /// Keeps the live candidates that meet the query, including the terms that the index has not settled yet.
    fn select_matches(&self, candidates: Vec<CurrentVersion>) -> Result<Vec<ObjectRecord>> {
        let mut records = Vec::new();
        for record in candidates.into_iter().filter_map(CurrentVersion::live) {
            if self.catalog.matches_query_ignoring_terms(&self.query, &record)? {
                records.push(record);
            }
        }

        let open = self.groups.iter().filter(|group| group.has_unread_postings() && !group.terms.is_empty());
        self.catalog.filter_by_terms(records, &Vec::from_iter(open.map(|group| group.terms.as_slice())))
    }

    /// The next batch of objects that are in all fully read posting groups, and the UUID at which to continue.
    fn read_next_candidates(&mut self, from: ObjectUuid) -> Result<(Vec<CurrentVersion>, Option<ObjectUuid>)> {
        if self.groups.iter().all(PostingGroup::has_unread_postings) {
            let found = self.catalog.read_current_in_range(&from, self.query.uuids.end(), self.batch_size)?;
            let next = found.last().and_then(|(last, _)| self.next_uuid(last));
            return Ok((found.into_iter().map(|(_, current)| current).collect(), next));
        }

        let mut uuids = Vec::new();
        let mut next = Some(from);
        while uuids.len() < self.batch_size
            && let Some(from) = next.take()
            && let Some(uuid) = self.find_common_uuid(from)?
        {
            uuids.push(uuid);
            next = self.next_uuid(&uuid);
        }
        Ok((self.catalog.currents(&uuids)?, next))
    }

    /// The first uuid at or after `target` that every complete group has.
    fn find_common_uuid(&mut self, mut target: ObjectUuid) -> Result<Option<ObjectUuid>> {
        while target <= *self.query.uuids.end() {
            let start = target;
            for group in self.groups.iter_mut().filter(|group| !group.has_unread_postings()) {
                let Some(next) = group.seek(self.catalog, &target)? else { return Ok(None) };
                target = next;
            }
            if target == start {
                return Ok(Some(target));
            }
        }
        Ok(None)
    }

    /// The next uuid of the query's range.
    fn next_uuid(&self, uuid: &ObjectUuid) -> Option<ObjectUuid> {
        let next = ObjectUuid(u128::from_be_bytes(uuid.0).checked_add(1)?.to_be_bytes());
        self.query.uuids.contains(&next).then_some(next)
    }
}

impl Iterator for CatalogScan<'_> {
    type Item = Result<ObjectRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        self.find_next().transpose()
    }
}
