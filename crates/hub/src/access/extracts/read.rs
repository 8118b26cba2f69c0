//! Reads the extracts of given objects for one principal.

use std::marker::PhantomData;
use std::sync::Arc;

use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::ExtractBytes;

use super::definition::{Extract, Extractor, extract_and_encode_rows};
use super::rows::EncodedRows;
use super::stored::{LoadedExtract, classes_digest};
use crate::access::cache::{Memo, ObjectProfile};
use crate::access::grant::ReadGrant;
use crate::access::handle::ObjectHandle;
use crate::access::reader::{ReadExtent, Reader};
use crate::parallel;

/// The extracts of larger objects are not read ahead, so that a batch needs little memory.
const BATCHED_UNITS_MAX: u64 = 1_024;

type ExtractResult<R> = Result<Option<Extracted<R>>, StoreError>;

/// The rows that a principal may see of one version.
pub struct Extracted<R> {
    /// The parts of the version that the principal may see.
    pub grant: ReadGrant,
    /// Their rows, in the order in which they were written.
    pub rows: Vec<R>,
}

/// The rows of a redacted view, for an extract that [uses all units](Extract::USES_ALL_UNITS). Without them, one hidden unit
/// would make every list open the object.
struct RedactedRows<E>(EncodedRows, PhantomData<fn() -> E>);

impl<E: Extract> Memo for RedactedRows<E> {
    fn heap_bytes(&self) -> usize {
        self.0.bytes.capacity()
    }
}

#[derive(Default)]
struct ReadAhead {
    profile: Option<Arc<ObjectProfile>>,
    extract: Option<ExtractBytes>,
}

impl<'a> Reader<'a> {
    /// The rows of the visible part of a version, current or not. `None` if it is hidden or unreadable. Logs the read of TLP:RED.
    pub fn read_extract<E: Extract>(&self, handle: &ObjectHandle) -> ExtractResult<E::Row> {
        self.read_extract_prefetched::<E>(handle, ReadAhead::default())
    }

    /// Like [`Self::read_extract`], but adds each row to a collection as soon as it is decoded. `with_capacity` makes that
    /// collection for a number of rows. For large versions, whose decoded rows would take more memory than the result.
    pub fn read_extract_into<E: Extract, C: Extend<E::Row>>(
        &self,
        handle: &ObjectHandle,
        with_capacity: impl Fn(usize) -> C,
    ) -> Result<Option<(ReadGrant, C)>, StoreError> {
        self.collect_visible_rows::<E, C>(handle, ReadAhead::default(), with_capacity)
    }

    /// [`Self::read_extract`] for each of a few hundred versions, with a few reads of the store for all small ones.
    pub fn read_extracts<'r, E: Extract>(
        &'r self,
        handles: &'r [ObjectHandle],
    ) -> Result<impl Iterator<Item = ExtractResult<E::Row>> + use<'r, 'a, E>, StoreError> {
        let entries = handles.iter().zip(self.prefetch_extracts(Extractor::new::<E>(), handles)?);

        // Policy is asked only when the caller takes an item.
        Ok(entries.map(move |(handle, ahead)| self.read_extract_prefetched::<E>(handle, ahead)))
    }

    /// Like [`Self::read_extracts`], but spreads the versions over the cores, at a low priority, and passes each result to `convert`.
    /// For bulk reads: while the follower lags behind, they must open every object.
    pub fn map_extracts_in_parallel<E: Extract, T: Send>(
        &self,
        handles: &[ObjectHandle],
        convert: impl Fn(&ObjectHandle, Option<Extracted<E::Row>>) -> Result<T, StoreError> + Send + Sync,
    ) -> Result<Vec<T>, StoreError> {
        let entries = handles.iter().zip(self.prefetch_extracts(Extractor::new::<E>(), handles)?);

        let read = |(handle, ahead)| convert(handle, self.read_extract_prefetched::<E>(handle, ahead)?);

        // The context names the requester in the records of these reads.
        let jobs = Vec::from_iter(entries.map(|entry| cresset_tasks::bind_to_context(|| read(entry))));
        parallel::READ.map(jobs, |job| job()).into_iter().collect()
    }

    /// Loads ahead what is needed to read many small objects, with two store reads in all instead of two for each.
    /// It returns each object's profile (the facts on which access is decided) and its extract (rows precomputed
    /// from its content). Entries that stay empty are loaded singly later.
    fn prefetch_extracts(&self, extractor: Extractor, handles: &[ObjectHandle]) -> Result<Vec<ReadAhead>, StoreError> {
        let mut entries = Vec::from_iter(handles.iter().map(|_| ReadAhead::default()));
        let mut targets = Vec::new();
        let mut records = Vec::new();
        let mut ids = Vec::new();
        for (handle, ahead) in handles.iter().zip(&mut entries) {
            if let Some(record) = handle.record.as_deref()
                && record.units <= BATCHED_UNITS_MAX
                && let Some(id) = extractor.extract_id_for_record(record)
            {
                targets.push((handle, ahead));
                records.push(record);
                ids.push(id);
            }
        }

        // Returning `None` leaves the objects themselves unopened.
        self.access.catalog.open_small_versions(&records, |number, summary, _| {
            let (handle, ahead) = targets.get_mut(number)?;
            // After an error the summary is read again, which reports it.
            ahead.profile = self.access.new_profile(handle, summary).ok();
            None::<()>
        })?;

        for ((_, ahead), extract) in targets.into_iter().zip(self.access.log.store.catalog.extracts(&ids)?) {
            ahead.extract = extract;
        }
        Ok(entries)
    }

    fn read_extract_prefetched<E: Extract>(&self, handle: &ObjectHandle, ahead: ReadAhead) -> ExtractResult<E::Row> {
        let collected = self.collect_visible_rows::<E, _>(handle, ahead, Vec::with_capacity)?;
        Ok(collected.map(|(grant, rows)| Extracted { grant, rows }))
    }

    fn collect_visible_rows<E: Extract, C: Extend<E::Row>>(
        &self,
        handle: &ObjectHandle,
        ahead: ReadAhead,
        with_capacity: impl Fn(usize) -> C,
    ) -> Result<Option<(ReadGrant, C)>, StoreError> {
        let profile = match self.access.cache.get(handle).or(ahead.profile) {
            None => self.access.load_profile_uncached(handle)?,
            known => known,
        };
        let Some(profile) = profile else { return Ok(None) };
        let Some(grant) = self.decide_visibility(handle, profile, None)?.grant() else { return Ok(None) };
        if !handle.media_type().is_some_and(E::covers_media_type) {
            return Ok(Some((grant, with_capacity(0))));
        }

        let is_red = match E::USES_ALL_UNITS {
            true => grant.shows_tlp_red_metadata() || grant.may_show_red_tag(),
            false => grant.strictest_tlp() == Tlp::Red,
        };
        self.log_read_if_red(is_red, handle)?;
        self.record_read(handle, &grant, ReadExtent::Line);

        let stored = self.load_stored_rows::<E>(handle, &grant, ahead.extract)?;
        let rows = match stored.and_then(|stored| stored.decode_visible::<E::Row, C>(&grant, &with_capacity)) {
            None => self.compute_rows_from_object::<E, C>(handle, &grant, &with_capacity)?,
            decoded => decoded,
        };
        Ok(rows.map(|rows| (grant, rows)))
    }

    fn load_stored_rows<E: Extract>(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        read_ahead: Option<ExtractBytes>,
    ) -> Result<Option<EncodedRows>, StoreError> {
        let store = &self.access.log.store;
        let extractor = Extractor::new::<E>();
        let Some(id) = handle.record.as_deref().and_then(|record| extractor.extract_id_for_record(record)) else {
            return Ok(None);
        };
        if (E::USES_ALL_UNITS && !grant.shows_all_unchanged()) || store.catalog.is_unreadable(&handle.object) {
            return Ok(None);
        }

        let loaded = match read_ahead {
            None => LoadedExtract::read(store, id, extractor.revision)?,
            own => LoadedExtract::load_with_bases(store, own, extractor.revision)?,
        };

        let fits = |loaded: &LoadedExtract| {
            loaded.header.matches_version(&handle.object)
                && loaded.header.classes == classes_digest(&grant.profile.summary)
        };
        Ok(loaded.filter(fits).map(|loaded| loaded.rows))
    }

    fn compute_rows_from_object<E: Extract, C: Extend<E::Row>>(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        with_capacity: impl Fn(usize) -> C,
    ) -> Result<Option<C>, StoreError> {
        if let Some(known) = grant.find_memo::<RedactedRows<E>>() {
            return Ok(known.0.decode_all::<E::Row, C>(with_capacity));
        }

        let Some(shown) = self.open_without_access_log(handle, grant.clone())? else { return Ok(None) };
        let encoded = extract_and_encode_rows::<E>(self.access.formats(), shown.view(), None);
        let rows = encoded.decode_all::<E::Row, C>(with_capacity);
        if E::USES_ALL_UNITS {
            self.memoise(grant, || RedactedRows::<E>(encoded, PhantomData));
        }
        Ok(rows)
    }
}
