//! Queries: the intersection of posting lists and time ranges, in uuid order.

use std::ops::RangeInclusive;

use cresset_protocol::ids::{HubId, ObjectUuid};

use super::postings::{self, FIRST_UUID, Postings, Union};
use super::term::Term;
use crate::catalog::Catalog;
use crate::db::Keys;
use crate::error::{Result, StoreError};
use crate::record::ObjectRecord;
use crate::schema::Cf;

/// Rows of a time index that are read for each object that a scan rejects. Both cost about the same.
const RANGE_STEP: usize = 128;
const ANY_TIME: RangeInclusive<u64> = 0..=u64::MAX;

/// Which objects a scan yields. The default is all of them.
#[derive(Clone, Debug)]
pub struct Query<T = Term> {
    /// Media type.
    pub format: Option<String>,
    /// Hubs of which one published it; empty for any.
    pub origins: Vec<HubId>,
    /// When it was stored here, in seconds.
    pub stored: RangeInclusive<u64>,
    /// Its version.
    pub versions: RangeInclusive<u64>,
    /// Earliest time of its last modification, in seconds.
    pub modified_since: u64,
    /// Its uuid.
    pub uuids: RangeInclusive<ObjectUuid>,
    /// It has a term of each group. Only this condition is approximate: hashes collide, older versions count, and unindexed objects
    /// match. No object that has the terms is missed.
    pub terms: Vec<Vec<T>>,
}

impl<T> Default for Query<T> {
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

impl<T> Query<T> {
    /// The same query with other terms.
    pub fn with_terms<U>(&self, terms: Vec<Vec<U>>) -> Query<U> {
        Query {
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

/// A range of a time index, which is not in uuid order and helps only once all of it is read. Until then the scan tests each object,
/// and reads on whenever one fails: a narrow range is soon complete, and a wide one fills a page without being read.
struct TimeRange<'a> {
    keys: Keys<'a>,
    last: u64,
    found: Vec<ObjectUuid>,
}

impl<'a> TimeRange<'a> {
    fn new(catalog: &'a Catalog, cf: Cf, first: u64, last: u64) -> Self {
        let mut keys = catalog.db.keys(cf);
        keys.seek(&first.to_be_bytes());
        Self { keys, last, found: Vec::new() }
    }

    /// Whether the range is complete.
    fn read_on(&mut self, catalog: &Catalog) -> Result<bool> {
        for _ in 0..RANGE_STEP {
            catalog.count_catalog_rows(1);
            // Both indexes start with the time and the uuid.
            let row = self.keys.key()?.map(|key| postings::parse(key.get(..24).unwrap_or_default())).transpose()?;
            let Some((_, uuid)) = row.filter(|(time, _)| *time <= self.last) else { return Ok(true) };
            self.found.push(uuid);
            self.keys.advance();
        }
        Ok(false)
    }
}

/// The current, live version of each object that a [`Query`] selects, in uuid order.
pub struct Scan<'a> {
    catalog: &'a Catalog,
    query: Query,
    postings: Postings<'a>,
    objects: Keys<'a>,
    groups: Vec<Union>,
    ranges: Vec<TimeRange<'a>>,
    /// `None` at the end.
    next: Option<ObjectUuid>,
}

impl Catalog {
    /// Runs a query. The cost of a page depends on the page and on the rarest condition, not on the size of the store.
    ///
    /// # Errors
    /// The database's.
    pub fn scan(&self, query: Query) -> Result<Scan<'_>> {
        let (mut postings, from) = (Postings::new(self), *query.uuids.start());
        let groups = query.terms.iter().filter_map(|terms| Union::of_terms(&mut postings, terms, &from).transpose());
        let groups = groups.collect::<Result<_>>()?;
        let mut ranges = Vec::new();
        if query.stored != ANY_TIME {
            ranges.push(TimeRange::new(self, Cf::ObjectByTime, *query.stored.start(), *query.stored.end()));
        }
        let since = query.modified_since.max(*query.versions.start());
        if since > 0 {
            let term = Term::modified_since(since);
            ranges.push(TimeRange::new(self, Cf::Index, term.first, term.last));
        }
        let next = query.terms.iter().all(|terms| !terms.is_empty()).then_some(from);
        let mut scan = Scan { catalog: self, query, postings, objects: self.db.keys(Cf::Object), groups, ranges, next };
        scan.read_ranges()?;
        Ok(scan)
    }
}

impl Scan<'_> {
    fn find(&mut self) -> Result<Option<ObjectRecord>> {
        while let Some(from) = self.next.take()
            && let Some(uuid) = self.candidate(from)?.filter(|uuid| self.query.uuids.contains(uuid))
        {
            self.catalog.count_catalog_rows(1);
            let found = match self.catalog.current(&uuid)?.live() {
                Some(record) if self.accepts(&record)? => Some(record),
                _ => self.read_ranges().map(|()| None)?,
            };
            self.next = u128::from_be_bytes(uuid.0).checked_add(1).map(|next| ObjectUuid(next.to_be_bytes()));
            if found.is_some() {
                return Ok(found);
            }
        }
        Ok(None)
    }

    /// The first uuid at or after `target` that every group has.
    fn candidate(&mut self, mut target: ObjectUuid) -> Result<Option<ObjectUuid>> {
        if self.groups.is_empty() {
            self.objects.seek(target.as_bytes());
            let uuid = |key: &[u8]| key.first_chunk().copied().ok_or(StoreError::Inconsistent { what: "object" });
            return Ok(self.objects.key()?.map(uuid).transpose()?.map(ObjectUuid));
        }
        loop {
            let start = target;
            for group in &mut self.groups {
                let Some(next) = group.seek(&mut self.postings, &target)? else { return Ok(None) };
                target = next;
            }
            if target == start || target > *self.query.uuids.end() {
                return Ok(Some(target));
            }
        }
    }

    fn accepts(&self, record: &ObjectRecord) -> Result<bool> {
        let query = &self.query;
        Ok(query.format.as_ref().is_none_or(|format| *format == record.format)
            && (query.origins.is_empty() || query.origins.contains(&record.origin))
            && query.stored.contains(&record.stored.0)
            && query.versions.contains(&record.object.version.0)
            && self.catalog.is_modified_since(record, query.modified_since)?)
    }

    fn read_ranges(&mut self) -> Result<()> {
        for mut range in std::mem::take(&mut self.ranges) {
            match range.read_on(self.catalog)? {
                true => self.groups.push(Union::of_uuids(range.found)),
                false => self.ranges.push(range),
            }
        }
        Ok(())
    }
}

impl Iterator for Scan<'_> {
    type Item = Result<ObjectRecord>;

    fn next(&mut self) -> Option<Self::Item> {
        self.find().transpose()
    }
}
