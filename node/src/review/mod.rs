//! What waits for a person: objects of other hubs that were not taken as they came, and units of our own that nobody gets until
//! somebody has said whose they are or how they are marked. Each has a clock.

mod answer;
mod own;
mod report;

use std::collections::BTreeMap;

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{LogId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::desk::Desk;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};

pub(crate) use answer::{Answer, AnswerError, correct};
pub(crate) use own::{OwnCase, note, open_number, settle};
pub(crate) use report::by_source;

use crate::parts::Parts;
use crate::publish::PublishOrder;
use crate::receive::NotTaken;

/// Cases of one list.
pub(crate) const CASES_MAX: usize = 10_000;
/// Objects of one log among them: no hub fills the queue of another.
pub(crate) const CASES_PER_LOG_MAX: usize = 500;
/// Encoded case.
const CASE_BYTES_MAX: usize = 16 << 20;

/// Something that waits for a person.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum Case {
    /// Another hub's object.
    #[n(0)]
    Received(#[n(0)] ReceivedCase),
    /// An own object.
    #[n(1)]
    Own(#[n(0)] OwnCase),
}

/// Another hub's object, stored and not served.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ReceivedCase {
    /// The object.
    #[n(0)]
    pub(crate) object: ObjectRef,
    /// Why it was not taken.
    #[n(1)]
    pub(crate) reason: NotTaken,
    /// The same in words.
    #[n(2)]
    pub(crate) words: String,
    /// Since when it waits.
    #[n(3)]
    pub(crate) since: UnixSeconds,
}

impl Case {
    /// The bytes for the store.
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Reads what the store gave back.
    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, CASE_BYTES_MAX)
    }

    /// Since when it waits.
    pub(crate) const fn since(&self) -> UnixSeconds {
        match self {
            Self::Received(case) => case.since,
            Self::Own(case) => case.since,
        }
    }

    /// The object that it is about.
    pub(crate) const fn object(&self) -> (ObjectUuid, ObjectVersion) {
        match self {
            Self::Received(case) => (case.object.uuid, case.object.version),
            Self::Own(case) => (case.uuid, case.version),
        }
    }
}

/// Everything that waits, oldest first. An entry that cannot be read hides no other.
pub(crate) fn cases(parts: &Parts) -> Result<Vec<(QueueNumber, Case)>, StoreError> {
    let rows = parts.store.on_desk(Desk::Review, CASES_MAX)?;
    let read = |(number, entry): (QueueNumber, Vec<u8>)| match Case::from_bytes(&entry) {
        Ok(case) => Some((number, case)),
        Err(error) => {
            tracing::error!(number = number.0, %error, "an entry of the review queue cannot be read");
            None
        }
    };
    Ok(rows.into_iter().filter_map(read).collect())
}

/// Objects of other hubs that wait, by their log.
pub(crate) fn received_by_log(parts: &Parts) -> Result<BTreeMap<LogId, usize>, StoreError> {
    let mut counts: BTreeMap<LogId, usize> = BTreeMap::new();
    for (_, case) in cases(parts)? {
        if let Case::Received(case) = case {
            *counts.entry(case.object.log).or_default() += 1;
        }
    }
    Ok(counts)
}

/// How much waits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Waiting {
    /// Objects of other hubs.
    pub(crate) received: u64,
    /// Own objects.
    pub(crate) own: u64,
    /// Those of both that wait longer than they should.
    pub(crate) overdue: u64,
    /// Since when the oldest waits.
    pub(crate) oldest: Option<UnixSeconds>,
}

/// Counts what waits.
pub(crate) fn waiting(parts: &Parts) -> Result<Waiting, StoreError> {
    let now = parts.now();
    let count = |mut all: Waiting, (_, case): (QueueNumber, Case)| {
        match case {
            Case::Received(_) => all.received += 1,
            Case::Own(_) => all.own += 1,
        }
        all.overdue += u64::from(due(parts, &case) <= now);
        all.oldest = Some(all.oldest.map_or(case.since(), |oldest| oldest.min(case.since())));
        all
    };
    Ok(cases(parts)?.into_iter().fold(Waiting::default(), count))
}

/// Until when somebody should have looked.
pub(crate) fn due(parts: &Parts, case: &Case) -> UnixSeconds {
    UnixSeconds(case.since().0.saturating_add(parts.review.due_s))
}

/// How people's queues are kept.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReviewTerms {
    /// Seconds in which somebody should look.
    pub(crate) due_s: u64,
    /// Units of another hub's object, beyond which a person decides.
    pub(crate) units_max: u64,
}
