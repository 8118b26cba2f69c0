//! What accounts of the national side write: drafts, and events that they hand in for this hub to publish.
//!
//! The [`book`] keeps an entry for each event and organisation, also of events that are out: only the organisation that handed one in
//! changes it. A draft reserves nothing: whoever publishes an event first has it, and [`is_of_others`] for everybody else.
//! [`document`] gives the text that the next version begins with, and [`shown`] what a reader may see of it. [`overtaken`] is about those
//! whose UUID somebody else published.

mod authors;
mod book;
mod document;
mod overtaken;
mod shown;

use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::catalog::ownership;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::hold::{self, HeldPublish, HoldError};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStanding;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};
use serde_json::{Value, json};
use thiserror::Error;

use crate::parts::Parts;

pub(in crate::national) use authors::authors_after;
pub(crate) use book::{Contributions, Entry, Turn};
pub(crate) use document::{draft, published, published_by};
pub(crate) use overtaken::OVERTAKEN;
pub(in crate::national) use shown::Drafts;

/// An event that an organisation behind this hub works on or has handed in.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Contribution {
    /// The event.
    #[n(0)]
    pub(crate) event: ObjectUuid,
    /// Version of its document, or the newest one that is out.
    #[n(1)]
    pub(crate) version: ObjectVersion,
    /// Its title.
    #[n(2)]
    pub(crate) title: String,
    /// The organisation that it belongs to.
    #[n(3)]
    pub(crate) organisation: ObjectUuid,
    /// The account that changed it last.
    #[n(4)]
    pub(crate) account: AccountId,
    /// Octets of its document; 0 if it has none.
    #[n(5)]
    pub(crate) bytes: u64,
    /// Since when it stands as it does.
    #[n(6)]
    pub(crate) since: UnixSeconds,
    /// How far it has come.
    #[n(7)]
    pub(crate) state: State,
    /// The newest version with which its organisation went out, or is about to.
    #[n(8)]
    pub(crate) out: Option<ObjectVersion>,
    /// The accounts that see all of it: see [`authors`]. The first release stored none.
    #[n(9)]
    pub(crate) authors: Option<Vec<AccountId>>,
    /// The version that its MISP server gave it, where notes, proposals or clusters of that server have made a later one here.
    #[n(10)]
    pub(crate) source_version: Option<ObjectVersion>,
    /// The authors of the version that is out, for when the draft of the next one is deleted.
    #[n(11)]
    pub(crate) out_authors: Option<Vec<AccountId>>,
}

/// How far a contribution has come.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
pub(crate) enum State {
    /// Its organisation works on it.
    #[n(0)]
    Draft,
    /// An operator has to publish or refuse it.
    #[n(1)]
    Submitted,
    /// An operator refused it, and said why.
    #[n(2)]
    Refused(#[n(0)] String),
    /// It goes out when its time comes.
    #[n(3)]
    OnHold,
    /// It is out, and nothing newer is written.
    #[n(4)]
    Published,
}

impl State {
    /// The same in a word, for people and scripts.
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Draft => "draft",
            Self::Submitted => "submitted",
            Self::Refused(_) => "refused",
            Self::OnHold => "on-hold",
            Self::Published => "published",
        }
    }

    /// Why it was refused.
    pub(crate) fn reason(&self) -> Option<&str> {
        match self {
            Self::Refused(reason) => Some(reason),
            _ => None,
        }
    }
}

impl Contribution {
    pub(crate) fn authors(&self) -> &[AccountId] {
        self.authors.as_deref().unwrap_or_default()
    }

    /// What its organisation is told of it, beside the event.
    pub(crate) fn standing(&self) -> Value {
        json!({ "state": self.state.name(), "since": self.since.0.to_string(), "reason": self.state.reason() })
    }
}

/// An entry as it stands now: since somebody looked, what was on hold may have gone out, or was taken back. `None` if there is nothing
/// left of it.
pub(crate) fn settle(parts: &Parts, entry: Entry) -> Result<Option<Entry>, ContributionError> {
    let Contribution { event, version, out, ref state, .. } = entry.of;
    let awaited = match state {
        State::Published => None,
        State::OnHold => Some(version),
        // The hub stopped between publishing it and noting that. Any other version that is out was not made of this.
        _ => out.filter(|out| *out >= version),
    };
    let Some(awaited) = awaited else { return Ok(Some(entry)) };
    let versions = parts.store.object_versions(&event)?;
    let is_it = |standing| standing == ObjectStanding::Own;
    if versions.iter().any(|record| is_it(record.standing) && record.object.version >= awaited) {
        let closed = Contribution { version: awaited, ..entry.of.clone() };
        return parts.contributions.close_copied(&parts.store, &entry, closed);
    }
    if *state == State::OnHold && !holds(parts)?.iter().any(|(_, held)| held.objects.contains(&(event, version))) {
        return parts.contributions.stand(&parts.store, &entry, State::Draft, parts.log.now());
    }
    Ok(Some(entry))
}

/// The same where the document may be missing: the keys of documents are in no backup. What is out can then be changed again, and
/// anything else is gone.
pub(crate) fn settle_with_document(parts: &Parts, entry: Entry) -> Result<Option<Entry>, ContributionError> {
    let Some(entry) = settle(parts, entry)? else { return Ok(None) };
    if entry.of.state == State::Published || draft(parts, &entry)?.is_some() {
        return Ok(Some(entry));
    }
    match published_by(parts, &entry)? {
        Some(out) => {
            let closed = Contribution { version: out.version, ..entry.of.clone() };
            parts.contributions.close_copied(&parts.store, &entry, closed)
        }
        None => parts.contributions.remove(&parts.store, &entry),
    }
}

/// Whether an event is somebody else's: another hub's, or one that went out through this hub without this organisation, or is about to.
pub(crate) fn is_of_others(
    parts: &Parts,
    event: &ObjectUuid,
    organisation: &ObjectUuid,
) -> Result<bool, ContributionError> {
    let entries = parts.contributions.about(&parts.store, event)?;
    let (own, others): (Vec<Entry>, Vec<Entry>) =
        entries.into_iter().partition(|entry| entry.of.organisation == *organisation);
    if others.iter().any(|entry| entry.of.state == State::OnHold) {
        return Ok(true);
    }
    let taken = ownership::versions_taken(&parts.store, event)?;
    let is_owned = own
        .iter()
        .filter_map(|entry| entry.of.out)
        .any(|out| taken.iter().any(|record| record.origin == parts.me && record.object.version == out));
    Ok(taken.iter().any(|record| record.origin != parts.me) || (!taken.is_empty() && !is_owned))
}

/// Takes an event that is on hold back before it changes: what its author has corrected must not go out.
pub(crate) fn take_back(parts: &Parts, on_hold: &Contribution) -> Result<(), ContributionError> {
    let is_it = |object: &(ObjectUuid, ObjectVersion)| *object == (on_hold.event, on_hold.version);
    for (number, held) in holds(parts)?.into_iter().filter(|(_, held)| held.objects.iter().any(is_it)) {
        if held.objects.len() > 1 {
            return Err(ContributionError::WithOthers);
        }
        match hold::undo(&parts.publisher, number) {
            // It went out or was taken back just before: the next version counts.
            Ok(_) | Err(HoldError::Gone(_)) => {}
            Err(HoldError::GoingOut) => return Err(ContributionError::GoingOut),
            Err(error) => return Err(ContributionError::Hold(error.to_string())),
        }
    }
    Ok(())
}

fn holds(parts: &Parts) -> Result<Vec<(QueueNumber, HeldPublish)>, ContributionError> {
    hold::list(&parts.publisher).map_err(|error| ContributionError::Hold(error.to_string()))
}

/// Remembers whose event was published. While it is on hold it keeps its document, so that its organisation goes on seeing it.
pub(crate) fn released(
    parts: &Parts,
    contribution: Contribution,
    is_on_hold: bool,
    document: Arc<Vec<u8>>,
) -> Result<Entry, ContributionError> {
    match is_on_hold {
        true => {
            let contribution = Contribution { state: State::OnHold, ..contribution };
            parts.contributions.keep(&parts.store, contribution, Arc::unwrap_or_clone(document))
        }
        false => parts.contributions.close(&parts.store, contribution),
    }
}

/// Why a contribution cannot be kept or found.
#[derive(Debug, Error)]
pub(crate) enum ContributionError {
    /// Too many, or too large together.
    #[error("{0}: publish or delete some of them first")]
    Full(&'static str),
    /// Too late by seconds to change what is on hold.
    #[error("This event is going out at this moment: change it in a minute.")]
    GoingOut,
    /// What is on hold can only be taken back as a whole.
    #[error("This event is on hold together with others: an operator of this hub can take them back.")]
    WithOthers,
    /// Publishes on hold cannot be read.
    #[error("{0}")]
    Hold(String),
    /// The database.
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl From<ContributionError> for ServiceError {
    fn from(error: ContributionError) -> Self {
        match error {
            ContributionError::Full(_) | ContributionError::GoingOut | ContributionError::WithOthers => {
                Self::usage(error.to_string())
            }
            ContributionError::Hold(_) => Self::integrity(error.to_string()),
            ContributionError::Store(error) => error.into(),
        }
    }
}
