//! Queries: the intersection of posting lists and time ranges, in uuid order or by storage time.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};

use super::current::CurrentVersion;
use super::postings::{FIRST_UUID, PostingGroup, Term};
use crate::catalog::Catalog;
use crate::db::Rows;
use crate::error::{Result, StoreError};
use crate::record::ObjectRecord;
use crate::schema::{Cf, Key};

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
    fn matches_query_ignoring_terms(&self, query: &CatalogQuery, record: &ObjectRecord) -> Result<bool> {
        Ok(query.format.as_ref().is_none_or(|format| *format == record.format)
            && (query.origins.is_empty() || query.origins.contains(&record.origin))
            && query.uuids.contains(&record.object.uuid)
            && query.stored.contains(&record.stored.0)
            && query.versions.contains(&record.object.version.0)
            && self.may_be_modified_since(record, query.modified_since)?)
    }

    /// Runs a query ordered by storage time, from the start or after a position.
    pub fn scan_by_time(
        &self,
        query: CatalogQuery,
        direction: ScanDirection,
        after: Option<TimePosition>,
    ) -> Result<TimeScan<'_>> {
        let open = query
            .terms
            .iter()
            .map(|terms| PostingGroup::from_terms_unordered(self, terms))
            .collect::<Result<Vec<_>>>()?;
        // No object has a term of an empty group.
        let has_empty_group = query.terms.iter().any(Vec::is_empty);
        let candidates = if has_empty_group { Some(Vec::new()) } else { None };

        let rows = self.scan_time_index(&query, direction, after);
        let plan = ScanPlan::Walk(Box::new(rows));
        Ok(TimeScan { catalog: self, query, direction, open, candidates, plan, last: after, keys_walked: 0 })
    }

    /// Opens the time index at the start of the query's period, or at `after` if that is further along.
    fn scan_time_index(&self, query: &CatalogQuery, direction: ScanDirection, after: Option<TimePosition>) -> Rows<'_> {
        match direction {
            ScanDirection::NewestFirst => {
                let newest = TimePosition { stored: UnixSeconds(*query.stored.end()), uuid: ObjectUuid([u8::MAX; 16]) };
                let from = after.unwrap_or(newest).min(newest);
                self.db.scan_back(Cf::ObjectByTime, &[], Some(from.key().append(&LAST_VERSION).as_ref()))
            }
            ScanDirection::OldestFirst => {
                let oldest = TimePosition { stored: UnixSeconds(*query.stored.start()), uuid: ObjectUuid([0; 16]) };
                let from = after.unwrap_or(oldest).max(oldest);
                self.db.scan(Cf::ObjectByTime, &[], Some(from.key().as_ref()))
            }
        }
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

/// Cost model: reading this many time index keys costs about as much as loading one object record.
const KEYS_PER_RECORD: usize = 8;
/// Up to this many candidates are sorted without walking the time index.
const FEW: usize = 256;
/// Keys that are walked for one batch, and records that are read at a time for sorting.
const KEYS_AT_ONCE: usize = 2_048;
const RECORDS_AT_ONCE: usize = 1_024;
/// An upper bound for the version, log and index at the end of a time index key.
const LAST_VERSION: [u8; 21] = [u8::MAX; 21];

/// The order of a [`TimeScan`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ScanDirection {
    /// By descending [`TimePosition`].
    #[default]
    NewestFirst,
    /// By ascending [`TimePosition`].
    OldestFirst,
}

/// An object's position in time order. It reveals nothing about other objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimePosition {
    /// When its current version was stored here.
    pub stored: UnixSeconds,
    /// Breaks ties within a second.
    pub uuid: ObjectUuid,
}

/// The current, live version of each object that a [`CatalogQuery`] selects, in the order of their [`TimePosition`]s.
///
/// Postings are in uuid order, so there are two equivalent plans. With many candidates, the scan walks the time index and tests
/// each object, reading more postings after each mismatch. A fully read term then rules objects out by uuid alone. Once the
/// walk has cost as much as loading all candidates would, the scan loads and sorts them instead.
pub struct TimeScan<'a> {
    catalog: &'a Catalog,
    query: CatalogQuery,
    direction: ScanDirection,
    /// Groups of terms with unread postings.
    open: Vec<PostingGroup>,
    /// The sorted intersection of all fully read posting groups. `None` until one is fully read.
    candidates: Option<Vec<ObjectUuid>>,
    plan: ScanPlan<'a>,
    /// The last position visited.
    last: Option<TimePosition>,
    keys_walked: usize,
}

enum ScanPlan<'a> {
    Walk(Box<Rows<'a>>),
    Sorted(std::vec::IntoIter<TimePosition>),
}

impl ScanDirection {
    fn is_after(self, position: TimePosition, last: Option<TimePosition>) -> bool {
        last.is_none_or(|last| if self == Self::NewestFirst { position < last } else { position > last })
    }
}

impl TimePosition {
    fn from_record(record: &ObjectRecord) -> Self {
        Self { stored: record.stored, uuid: record.object.uuid }
    }

    fn from_key(key: &[u8]) -> Option<Self> {
        let (time, rest) = key.split_first_chunk()?;
        Some(Self { stored: UnixSeconds(u64::from_be_bytes(*time)), uuid: ObjectUuid(*rest.first_chunk()?) })
    }

    fn key(self) -> Key {
        Key::from_number(self.stored.0).append(self.uuid.as_bytes())
    }
}

impl TimeScan<'_> {
    /// Up to `limit` more objects; `None` at the end. A batch may be empty, which lets the caller cancel a long scan.
    pub fn next_batch(&mut self, limit: usize) -> Result<Option<Vec<ObjectRecord>>> {
        self.switch_to_sorting_if_cheaper()?;
        let Some(positions) = self.take_next_candidate_positions(limit.max(1))? else { return Ok(None) };

        let catalog = self.catalog;
        let records = self.load_matches_ignoring_terms(&positions)?;

        let open = Vec::from_iter(self.open.iter().map(|group| group.terms.as_slice()));
        let records = catalog.filter_by_terms(records, &open)?;
        for group in &mut self.open {
            group.read_more_postings(catalog, positions.len() - records.len())?;
        }
        Ok(Some(records))
    }

    /// Loads the current, live versions at `positions` that meet the query's conditions other than its terms.
    fn load_matches_ignoring_terms(&self, positions: &[TimePosition]) -> Result<Vec<ObjectRecord>> {
        let mut records = Vec::new();
        let versions = self.read_current_versions(positions.iter().map(|position| position.uuid))?;
        for (position, current) in positions.iter().zip(versions) {
            // The time index also has older versions.
            if let Some(record) = current.live().filter(|record| TimePosition::from_record(record) == *position)
                && self.catalog.matches_query_ignoring_terms(&self.query, &record)?
            {
                records.push(record);
            }
        }
        Ok(records)
    }

    /// Switches from walking the time index to sorting the candidates, once that is the cheaper way to go on.
    fn switch_to_sorting_if_cheaper(&mut self) -> Result<()> {
        self.narrow_candidates();

        // Keep walking until the walk has cost as much as loading every candidate would.
        let (ScanPlan::Walk(_), Some(candidates)) = (&self.plan, &self.candidates) else { return Ok(()) };
        if candidates.len() > FEW + self.keys_walked / KEYS_PER_RECORD {
            return Ok(());
        }

        self.plan = ScanPlan::Sorted(self.sort_remaining_candidates(candidates)?.into_iter());
        Ok(())
    }

    /// Intersects the candidates with each group whose postings have all been read.
    fn narrow_candidates(&mut self) {
        for group in self.open.extract_if(.., |group| !group.has_unread_postings()) {
            let mut uuids = group.into_uuids();
            if let Some(known) = &self.candidates {
                uuids.retain(|uuid| known.binary_search(uuid).is_ok());
            }
            self.candidates = Some(uuids);
        }
    }

    /// Returns the positions of the live candidates that the scan has yet to reach, in the scan's order.
    fn sort_remaining_candidates(&self, candidates: &[ObjectUuid]) -> Result<Vec<TimePosition>> {
        let mut positions = Vec::new();
        for uuids in candidates.chunks(RECORDS_AT_ONCE) {
            let live = self.read_current_versions(uuids.iter().copied())?.into_iter().filter_map(CurrentVersion::live);
            positions.extend(live.map(|record| TimePosition::from_record(&record)));
        }

        positions.retain(|position| {
            self.query.stored.contains(&position.stored.0) && self.direction.is_after(*position, self.last)
        });
        positions.sort_unstable();
        if self.direction == ScanDirection::NewestFirst {
            positions.reverse();
        }
        Ok(positions)
    }

    /// Continues a search in order of storage time. Returns up to `limit` further positions (time and uuid) of
    /// objects that may match, which the caller still has to load and test.
    ///
    /// `None` is the end of the scan. An empty list only means that this call found nothing.
    fn take_next_candidate_positions(&mut self, limit: usize) -> Result<Option<Vec<TimePosition>>> {
        let ScanPlan::Sorted(sorted) = &mut self.plan else { return self.walk_time_index(limit).map(Some) };

        // The candidates were few enough to be sorted in memory, so take the next ones from that list.
        let is_candidate = |position: &TimePosition| passes_candidate_filter(self.candidates.as_deref(), position);
        let positions = Vec::from_iter(sorted.by_ref().filter(is_candidate).take(limit));
        Ok(if positions.is_empty() { None } else { Some(positions) })
    }

    /// Collects up to `limit` positions of objects that may match from the index of all objects by time. Each call reads
    /// a bounded part of it, so that the caller can cancel in between.
    fn walk_time_index(&mut self, limit: usize) -> Result<Vec<TimePosition>> {
        let mut positions = Vec::new();
        let mut keys_read = 0;
        while positions.len() < limit && keys_read < KEYS_AT_ONCE {
            let Some(position) = self.read_position_or_end_walk()? else { break };
            keys_read += 1;
            if self.try_advance_to(position) && passes_candidate_filter(self.candidates.as_deref(), &position) {
                positions.push(position);
            }
        }

        // Track the cost of the walk, which decides when sorting the candidates becomes cheaper.
        self.catalog.add_to_rows_read(keys_read);
        self.keys_walked += keys_read;
        Ok(positions)
    }

    /// Reads the next position of the time index. At its end, leaves an empty list as the plan, which ends the scan.
    fn read_position_or_end_walk(&mut self) -> Result<Option<TimePosition>> {
        let ScanPlan::Walk(rows) = &mut self.plan else { return Ok(None) };
        let position = read_next_position(rows, &self.query)?;
        if position.is_none() {
            self.plan = ScanPlan::Sorted(Vec::new().into_iter());
        }
        Ok(position)
    }

    /// Moves to `position` and returns `true`, unless the scan has reached it before: two versions of an object that
    /// were stored in the same second have the same position.
    fn try_advance_to(&mut self, position: TimePosition) -> bool {
        let is_new = self.direction.is_after(position, self.last);
        if is_new {
            self.last = Some(position);
        }
        is_new
    }

    fn read_current_versions(&self, uuids: impl Iterator<Item = ObjectUuid>) -> Result<Vec<CurrentVersion>> {
        let uuids = Vec::from_iter(uuids);
        self.catalog.add_to_rows_read(uuids.len());
        self.catalog.currents(&uuids)
    }
}

/// Whether the object at `position` is among the sorted `candidates`. Without a list, any object may match.
fn passes_candidate_filter(candidates: Option<&[ObjectUuid]>, position: &TimePosition) -> bool {
    candidates.is_none_or(|uuids| uuids.binary_search(&position.uuid).is_ok())
}

/// Reads the next key of the time index. `None` at the end of the index, or of the query's period.
fn read_next_position(rows: &mut Rows<'_>, query: &CatalogQuery) -> Result<Option<TimePosition>> {
    let Some(row) = rows.next() else { return Ok(None) };
    let (key, _) = row?;
    let position = TimePosition::from_key(&key).ok_or(StoreError::Inconsistent { what: "time index" })?;
    if !query.stored.contains(&position.stored.0) {
        return Ok(None);
    }
    Ok(Some(position))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Store;
    use crate::catalog::tests::{entry, open, reception, record, uuid};

    const OBJECTS: u64 = 6_000;

    /// Unrelated to the order of uuids, with several objects in each second.
    fn time(n: u64) -> u64 {
        n * 7_919 % OBJECTS / 3
    }

    fn words(n: u64) -> Vec<&'static str> {
        let words = [
            ("common-all", true),
            ("half", n.is_multiple_of(2)),
            ("common-tenth", n.is_multiple_of(10)),
            ("rare", n % 1_000 == 7),
            ("early", time(n) < 100),
        ];
        words.into_iter().filter_map(|(word, has)| has.then_some(word)).collect()
    }

    fn query(store: &Store, words: &[&str]) -> CatalogQuery {
        let group = |word: &&str| vec![store.catalog.term_hasher().unwrap().term(0, word.as_bytes())];
        CatalogQuery { terms: words.iter().map(group).collect(), ..CatalogQuery::default() }
    }

    fn scan(
        store: &Store,
        query: CatalogQuery,
        direction: ScanDirection,
        after: Option<TimePosition>,
        limit: usize,
    ) -> Vec<TimePosition> {
        let mut scan = store.catalog.scan_by_time(query, direction, after).unwrap();
        let mut found = Vec::new();
        while found.len() < limit
            && let Some(batch) = scan.next_batch(20).unwrap()
        {
            found.extend(batch.iter().map(TimePosition::from_record));
        }
        found
    }

    #[test]
    fn every_plan_gives_the_order_of_storing_and_reads_little_for_a_page() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let version = |n: u64, version: u64, stored: u64| {
            let record = ObjectRecord { stored: UnixSeconds(stored), ..record(n, version) };
            reception(record, Some(entry(&store, &words(n))))
        };
        // Some have earlier versions, of the same second and of another.
        store.receive((0..50).map(|n| version(n, 1, time(n) - time(n) * (n % 2) / 2)).collect()).unwrap();
        store.receive((0..OBJECTS).map(|n| version(n, 2, time(n))).collect()).unwrap();

        let cases: [&[&str]; 7] =
            [&[], &["half"], &["common-tenth"], &["rare", "common-all"], &["early"], &["early", "half"], &["absent"]];
        for (sought, times) in cases.into_iter().flat_map(|sought| [(sought, 0..=u64::MAX), (sought, 50..=900)]) {
            let has_all = |n: &u64| sought.iter().all(|word| words(*n).contains(word)) && times.contains(&time(*n));
            let position = |n: u64| TimePosition { stored: UnixSeconds(time(n)), uuid: uuid(n) };
            let mut expected = Vec::from_iter((0..OBJECTS).filter(has_all).map(position));
            expected.sort_unstable();
            for direction in [ScanDirection::OldestFirst, ScanDirection::NewestFirst] {
                let all = |after| {
                    let query = CatalogQuery { stored: times.clone(), ..query(&store, sought) };
                    scan(&store, query, direction, after, usize::MAX)
                };
                assert_eq!(all(None), expected, "{sought:?} {direction:?}");
                if let Some((last, rest)) = expected[expected.len() / 2..].split_first() {
                    assert_eq!(all(Some(*last)), rest, "{sought:?} {direction:?}");
                }
                expected.reverse();
            }
        }

        for sought in ["common-all", "half", "common-tenth", "rare", "absent"] {
            let before = store.catalog.catalog_rows_read();
            scan(&store, query(&store, &[sought]), ScanDirection::NewestFirst, None, 10);
            assert!(store.catalog.catalog_rows_read() - before < OBJECTS / 3, "{sought}");
        }
    }
}
