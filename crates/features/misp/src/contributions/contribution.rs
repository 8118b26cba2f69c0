//! The stored form of a contribution.

use std::collections::BTreeSet;

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};
use serde_json::{Value, json};
use thiserror::Error;

pub(crate) type Result<T, E = ContributionError> = std::result::Result<T, E>;

/// An event that an organisation served by this hub is drafting or has submitted.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Contribution {
    #[n(0)]
    pub event: ObjectUuid,
    /// The version of the stored document or, if there is none, the newest published version.
    #[n(1)]
    pub version: ObjectVersion,
    #[n(2)]
    pub title: String,
    /// The organisation that owns it.
    #[n(3)]
    pub organisation: ObjectUuid,
    /// The account that changed it last.
    #[n(4)]
    pub account: AccountId,
    /// Size of its document, without a published version to which it adds; 0 if it has none.
    #[n(5)]
    pub bytes: u64,
    /// When its status last changed.
    #[n(6)]
    pub since: UnixSeconds,
    #[n(7)]
    pub state: ContributionStatus,
    /// The newest version that its organisation has published, or is about to.
    #[n(8)]
    pub published: Option<ObjectVersion>,
    /// The accounts that see the whole event. Absent in entries written by release 0.1.0.
    #[n(9)]
    pub authors: Option<Vec<AccountId>>,
    /// The version at the source MISP server, if that server's notes, proposals or clusters have raised the version at this hub.
    #[n(10)]
    pub source_version: Option<ObjectVersion>,
    /// The authors of the published version, for when the draft of the next one is deleted.
    #[n(11)]
    pub published_authors: Option<Vec<AccountId>>,
    /// The withdrawn version that this resubmission replaces. The new document is not a copy, so it survives that version's
    /// erasure.
    #[n(12)]
    pub replaces: Option<ObjectVersion>,
    /// Where the rest of the event is, if the entry's document is only its head. Releases up to 0.3.0 stored the whole event.
    #[n(13)]
    pub layout: Option<DraftLayout>,
    /// What `sharing.toml` calls its organisation. Releases up to 0.5.0 did not record it.
    #[n(14)]
    pub source: Option<String>,
}

/// The parts of a draft besides its head. Chunks and the index are documents of further queue entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct DraftLayout {
    /// The published version to which the draft adds.
    #[n(0)]
    pub(super) base: Option<ObjectVersion>,
    /// For each chunk, the position of its first element and its queue number.
    #[n(1)]
    pub(super) chunks: Vec<(u32, u64)>,
    /// The queue number of the terms that are not in the head.
    #[n(2)]
    pub(super) index: Option<u64>,
}

impl DraftLayout {
    /// The queue number of the only chunk that can have this position.
    pub(super) fn find_chunk(&self, position: u32) -> Option<u64> {
        let after = self.chunks.partition_point(|(first, _)| *first <= position);
        self.chunks.get(after.checked_sub(1)?).map(|(_, number)| *number)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub enum ContributionStatus {
    /// The organisation is still editing the event.
    #[n(0)]
    Draft,
    /// A copy is in the waiting room, for an operator to publish or reject.
    #[n(1)]
    Submitted,
    /// Rejected by an operator, with the reason.
    #[n(2)]
    Refused(#[n(0)] String),
    /// Accepted for publishing, and sent when its hold window (a delay that allows cancelling) ends.
    #[n(3)]
    OnHold,
    /// It is published, and there is no newer draft.
    #[n(4)]
    Published,
}

/// A contribution in the queue. Each document gets a new number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContributionEntry {
    pub number: QueueNumber,
    /// The stored metadata.
    pub contribution: Contribution,
}

/// Why a contribution cannot be saved or found.
#[derive(Debug, Error)]
pub enum ContributionError {
    /// A quota is exhausted.
    #[error("{0}: publish or delete some of them first")]
    Full(&'static str),

    /// The waiting room has refused it, or cannot be changed.
    #[error("{0}")]
    Room(#[from] ServiceError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ContributionError> for ServiceError {
    fn from(error: ContributionError) -> Self {
        match error {
            ContributionError::Full(_) => Self::usage_error(error.to_string()),
            ContributionError::Room(error) => error,
            ContributionError::Store(error) => error.into(),
        }
    }
}

impl ContributionStatus {
    /// Its name in responses.
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Draft => "draft",
            Self::Submitted => "submitted",
            Self::Refused(_) => "refused",
            Self::OnHold => "on-hold",
            Self::Published => "published",
        }
    }
}

impl Contribution {
    pub(crate) fn authors(&self) -> &[AccountId] {
        self.authors.as_deref().unwrap_or_default()
    }

    /// The queue numbers of the draft's chunks and index.
    pub(super) fn chunk_and_index_numbers(&self) -> BTreeSet<QueueNumber> {
        let Some(layout) = &self.layout else { return BTreeSet::new() };
        layout.chunks.iter().map(|(_, number)| *number).chain(layout.index).map(QueueNumber).collect()
    }

    /// The status as JSON, shown to the owning organisation next to the event.
    pub(crate) fn status_json(&self) -> Value {
        let reason = if let ContributionStatus::Refused(reason) = &self.state { Some(reason) } else { None };
        json!({ "state": self.state.name(), "since": self.since.0.to_string(), "reason": reason })
    }
}
