//! Stores the results of processing other hubs' leaves in one synced batch. After a crash, each leaf is done or still in the inbox.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{AudienceId, HeaderDigest, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::record::Opening;
use zeroize::Zeroizing;

use crate::db::{Batch, next_number};
use crate::envelopes::{EnvelopeSourceLeaf, RelayedEnvelope};
use crate::error::Result;
use crate::keys::AudienceKeyInfo;
use crate::large::SpooledBytes;
use crate::logs::inbox::{self, InboxEntry};
use crate::objects::{NewObject, put_objects};
use crate::queues::statements;
use crate::record::ObjectStatus;
use crate::schema::{Cf, Key, LogNumber};
use crate::store::Store;

pub use self::ProcessedLeaf as Reception; // former name

/// The result of processing one leaf of another hub.
#[derive(Debug)]
pub struct ProcessedLeaf {
    /// The log.
    pub log: LogId,
    /// The leaf.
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
    /// Digest of its header.
    pub digest: HeaderDigest,
    /// The encrypted envelope.
    pub bytes: SpooledBytes,
    /// When its retention ends.
    pub expires: UnixSeconds,
}

/// A group key for decrypting another hub's envelopes, received in a key grant.
#[derive(Debug)]
pub struct NewAudienceKey {
    /// The audience.
    pub audience: AudienceId,
    /// The key.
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
        let destroyed: BTreeSet<HeaderDigest> = receptions.iter().filter_map(|reception| reception.destroyed).collect();
        let envelopes = self.take_envelopes(&mut receptions, destroyed.clone())?;
        let objects: Vec<NewObject> = receptions.iter_mut().filter_map(|reception| reception.object.take()).collect();
        let objects = if objects.is_empty() { Vec::new() } else { self.objects.encrypt_objects(objects)? };
        // Counters and statuses are read and then updated.
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        for object in &objects {
            self.objects.drop_replaced(&mut batch, &object.record.object)?;
        }
        self.envelopes.put_relayed(&mut batch, envelopes)?;
        // Insert after all deletions, which could otherwise remove postings that a new version shares.
        let placed =
            objects.iter().map(|it| Ok((self.logs.number(&it.record.object.log)?, it.record.object.index, it)));
        put_objects(&mut batch, &placed.collect::<Result<Vec<_>>>()?)?;
        let stated = receptions.iter_mut().filter_map(|reception| reception.statement.take());
        statements::add(&mut batch, stated.collect())?;
        let mut awaits = BTreeMap::new();
        for reception in &receptions {
            let log = self.logs.number(&reception.log)?;
            self.put_reception(&mut batch, log, reception)?;
            awaits.insert((log, reception.index), reception.awaits);
        }
        let mut done = Vec::with_capacity(awaits.len());
        for ((log, index), entry) in awaits {
            match entry {
                Some(entry) => batch.put_row(Cf::Inbox, Key::leaf(log, index), &entry),
                None => done.push((log, index)),
            }
        }
        inbox::remove(&mut batch, &done)?;
        let mut held = Vec::new();
        for digest in &destroyed {
            if self.envelopes.destroy_envelope(&mut batch, digest)? {
                held.push(digest);
            }
        }
        batch.commit()?;
        held.into_iter().for_each(|digest| self.db.compact(Cf::Envelope, digest.as_bytes()));
        Ok(())
    }

    /// Takes the envelopes out of the receptions, each once, except those in `seen`.
    fn take_envelopes(
        &self,
        receptions: &mut [ProcessedLeaf],
        mut seen: BTreeSet<HeaderDigest>,
    ) -> Result<Vec<RelayedEnvelope>> {
        // Recreating an envelope needs the consortium id, and its leaf's header and commitment opening.
        let is_bound = self.identity()?.is_some();
        let mut envelopes = Vec::new();
        for reception in receptions {
            // The same envelope may have come through another leaf.
            let envelope = reception.envelope.take().filter(|envelope| seen.insert(envelope.digest));
            let Some(ForeignEnvelope { digest, bytes, expires }) = envelope else { continue };
            let log = self.logs.number(&reception.log)?.0;
            let index = reception.index;
            let is_derivable =
                is_bound && reception.opening.is_some() && index.0 < self.logs.log_size(&reception.log)?.0;
            // A held object may be dropped, and this hub's decision must not affect what it relays.
            let object = reception.object.as_mut();
            let object = object.filter(|object| is_derivable && object.record.standing == ObjectStatus::Admitted);
            let key = object.and_then(|object| object.payload.take_envelope_key());
            let source = key.map(|key| EnvelopeSourceLeaf { log, index, key });
            let bytes = if source.is_some() { bytes.0 } else { self.envelopes.spooled(bytes)? };
            envelopes.push(RelayedEnvelope { digest, expires, bytes, source });
        }
        Ok(envelopes)
    }

    fn put_reception(&self, batch: &mut Batch<'_>, log: LogNumber, reception: &ProcessedLeaf) -> Result<()> {
        let leaf = Key::leaf(log, reception.index);
        if let Some(key) = &reception.audience_key {
            self.keys.put_audience_key_row(batch, &reception.log, &key.audience, &key.secret, key.info)?;
        }
        if let Some(opening) = &reception.opening {
            batch.put_row(Cf::Opening, &leaf, opening);
        }
        if let Some(review) = &reception.review {
            let key = Key::number(next_number(batch, "review")?);
            batch.put(Cf::Review, &key, self.keys.seal_row(Cf::Review, &key, review)?);
        }
        Ok(())
    }
}
