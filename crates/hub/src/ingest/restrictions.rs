//! Applies what a received version takes away, whether or not it is admitted, and also while a full disk or a quarantine keeps it
//! waiting (`protocol-spec/13-withdrawal.md`, 13.8).
//!
//! A notice that ends this hub's access has no content, so it is admitted at once. On a full disk any other version hides
//! its predecessors, as one that is held for review does. In a quarantine it does not, because they are the genuine ones.

use std::io::{Read, Seek};

use cresset_crypto::envelope::{OpenedEnvelope, open_for_audience};
use cresset_interop::FormatCategory;
use cresset_protocol::envelope::Addressing;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::view::{self, compressed};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{ProcessedLeaf, StoreError};

use super::open::{self, AudienceKeys, is_outside_audience};
use super::payload::OpenedView;
use super::{
    ArrivalRoute, IngestBatch, IngestOutcome, IngestService, ReceiveError, ReceivedEnvelope, inbox, receive_envelope,
};
use crate::log::relay::may_fetch_envelope;
use crate::serving::Cause;

/// A larger view is content, even if it has only one unit.
const NOTICE_BYTES_MAX: u64 = 16 << 10;

/// Why a version is not admitted yet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitCause {
    FullDisk,
    Quarantine,
}

impl WaitCause {
    /// `None` if neither applies to a leaf. A quarantine counts first.
    pub(crate) fn find(ingest: &IngestService, log: &LogId, index: LeafIndex) -> Option<Self> {
        let snapshot = ingest.membership.snapshot();
        let origin = snapshot.roster.hub_by_log(log)?.id;

        // Policy would refuse the notice of an inactive hub, and a refusal is final.
        if origin == ingest.me || !snapshot.roster.active_hubs().any(|hub| hub.id == origin) {
            return None;
        }
        if snapshot.is_quarantined(&origin, log, index) {
            return Some(Self::Quarantine);
        }
        (snapshot.may_receive(&origin) && ingest.log.disk.is_full()).then_some(Self::FullDisk)
    }
}

/// The envelope of a leaf in the inbox, if it may restrict something or has a key for one that does. Its body may be missing.
pub(crate) fn find_waiting_envelope(
    ingest: &IngestService,
    log: &LogId,
    index: LeafIndex,
) -> Result<Option<ReceivedEnvelope>, ReceiveError> {
    if ingest.store.queues.inbox_entry(log, index)?.is_none() {
        return Ok(None);
    }

    let received = inbox::load_envelope(ingest, log, index)?;
    if let Addressing::Audience { audience } = received.header.terms().addressing
        && is_outside_audience(ingest, log, &audience)?
    {
        return Ok(None);
    }

    let is_grant = received.leaf.kind == LeafKind::KeyGrant && !received.is_large();
    let is_wanted = (received.leaf.kind == LeafKind::Publish || is_grant)
        && may_fetch_envelope(&ingest.log, received.header.terms().relay)
        && !open::is_erased_or_withdrawn(ingest, &received)?;
    Ok(is_wanted.then_some(received))
}

/// Whether the audience key of an envelope has yet to arrive.
pub(crate) fn is_key_missing(ingest: &IngestService, received: &ReceivedEnvelope) -> Result<bool, StoreError> {
    let Addressing::Audience { audience } = received.header.terms().addressing else { return Ok(false) };
    Ok(ingest.store.keys.audience_key(&received.log, &audience)?.is_none())
}

/// Applies what a waiting envelope takes away from the stored versions. It is stored only if it is a key grant or a notice.
pub(crate) fn apply_restrictions(
    ingest: &IngestService,
    received: ReceivedEnvelope,
    cause: WaitCause,
) -> Result<(), ReceiveError> {
    if received.leaf.kind == LeafKind::KeyGrant {
        return receive_envelope(ingest, received).map(drop);
    }

    let body = received.body.reader(ingest)?;
    let Some(successor) = WaitingSuccessor::read(ingest, &received, body, cause)? else { return Ok(()) };

    // A direct notice comes with a supersession in the log, and must not be kept for other hubs.
    if successor.is_notice && received.arrival != ArrivalRoute::Delivered {
        return receive_envelope(ingest, ReceivedEnvelope { arrival: ArrivalRoute::Notice, ..received }).map(drop);
    }
    successor.hide_predecessors_if_due(ingest, &received)
}

/// As [`apply_restrictions`] on a full disk, for a version that fits neither on the disk nor into memory. `body` is read once.
pub(crate) fn apply_restrictions_of_large(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    body: impl Read + Seek,
) -> Result<(), ReceiveError> {
    match WaitingSuccessor::read(ingest, received, body, WaitCause::FullDisk)? {
        Some(successor) => successor.hide_predecessors_if_due(ingest, received),
        None => Ok(()),
    }
}

/// A waiting version that may replace another.
struct WaitingSuccessor {
    share: PublishShare,
    is_notice: bool,
    hides_predecessors: bool,
}

impl WaitingSuccessor {
    /// `None` if this hub cannot read its share. Writes nothing.
    fn read(
        ingest: &IngestService,
        received: &ReceivedEnvelope,
        body: impl Read + Seek,
        cause: WaitCause,
    ) -> Result<Option<Self>, ReceiveError> {
        let Some(opened) = decrypt_view(ingest, received, body)? else { return Ok(None) };
        let Ok(share) = PublishShare::from_bytes(&opened.opening.share) else { return Ok(None) };
        let category = ingest.catalog.formats.category(&share.media_type);
        let Some(earlier) = find_predecessor(ingest, &received.log, &share)? else {
            // A trusted predecessor may still arrive. Admitting the notice would let an intruder claim any UUID.
            let hides_predecessors = cause == WaitCause::Quarantine
                && category == FormatCategory::Content
                && has_only_container(opened, &share)?;
            return Ok(Some(Self { share, is_notice: false, hides_predecessors }));
        };

        // Other categories stay: without its declaration, for example, a hub's own sites could be blocked.
        let earlier_category = ingest.catalog.formats.category(&earlier.format);
        let is_content = earlier_category == FormatCategory::Content;
        let hides_predecessors =
            cause == WaitCause::FullDisk && is_content && earlier.standing == ObjectStatus::Admitted;

        // An internal message must not pass for the notice of an event.
        let is_notice = earlier.units > 1 && category == earlier_category && has_only_container(opened, &share)?;
        Ok(Some(Self { share, is_notice, hides_predecessors }))
    }

    fn hide_predecessors_if_due(
        &self,
        ingest: &IngestService,
        received: &ReceivedEnvelope,
    ) -> Result<(), ReceiveError> {
        if !self.hides_predecessors {
            return Ok(());
        }

        let share = &self.share;

        let _intake = ingest.ingest_lock.lock();
        ingest.withdrawals.hide_predecessors_and_queue_dependents(&received.name_copy(share), &share.marking)?;
        tracing::warn!(object = share.uuid.hyphenated(), "an object is not served until its newer version is admitted");
        Ok(())
    }
}

/// `None` if this hub has no key for it.
fn decrypt_view<R: Read + Seek>(
    ingest: &IngestService,
    received: &ReceivedEnvelope,
    body: R,
) -> Result<Option<OpenedEnvelope<R>>, ReceiveError> {
    match &received.header.terms().addressing {
        Addressing::Audience { audience } => {
            let keys = AudienceKeys::load(ingest, std::slice::from_ref(received));
            let Some(key) = keys.get(&received.log, audience)? else { return Ok(None) };
            Ok(Some(open_for_audience(&received.header, &received.leaf, body, key)?))
        }
        Addressing::Direct { stanzas } => open::decrypt_with_own_key(ingest, received, body, stanzas),
        Addressing::Grant { .. } => Ok(None),
    }
}

/// The newest stored version, if it is older than `share` and from the owner of `log`.
fn find_predecessor(
    ingest: &IngestService,
    log: &LogId,
    share: &PublishShare,
) -> Result<Option<ObjectRecord>, StoreError> {
    let origin = ingest.membership.snapshot().roster.hub_by_log(log).map(|hub| hub.id);
    let newest = ingest.store.catalog.unfiltered_version_history(&share.uuid)?.pop();
    Ok(newest.filter(|record| Some(record.origin) == origin && record.object.version < share.version))
}

/// Whether the payload is a small view that verifies and has a single unit.
fn has_only_container(opened: OpenedEnvelope<impl Read>, share: &PublishShare) -> Result<bool, ReceiveError> {
    if opened.payload.len() > NOTICE_BYTES_MAX {
        return Ok(false);
    }

    let mut payload = opened.payload.into_vec()?;
    if payload.starts_with(&compressed::PREFIX) {
        let Ok(whole) = compressed::decompress(payload.as_slice()) else { return Ok(false) };
        payload = whole.into();
    }

    let is_small = payload.len() as u64 <= NOTICE_BYTES_MAX;
    Ok(is_small && view::verify(payload.as_slice(), share).is_ok_and(|verified| verified.units().len() == 1))
}

impl IngestBatch<'_> {
    /// Decides on a view. It replaces the earlier versions even if it is not admitted.
    pub(super) fn admit_and_supersede(
        &mut self,
        received: &ReceivedEnvelope,
        opened: OpenedView,
        reception: &mut ProcessedLeaf,
    ) -> Result<IngestOutcome, ReceiveError> {
        let share = opened.view.share().clone();
        let outcome = self.admit_hold_or_refuse(received, opened, reception);

        // After an error nothing of the outcome may be stored, so that the envelope is handled again.
        let decided = std::mem::replace(reception, ProcessedLeaf::nothing(received.log, received.index));
        match outcome {
            Ok(IngestOutcome::Held | IngestOutcome::Refused) | Err(ReceiveError::ReviewFull) => {
                self.hide_predecessors(received, &share)?;
            }
            Ok(IngestOutcome::Admitted)
                if received.arrival == ArrivalRoute::Delivered
                    && find_predecessor(self.ingest, &received.log, &share)?.is_some() =>
            {
                self.delivered.push((received.name_copy(&share), share.marking));
            }
            _ => {}
        }

        *reception = decided;
        outcome
    }

    /// Hides the predecessors of a view that cannot be read, if its opening says which version it is.
    pub(super) fn hide_predecessors_of_unreadable(
        &mut self,
        received: &ReceivedEnvelope,
        opening: &Opening,
    ) -> Result<(), StoreError> {
        let Ok(share) = PublishShare::from_bytes(&opening.share) else { return Ok(()) };
        self.hide_predecessors(received, &share)
    }

    fn hide_predecessors(&mut self, received: &ReceivedEnvelope, share: &PublishShare) -> Result<(), StoreError> {
        let successor = received.name_copy(share);
        self.unserved.push(successor);

        self.ingest.withdrawals.exclude_predecessors(
            &successor,
            Cause::SuccessorUnserved,
            &share.marking,
            &mut self.exclusions,
        )
    }
}

impl ReceivedEnvelope {
    const fn name_copy(&self, share: &PublishShare) -> ObjectRef {
        ObjectRef { uuid: share.uuid, version: share.version, log: self.log, index: self.index }
    }
}
