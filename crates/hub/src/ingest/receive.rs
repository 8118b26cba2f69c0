//! The receive path: from another hub's encrypted envelope to a stored object. Its entry is [`receive_envelopes`].
//!
//! The caller has verified that each envelope's leaf is in its origin's log, under a signed checkpoint. See
//! `protocol-spec/`: 9.7 and 9.8 (arrival), 3.8 (opening), 4.5 (views), chapter 6 (policy) and 13.8 (superseding).
//!
//! # Steps
//!
//! 1. **Decrypt and verify** (`open.rs`, `payload.rs`). The body must match its header, the decrypted record must match the
//!    leaf, and the view (the parts of the object that this hub gets) must match the record's Merkle root. Values that
//!    were erased here for a data subject are removed. An envelope may instead carry a key, a patch or a contact card.
//! 2. **Lock** out other batches and erasures.
//! 3. **Decide** (`batch.rs`, `admit.rs`): admit each view, hold it for a reviewer, or refuse it. This hub's own views,
//!    recovered from other hubs, get no decision, classification check or receipt.
//! 4. **Commit** objects, keys, receipts, review cases and the envelopes to relay, in a synced write. A slice can take
//!    several writes, for example if it has two versions of one object.
//!
//! # What is not admitted
//!
//! - **Failed**, without a receipt: an envelope that does not match its header or its leaf's kind, or does not decrypt.
//! - **Refused**, and not stored as an object: a view that does not verify, has a classification mark, is denied by the
//!   ingress policy (as is anything new of an origin that has left or was removed), has too many different markings, has an erased value that
//!   cannot be removed, or was dropped by a reviewer before. So is a malformed or oversized patch or contact card.
//! - **Held** for review, and not served: a view from a forked log, with another hub's UUID, with other content for a
//!   stored version, with an inconsistent marking, too many units, an unusable format or an unproven origin in a partner
//!   consortium, one with a file that cannot be searched for erased values, one under embargo, and one for which the policy demands a review. A conflict is found first, so such a view
//!   is held even if the ingress policy or the limit on markings would refuse it. A view that is already superseded
//!   gets no review case, and stays hidden.
//! - **Retried** later: an envelope whose key or roster is missing, whose log is not in the roster, whose origin is blocked or suspended by the quorum
//!   (except key grants and direct deliveries), for which the review queue
//!   has no room, or that needs a later software version.
//! - **Skipped**: what is withdrawn, erased, known or addressed to others, and everything while this hub is leaving.
//!
//! # Invariants
//!
//! - Nothing is served before it is verified, admitted and durable.
//! - Receiving an envelope again gives no second object or receipt. After a restore it is judged as it was before (`periods.rs`).
//! - Each decision gets a receipt, with the code of its reason but never the text of a national rule.
//! - Another hub's envelope with classified or erased content is not kept once it is decided. Until then, one that waits for a retry is.
//!   A view that does not verify is not searched for such content, and its envelope is relayed.
//!   A fetched envelope over 16 MiB is stored and relayed, encrypted, before it is checked. So is one whose embedded
//!   documents must be searched for erased values.
//! - A new version supersedes the earlier ones even if it is held or refused, provided that its log record parses.
//!   Such an unadmitted version hides nothing if its origin is blocked or suspended, or its leaf is behind a fork:
//!   stolen keys must not hide the past.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_provenance::StoreError;

use super::open::AudienceKeys;
use super::payload::DecryptionOutcome;
use super::{IngestBatch, IngestOutcome, IngestService, ReceiveError, ReceivedEnvelope, open};
use crate::parallel;
use crate::suppression::SubjectValueMatcher;

const SLICE_ENVELOPES: usize = 128;
/// Memory for views that are opened in parallel; the rest of a slice is opened one by one. A short envelope can hold a
/// large view.
const OPENED_BYTES_MAX: u64 = 48 << 20;

type IngestResults = Vec<Result<IngestOutcome, ReceiveError>>;

/// Decrypts, verifies, admits and stores envelopes, and returns the outcome of each, in order.
///
/// A failed envelope does not stop the others, and is retried later unless it can never succeed.
pub(crate) fn receive_envelopes(
    ingest: &IngestService,
    envelopes: Vec<ReceivedEnvelope>,
) -> Result<IngestResults, StoreError> {
    let mut results = Vec::with_capacity(envelopes.len());
    let mut remaining = envelopes.into_iter();

    // Work in slices, so that an urgent envelope on another thread waits for at most one of them.
    while !remaining.as_slice().is_empty() {
        let slice = remaining.by_ref().take(SLICE_ENVELOPES).collect();

        // 1. Decrypt and verify. This is the slow part, so it runs in parallel and without the lock. Step 3 repeats
        // it under the lock after a new key or erasure, and does it for what did not fit into memory.
        let decrypted = DecryptedSlice::decrypt_and_verify(ingest, slice);

        // 2. Take the ingest lock, which the batch holds until it is dropped.
        let mut batch = IngestBatch::new(ingest)?;

        // 3. Admit, hold or refuse each view, allowing for what other threads changed before the lock was taken.
        results.extend(decrypted.decide_admission(&mut batch));

        // 4. Make the decisions durable.
        batch.commit()?;
    }

    Ok(results)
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
    pub(super) fn decrypt_and_verify(ingest: &'a IngestService, batch: Vec<ReceivedEnvelope>) -> Self {
        let releases = ingest.ingest_lock.release_count();
        let erased = ingest.suppressions.erased_values();
        let keys = AudienceKeys::load(ingest, &batch);

        let opened_bytes = AtomicU64::new(0);
        let envelopes = parallel::INGEST.map(batch, |received: ReceivedEnvelope| {
            if opened_bytes.load(Ordering::Relaxed) >= OPENED_BYTES_MAX || ingest.log.leaving.is_requested() {
                return (received, None);
            }

            let outcome = open::open_envelope(ingest, &keys, &received);
            if let Ok(DecryptionOutcome::View(opened)) = &outcome {
                opened_bytes.fetch_add(opened.view.units().octets(), Ordering::Relaxed);
            }
            (received, Some(outcome))
        });
        Self { ingest, releases, erased, keys, envelopes }
    }

    /// Admits, holds or refuses each received envelope, adds it to `batch`, and returns the outcomes in order. The
    /// slow decryption ran earlier, without the lock that `batch` now holds, so whatever other threads may have
    /// changed in between is checked again.
    pub(super) fn decide_admission(self, batch: &mut IngestBatch<'_>) -> IngestResults {
        let Self { ingest, releases, erased, keys, envelopes } = self;

        // A leaving hub declares that it holds no data of other hubs, so it must store none.
        if ingest.log.leaving.is_requested() {
            return envelopes.iter().map(|_| Ok(IngestOutcome::NotForUs)).collect();
        }

        // If the lock's release count has moved, another thread held it meanwhile, and may have stored a key, a
        // withdrawal or one of these envelopes.
        let is_stale = ingest.ingest_lock.release_count() != releases;
        batch.may_have_new_key = is_stale;

        // Has more personal data been erased meanwhile? Erasing needs this lock too, so checking once is enough.
        let erased_values_changed = !Arc::ptr_eq(&erased, &ingest.suppressions.erased_values());

        let mut results = Vec::with_capacity(envelopes.len());
        for (received, mut decrypted) in envelopes {
            if erased_values_changed {
                // Decrypt it again, to remove the newly erased values too.
                decrypted = None;

                // Its documents must not be parsed under the lock, so it goes back to the inbox.
                ingest.with_documents.lock().remove(&received.digest());
            }

            let outcome = match decrypted {
                None => open::open_envelope(ingest, &keys, &received),

                // If another thread has dealt with this envelope, that takes precedence.
                Some(outcome) if is_stale => prefer_earlier_outcome(ingest, &received, outcome),
                Some(outcome) => outcome,
            };
            results.push(batch.ingest_decrypted_envelope(received, outcome));
        }
        results
    }
}

/// Replaces the result of a decryption if the envelope has been handled or withdrawn since. Wrong bytes stay an error.
fn prefer_earlier_outcome(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    outcome: Result<DecryptionOutcome, ReceiveError>,
) -> Result<DecryptionOutcome, ReceiveError> {
    if matches!(outcome, Err(ReceiveError::Body)) {
        return outcome;
    }
    match open::find_earlier_outcome(ingest, received)? {
        Some(earlier_outcome) => Ok(earlier_outcome),
        None => outcome,
    }
}
