//! The review queue: held objects from other hubs, and the waiting room of this hub's own objects.

mod answer;
pub mod not_accepted;
pub mod quality;
mod remembered;
mod report;
mod room;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{HubId, LogId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::queues::{Queue, QueueNumber};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::config::ReviewConfig;
use crate::log::LocalLog;
use crate::review::not_accepted::NotAcceptedReason;

pub use answer::{AnswerError, AppliedAnswer, ReviewerAnswer, apply_answer, unresolved_restriction_fingerprints};
pub use remembered::RememberedAnswers;
pub use report::{HeldByRule, SourceBacklog, summarise_by_source};
pub use room::{Numbered, WAITING_MAX, WAITING_PER_SOURCE_MAX, mark_reviewed};
pub(crate) use room::{RESTORED, is_reviewed, stop_restored_entries};
pub(crate) use waiting::DISTRIBUTION;
pub use waiting::{Cause, Contributor, RuleQuestion, Waiting};

const CASES_MAX: usize = 250_000;
/// The most cases from one log, so that no hub can fill another's queue.
pub const CASES_PER_LOG_MAX: usize = 500;
const CASE_BYTES_MAX: usize = 16 << 20;

/// The queue of objects that wait for a person.
pub struct ReviewQueue {
    pub me: HubId,
    pub(crate) store: Arc<Store>,
    pub log: Arc<LocalLog>,
    /// Deadline and size limit.
    pub config: ReviewConfig,
    pub(crate) index: parking_lot::Mutex<Option<WaitingIndex>>,
}

/// The numbers of the entries about this hub's own objects.
#[derive(Default)]
pub(crate) struct WaitingIndex {
    numbers: BTreeMap<ObjectUuid, BTreeSet<QueueNumber>>,
    by_source: BTreeMap<String, BTreeSet<QueueNumber>>,
    /// Those that leave by themselves, and when.
    times: BTreeMap<QueueNumber, UnixSeconds>,
    /// The contributions by their ids, each with its number and object.
    contributions: BTreeMap<u64, (QueueNumber, ObjectUuid, Contributor)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[expect(clippy::large_enum_variant, reason = "most entries are the large ones")]
pub enum ReviewQueueCase {
    /// Another hub's object.
    #[n(0)]
    Received(#[n(0)] ReceivedCase),
    /// A local object.
    #[n(1)]
    Own(#[n(0)] Waiting),
}

/// Another hub's object, stored and not served.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ReceivedCase {
    #[n(0)]
    pub object: ObjectRef,
    /// Why it is held.
    #[n(1)]
    pub reason: NotAcceptedReason,
    /// The reason as text.
    #[n(2)]
    pub words: String,
    /// When the review case was opened.
    #[n(3)]
    pub since: UnixSeconds,
}

impl ReviewQueueCase {
    /// Encodes the review case for the store.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes a stored case.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, CASE_BYTES_MAX)
    }

    /// When the review case was opened.
    pub const fn opened_at(&self) -> UnixSeconds {
        match self {
            Self::Received(case) => case.since,
            Self::Own(case) => case.since,
        }
    }

    /// `None` unless it is a contribution.
    pub fn contributor(&self) -> Option<Contributor> {
        if let Self::Own(waiting) = self { waiting.contributor() } else { None }
    }

    /// The object that it is about.
    pub const fn object(&self) -> (ObjectUuid, ObjectVersion) {
        match self {
            Self::Received(case) => (case.object.uuid, case.object.version),
            Self::Own(case) => (case.uuid, case.version),
        }
    }
}

/// All review cases, oldest first. Unreadable entries are skipped.
pub fn load_cases(queue: &ReviewQueue) -> Result<Vec<(QueueNumber, ReviewQueueCase)>, StoreError> {
    let mut readable = Vec::new();
    for (number, entry) in queue.store.queues.list(Queue::Review, CASES_MAX)? {
        match ReviewQueueCase::from_bytes(&entry) {
            Ok(case) => readable.push((number, case)),
            Err(error) => tracing::error!(number = number.0, %error, "an entry of the review queue cannot be read"),
        }
    }
    Ok(readable)
}

/// The number of held objects per log.
pub fn count_held_by_log(queue: &ReviewQueue) -> Result<BTreeMap<LogId, usize>, StoreError> {
    let mut counts: BTreeMap<LogId, usize> = BTreeMap::new();
    for (_, case) in load_cases(queue)? {
        if let ReviewQueueCase::Received(case) = case {
            *counts.entry(case.object.log).or_default() += 1;
        }
    }
    Ok(counts)
}

/// Numbers of open review cases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReviewBacklog {
    /// Objects of other hubs.
    pub received: u64,
    /// Local objects.
    pub own: u64,
    /// Local objects that leave by themselves, or were meant to.
    pub held: u64,
    /// What accounts have submitted.
    pub contributions: u64,
    /// Overdue cases of both kinds.
    pub overdue: u64,
    /// When the oldest case was opened.
    pub oldest: Option<UnixSeconds>,
}

/// Counts the open review cases.
pub fn count_backlog(queue: &ReviewQueue) -> Result<ReviewBacklog, StoreError> {
    let now = queue.log.now();
    let mut backlog = ReviewBacklog::default();
    for (_, case) in load_cases(queue)? {
        match case {
            ReviewQueueCase::Received(_) => backlog.received += 1,
            ReviewQueueCase::Own(ref waiting) if waiting.leaves_at().is_some() || waiting.held_until().is_some() => {
                backlog.held += 1;
                continue;
            }
            ReviewQueueCase::Own(_) if case.contributor().is_some() => {
                backlog.contributions += 1;
                continue;
            }
            ReviewQueueCase::Own(_) => backlog.own += 1,
        }
        if case_deadline(queue, &case) <= now {
            backlog.overdue += 1;
        }
        if backlog.oldest.is_none_or(|oldest| case.opened_at() < oldest) {
            backlog.oldest = Some(case.opened_at());
        }
    }
    Ok(backlog)
}

pub fn case_deadline(queue: &ReviewQueue, case: &ReviewQueueCase) -> UnixSeconds {
    UnixSeconds(case.opened_at().0.saturating_add(queue.config.due))
}
