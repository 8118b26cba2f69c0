//! Ingest: opens, checks, admits and stores envelopes whose leaves are under a verified checkpoint.
//!
//! Start reading at `receive_envelopes`, whose file lists the steps and what is refused.
//!
//! Objects of a hub that is blocked here, or suspended by the quorum, still arrive through other hubs. They wait in the inbox,
//! unopened. So do those that a quarantine covers, except for the notices that `restrictions.rs` finds among them.
//! Their rows stay due and are skipped, so lifting the block is enough to admit them. Withdrawals are read from the
//! log, and do not wait.

mod admit;
mod batch;
mod inbox;
mod open;
mod patch;
mod payload;
mod periods;
mod receive;
mod restrictions;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use cresset_crypto::envelope::OpenError;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{HeaderDigest, HubId, KeyPeriod, LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::Marking;
use cresset_provenance::chunks::BaseUnits;
use cresset_provenance::large::{CiphertextReader, SpooledBytes};
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{ProcessedLeaf, Store, StoreError};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::Notify;
use zeroize::Zeroizing;

use crate::catalog::Catalog;
use crate::counted_lock::{CountedLock, CountedLockGuard};
use crate::log::LocalLog;
use crate::membership::{Membership, MembershipSnapshot};
use crate::policy::PolicyService;
use crate::review::ReviewQueue;
use crate::review::not_accepted::NotAcceptedCounts;
use crate::serving::{Serving, Update};
use crate::sightings::ReportedSighting;
use crate::suppression::SuppressionService;
use crate::withdrawal::Withdrawals;

pub(crate) use admit::prepare_admission;
pub use admit::{HeldObjectDecision, find_conflict_with_stored, find_refusal_reason, rule_on_held_object};
pub use batch::receive_envelope;
pub(crate) use batch::receive_envelope_alone;
pub use inbox::load_entries;
pub(crate) use inbox::{
    ENVELOPE_BYTES_MAX, build_fetch_request, defer_until_upgrade, mark_missing_envelopes_due,
    requeue_deferred_envelopes, retry_due_inbox_rows,
};
pub(crate) use open::{is_content_stored, is_outside_audience};
pub(crate) use patch::OpenedPatch;
pub use payload::{PatchFailure, WaitingPatch, find_format_fault};
pub(crate) use periods::Periods;
pub(crate) use receive::receive_envelopes;
pub(crate) use restrictions::{
    WaitCause, apply_restrictions, apply_restrictions_of_large, find_waiting_envelope, is_key_missing,
};

/// Envelope bytes per write; a larger envelope is written alone.
const PENDING_BYTES_MAX: u64 = 16 << 20;
/// The largest envelope that is opened with the others of its batch.
const OPENED_AT_ONCE_BYTES_MAX: u64 = 16 << 20;

/// Opens, admits and stores the objects of other hubs.
pub struct IngestService {
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    /// Roster and groups.
    pub membership: Arc<Membership>,
    pub log: Arc<LocalLog>,
    /// The policy in force.
    pub policy: Arc<PolicyService>,
    pub(crate) catalog: Arc<Catalog>,
    pub review: Arc<ReviewQueue>,
    /// The suppression list, with the values erased at this hub.
    pub(crate) suppressions: Arc<SuppressionService>,
    /// Hides the versions that a received one supersedes.
    pub(crate) withdrawals: Arc<Withdrawals>,
    pub(crate) serving: Arc<Serving>,
    pub(crate) periods: Periods,
    /// How long relayed envelopes are kept, in seconds.
    pub(crate) relay_retention_s: u64,
    /// Held while received envelopes are decided on and stored.
    pub ingest_lock: Arc<CountedLock>,
    /// Objects of other hubs that were stored since the start.
    pub received: AtomicU64,
    /// Objects of other hubs that were held or refused.
    pub not_accepted: NotAcceptedCounts,
    /// Wakes the task that expands patches.
    pub(crate) patch_arrived: Notify,
    /// Stored envelopes whose embedded documents have yet to be parsed. After a restart, the next batch finds them again.
    pub(crate) with_documents: Mutex<BTreeSet<HeaderDigest>>,
}

/// A leaf of another hub with the envelope that it binds.
pub struct ReceivedEnvelope {
    pub log: LogId,
    pub index: LeafIndex,
    pub leaf: Leaf,
    pub header: EnvelopeHeader,
    /// The envelope's bytes.
    pub body: ReceivedBody,
    pub(crate) arrival: ArrivalRoute,
}

impl ReceivedEnvelope {
    /// The header's digest, taken from the leaf. The two were compared when the entry was verified.
    pub fn digest(&self) -> HeaderDigest {
        HeaderDigest(self.leaf.binding.0)
    }

    fn leaf_ref(&self) -> LeafRef {
        LeafRef { log: self.log, index: self.index, leaf: self.leaf.hash() }
    }

    /// Whether the envelope is too large to decrypt as part of a batch.
    pub(crate) fn is_large(&self) -> bool {
        self.body.len() > OPENED_AT_ONCE_BYTES_MAX
    }

    /// Whether the inbox opens this stored envelope on a thread of its own, so that no other waits for it.
    fn is_opened_alone(&self, ingest: &IngestService) -> bool {
        self.is_large() || ingest.with_documents.lock().contains(&self.digest())
    }
}

/// The body of an envelope.
pub enum ReceivedBody {
    /// Just received: in memory, or spooled to the store.
    Brought(SpooledBytes),
    /// Already stored under this digest.
    Kept(HeaderDigest, u64),
    /// A stored patch, with the payload of the whole view that it stands for.
    Expanded(HeaderDigest, u64, Box<WholeView>),
}

/// The view that a patch stands for.
pub struct WholeView {
    pub(crate) payload: Zeroizing<Vec<u8>>,
    /// Those of the stored version from which it was built.
    pub(crate) base_units: Option<BaseUnits>,
}

impl ReceivedBody {
    pub(crate) fn len(&self) -> u64 {
        match self {
            Self::Brought(bytes) => bytes.len(),
            Self::Kept(_, len) | Self::Expanded(_, len, _) => *len,
        }
    }

    fn reader(&self, ingest: &IngestService) -> Result<CiphertextReader<'_>, ReceiveError> {
        match self {
            Self::Brought(bytes) => Ok(ingest.store.envelopes.read_bulk(bytes)),
            Self::Kept(digest, _) | Self::Expanded(digest, ..) => {
                ingest.store.envelopes.envelope_reader(digest)?.ok_or(ReceiveError::Body)
            }
        }
    }
}

impl From<Vec<u8>> for ReceivedBody {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Brought(bytes.into())
    }
}

/// How an envelope arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArrivalRoute {
    /// Fetched, and not yet checked against the header. It is kept for relaying, even if this hub cannot decrypt it.
    Fetched,
    /// Inline in a verified announcement; also kept for other hubs.
    Inline,
    /// Delivered directly by its origin; not kept for others.
    Delivered,
    /// Read from this hub's store, where it waited for its key.
    Stored,
    /// Taken from the inbox ahead of what waits there, because it was verified to be a notice that ends this hub's access.
    Notice,
}

/// The result of handling an envelope.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IngestOutcome {
    /// Stored and served.
    Admitted,
    /// Stored and held for review.
    Held,
    /// Refused, with a logged reason.
    Refused,
    /// Not for this hub.
    NotForUs,
    /// An audience key was learnt.
    KeyLearnt,
    /// The key for the envelope's group of recipients has not arrived yet.
    AwaitsKey,
    /// Handled later: a patch, or a transferred object that waits for the partner's roster or for an earlier withdrawal.
    Postponed,
    /// Stored for other hubs; it is opened from the inbox, next or once its origin is unblocked.
    KeptFirst,
    /// This version cannot read it; it is tried again after the next start.
    Deferred,
    /// Handled before.
    Known,
}

/// One batch of envelopes. Its results are not durable before [`IngestBatch::commit`].
pub struct IngestBatch<'a> {
    ingest: &'a IngestService,
    /// Serialises batches, so that a UUID conflict between two hubs' objects is detected.
    _turn: CountedLockGuard<'a>,
    pending: Vec<ProcessedLeaf>,
    pending_bytes: u64,
    /// The objects in `pending`. A second version is admitted only after the first is stored.
    uuids: BTreeSet<ObjectUuid>,
    /// What is excluded before `pending` is stored.
    exclusions: Update,
    /// The versions in this batch that are held, refused or unreadable.
    unserved: Vec<ObjectRef>,
    /// Those that were delivered directly, and replace another.
    delivered: Vec<(ObjectRef, Marking)>,
    /// Whether a key grant may have come since this batch was opened, so that envelopes without a key are worth retrying.
    may_have_new_key: bool,
    /// Sightings from the objects in `pending`.
    sightings: Vec<ReportedSighting>,
    /// When the history in `pending` was first released, by origin.
    history: BTreeMap<HubId, Vec<UnixSeconds>>,
    /// Objects of each log in the review queue; counted when the first one of this batch is held.
    in_review: Option<BTreeMap<LogId, usize>>,
}

/// Why an envelope cannot be handled.
#[derive(Debug, Error)]
pub enum ReceiveError {
    #[error("no known roster lists log `{0}`")]
    UnknownLog(LogId),
    #[error("the envelope does not match its header")]
    Body,
    #[error("the leaf has no envelope header")]
    NoHeader,
    /// The envelope's recipient stanzas refer to an unknown roster.
    #[error("the envelope names a roster that this hub does not know")]
    UnknownRoster,
    /// A stored audience key is damaged.
    #[error("a stored audience key does not match its identifier")]
    AudienceKey,
    #[error("a {0} leaf cannot carry an envelope that is encrypted with a shared audience key")]
    LeafKind(LeafKind),
    /// The roster lists a key for this hub that is not in its files.
    #[error("the encryption key of period {0} is not in this hub's files")]
    KeyNotHeld(KeyPeriod),
    /// Too many objects of that hub are held for review. The envelope is retried later.
    #[error("too many objects from the sending hub are waiting for review")]
    ReviewFull,
    /// Decryption failed.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl ReceiveError {
    /// Whether a retry can never succeed. A missing roster, key file or disk may still come back.
    pub(crate) const fn is_permanent(&self) -> bool {
        matches!(self, Self::NoHeader | Self::LeafKind(_) | Self::Open(_)) && !self.is_damaged_copy()
    }

    /// Whether this copy is damaged. Another hub may still have an intact one.
    pub(crate) const fn is_damaged_copy(&self) -> bool {
        matches!(self, Self::Store(_) | Self::Open(OpenError::Read(_) | OpenError::Layout(_)))
    }
}

/// Whether another hub's leaf waits for the end of a suspension by the quorum, a block or a quarantine. These states pass, and a
/// refusal would be final. What a former member has published is left to policy.
fn is_blocked(ingest: &IngestService, snapshot: &MembershipSnapshot, log: &LogId, index: LeafIndex) -> bool {
    let Some(origin) = snapshot.roster.hub_by_log(log) else { return false };
    if origin.id == ingest.me || !origin.status.in_standing() {
        return false;
    }

    // What this hub had dealt with before is not new, and a restore takes it in again.
    let is_barred = origin.status == HubStatus::Suspended || snapshot.blocked.contains(&origin.id);
    (is_barred && ingest.periods.find(log, index).is_none()) || snapshot.is_quarantined(&origin.id, log, index)
}

/// Whether an envelope must wait for the end of a block.
fn is_deferred_by_sender_block(ingest: &IngestService, received: &ReceivedEnvelope) -> bool {
    // A key grant has no content, and the key that opens it may be retired before the block ends.
    // A direct delivery needs a session, so it came before the block. In a quarantine it is stored, and set aside.
    received.leaf.kind != LeafKind::KeyGrant
        && !matches!(received.arrival, ArrivalRoute::Delivered | ArrivalRoute::Notice)
        && is_blocked(ingest, &ingest.membership.snapshot(), &received.log, received.index)
}
