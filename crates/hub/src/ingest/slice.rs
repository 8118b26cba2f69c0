//! Processes envelopes in slices. Each slice is decrypted outside the ingest lock and stored under it, so that an urgent envelope
//! waits for at most one write.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_provenance::StoreError;

use super::open::{self, AudienceKeys, DecryptionOutcome};
use super::{IngestBatch, IngestOutcome, IngestService, ReceiveError, ReceivedEnvelope};
use crate::parallel;
use crate::suppression::SubjectValueMatcher;

const SLICE_ENVELOPES: usize = 128;
/// Memory for views that are opened in parallel; the rest of a slice is opened one by one. A short envelope can hold a
/// large view.
const OPENED_BYTES_MAX: u64 = 48 << 20;

type IngestResults = Vec<Result<IngestOutcome, ReceiveError>>;

/// Handles envelopes in order, durably. Idempotent. A failed envelope is retried later unless it can never succeed.
pub(crate) fn take_all(ingest: &IngestService, batch: Vec<ReceivedEnvelope>) -> Result<IngestResults, StoreError> {
    let mut taken = Vec::with_capacity(batch.len());
    let mut rest = batch.into_iter();
    while !rest.as_slice().is_empty() {
        taken.extend(DecryptedSlice::open(ingest, rest.by_ref().take(SLICE_ENVELOPES).collect()).store()?);
    }
    Ok(taken)
}

/// Envelopes that are decrypted but not yet admitted.
pub(super) struct DecryptedSlice<'a> {
    ingest: &'a IngestService,
    /// The ingest lock's release count before anything was read.
    releases: u64,
    /// The erased values, before anything was opened.
    erased: Arc<SubjectValueMatcher>,
    keys: AudienceKeys,
    envelopes: Vec<(ReceivedEnvelope, Option<Result<DecryptionOutcome, ReceiveError>>)>,
}

impl<'a> DecryptedSlice<'a> {
    pub(super) fn open(ingest: &'a IngestService, batch: Vec<ReceivedEnvelope>) -> Self {
        let releases = ingest.intake.releases();
        let erased = ingest.suppressions.erased_values();
        let keys = AudienceKeys::of(ingest, &batch);
        let held = AtomicU64::new(0);
        let envelopes = parallel::INGEST.map(batch, |received: ReceivedEnvelope| {
            let is_wanted = held.load(Ordering::Relaxed) < OPENED_BYTES_MAX && !ingest.log.leaving.is_ordered();
            let opened = is_wanted.then(|| open::open(ingest, &keys, &received));
            if let Some(Ok(DecryptionOutcome::View(opened))) = &opened {
                held.fetch_add(opened.view.units().octets(), Ordering::Relaxed);
            }
            (received, opened)
        });
        Self { ingest, releases, erased, keys, envelopes }
    }

    pub(super) fn store(self) -> Result<IngestResults, StoreError> {
        let Self { ingest, releases, erased, keys, envelopes } = self;
        let mut intake = IngestBatch::new(ingest);
        // A leaving hub declares that it holds no data of other hubs, so it must store none.
        if ingest.log.leaving.is_ordered() {
            return Ok(envelopes.iter().map(|_| Ok(IngestOutcome::NotForUs)).collect());
        }
        // Another thread may have stored a key, a withdrawal or one of these envelopes.
        let is_stale = ingest.intake.releases() != releases;
        intake.learnt = is_stale;
        // A value is erased under the ingest lock, so the list cannot grow from here on.
        let is_screened = Arc::ptr_eq(&erased, &ingest.suppressions.erased_values());
        let take = |(received, opened): (ReceivedEnvelope, Option<Result<DecryptionOutcome, ReceiveError>>)| {
            let opened = match opened.filter(|_| is_screened) {
                None => open::open(ingest, &keys, &received),
                Some(opened) if !is_stale || matches!(opened, Err(ReceiveError::Body)) => opened,
                Some(opened) => open::handled(ingest, &received).transpose().unwrap_or(opened),
            };
            intake.take(received, opened)
        };
        let taken: IngestResults = envelopes.into_iter().map(take).collect();
        intake.settle()?;
        Ok(taken)
    }
}
