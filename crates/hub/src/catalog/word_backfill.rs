//! Indexes the objects of an earlier release again, so that they get the terms and summaries of this one.
//!
//! A single pass visits all versions in UUID order. Until it ends, searches for words and topics treat every object as a candidate.
//! Progress is stored in the database, so backups include it and gateway processes can read it.

use std::sync::atomic::Ordering;
use std::time::Instant;

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::CatalogEntry;
use cresset_provenance::objects::ObjectRecord;
use cresset_tasks::block_in_place;
use tokio::task::yield_now;

use super::Catalog;
use super::indexing::{PROGRESS_PERIOD, increment_uuid};
use crate::tables::Table;

const DONE: [u8; 1] = [1];
const BATCH: usize = 64;

impl Catalog {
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
    pub(super) async fn backfill_word_index(&self) -> Result<(), StoreError> {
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

            let records = block_in_place(|| self.store.catalog.records_from(&start, BATCH))?;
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
