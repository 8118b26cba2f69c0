//! Builds catalog entries for new objects, and for objects that lack one after a migration or repair.
//!
//! The objects of an earlier release are indexed again, so that they get the terms and summaries of this one. A single
//! pass visits all versions in UUID order. Until it ends, searches for words and topics treat every object as a
//! candidate. Progress is stored in the database, so backups include it and gateway processes can read it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use cresset_interop::dates::StatedDates;
use cresset_interop::fields::{last_modified, texts};
use cresset_interop::observable::{mentioned_in, of_unit_in, readings, values_in};
use cresset_interop::stix::graph::Graph;
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::proven::ViewDigest;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::sector::Sectors;
use cresset_protocol::object::units::Units;
use cresset_provenance::catalog::CatalogEntry;
use cresset_provenance::chunks::element_path;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef};
use cresset_provenance::{NewPayload, StoreError};
use cresset_tasks::block_in_place;
use tokio::task::yield_now;

use super::stored_view::{self, SMALL_BYTES_MAX};
use super::summary::{CatalogSummary, VerificationRecord};
use super::terms::{IndexHasher, TAG, TYPE, WordCollector};
use super::timeline::Month;
use super::{Catalog, extract_short_title};
use crate::jobs::{Job, Next};
use crate::tables::Table;

const BATCH: usize = 256;
const PROGRESS_PERIOD: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_secs(600);

const DONE: [u8; 1] = [1];
const BACKFILL_BATCH: usize = 64;

/// Title, summary and index terms of an object, which depend on neither its attribute tree nor its payload.
pub(crate) struct ObjectIndexData {
    title: String,
    summary: Option<CatalogSummary>,
    entry: CatalogEntry,
    graph: Option<Graph>,
}

impl Catalog {
    /// Prepares an object for the store, with title, summary and index terms. `verified` lets later reads skip verification.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] without data keys.
    pub(crate) fn index_and_prepare_object(
        &self,
        record: ObjectRecord,
        units: &Units,
        payload: NewPayload,
        verified: Option<ViewDigest>,
    ) -> Result<NewObject, StoreError> {
        let indexed = self.build_index_data(self.load_identity(&record)?, units)?;
        Ok(self.new_indexed_object(record, indexed, payload, verified))
    }

    pub(crate) fn new_indexed_object(
        &self,
        record: ObjectRecord,
        indexed: ObjectIndexData,
        payload: NewPayload,
        verified: Option<ViewDigest>,
    ) -> NewObject {
        let is_small = payload.len() <= SMALL_BYTES_MAX;
        let verified = verified
            .map(|digest| if is_small { VerificationRecord::Small } else { VerificationRecord::Digest(digest) });
        let (title, entry) = self.finish_entry_and_cache_graph(&record, indexed, verified.as_ref());
        let record = ObjectRecord { title, ..record };
        NewObject { record, payload: payload.with_entry(entry), observables: Vec::new() }
    }

    pub(crate) fn build_index_data(
        &self,
        identity: ObjectIdentity<'_>,
        units: &Units,
    ) -> Result<ObjectIndexData, StoreError> {
        let schema = self.formats.schema(identity.format);
        let summary = CatalogSummary::from_units_about(units, schema, identity.sectors);
        let title =
            summary.as_ref().map_or_else(|| extract_short_title(schema, units), |summary| summary.title.clone());

        let mut entry = CatalogEntry::new(Vec::new(), last_modified(schema, identity.version, units));
        let graph = self.index_stix_links(identity, units, &mut entry)?;
        let mut terms = TermCollector::new(self.hasher()?, schema, identity, entry);
        units.iter().for_each(|unit| terms.add_unit(&unit));
        Ok(ObjectIndexData { title, summary, entry: terms.entry, graph })
    }

    /// Rebuilds the catalog entry of a stored version. Returns `false` if the version is unreadable.
    pub(crate) fn reindex(&self, record: &ObjectRecord) -> Result<bool, StoreError> {
        let Some(view) = self.open_if_readable(&record.object)? else { return Ok(false) };
        let verified = stored_view::load_verification_record(self, &record.object);
        let indexed = self.build_index_data(self.load_identity(record)?, view.units())?;
        let (title, entry) = self.finish_entry_and_cache_graph(record, indexed, verified.as_ref());
        self.store.catalog.set_catalog_entry(&record.object, title, entry).map(|()| true)
    }

    fn load_identity<'r>(&self, record: &'r ObjectRecord) -> Result<ObjectIdentity<'r>, StoreError> {
        let ObjectRef { uuid, version, .. } = record.object;
        let sectors = self.load_released_sectors(record)?;
        Ok(ObjectIdentity { uuid, version, origin: record.origin, format: &record.format, sectors })
    }

    fn finish_entry_and_cache_graph(
        &self,
        record: &ObjectRecord,
        indexed: ObjectIndexData,
        verified: Option<&VerificationRecord>,
    ) -> (String, CatalogEntry) {
        let ObjectIndexData { title, summary, mut entry, graph } = indexed;
        entry.set_summary(summary.map_or_default(|summary| summary.to_bytes(verified)));
        if let Some(graph) = graph {
            *self.newest_graph.lock() = Some((record.object_root, graph));
        }
        (title, entry)
    }

    /// Whether objects from before a migration or repair are still being indexed. Results are complete meanwhile, but slow.
    pub fn is_indexing(&self) -> bool {
        self.is_indexing.load(Ordering::Relaxed)
    }

    /// Indexes all objects that are unindexed or missing from the word index. If interrupted, it resumes.
    pub async fn backfill_search_indexes(self: Arc<Self>, mut job: Job<'_>) {
        loop {
            let words = self.backfill_word_index().await;
            let values = self.index_all_unindexed().await;
            if values.is_ok() {
                self.is_indexing.store(false, Ordering::Relaxed);
            }

            let Err(error) = words.and(values) else { return job.record_success() };
            job.record(Err(error));
            job.wait(Next::After(RETRY_PAUSE)).await;
        }
    }

    /// Adds to the search index every object that is missing from it, as after a migration or repair. This can take
    /// long, so it works through the objects in batches, in UUID order, and logs its progress.
    async fn index_all_unindexed(&self) -> Result<(), StoreError> {
        // Begin at the lowest possible UUID.
        let mut next_uuid = Some(ObjectUuid([0; 16]));
        let mut objects = 0u64;
        let mut last_logged = Instant::now();

        // An empty batch leaves `next_uuid` unset, which ends the loop.
        while let Some(start) = next_uuid.take() {
            for uuid in self.store.catalog.unindexed(&start, BATCH)? {
                if objects == 0 || last_logged.elapsed() >= PROGRESS_PERIOD {
                    tracing::info!(
                        done = objects,
                        "indexing stored objects: searches are complete, but slow until this ends"
                    );
                    last_logged = Instant::now();
                }

                // Yield after each version, so that shutdown can cancel the task.
                for record in self.store.catalog.object_records(&uuid)? {
                    block_in_place(|| self.index_version_if_unindexed(&record))?;
                    yield_now().await;
                }

                objects += 1;

                // The next batch starts just after this object.
                next_uuid = increment_uuid(&uuid);
            }
        }

        if objects > 0 {
            block_in_place(|| self.store.catalog.finish_indexing());
            tracing::info!(objects, "indexing finished");
        }
        Ok(())
    }

    /// Indexes a version if needed. An unreadable one stays unindexed, because its key or content may be restored later.
    fn index_version_if_unindexed(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let Some(details) = self.store.catalog.details(record)? else { return Ok(()) };
        if details.summary().is_some() && !self.store.catalog.is_unindexed(&record.object)? {
            return Ok(());
        }
        self.reindex(record).map(drop)
    }

    /// Whether the word index is still being backfilled. Word searches are complete meanwhile, but slow.
    pub fn is_indexing_words(&self) -> bool {
        let progress = Table::WordIndexProgress.open(&self.store);
        if !self.has_words.load(Ordering::Acquire)
            && progress.get("").is_ok_and(|row| row.is_some_and(|row| row == DONE))
        {
            self.has_words.store(true, Ordering::Release);
        }
        !self.has_words.load(Ordering::Acquire)
    }

    /// Indexes every stored version again, in UUID order. Resumes where an interrupted pass stopped.
    async fn backfill_word_index(&self) -> Result<(), StoreError> {
        let row = Table::WordIndexProgress.open(&self.store);
        let progress = block_in_place(|| row.get(""))?.unwrap_or_default();
        if progress == DONE {
            return Ok(());
        }

        // A store that was empty at start-up only needs to be marked as done.
        if !self.has_words.load(Ordering::Acquire) {
            self.reindex_versions_from(ObjectUuid(progress.try_into().unwrap_or_default())).await?;
        }
        block_in_place(|| row.set("", &DONE))
    }

    /// Indexes the versions from the UUID `first` to the end, batch by batch, and logs the progress.
    async fn reindex_versions_from(&self, first: ObjectUuid) -> Result<(), StoreError> {
        let mut next_uuid = Some(first);
        let mut versions = 0_usize;
        let mut last_logged = Instant::now();

        while let Some(start) = next_uuid {
            if versions == 0 || last_logged.elapsed() >= PROGRESS_PERIOD {
                tracing::info!(
                    done = versions,
                    "indexing words of stored objects: searches by words are slow until this ends"
                );
                last_logged = Instant::now();
            }

            let records = block_in_place(|| self.store.catalog.records_from(&start, BACKFILL_BATCH))?;
            versions += records.len();
            next_uuid = records.last().and_then(|last| increment_uuid(&last.object.uuid));
            for record in records {
                block_in_place(|| self.reindex_version(&record))?;
                yield_now().await;
            }

            // Save where the next batch begins, so that a restart repeats little.
            if let Some(next) = next_uuid {
                block_in_place(|| Table::WordIndexProgress.open(&self.store).set("", next.as_bytes()))?;
            }
        }

        if versions > 0 {
            tracing::info!(versions, "indexing words finished");
        }
        Ok(())
    }

    /// Replaces the entry of a version, unless it is erased or will be indexed anyway.
    fn reindex_version(&self, record: &ObjectRecord) -> Result<(), StoreError> {
        let catalog = &self.store.catalog;
        if record.data_key.is_none() || catalog.is_unindexed(&record.object)? {
            return Ok(());
        }

        // Mark an unreadable version as unindexed, because its key or content may be restored later.
        if !self.reindex(record)? {
            return catalog.add_terms(&[(record.clone(), CatalogEntry::unindexed())]);
        }

        // If an erasure has replaced the content meanwhile, the entry must not keep what was erased.
        let is_replacement = |now: &ObjectRecord| now.object == record.object && now.data_key != record.data_key;
        let replacement = catalog.object_records(&record.object.uuid)?.into_iter().find(is_replacement);
        replacement.map_or(Ok(()), |replacement| self.reindex_version(&replacement))
    }
}

fn increment_uuid(uuid: &ObjectUuid) -> Option<ObjectUuid> {
    u128::from_be_bytes(uuid.0).checked_add(1).map(|next| ObjectUuid(next.to_be_bytes()))
}

#[derive(Clone, Copy)]
pub(crate) struct ObjectIdentity<'a> {
    pub(crate) uuid: ObjectUuid,
    pub(crate) version: ObjectVersion,
    pub(crate) origin: HubId,
    pub(crate) format: &'a str,
    /// The sectors that the release of one of our own objects was decided with.
    pub(crate) sectors: Sectors,
}

struct TermCollector<'a> {
    hasher: IndexHasher<'a>,
    schema: &'a dyn Schema,
    entry: CatalogEntry,
    words: WordCollector<'a>,
    /// Types and TLP levels already indexed. Most units repeat them, so they are hashed only once.
    types: BTreeSet<String>,
    tlps: BTreeSet<Tlp>,
    months: BTreeSet<Month>,
}

impl<'a> TermCollector<'a> {
    pub(super) fn new(
        hasher: IndexHasher<'a>,
        schema: &'a dyn Schema,
        identity: ObjectIdentity<'_>,
        mut entry: CatalogEntry,
    ) -> Self {
        entry.add_common(hasher.hash_origin(&identity.origin));
        entry.add_common(hasher.hash_format(identity.format));
        entry.add(hasher.hash_element_uuid(&identity.uuid.0));
        let words = WordCollector::new(hasher, schema);
        Self { hasher, schema, entry, words, types: BTreeSet::new(), tlps: BTreeSet::new(), months: BTreeSet::new() }
    }

    /// Adds the index terms of one unit: its words, month and TLP, and then its tag names or its type, UUID and
    /// values.
    pub(super) fn add_unit(&mut self, unit: &Unit) {
        let Self { hasher, schema, entry, .. } = self;
        entry.begin_unit();
        if is_object_metadata_inside_element(*schema, unit) {
            entry.add_common(hasher.object_metadata_index_term());
        }
        self.words.add_unit(unit, entry);

        // Which date counts depends on what a reader sees, so each is indexed.
        if let Some(month) = StatedDates::of_unit_in(*schema, unit).reported().map(Month::from_unix_seconds)
            && self.months.insert(month)
        {
            entry.add_common(hasher.hash_month(month));
        }
        if self.tlps.insert(unit.marking.tlp) {
            entry.add_common(hasher.hash_tlp(unit.marking.tlp));
        }

        if unit.kind == UnitKind::Tag {
            for name in texts(*schema, unit, FieldRoles::LABEL) {
                entry.add_common(hasher.hash_name(TAG, &name));
            }
            return;
        }

        // Most units repeat a type, so each type is hashed only once.
        if unit.kind != UnitKind::Container && !self.types.contains(&unit.type_name) {
            entry.add_common(hasher.hash_name(TYPE, &unit.type_name));
            self.types.insert(unit.type_name.clone());
        }
        if let Some(uuid) = &unit.uuid {
            entry.add(hasher.hash_element_uuid(&uuid.0));
        }

        // A URL percent-encodes `É` and `é` differently, and a search compares them in lower case.
        let non_ascii = values_in(*schema, unit).filter(|value| !value.is_ascii());
        let lower_case = non_ascii.flat_map(|value| readings(&value.to_lowercase()));
        for observable in of_unit_in(*schema, unit).into_iter().chain(lower_case).chain(mentioned_in(*schema, unit)) {
            entry.add(hasher.hash_observable_index_key(&observable.index_key()));
        }
    }
}

/// Whether a unit belongs to a list member, and yet has the title, the creator or a tag of the whole object.
pub(super) fn is_object_metadata_inside_element(schema: &dyn Schema, unit: &Unit) -> bool {
    let roles = FieldRoles::TITLE | FieldRoles::OBJECT_LABEL | FieldRoles::CREATOR_NAME | FieldRoles::CREATOR_ID;
    matches!(unit.kind, UnitKind::Tag | UnitKind::Other)
        && element_path(unit).is_some()
        && texts(schema, unit, roles).next().is_some()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use cresset_interop::words::Phrase;
    use serde_json::json;

    use super::*;
    use crate::catalog::{Query, SearchTerm};
    use crate::publish::request::PublishQuery;
    use crate::startup::fixture::TestHub;

    fn uuid(n: u8) -> ObjectUuid {
        ObjectUuid::parse_hyphenated(&format!("{n:08x}-0d3c-4a3d-9f5e-1f0a2b3c4d5e")).unwrap()
    }

    /// Publishes an event, and leaves it in the index without its words.
    async fn store_without_words(hub: &TestHub, n: u8, title: &str) {
        let event = json!({ "Event": {
            "uuid": uuid(n).hyphenated(), "info": title, "timestamp": "1", "Tag": [{ "name": "tlp:green" }],
        } });
        let publisher = &hub.services.publisher;
        let store = &hub.services.catalog.store.catalog;
        publisher.publish(Some(1_001), event.to_string().into_bytes(), PublishQuery::default()).await.unwrap();
        let record = store.current(&uuid(n)).unwrap().live().unwrap();
        let summary = store.details(&record).unwrap().unwrap().summary().unwrap().to_vec();
        store.set_catalog_entry(&record.object, title.to_owned(), CatalogEntry::new(summary, 0)).unwrap();
    }

    fn candidates(catalog: &Catalog, word: &str) -> Vec<u8> {
        let query = Query { terms: vec![vec![SearchTerm::Words(Phrase::of(word).unwrap())]], ..Query::default() };
        catalog.scan(&query).map(|record| record.unwrap().object.uuid.0[3]).collect()
    }

    async fn until(is_reached: impl Fn() -> bool) {
        let reached = async {
            while !is_reached() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), reached).await.unwrap();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn earlier_objects_are_never_missed_and_get_their_words_after_a_start() {
        let hub = TestHub::start(|_| ()).await;
        let progress = Table::WordIndexProgress.open(&hub.services.catalog.store);
        until(|| progress.contains("").unwrap()).await;
        for (n, title) in [(1, "Heron"), (2, "Egret"), (3, "Heron again")] {
            store_without_words(&hub, n, title).await;
        }
        // Simulate a pass that was interrupted after the first object.
        progress.set("", uuid(2).as_bytes()).unwrap();
        let waiting = Catalog::new(
            hub.services.catalog.me,
            hub.services.catalog.store.clone(),
            Default::default(),
            Default::default(),
        );
        assert!(waiting.is_indexing_words() && candidates(&waiting, "heron") == [1, 2, 3]);
        assert_eq!(waiting.find_candidates_per_term(&[SearchTerm::Sector("energy".into())]).unwrap(), [None]);
        drop(waiting);

        let hub = hub.restart().await;
        until(|| !hub.services.catalog.is_indexing_words()).await;
        assert_eq!(["heron", "egret"].map(|word| candidates(&hub.services.catalog, word)), [[3], [2]]);

        // A store from an earlier release has no progress row.
        Table::WordIndexProgress.open(&hub.services.catalog.store).remove("").unwrap();
        let hub = hub.restart().await;
        until(|| !hub.services.catalog.is_indexing_words()).await;
        assert_eq!(candidates(&hub.services.catalog, "heron"), [1, 3]);
    }
}
