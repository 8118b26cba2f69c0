//! Stores the results of processing other hubs' leaves in one synced batch. After a crash, each leaf is done or still in the inbox.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{AudienceId, HeaderDigest, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::record::Opening;
use zeroize::Zeroizing;

use crate::db::{Batch, reserve_number};
use crate::envelopes::{EnvelopeSourceLeaf, RelayedEnvelope};
use crate::error::Result;
use crate::keys::AudienceKeyInfo;
use crate::large::SpooledBytes;
use crate::logs::inbox::{self, InboxEntry};
use crate::objects::{EncryptedObject, NewObject, put_objects};
use crate::queues::statements;
use crate::record::ObjectStatus;
use crate::schema::{Cf, Key};
use crate::store::Store;

/// The result of processing one leaf of another hub.
#[derive(Debug)]
pub struct ProcessedLeaf {
    pub log: LogId,
    pub index: LeafIndex,
    /// Its envelope, unless it is stored already.
    pub envelope: Option<ForeignEnvelope>,
    /// What the leaf commits to.
    pub opening: Option<Opening>,
    /// The object decrypted from the envelope.
    pub object: Option<NewObject>,
    /// The audience key decrypted from the envelope.
    pub audience_key: Option<NewAudienceKey>,
    /// The encoded receipt for this leaf, to be logged in this hub's next time-slot leaf.
    pub statement: Option<Vec<u8>>,
    /// An encoded entry for the review queue.
    pub review: Option<Vec<u8>>,
    /// The leaf's new inbox state. `None` removes it from the inbox.
    pub awaits: Option<InboxEntry>,
    /// An envelope to erase, as if an ERASE leaf named it.
    pub destroyed: Option<HeaderDigest>,
}

/// An envelope that was checked against its header.
#[derive(Debug)]
pub struct ForeignEnvelope {
    pub digest: HeaderDigest,
    /// The encrypted envelope.
    pub bytes: SpooledBytes,
    /// When its retention ends.
    pub expires: UnixSeconds,
}

/// A group key for decrypting another hub's envelopes, received in a key grant.
#[derive(Debug)]
pub struct NewAudienceKey {
    pub audience: AudienceId,
    pub secret: Zeroizing<[u8; 32]>,
    /// When and under which serial it was granted.
    pub info: AudienceKeyInfo,
}

impl ProcessedLeaf {
    /// A result that stores nothing and removes the leaf from the inbox.
    pub const fn nothing(log: LogId, index: LeafIndex) -> Self {
        Self {
            log,
            index,
            envelope: None,
            opening: None,
            object: None,
            audience_key: None,
            statement: None,
            review: None,
            awaits: None,
            destroyed: None,
        }
    }
}

impl Store {
    /// Stores receptions: data keys first, then the rest in one synced batch. Skips envelopes erased by a WITHDRAW or ERASE.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if no data keys are attached, [`crate::StoreError::UnknownLog`].
    pub fn receive(&self, mut receptions: Vec<ProcessedLeaf>) -> Result<()> {
        // Write large envelopes and encrypt the objects before taking the lock.
        let destroyed: BTreeSet<HeaderDigest> = receptions.iter().filter_map(|reception| reception.destroyed).collect();
        let envelopes = self.take_and_spool_envelopes(&mut receptions, destroyed.clone())?;
        let objects: Vec<NewObject> = receptions.iter_mut().filter_map(|reception| reception.object.take()).collect();
        let objects =
            if objects.is_empty() { Vec::new() } else { self.objects.encrypt_objects_and_persist_keys(objects)? };

        // Counters and statuses are read and then updated.
        let (_commit, mut batch) = self.db.begin_commit();
        for object in &objects {
            self.objects.delete_replaced_records(&mut batch, &object.record.object)?;
        }
        self.envelopes.put_new_relayed_envelopes(&mut batch, envelopes)?;
        // Insert after all deletions, which could otherwise remove postings that a new version shares.
        self.put_received_objects(&mut batch, &objects)?;

        // Receipts and inbox share the batch, so after a crash each leaf is either done or still waiting.
        let receipts = receptions.iter_mut().filter_map(|reception| reception.statement.take());
        statements::enqueue_statements(&mut batch, receipts.collect())?;
        self.put_results_and_update_inbox(&mut batch, &receptions)?;
        self.commit_and_destroy_envelopes(batch, &destroyed)
    }

    /// Commits `batch` together with the destruction of these envelopes, and removes their bytes from the disk.
    fn commit_and_destroy_envelopes(&self, mut batch: Batch<'_>, destroyed: &BTreeSet<HeaderDigest>) -> Result<()> {
        let mut to_compact = Vec::new();
        for digest in destroyed {
            if self.envelopes.stage_envelope_erasure(&mut batch, digest)? {
                to_compact.push(digest);
            }
        }
        batch.commit()?;

        // Erased bytes leave the disk only with a compaction.
        for digest in to_compact {
            self.db.compact(Cf::Envelope, digest.as_bytes());
        }
        Ok(())
    }

    fn put_received_objects(&self, batch: &mut Batch<'_>, objects: &[EncryptedObject]) -> Result<()> {
        let mut at_leaves = Vec::with_capacity(objects.len());
        for object in objects {
            let reference = &object.record.object;
            at_leaves.push((self.logs.log_number(&reference.log)?, reference.index, object));
        }
        put_objects(batch, &at_leaves)
    }

    /// Stores the keys, openings and review entries of the leaves, and their new state in the inbox.
    fn put_results_and_update_inbox(&self, batch: &mut Batch<'_>, receptions: &[ProcessedLeaf]) -> Result<()> {
        // If a leaf occurs twice, its last state counts.
        let mut inbox_states = BTreeMap::new();
        for reception in receptions {
            let log = self.logs.log_number(&reception.log)?;
            if let Some(key) = &reception.audience_key {
                self.keys.put_audience_key_row(batch, &reception.log, &key.audience, &key.secret, key.info)?;
            }
            if let Some(opening) = &reception.opening {
                batch.put_row(Cf::Opening, Key::from_leaf(log, reception.index), opening);
            }
            if let Some(review) = &reception.review {
                let key = Key::from_number(reserve_number(batch, "review")?);
                batch.put(Cf::Review, &key, self.keys.encrypt_row_if_private(Cf::Review, &key, review)?);
            }
            inbox_states.insert((log, reception.index), reception.awaits);
        }

        let mut finished = Vec::with_capacity(inbox_states.len());
        for ((log, index), entry) in inbox_states {
            match entry {
                Some(entry) => batch.put_row(Cf::Inbox, Key::from_leaf(log, index), &entry),
                None => finished.push((log, index)),
            }
        }
        inbox::remove(batch, &finished)
    }

    /// Takes the envelopes out of the receptions, each once, except those in `seen`.
    fn take_and_spool_envelopes(
        &self,
        receptions: &mut [ProcessedLeaf],
        mut seen: BTreeSet<HeaderDigest>,
    ) -> Result<Vec<RelayedEnvelope>> {
        let has_identity = self.identity()?.is_some();
        let mut envelopes = Vec::new();
        for reception in receptions {
            let Some(ForeignEnvelope { digest, bytes, expires }) = reception.envelope.take() else { continue };
            // The same envelope may have come through another leaf.
            if !seen.insert(digest) {
                continue;
            }

            // An envelope that can be recreated from its object need not be stored.
            let source = self.take_envelope_reencryption_data(reception, has_identity)?;
            let bytes = if source.is_some() { bytes.0 } else { self.envelopes.spool_if_large(bytes)? };
            envelopes.push(RelayedEnvelope { digest, expires, bytes, source });
        }
        Ok(envelopes)
    }

    /// Takes what is needed to recreate a leaf's envelope from its object; `None` if that is not possible.
    fn take_envelope_reencryption_data(
        &self,
        reception: &mut ProcessedLeaf,
        has_identity: bool,
    ) -> Result<Option<EnvelopeSourceLeaf>> {
        let log = self.logs.log_number(&reception.log)?.0;
        let index = reception.index;

        // It takes the consortium id, and the leaf's header and commitment opening.
        let can_recreate =
            has_identity && reception.opening.is_some() && index.0 < self.logs.log_size(&reception.log)?.0;
        let Some(object) = &mut reception.object else { return Ok(None) };

        // A held object may be dropped, and this hub's decision must not affect what it relays.
        if !can_recreate || object.record.standing != ObjectStatus::Admitted {
            return Ok(None);
        }
        Ok(object.payload.take_envelope_key().map(|key| EnvelopeSourceLeaf { log, index, key }))
    }
}
