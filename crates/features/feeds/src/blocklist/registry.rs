//! Loads value tables from stored extracts, and shares them between views.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use cresset_hub::access::{Extracted, ObjectHandle, ReadGrant, Reader};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;

use super::extract::{BlockListExtract, ExtractedValue};
use super::table::{BlockValueTable, TableBuilder};

/// Objects with more units are loaded one at a time, so that concurrent requests do not each load a copy.
const BATCHED_UNITS_MAX: u64 = 4_096;

/// `None` if the object is hidden or unreadable.
type VisibleTable = Option<Arc<BlockValueTable>>;

/// Weak references to the tables in use: one for each object version and distinct grant.
#[derive(Default)]
pub(super) struct ValueTableRegistry {
    tables: Mutex<HashMap<ObjectRef, Vec<Weak<BlockValueTable>>>>,
    loading_large: Mutex<()>,
}

impl ValueTableRegistry {
    /// Returns the table of what the reader sees under its `grant`.
    fn get_or_load_visible_table(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        grant: Option<ReadGrant>,
    ) -> Result<VisibleTable, StoreError> {
        let Some(grant) = grant else { return Ok(None) };
        let digest = grant.digest();
        let find_loaded = || find_table_for_grant(self.tables.lock().get(&handle.object)?, digest);

        let must_load_large = handle.units > BATCHED_UNITS_MAX && find_loaded().is_none();
        let _loading = if must_load_large { Some(self.loading_large.lock()) } else { None };

        // Another request may have loaded the table while this one waited for the lock.
        if let Some(table) = find_loaded() {
            return Ok(Some(table));
        }

        let reported = reader.load_report_time(handle)?;
        let new_builder = |values| TableBuilder::new(handle, reported, values);
        let loaded = reader.read_extract_into::<BlockListExtract, _>(handle, new_builder)?;
        Ok(loaded.map(|(grant, builder)| self.intern_table(builder.finish(handle, &grant))))
    }

    /// Checks policy, and visits the table of each handle. Reads the extracts of new, small objects in one batch.
    pub(super) fn for_each_table(
        &self,
        reader: &Reader<'_>,
        handles: Vec<ObjectHandle>,
        mut visit: impl FnMut(&ObjectHandle, VisibleTable) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let is_batched = |handle: &ObjectHandle| {
            handle.units <= BATCHED_UNITS_MAX && !self.tables.lock().contains_key(&handle.object)
        };
        let (batch, others): (Vec<_>, Vec<_>) = handles.into_iter().partition(is_batched);

        let build = |handle: &ObjectHandle, extracted| self.build_and_intern_table(reader, handle, extracted);
        for (handle, table) in batch.iter().zip(reader.map_extracts_in_parallel::<BlockListExtract, _>(&batch, build)?)
        {
            visit(handle, table)?;
        }

        let grants = reader.decide_grants(&others)?;
        for (handle, grant) in others.iter().take_while(|_| !reader.is_cancelled()).zip(grants) {
            visit(handle, self.get_or_load_visible_table(reader, handle, grant?)?)?;
        }
        Ok(())
    }

    /// Builds a table from rows that were read in a batch, and registers it.
    fn build_and_intern_table(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        extracted: Option<Extracted<ExtractedValue>>,
    ) -> Result<VisibleTable, StoreError> {
        let Some(Extracted { grant, rows }) = extracted else { return Ok(None) };
        let mut builder = TableBuilder::new(handle, reader.load_report_time(handle)?, rows.len());
        builder.extend(rows);
        Ok(Some(self.intern_table(builder.finish(handle, &grant))))
    }

    /// Registers a table. If an equal one is already in use, returns that one instead.
    fn intern_table(&self, table: BlockValueTable) -> Arc<BlockValueTable> {
        let table = Arc::new(table);
        let mut tables = self.tables.lock();
        drop_unused_tables_if_full(&mut tables);

        // An object has one table for each selection of its content that policy grants to some reader.
        let variants = tables.entry(table.object).or_default();
        if let Some(earlier) = find_table_for_grant(variants, table.grant_digest) {
            return earlier;
        }

        variants.retain(|table| table.strong_count() > 0);
        variants.reserve_exact(1);
        variants.push(Arc::downgrade(&table));
        table
    }
}

/// Drops the entries whose tables are no longer in use, if the map would otherwise have to grow.
fn drop_unused_tables_if_full(tables: &mut HashMap<ObjectRef, Vec<Weak<BlockValueTable>>>) {
    if tables.len() == tables.capacity() {
        tables.retain(|_, variants| variants.iter().any(|table| table.strong_count() > 0));
        let live = tables.len();
        tables.reserve(live);
    }
}

fn find_table_for_grant(variants: &[Weak<BlockValueTable>], grant_digest: u64) -> VisibleTable {
    variants.iter().filter_map(Weak::upgrade).find(|table| table.grant_digest == grant_digest)
}
