//! Own objects that wait: nobody gets some of their units until a person has answered.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::misp::texts_of;
use cresset_policy::Overrides;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking};
use cresset_provenance::StoreError;
use cresset_provenance::desk::{Desk, NewEntry};
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};

use super::answer::element_of;
use super::{CASES_MAX, Case, PublishOrder};
use crate::observables;
use crate::parts::Parts;
use crate::publish::{Planned, PublishError, distribution_words, versions_taken};

/// Names the question about a MISP distribution, where others name a rule.
const DISTRIBUTION: &str = "misp-distribution";

/// An own object with open questions. The document lies beside it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct OwnCase {
    /// The object.
    #[n(0)]
    pub(crate) uuid: ObjectUuid,
    /// Its version.
    #[n(1)]
    pub(crate) version: ObjectVersion,
    /// Its title.
    #[n(2)]
    pub(crate) title: String,
    /// The organisation that made it: who can answer. Empty if the document does not say.
    #[n(3)]
    pub(crate) source: String,
    /// What is open.
    #[n(4)]
    pub(crate) questions: Vec<Question>,
    /// To whom it was published.
    #[n(5)]
    pub(crate) order: PublishOrder,
    /// Since when it waits, whatever version came since.
    #[n(6)]
    pub(crate) since: UnixSeconds,
    /// What the operator has overridden in the document so far.
    #[n(7)]
    pub(crate) overrides: Option<Overrides>,
}

/// One rule that asks about some units.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Question {
    /// Its id.
    #[n(0)]
    pub(crate) rule: String,
    /// Its words.
    #[n(1)]
    pub(crate) words: String,
    /// Indices of the units.
    #[n(2)]
    pub(crate) units: Vec<u32>,
}

impl OwnCase {
    /// Whether it is the operator's own file, held by its distribution.
    pub(crate) fn asks_distribution(&self) -> bool {
        self.questions.iter().any(|question| question.rule == DISTRIBUTION)
    }

    /// Every unit that somebody asks about, once.
    pub(crate) fn units(&self) -> BTreeSet<u32> {
        self.questions.iter().flat_map(|question| &question.units).copied().collect()
    }

    /// The units that wait to hear whose they are, and can be told. What stands inside an attribute follows it.
    pub(crate) fn units_of_unknown_role(&self, object: &CtiObject) -> BTreeSet<u32> {
        let asked = self.units();
        let open = object.units.numbered(&asked).filter(|(_, unit)| {
            unit.marking.identifier_role == Some(IdentifierRole::Unknown) && element_of(object, unit).is_some()
        });
        open.map(|(position, _)| position).collect()
    }
}

/// Remembers that nobody has to be asked about this version any more: a feed may bring it again.
pub(crate) fn settle(parts: &Parts, uuid: &ObjectUuid, version: ObjectVersion) -> Result<(), StoreError> {
    parts.store.set_cursor(&settled_key(uuid), &version.0.to_be_bytes())
}

fn is_settled(parts: &Parts, uuid: &ObjectUuid, version: ObjectVersion) -> Result<bool, StoreError> {
    Ok(mark(parts, &settled_key(uuid))?.is_some_and(|upto| version.0 <= upto))
}

/// The entry about an object, if there is one. Its mark is a hint that outlives it.
fn open_case(parts: &Parts, uuid: &ObjectUuid) -> Result<Option<(QueueNumber, OwnCase)>, StoreError> {
    let Some(number) = mark(parts, &open_key(uuid))?.map(QueueNumber) else { return Ok(None) };
    let entry = parts.store.desk_entry(Desk::Review, number)?;
    Ok(match entry.map(|entry| Case::from_bytes(&entry)) {
        Some(Ok(Case::Own(case))) if case.uuid == *uuid => Some((number, case)),
        _ => None,
    })
}

/// The number under which an object waits.
pub(crate) fn open_number(parts: &Parts, uuid: &ObjectUuid) -> Result<Option<QueueNumber>, StoreError> {
    Ok(open_case(parts, uuid)?.map(|(number, _)| number))
}

fn mark(parts: &Parts, name: &str) -> Result<Option<u64>, StoreError> {
    Ok(parts.store.cursor(name)?.and_then(|bytes| Some(u64::from_be_bytes(*bytes.first_chunk()?))))
}

fn settled_key(uuid: &ObjectUuid) -> String {
    format!("review-settled/{}", uuid.hyphenated())
}

fn open_key(uuid: &ObjectUuid) -> String {
    format!("review-open/{}", uuid.hyphenated())
}

/// Entries that a publish answers, once it has worked.
#[must_use]
#[derive(Debug, Default)]
pub(crate) struct Settled(Vec<Answered>);

#[derive(Debug)]
struct Answered {
    uuid: ObjectUuid,
    number: QueueNumber,
    /// The earlier version, where a later one answers for it.
    version: Option<ObjectVersion>,
}

impl Settled {
    /// Takes them off the desk, but for those of objects that were refused.
    pub(crate) fn clear(self, parts: &Parts, refused: &BTreeSet<ObjectUuid>) -> Result<(), StoreError> {
        let mut numbers = Vec::new();
        for answered in self.0.into_iter().filter(|answered| !refused.contains(&answered.uuid)) {
            if let Some(version) = answered.version {
                settle(parts, &answered.uuid, version)?;
            }
            numbers.push(answered.number);
        }
        if numbers.is_empty() { Ok(()) } else { parts.store.clear_desk(Desk::Review, &numbers) }
    }
}

/// Notes what of the objects of a document waits for an answer; gives the entries that they settle.
pub(crate) fn note(
    parts: &Parts,
    native: &[u8],
    plans: &[Planned],
    order: &PublishOrder,
    publisher: Option<u32>,
) -> Result<Settled, PublishError> {
    // By object: of two versions in one document the later one counts.
    let (mut new, mut settled) = (BTreeMap::new(), Settled::default());
    for planned in plans {
        let (uuid, version) = (planned.plan.object, planned.plan.version);
        if is_settled(parts, &uuid, version)? {
            continue;
        }
        let before = open_case(parts, &uuid)?;
        // The same file without the options that released it asks nothing new.
        let is_out = |record: &ObjectRecord| record.origin == parts.me && record.object.version >= version;
        if planned.plan.releases_nothing() && versions_taken(&parts.store, &uuid)?.iter().any(is_out) {
            continue;
        }
        // A member's distribution is the member's decision, and a MISP server has many such events.
        let distribution = planned.obstacle.as_ref().and_then(|obstacle| obstacle.distribution);
        let distribution = match distribution.filter(|_| publisher.is_some()) {
            Some(level) if parts.contributions.about(&parts.store, &uuid).is_ok_and(|known| known.is_empty()) => {
                Some(level)
            }
            _ => None,
        };
        let case = case(parts, planned, order, distribution, before.as_ref().map(|(_, case)| case.since));
        if let Some((number, before)) = before {
            // A feed brings the same every few minutes, and sometimes what is older.
            if before.version > version || Some(&before) == case.as_ref() {
                continue;
            }
            let version = (before.version < version).then_some(before.version);
            settled.0.push(Answered { uuid, number, version });
        }
        new.extend(case.map(|case| (uuid, (case, &planned.parsed.object))));
    }
    put(parts, native, new, settled.0.len())?;
    Ok(settled)
}

/// `leaving` entries go as soon as these are there.
fn put(
    parts: &Parts,
    native: &[u8],
    new: BTreeMap<ObjectUuid, (OwnCase, &CtiObject)>,
    leaving: usize,
) -> Result<(), PublishError> {
    if new.is_empty() {
        return Ok(());
    }
    let max = CASES_MAX + leaving;
    if parts.store.desk_len(Desk::Review, max)? >= max {
        let objects = new.len();
        tracing::error!(objects, "the review queue is full: what waits for an answer stands in the publisher's alone");
        return Ok(());
    }
    // The publisher's document may hold other objects beside each.
    let texts = texts_of(native).map_err(PublishError::Parse)?;
    let (mut uuids, mut entries) = (Vec::new(), Vec::new());
    for (uuid, (case, object)) in new {
        let text = texts.get(&object.native_digest).ok_or(StoreError::Inconsistent { what: "document for review" })?;
        let document = parts.store.new_document(Desk::Review, &[text.as_bytes()])?;
        uuids.push(uuid);
        entries.push(NewEntry { entry: Case::Own(case).to_bytes(), document });
    }
    for (uuid, number) in uuids.iter().zip(parts.store.put_on_desk(Desk::Review, entries)?) {
        parts.store.set_cursor(&open_key(uuid), &number.0.to_be_bytes())?;
    }
    Ok(())
}

fn case(
    parts: &Parts,
    planned: &Planned,
    order: &PublishOrder,
    distribution: Option<u8>,
    since: Option<UnixSeconds>,
) -> Option<OwnCase> {
    let mut questions: Vec<Question> = planned
        .plan
        .unclear()
        .into_iter()
        .map(|open| Question { rule: open.rule.id.clone(), words: open.rule.words.clone(), units: open.units })
        .collect();
    questions.extend(distribution.map(|level| Question {
        rule: DISTRIBUTION.to_owned(),
        words: distribution_words(level),
        units: vec![0],
    }));
    let object = &planned.parsed.object;
    // What is classified is copied nowhere, not even for whoever could answer.
    let is_classified =
        |marking: &Marking| marking.held == Some(HeldReason::Classified) || !marking.classifications.is_empty();
    let is_open = !questions.is_empty() && !object.units.markings().any(is_classified);
    is_open.then(|| OwnCase {
        uuid: object.uuid,
        version: object.version,
        title: observables::title(&object.units),
        source: observables::source(&object.units),
        questions,
        order: PublishOrder { addressing: order.addressing.clone(), urgent: order.urgent, ..PublishOrder::default() },
        since: since.unwrap_or_else(|| parts.now()),
        overrides: planned.plan.audit.overrides,
    })
}
