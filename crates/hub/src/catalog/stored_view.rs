//! The stored form of a view (the parts of an object that a hub has): publication metadata (the share), then the streamed payload.

use std::io::{self, BufRead, Cursor, Read};
use std::sync::atomic::Ordering;

use cresset_protocol::object::proven::{VerifiedViewCache, ViewDigest};
use cresset_protocol::object::publish_share::{PublishShare, PublishShareError};
use cresset_protocol::object::view::{ReadError, VerifiedView};
use cresset_provenance::StoreError;
use cresset_provenance::chunks::{BaseUnits, FRONT_BYTES_MAX, parse_front};
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use thiserror::Error;

use super::summary::VerificationRecord;
use super::{Catalog, CatalogSummary};
use crate::error::ServiceError;

pub(crate) use cresset_provenance::chunks::write_front;

/// Views up to this size, some 30 attributes, are [`VerificationRecord::Small`] and are opened in batches.
pub(super) const SMALL_BYTES_MAX: u64 = 16 << 10;
/// Verifying a shorter view costs less than fetching its summary.
const RECORDED_BYTES_MIN: u64 = 4 << 10;

/// [`Catalog::open`] for bytes in memory.
pub fn open_from_bytes(catalog: &Catalog, stored: &[u8]) -> Result<VerifiedView, StoredViewError> {
    read_with_recorded_digest(catalog, stored, None)
}

pub(super) fn read_small_view(stored: &[u8]) -> Result<VerifiedView, StoredViewError> {
    let (share, start, length) = parse_front(stored).ok_or(StoredViewError::Shape)?;
    let payload = stored.get(start..).unwrap_or_default().take(length);
    Ok(VerifiedViewCache::read_authenticated(payload, &PublishShare::from_bytes(share)?)?)
}

fn read_with_recorded_digest(
    catalog: &Catalog,
    stored: &[u8],
    recorded: Option<ViewDigest>,
) -> Result<VerifiedView, StoredViewError> {
    let (share, start, length) = parse_front(stored).ok_or(StoredViewError::Shape)?;
    let payload = || Ok(stored.get(start..).unwrap_or_default().take(length));
    Ok(catalog.proven.read_recorded(payload, &PublishShare::from_bytes(share)?, || recorded)?)
}

/// The verification result stored with the view. If it is unreadable, the view is verified again.
pub(super) fn load_verification_record(catalog: &Catalog, object: &ObjectRef) -> Option<VerificationRecord> {
    let details = catalog.store.catalog.details_of(object).ok()??;
    CatalogSummary::decode_verification_record(details.summary()?)
}

pub(crate) fn split_share_and_payload<R: Read>(mut stored: R) -> Result<(PublishShare, impl Read), StoredViewError> {
    let mut front = Vec::new();
    stored.by_ref().take(FRONT_BYTES_MAX as u64).read_to_end(&mut front).map_err(StoreError::of_stream)?;
    let (share, start, length) = parse_front(&front).ok_or(StoredViewError::Shape)?;
    let share = PublishShare::from_bytes(share)?;
    let mut rest = Cursor::new(front);
    rest.set_position(start as u64);
    Ok((share, rest.chain(stored).take(length)))
}

/// Why a stored view cannot be opened.
#[derive(Debug, Error)]
pub enum StoredViewError {
    /// The bytes are not a share followed by a payload.
    #[error("malformed stored object: expected publication metadata and a payload")]
    Shape,
    /// The share is not a PUBLISH share.
    #[error(transparent)]
    Share(#[from] PublishShareError),
    /// The payload does not belong to the published object, or cannot be read.
    #[error(transparent)]
    View(ReadError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ReadError> for StoredViewError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Source(source) => Self::Store(StoreError::of_stream(source)),
            error => Self::View(error),
        }
    }
}

impl From<StoredViewError> for ServiceError {
    fn from(error: StoredViewError) -> Self {
        match error {
            StoredViewError::Store(error) => error.into(),
            error => Self::integrity_error(format!("a stored object does not verify: {error}")),
        }
    }
}

impl Catalog {
    /// Opens a stored object, and verifies it unless these very bytes were verified before. `None` if there is none.
    pub fn open(&self, object: &ObjectRef) -> Result<Option<VerifiedView>, StoredViewError> {
        let Some(mut stored) = self.store.objects.read_payload(object)? else { return Ok(None) };
        self.objects_opened.fetch_add(1, Ordering::Relaxed);
        if let Some(chunked) = stored.chunked() {
            return Ok(Some(chunked.open()?));
        }

        // The summary records an earlier verification. For a very short view, verifying again is cheaper than fetching
        // that.
        let length = stored.len();
        let verified = if length >= RECORDED_BYTES_MIN { load_verification_record(self, object) } else { None };

        let digest = match verified {
            Some(VerificationRecord::Digest(digest)) => Some(digest),
            _ => None,
        };

        // A short payload is decrypted as a whole, and need not be fetched again for each pass.
        let start = stored.fill_buf().map_err(StoreError::of_stream)?;
        if start.len() as u64 == length {
            return match verified {
                Some(VerificationRecord::Small) => read_small_view(start).map(Some),
                _ => read_with_recorded_digest(self, start, digest).map(Some),
            };
        }

        // A long one is streamed from the store once for each pass.
        let (share, _) = split_share_and_payload(stored)?;
        let reopen_payload = || match self.store.objects.read_payload(object).map_err(io::Error::other)? {
            Some(stored) => split_share_and_payload(stored).map(|(_, payload)| payload).map_err(io::Error::other),
            None => Err(io::ErrorKind::NotFound.into()),
        };
        Ok(Some(self.proven.read_recorded(reopen_payload, &share, || digest)?))
    }

    /// Like [`Catalog::open`], but `None` also if the version is erased, lost or damaged: one such object must not stop a list.
    pub fn open_if_readable(&self, object: &ObjectRef) -> Result<Option<VerifiedView>, StoreError> {
        match self.open(object) {
            Ok(view) => Ok(view),
            Err(StoredViewError::Store(error)) => error.none_if_unreadable(),
            Err(error) => {
                tracing::error!(object = %object.uuid.hyphenated(), %error, "skipping a stored object that fails verification");
                Ok(None)
            }
        }
    }

    /// Opens many small versions together. `admit` gets the position and summary of each record and whether it is small, and decides
    /// whether it is opened. Versions without a stored summary, and damaged ones, are left to [`Catalog::open`].
    pub(crate) fn open_small_versions<T>(
        &self,
        records: &[&ObjectRecord],
        mut admit: impl FnMut(usize, CatalogSummary, bool) -> Option<T>,
    ) -> Result<Vec<(T, VerifiedView)>, StoreError> {
        let payloads = self.store.objects.open_many(records, |number, details| {
            let bytes = details.summary()?;
            let summary = CatalogSummary::from_bytes(details.title.clone(), bytes)?;
            self.summaries_read.fetch_add(1, Ordering::Relaxed);
            let is_small = CatalogSummary::decode_verification_record(bytes) == Some(VerificationRecord::Small);
            // The caller gets the summaries of large versions too, but those are never opened here.
            let admitted = admit(number, summary, is_small);
            if is_small { admitted } else { None }
        })?;

        self.objects_opened.fetch_add(payloads.len() as u64, Ordering::Relaxed);
        Ok(payloads.into_iter().filter_map(|(item, stored)| Some((item, read_small_view(&stored).ok()?))).collect())
    }

    /// `None` if the version is not in chunks, too large or unreadable. The caller's ordinary read then reports any error.
    pub(crate) fn preload_base_version(&self, object: &ObjectRef) -> Option<BaseVersion> {
        let view = self.store.objects.chunked(object).ok()??;
        if view.payload_bytes().ok()? > BASE_BYTES_MAX {
            return None;
        }
        let (payload, units) = view.read_as_base().ok()?;
        Some(BaseVersion { object: *object, payload, units })
    }

    /// The payload as it was received or published. `None` if it is absent, erased, lost or damaged.
    pub(crate) fn load_payload_if_readable(&self, object: &ObjectRef) -> Result<Option<Vec<u8>>, StoreError> {
        match self.read_whole_payload(object) {
            Err(StoredViewError::Store(error)) if !error.is_of_one_payload() => Err(error),
            payload => Ok(payload.unwrap_or_default()),
        }
    }

    fn read_whole_payload(&self, object: &ObjectRef) -> Result<Option<Vec<u8>>, StoredViewError> {
        let Some(stored) = self.store.objects.read_payload(object)? else { return Ok(None) };
        let mut payload = Vec::with_capacity(usize::try_from(stored.len()).unwrap_or_default());
        let (_, mut rest) = split_share_and_payload(stored)?;
        rest.read_to_end(&mut payload).map_err(StoreError::of_stream)?;
        Ok(Some(payload))
    }
}

/// A larger version is read again for each use, to save memory.
const BASE_BYTES_MAX: u64 = 32 << 20;

/// A stored version in chunks, read once for a patch and for storing its successor.
pub(crate) struct BaseVersion {
    pub(crate) object: ObjectRef,
    pub(crate) payload: Vec<u8>,
    pub(crate) units: BaseUnits,
}
