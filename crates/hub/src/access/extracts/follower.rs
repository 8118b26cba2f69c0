//! Follows the change feed, and stores the extracts of each object's newest version.

use std::collections::HashMap;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::attachment::without_key;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{ExtractBytes, ExtractId};
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_tasks::block_in_place;

use super::definition::{
    EncodedRows, ExtractHeader, Extractor, LoadedExtract, PATCHED_BYTES_MIN, ROW_BYTES_MAX, classes_digest,
};
use crate::access::grant::ReadGrant;
use crate::access::handle::ObjectHandle;
use crate::access::service::AccessService;
use crate::catalog::{CatalogSummary, Change, ChangeKind, CurrentVersion, Cursor, Follower};
use crate::jobs::{Job, Next};
use crate::parallel;
use crate::tables::Table;

/// One step takes this many changes, or fewer if their objects have more than [`STEP_UNITS`]. A hub stops between steps.
const STEP_CHANGES: usize = 256;
const STEP_UNITS: u64 = 20_000;
/// The hub is busy while more changes than this arrive in a [`QUIET_PERIOD`].
const QUIET_CHANGES_MAX: u64 = 100;
/// It is also busy while those changes have more units than this, as a few TAXII envelopes do.
const QUIET_UNITS_MAX: u64 = 5_000;
const QUIET_PERIOD: Duration = Duration::from_secs(1);
/// A busy hub still takes one step after this many periods.
const BUSY_PERIODS_MAX: usize = 15;
/// If more changes than this arrive during a step, the follower checks whether the hub is busy.
const STEP_ARRIVALS_MAX: u64 = 8;
const ERROR_PAUSE: Duration = Duration::from_secs(30);

/// The writes of one step.
#[derive(Default)]
struct ExtractWrites {
    new: Vec<(ObjectRef, ExtractId, ExtractBytes)>,
    obsolete: Vec<ExtractId>,
}

/// A version, and the extracts that it lacks.
struct PendingVersion {
    record: ObjectRecord,
    missing: Vec<(Extractor, ExtractId)>,
}

impl AccessService {
    /// Keeps the extracts up to date, whenever publishing and ingest leave time for it. Runs in the writer until dropped.
    pub fn keep_extracts_updated(self: Arc<Self>, extractors: Vec<Extractor>) -> impl Future<Output = ()> + Send {
        // Known before the task first runs, or a starting hub would report that it has caught up.
        let position = block_in_place(|| self.follower_for_extractors(&extractors).load_position());
        *self.catalog.extracted.lock() = Some(position.ok().flatten().unwrap_or(Cursor::START));
        async move {
            let mut job = Job::new(&self.log.jobs, "extracts").watching(self.catalog.subscribe());
            loop {
                let outcome = self.update_extracts_until_error(&extractors, &mut job).await;
                job.record(outcome);
                job.wait(Next::After(ERROR_PAUSE)).await;
            }
        }
    }

    /// Stores all missing extracts now.
    pub fn store_missing_extracts(&self, extractors: &[Extractor]) -> Result<(), StoreError> {
        while self.store_extracts_for_next_changes(extractors)? {}
        Ok(())
    }

    async fn update_extracts_until_error(&self, extractors: &[Extractor], job: &mut Job<'_>) -> Result<(), StoreError> {
        let head = || block_in_place(|| self.catalog.feed_head());
        loop {
            let before = head()?;
            let has_more = block_in_place(|| self.store_extracts_for_next_changes(extractors))?;
            job.record_success();

            if !has_more {
                job.wait(Next::Notice).await;
            } else if block_in_place(|| self.is_quiet_since(before, STEP_ARRIVALS_MAX))? {
                job.wait(Next::Now).await;
                continue;
            }

            self.wait_for_quiet_period().await?;
        }
    }

    /// Gives way to publishing and ingest: waits until few changes arrive, but not for ever.
    async fn wait_for_quiet_period(&self) -> Result<(), StoreError> {
        let head = || block_in_place(|| self.catalog.feed_head());
        for _ in 0..BUSY_PERIODS_MAX {
            let before = head()?;
            tokio::time::sleep(QUIET_PERIOD).await;
            if block_in_place(|| self.is_quiet_since(before, QUIET_CHANGES_MAX))? {
                break;
            }
        }
        Ok(())
    }

    /// Whether only few objects have changed after a position, and those are small or IntelMQ batches.
    fn is_quiet_since(&self, position: Cursor, changes_max: u64) -> Result<bool, StoreError> {
        if self.catalog.feed_head()?.changes_since(position) > changes_max {
            return Ok(false);
        }

        // IntelMQ batches do not count. They can arrive all day, so their extracts would fall ever further behind, and
        // their senders have had an answer before they are published.
        let changes = self.catalog.changes_after(position, STEP_CHANGES).next_page()?.items;
        let awaited = changes.iter().filter(|change| change.record.format != INTELMQ_MEDIA_TYPE);
        Ok(awaited.map(|change| change.record.units).sum::<u64>() <= QUIET_UNITS_MAX)
    }

    /// A new extract or revision changes the name, and so starts from the first change.
    fn follower_for_extractors(&self, extractors: &[Extractor]) -> Follower {
        let name = Vec::from_iter(
            extractors.iter().map(|extractor| format!("{}.{}", extractor.kind as u8, extractor.revision)),
        )
        .join("-");
        Follower::in_table(self.catalog.clone(), Table::ExtractPositions, &name)
    }

    /// Stores the extracts for the next page of the change feed, and returns whether there are more changes.
    fn store_extracts_for_next_changes(&self, extractors: &[Extractor]) -> Result<bool, StoreError> {
        let follower = self.follower_for_extractors(extractors);
        let after = follower.load_position()?.unwrap_or(Cursor::START);
        let mut page = self.catalog.changes_after(after, STEP_CHANGES).next_page()?;
        if page.next == after {
            return Ok(false);
        }

        // Large objects end the step early, because a hub can stop only between steps.
        let (newest, early_end) = self.collect_newest_versions(&page.items)?;
        if let Some(cursor) = early_end {
            page.next = cursor;
            page.more = true;
        }

        // The write holds the commit lock, so it must not run at the pool's low priority.
        let writes = parallel::EXTRACT.run_and_wait(|| self.compute_missing_extracts(newest, extractors))?;
        self.log.store.catalog.replace_extracts(&writes.new, &writes.obsolete)?;

        // The position moves last, so that a crash repeats the step.
        follower.save_position(page.next)?;
        *self.catalog.extracted.lock() = Some(page.next);
        Ok(page.more)
    }

    /// The newest version of each changed object, once. Stops at [`STEP_UNITS`], and then also returns where.
    fn collect_newest_versions(&self, changes: &[Change]) -> Result<(Vec<ObjectRecord>, Option<Cursor>), StoreError> {
        let uuids = Vec::from_iter(changes.iter().map(|change| change.record.object.uuid));
        let mut newest = Vec::<ObjectRecord>::new();
        let mut units = 0;
        let snapshot = self.log.membership.snapshot();
        for (change, mut current) in changes.iter().zip(self.log.store.catalog.currents(&uuids)?) {
            // The feed does not report a version again when its quarantine is lifted.
            if snapshot.quarantine_of(&change.record.origin).is_some() {
                current = self.log.store.catalog.unfiltered_current(&change.record.object.uuid)?;
            }

            let (CurrentVersion::Live(record) | CurrentVersion::Withdrawn(record)) = current else { continue };
            // The erasure of an earlier version counts, because the newest extract may be a patch against it.
            let is_superseded = change.kind == ChangeKind::Stored && change.record.object != record.object;
            if is_superseded || newest.iter().any(|other| other.object == record.object) {
                continue;
            }

            units += record.units;
            newest.push(record);
            if units >= STEP_UNITS {
                return Ok((newest, Some(change.cursor)));
            }
        }
        Ok((newest, None))
    }

    /// Opens the versions that lack an extract, and computes what to store. Unreadable versions are skipped.
    fn compute_missing_extracts(
        &self,
        records: Vec<ObjectRecord>,
        extractors: &[Extractor],
    ) -> Result<ExtractWrites, StoreError> {
        let pending = self.find_missing_extracts(records, extractors)?;

        // Open the small versions in one batch, and keep them by their position in `pending`.
        let records = Vec::from_iter(pending.iter().map(|version| &version.record));
        let small = self.catalog.open_small_versions(&records, |number, summary, _| Some((number, summary)))?;
        let mut small: HashMap<_, _> =
            small.into_iter().map(|((number, summary), view)| (number, (summary, view))).collect();

        let mut writes = ExtractWrites::default();
        for (number, version) in pending.iter().enumerate() {
            let record = &version.record;
            let opened = match small.remove(&number) {
                None => self.catalog.load_summary(record)?.zip(self.catalog.open_if_readable(&record.object)?),
                opened => opened,
            };
            let Some((summary, view)) = opened else { continue };

            // The follower would meet the same object after every start, so a bug in one feature must not stop the hub.
            match catch_unwind(AssertUnwindSafe(|| self.compute_version_extracts(version, summary, view, &mut writes)))
            {
                Ok(done) => done?,
                Err(_) => tracing::error!(object = %record.object.uuid.hyphenated(), "cannot compute an extract"),
            }
        }
        Ok(writes)
    }

    /// Finds the versions that lack a usable extract of the current revision, and the extracts that each one lacks.
    fn find_missing_extracts(
        &self,
        records: Vec<ObjectRecord>,
        extractors: &[Extractor],
    ) -> Result<Vec<PendingVersion>, StoreError> {
        let store = &self.log.store;

        // Read all extracts at once. They come back in the order in which the loop below needs them.
        let mut ids = Vec::new();
        for record in &records {
            ids.extend(extractors.iter().filter_map(|extractor| extractor.extract_id_for_record(record)));
        }
        let mut stored = store.catalog.extracts(&ids)?.into_iter();

        let mut pending = Vec::new();
        for record in records {
            let mut missing = Vec::new();
            for &extractor in extractors {
                let Some(id) = extractor.extract_id_for_record(&record) else { continue };
                if LoadedExtract::load_with_bases(store, stored.next().flatten(), extractor.revision)?.is_none() {
                    missing.push((extractor, id));
                }
            }
            if !missing.is_empty() {
                pending.push(PendingVersion { record, missing });
            }
        }
        Ok(pending)
    }

    /// Computes the missing extracts of one object version, unless its units do not match its summary. Nothing is stored
    /// yet: the new extracts, and those of other versions that they do not build on, are added to `writes`.
    fn compute_version_extracts(
        &self,
        version: &PendingVersion,
        summary: CatalogSummary,
        view: VerifiedView,
        writes: &mut ExtractWrites,
    ) -> Result<(), StoreError> {
        let record = &version.record;
        let handle = ObjectHandle::from(record.clone());
        let classes = classes_digest(&summary);

        // The decryption key of an attachment must not end up in an extract.
        let view = without_key(view);

        // Rows are made from the whole object, and filtered by policy only when read.
        let grant = ReadGrant::allow_all(self.new_profile(&handle, summary)?);
        let by_unit = if grant.verdict.len() == 1 {
            None
        } else {
            let Some(by_unit) = grant.compute_unit_class_indexes(&view, self.schema_of(&view)) else { return Ok(()) };
            Some(by_unit)
        };

        let mut other_versions = self.log.store.catalog.object_records(&record.object.uuid)?;
        other_versions.retain(|other| other.object != record.object);

        for (extractor, id) in &version.missing {
            let other_ids =
                Vec::from_iter(other_versions.iter().filter_map(|other| extractor.extract_id_for_record(other)));
            let mut obsolete = self.log.store.catalog.existing_extracts(&other_ids)?;

            // Oversized rows are not stored; readers then open the object itself.
            let rows = (extractor.run)(self.formats(), &view, by_unit.as_deref());
            if rows.bytes.len() <= ROW_BYTES_MAX {
                // The group lets scans share one policy decision among similar objects.
                let is_grouped = extractor.is_scanned && other_versions.is_empty();
                let group = if is_grouped { self.compute_decision_group(&handle, &grant.profile)? } else { None };
                let ObjectRef { uuid, version, .. } = handle.object;
                let header = ExtractHeader { revision: extractor.revision, uuid, version, classes, group };
                let encoded = self.encode_extract_and_reserve_bases(&header, &rows, &mut obsolete)?;
                writes.new.push((handle.object, *id, encoded));
            }
            writes.obsolete.append(&mut obsolete);
        }
        Ok(())
    }

    /// Encodes rows, if possible as a patch against the last of `earlier`. Removes from that list what the result needs.
    fn encode_extract_and_reserve_bases(
        &self,
        header: &ExtractHeader,
        rows: &EncodedRows,
        earlier: &mut Vec<ExtractId>,
    ) -> Result<ExtractBytes, StoreError> {
        let whole = header.encode_full_extract(rows);
        if rows.bytes.len() >= PATCHED_BYTES_MIN
            && let Some(id) = earlier.last().copied()
            && let Some(base) = LoadedExtract::read(&self.log.store, id, header.revision)?
            && let Some(patch) = header.encode_patch(rows, id, &base, whole.len())
        {
            earlier.retain(|other| *other != id && !base.bases.contains(other));
            return Ok(patch);
        }
        Ok(whole)
    }
}

#[cfg(test)]
mod tests {
    use cresset_interop::misp::MISP_MEDIA_TYPE;
    use serde_json::{Value, json};

    use super::*;
    use crate::publish::request::PublishQuery;
    use crate::startup::HubServices;
    use crate::startup::fixture::TestHub;

    /// Publishes one object that exceeds the limit on units, and returns whether the hub still counts as quiet.
    async fn is_quiet_after(media_type: &str, document: Value) -> bool {
        let hub = TestHub::start(|_| ()).await;
        let HubServices { log, policy, catalog, publisher, .. } = &hub.services;
        let before = catalog.feed_head().unwrap();

        let query = PublishQuery { media_type: Some(media_type.to_owned()), ..PublishQuery::default() };
        publisher.publish(Some(1_001), document.to_string().into_bytes(), query).await.unwrap();
        let changes = catalog.changes_after(before, STEP_CHANGES).next_page().unwrap().items;
        assert!(changes.iter().any(|change| change.record.units > QUIET_UNITS_MAX));

        let access =
            AccessService::new(log.clone(), policy.clone(), catalog.clone(), Default::default(), Default::default());
        access.is_quiet_since(before, QUIET_CHANGES_MAX).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn extracts_yield_to_a_large_event_but_not_to_an_intelmq_batch() {
        let names = || (0..=QUIET_UNITS_MAX).map(|number| format!("host{number}.heron.example"));
        let uuid = "0b1c2d3e-0000-4000-8000-000000000001";

        let attributes = Vec::from_iter(names().map(|name| json!({ "type": "domain", "value": name })));
        let event = json!({ "Event": {
            "uuid": uuid, "timestamp": "1790000000", "info": "Heron",
            "Tag": [{ "name": "tlp:green" }], "Attribute": attributes,
        } });
        assert!(!is_quiet_after(MISP_MEDIA_TYPE, event).await);

        let events = Vec::from_iter(names().map(|name| {
            json!({
                "time.observation": "2026-11-20T09:00:00+00:00", "tlp": "GREEN",
                "classification.type": "c2-server", "source.fqdn": name,
            })
        }));
        let batch = json!({ "__type": "Batch", "uuid": uuid, "timestamp": 1_790_000_000, "events": events });
        assert!(is_quiet_after(INTELMQ_MEDIA_TYPE, batch).await);
    }
}
