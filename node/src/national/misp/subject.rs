//! An event that a caller is changing: who may, and what the next version consists of.
//!
//! An event belongs to the organisation that handed it in. Whoever may not change one hears what is said of events that are not there,
//! unless they see it anyway.

use cresset_hub::access::AccountId;
use cresset_interop::misp::intake;
use cresset_interop::misp::server::{
    EventName, MergeError, Merged, Revision, Sender, ServedEvent, Stamp, merge, stated_version,
};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};

use super::refusal::{Refusal, forbidden, unreadable};
use crate::national::Side;
use crate::national::contributions::{self, Contribution, Entry, State, Turn};
use crate::national::reader::Reader;

/// What whoever sees an event of another organisation hears when they try to change it.
pub(super) const NOT_THEIRS: &str =
    "Only the organisation that handed this event in changes it. Others propose changes, or add notes.";

/// An event that the caller may change, and nobody else until this is dropped.
pub(super) struct Subject {
    pub(super) entry: Entry,
    /// Its whole text.
    document: Vec<u8>,
    /// What the caller sees of it.
    pub(super) shown: ServedEvent,
    /// The time that the change gets.
    pub(super) now: UnixSeconds,
    /// The newest version that others have or will have.
    after: Option<ObjectVersion>,
    /// Who changes it, and whether they see all of it.
    editor: (AccountId, bool),
    /// Who sees all of it until now.
    authors: Vec<AccountId>,
    turn: Turn,
}

/// A document that takes the place of the one before.
pub(super) struct Ready {
    pub(super) event: ObjectUuid,
    pub(super) version: ObjectVersion,
    pub(super) title: String,
    /// Whether it is to be shared.
    pub(super) is_published: bool,
    pub(super) document: Vec<u8>,
    /// What its organisation has of it until now.
    pub(super) before: Option<Contribution>,
    /// See [`Contribution::authors`].
    pub(super) authors: Vec<AccountId>,
    /// See [`Contribution::source_version`].
    pub(super) source_version: Option<ObjectVersion>,
    /// Until it is saved nobody else changes the event.
    pub(super) _turn: Turn,
}

/// The event that a caller wants to change.
pub(super) fn subject(reader: &Reader<'_>, name: EventName) -> Result<Subject, Refusal> {
    let subject = own_event(reader, name)?;
    match reader.is_overtaken(&subject.entry)? {
        true => Err(forbidden(contributions::OVERTAKEN)),
        false => Ok(subject),
    }
}

/// The same, also where an event of somebody else stands in its place: such a one can only be deleted.
pub(super) fn own_event(reader: &Reader<'_>, name: EventName) -> Result<Subject, Refusal> {
    let parts = reader.parts();
    let Some(known) = reader.own_contribution(name)? else {
        return Err(if reader.event(name)?.is_some() { forbidden(NOT_THEIRS) } else { Refusal::no_event() });
    };
    let turn = take_turn(reader, known.of.event)?;
    let entry = reader.own_contribution(EventName::Uuid(known.of.event))?.ok_or_else(Refusal::no_event)?;
    let out = contributions::published_by(parts, &entry)?;
    let after = out.as_ref().map(|out| out.version);
    let (after, document, shown) = match entry.of.state {
        State::Published => {
            let native = out.ok_or_else(Refusal::no_event)?.native;
            let incomplete = || forbidden("This hub has only a part of this event: change it at its source.");
            (after, native.ok_or_else(incomplete)?, reader.own_published(&entry)?)
        }
        _ => {
            let document = contributions::draft(parts, &entry)?.ok_or_else(Refusal::no_event)?;
            let after = if entry.of.state == State::OnHold { after.max(Some(entry.of.version)) } else { after };
            (after, document, reader.draft(&entry)?)
        }
    };
    let shown = shown.and_then(|event| event.whole()).ok_or_else(Refusal::no_event)?;
    let editor = (reader.account().id, reader.saw_all(&entry)?);
    // A version that an operator published later has no authors.
    let is_theirs = entry.of.state != State::Published || entry.of.out == after;
    let authors = if is_theirs { entry.of.authors().to_vec() } else { Vec::new() };
    Ok(Subject { entry, document, shown, now: parts.log.now(), after, editor, authors, turn })
}

/// The right to change an event.
pub(super) fn take_turn(reader: &Reader<'_>, event: ObjectUuid) -> Result<Turn, Refusal> {
    let turn = Turn::take(&reader.side().parts, event);
    turn.ok_or_else(|| forbidden("Somebody is changing this event at the moment: try again."))
}

impl Subject {
    /// Whether any version of it has left its organisation, or is about to.
    pub(super) fn is_out(&self) -> bool {
        self.after.is_some()
    }

    /// Puts a change into the event, and then a revision. A server that pushes has the event itself; others have what they were shown.
    pub(super) fn merge(
        self,
        side: &Side,
        change: &[u8],
        is_push: bool,
        mut revision: Revision,
    ) -> Result<Ready, Refusal> {
        let change = &intake::normalise_change(change.to_vec())?;
        let stamp = Stamp { now: self.now, after: self.after, spare: spare_uuid() };
        let sender = if is_push { Sender::Server(&self.shown) } else { Sender::Client(&self.shown) };
        let source_version = self.entry.of.source_version.filter(|_| is_push);
        // A server's next version is newer than the one that it sent, not always than those that its notes have made here.
        let as_sent = source_version.map(|version| {
            let mut revision = Revision::default();
            revision.set_version(version);
            revision.apply(&self.document)
        });
        let merged = merge(as_sent.transpose()?.as_ref().unwrap_or(&self.document), change, sender, stamp);
        let merged = merged.map_err(|error| match error {
            MergeError::NotNewer => forbidden(error.to_string()),
            MergeError::Unreadable(error) => unreadable(&error),
            other => Refusal::bad_request(other.to_string()),
        })?;
        let merged = Merged { document: intake::normalise(merged.document, None)?.document, ..merged };
        match is_push {
            true => revision.keep_analyst_data(&self.document)?,
            false => revision.add_new_analyst_data(change)?,
        }
        self.attach_clusters(side, &merged.document, &mut revision)?;
        let source_version = source_version.and_then(|_| stated_version(change)).filter(|sent| *sent < merged.version);
        self.finish(side, merged, &revision, source_version)
    }

    /// Makes a draft with a revision in it.
    pub(super) fn revise(self, side: &Side, revision: Revision) -> Result<Ready, Refusal> {
        self.merge(side, b"{}", false, revision)
    }

    /// Adds what belongs to the event and arrives apart from it. A draft stays one; otherwise this is the next version, and is shared.
    /// `None` if nothing changes.
    pub(super) fn amend(self, side: &Side, mut revision: Revision) -> Result<Option<Ready>, Refusal> {
        self.attach_clusters(side, &self.document, &mut revision)?;
        if revision.is_empty() {
            return Ok(None);
        }
        let Contribution { version, source_version, ref title, ref state, .. } = self.entry.of;
        let source_version = source_version.unwrap_or(version);
        let version = self.after.map_or(version, |after| version.max(ObjectVersion(after.0.saturating_add(1))));
        revision.set_version(version);
        let is_published = !matches!(state, State::Draft | State::Refused(_));
        let unchanged = Merged { version, title: title.clone(), is_published, document: self.document.clone() };
        self.finish(side, unchanged, &revision, Some(source_version)).map(Some)
    }

    /// The event as it is, to be shared.
    pub(super) fn into_published(self) -> Ready {
        let Contribution { event, version, title, source_version, .. } = self.entry.of.clone();
        let (authors, before) = (self.authors, Some(self.entry.of));
        let (document, _turn) = (self.document, self.turn);
        Ready { event, version, title, is_published: true, document, before, authors, source_version, _turn }
    }

    fn attach_clusters(&self, side: &Side, document: &[u8], revision: &mut Revision) -> Result<(), Refusal> {
        let pushed = |tag: &str| side.clusters.get(&self.entry.of.organisation, tag);
        Ok(revision.attach_clusters(document, Some(&self.document), &pushed)?)
    }

    fn finish(
        self,
        side: &Side,
        merged: Merged,
        revision: &Revision,
        source_version: Option<ObjectVersion>,
    ) -> Result<Ready, Refusal> {
        let Self { entry: Entry { of: before, .. }, document: old, shown, editor, authors, turn: _turn, .. } = self;
        drop(shown);
        let Merged { version, title, is_published, document } = merged;
        let document = if revision.is_empty() { document } else { revision.apply(&document)? };
        let authors = contributions::authors_after(&side.parts, &authors, editor, &old, &document);
        let (event, before) = (before.event, Some(before));
        Ok(Ready { event, version, title, is_published, document, before, authors, source_version, _turn })
    }
}

/// A random UUID for something new.
pub(super) fn spare_uuid() -> ObjectUuid {
    ObjectUuid(uuid::Uuid::new_v4().into_bytes())
}
