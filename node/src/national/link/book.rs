//! What this hub remembers of one server: which state of its list it has seen, and what became of each event.
//!
//! Kept in the store in pieces, so that one event costs one small write, and a stop in the middle loses nothing. Whoever loses it
//! compares every event once more; nothing is published or given twice for that.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;
use std::sync::Arc;

use cresset_protocol::codec;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use crate::api::misp::MispEvent;

const PIECES: usize = 256;
/// Events of one piece: half a million in all.
const PIECE_EVENTS_MAX: usize = 2_000;
const PIECE_BYTES_MAX: usize = PIECE_EVENTS_MAX * (DETAIL_BYTES_MAX + 128);
/// Longest reason that is kept.
const DETAIL_BYTES_MAX: usize = 300;
const MARK_BYTES_MAX: usize = 4_096;

/// What became of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(super) enum Outcome {
    /// Listed there, and not dealt with yet.
    #[n(0)]
    Waiting,
    /// This hub published it.
    #[n(1)]
    Published,
    /// This hub publishes it when its hold window is over.
    #[n(2)]
    OnHold,
    /// This hub has that version.
    #[n(3)]
    Unchanged,
    /// Another hub shares it.
    #[n(4)]
    NotOurs,
    /// No other hub may get it.
    #[n(5)]
    Refused,
    /// It cannot be read.
    #[n(6)]
    Unreadable,
    /// It is longer than this hub takes.
    #[n(7)]
    TooLarge,
    /// It was listed and is not there.
    #[n(8)]
    Gone,
    /// The server got it from this hub.
    #[n(9)]
    Given,
    /// The server had it already.
    #[n(10)]
    Known,
    /// The server does not take it.
    #[n(11)]
    Declined,
    /// The server failed when it was to get it.
    #[n(12)]
    Failed,
    /// It may not be there any more, and is not.
    #[n(13)]
    TakenBack,
    /// The server has something of it that may not be there any more.
    #[n(14)]
    StillThere,
    /// This hub published it for the server, which does not list it any more.
    #[n(15)]
    Unlisted,
    /// This hub published it for the server, where it was deleted since.
    #[n(16)]
    Deleted,
    /// It was deleted there, and this hub took back from the others what it said.
    #[n(17)]
    Withdrawn,
    /// The server accepted it, and dropped a part.
    #[n(18)]
    Incomplete,
}

impl Outcome {
    /// For people and scripts.
    pub(super) const fn code(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Published => "published",
            Self::OnHold => "on-hold",
            Self::Unchanged => "unchanged",
            Self::NotOurs => "not-ours",
            Self::Refused => "refused",
            Self::Unreadable => "unreadable",
            Self::TooLarge => "too-large",
            Self::Gone => "gone",
            Self::Given => "given",
            Self::Known => "known",
            Self::Declined => "declined",
            Self::Failed => "failed",
            Self::TakenBack => "taken-back",
            Self::StillThere => "still-there",
            Self::Unlisted => "unlisted",
            Self::Deleted => "deleted",
            Self::Withdrawn => "withdrawn",
            Self::Incomplete => "incomplete",
        }
    }

    /// Whether the event was offered to the server: then this hub never publishes what the server says of it.
    pub(super) const fn was_offered(self) -> bool {
        matches!(
            self,
            Self::Given
                | Self::Incomplete
                | Self::Known
                | Self::Declined
                | Self::Failed
                | Self::TakenBack
                | Self::StillThere
        )
    }

    /// Whether the event is at home there: then it is never given.
    pub(super) const fn is_from_there(self) -> bool {
        !self.was_offered()
    }

    /// Whether this hub published it for the server and the server still listed it when it was looked at last.
    pub(super) const fn is_out(self) -> bool {
        matches!(self, Self::Published | Self::OnHold | Self::Unchanged)
    }

    /// Whether the server is expected to list it again, if at all.
    pub(super) const fn is_missing(self) -> bool {
        matches!(self, Self::Unlisted | Self::Deleted | Self::Withdrawn)
    }

    /// Whether both sides have the event: then each can tell the other what was seen of it.
    pub(super) const fn is_on_both_sides(self) -> bool {
        matches!(self, Self::Published | Self::Unchanged | Self::NotOurs | Self::Given | Self::Incomplete | Self::Known)
    }

    /// Whether somebody may have to do something.
    const fn is_noteworthy(self) -> bool {
        matches!(
            self,
            Self::Waiting
                | Self::Refused
                | Self::Unreadable
                | Self::TooLarge
                | Self::Declined
                | Self::Failed
                | Self::StillThere
                | Self::Deleted
                | Self::Incomplete
        )
    }
}

/// One event.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Entry {
    /// When it was saved last, by the clock of its home.
    #[n(0)]
    pub(super) version: u64,
    /// What became of that version.
    #[n(1)]
    pub(super) outcome: Outcome,
    /// Why.
    #[n(2)]
    pub(super) detail: String,
    /// Whether this hub published this version or one before it for the server. What others published here is not the server's.
    #[cbor(n(3), skip_if = "Not::not")]
    pub(super) is_theirs: bool,
    /// How often it could not be fetched, published or given: what fails most is tried last.
    #[cbor(n(4), skip_if = "is_zero")]
    pub(super) failures: u32,
    /// How far both sides know of each other's part; `None` leaves what is noted already.
    #[n(5)]
    pub(super) marks: Option<Marks>,
}

/// What was compared last of an event that both sides have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Marks {
    /// Whether the server got any version of it from this hub.
    #[n(0)]
    pub(super) was_given: bool,
    /// What policy showed the server of it.
    #[n(1)]
    pub(super) view: u64,
    /// The sightings that the server was told of.
    #[n(2)]
    pub(super) told: u64,
    /// When the last one was reported there, as its list says.
    #[n(3)]
    pub(super) listed: u64,
    /// Up to when this hub has asked for them.
    #[n(4)]
    pub(super) heard: u64,
    /// Whether the server had none of it before. Any hub can publish the UUID of an event that the server has from elsewhere.
    #[cbor(n(5), skip_if = "Not::not")]
    pub(super) was_added: bool,
    /// How often the server failed when something was to change there: what fails most is tried last.
    #[cbor(n(6), skip_if = "is_zero")]
    pub(super) missed: u32,
    /// Whether the server's copy was read back. Earlier releases took its word.
    #[cbor(n(7), skip_if = "Not::not")]
    pub(super) is_verified: bool,
}

impl Marks {
    /// After one more failure.
    pub(super) fn missed_again(self) -> Self {
        Self { missed: self.missed.saturating_add(1), ..self }
    }
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

impl Entry {
    pub(super) fn new(version: u64, outcome: Outcome, detail: impl Into<String>) -> Self {
        Self { version, outcome, detail: detail.into(), is_theirs: false, failures: 0, marks: None }
    }

    pub(super) fn marks(&self) -> Marks {
        self.marks.unwrap_or_else(|| Marks { was_given: self.outcome == Outcome::Given, ..Marks::default() })
    }

    /// The same event, to be tried once more.
    pub(super) fn failed(self, outcome: Outcome, why: String) -> Self {
        Self { outcome, detail: why, failures: self.failures.saturating_add(1), ..self }
    }
}

/// Which list was gone through.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(super) struct Mark {
    /// The server's name for it.
    #[n(0)]
    pub(super) etag: Option<String>,
    /// What refusals were based on.
    #[n(1)]
    pub(super) basis: String,
}

/// Events of one piece.
type Piece = BTreeMap<ObjectUuid, Entry>;

/// All of it.
pub(super) struct Book {
    store: Arc<Store>,
    name: String,
    /// By the last octet of the UUID.
    pieces: Vec<Piece>,
    mark: Mark,
    /// Events that something became of since somebody asked.
    changed: BTreeSet<ObjectUuid>,
    /// Sightings that either side learned of since then.
    sightings: usize,
}

impl Book {
    /// Reads what was kept. Pieces that cannot be read are begun anew.
    pub(super) fn open(store: Arc<Store>, server: &str) -> Result<Self, StoreError> {
        let name = format!("misp/{server}");
        let mark = store.cursor(&name)?.and_then(|bytes| codec::decode(&bytes, MARK_BYTES_MAX).ok());
        let read = |piece: usize| {
            let Some(bytes) = store.cursor(&piece_name(&name, piece))? else { return Ok(Piece::new()) };
            let kept: Vec<(ObjectUuid, Entry)> = codec::decode(&bytes, PIECE_BYTES_MAX).unwrap_or_else(|error| {
                tracing::error!(server, %error, "what became of some events cannot be read: they are compared anew");
                Vec::new()
            });
            Ok(kept.into_iter().collect())
        };
        let pieces = (0..PIECES).map(read).collect::<Result<_, StoreError>>()?;
        Ok(Self { store, name, pieces, mark: mark.unwrap_or_default(), changed: BTreeSet::new(), sightings: 0 })
    }

    pub(super) fn mark(&self) -> &Mark {
        &self.mark
    }

    pub(super) fn set_mark(&mut self, mark: Mark) -> Result<(), StoreError> {
        if mark != self.mark {
            self.store.set_cursor(&self.name, &codec::encode(&mark))?;
            self.mark = mark;
        }
        Ok(())
    }

    pub(super) fn get(&self, event: &ObjectUuid) -> Option<&Entry> {
        self.pieces.get(piece_of(event))?.get(event)
    }

    /// Notes what became of events; gives how many there was no room for.
    pub(super) fn note(&mut self, events: Vec<(ObjectUuid, Entry)>) -> Result<usize, StoreError> {
        let (mut touched, mut left_out) = (BTreeSet::new(), 0);
        for (event, mut entry) in events {
            let number = piece_of(&event);
            let Some(piece) = self.pieces.get_mut(number) else { continue };
            if piece.len() >= PIECE_EVENTS_MAX && !piece.contains_key(&event) {
                left_out += 1;
                continue;
            }
            entry.detail.truncate(entry.detail.floor_char_boundary(DETAIL_BYTES_MAX));
            entry.marks =
                entry.marks.or_else(|| piece.get(&event).map(Entry::marks).filter(|marks| *marks != Marks::default()));
            piece.insert(event, entry);
            touched.insert(number);
            self.changed.insert(event);
        }
        self.keep(&touched)?;
        Ok(left_out)
    }

    /// Notes what was compared of events; nothing became of them by that.
    pub(super) fn mark_events(&mut self, events: Vec<(ObjectUuid, Marks)>) -> Result<(), StoreError> {
        let mut touched = BTreeSet::new();
        for (event, marks) in events {
            let number = piece_of(&event);
            let entry = self.pieces.get_mut(number).and_then(|piece| piece.get_mut(&event));
            if let Some(entry) = entry.filter(|entry| entry.marks != Some(marks)) {
                entry.marks = Some(marks);
                touched.insert(number);
            }
        }
        self.keep(&touched)
    }

    fn keep(&self, pieces: &BTreeSet<usize>) -> Result<(), StoreError> {
        for number in pieces {
            if let Some(piece) = self.pieces.get(*number) {
                let kept: Vec<(&ObjectUuid, &Entry)> = piece.iter().collect();
                self.store.set_cursor(&piece_name(&self.name, *number), &codec::encode(&kept))?;
            }
        }
        Ok(())
    }

    /// Counts sightings that one side had from the other.
    pub(super) fn count_sightings(&mut self, new: usize) {
        self.sightings += new;
    }

    /// How many there were since this was asked last.
    pub(super) fn take_sightings(&mut self) -> usize {
        std::mem::take(&mut self.sightings)
    }

    /// Events that came to one of these, those first that failed least.
    pub(super) fn with(&self, outcomes: &[Outcome]) -> Vec<(ObjectUuid, Entry)> {
        let found = self.entries().filter(|(_, entry)| outcomes.contains(&entry.outcome));
        let mut found: Vec<_> = found.map(|(event, entry)| (*event, entry.clone())).collect();
        found.sort_by_key(|(_, entry)| entry.failures);
        found
    }

    /// What became of events since this was asked last.
    pub(super) fn take_changed(&mut self) -> Vec<MispEvent> {
        let changed = std::mem::take(&mut self.changed);
        changed.iter().filter_map(|event| Some(tell(event, self.get(event)?))).collect()
    }

    /// How many events came to what.
    pub(super) fn outcomes(&self) -> BTreeMap<String, usize> {
        let mut counts = BTreeMap::new();
        self.entries().for_each(|(_, entry)| *counts.entry(entry.outcome.code().to_owned()).or_default() += 1);
        counts
    }

    /// Events that somebody may want to look at.
    pub(super) fn noteworthy(&self) -> Vec<MispEvent> {
        let entries = self.entries().filter(|(_, entry)| entry.outcome.is_noteworthy());
        entries.map(|(event, entry)| tell(event, entry)).collect()
    }

    /// Every event.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&ObjectUuid, &Entry)> {
        self.pieces.iter().flatten()
    }
}

fn piece_of(event: &ObjectUuid) -> usize {
    event.0.last().copied().map_or(0, usize::from)
}

fn piece_name(book: &str, piece: usize) -> String {
    format!("{book}/{piece:02x}")
}

fn tell(event: &ObjectUuid, entry: &Entry) -> MispEvent {
    let outcome = entry.outcome.code().to_owned();
    MispEvent { uuid: event.hyphenated(), outcome, detail: entry.detail.clone() }
}

#[cfg(test)]
mod tests {
    use cresset_provenance::StoreOptions;

    use super::*;

    fn entry(outcome: Outcome, detail: &str) -> Entry {
        Entry::new(7, outcome, detail)
    }

    #[test]
    fn what_became_of_events_outlives_a_stop() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::create(folder.path(), &StoreOptions::default()).unwrap());
        let mut book = Book::open(store.clone(), "national").unwrap();
        let (one, two) = (ObjectUuid([1; 16]), ObjectUuid([2; 16]));
        let long = "ü".repeat(DETAIL_BYTES_MAX);
        book.note(vec![(one, entry(Outcome::Refused, &long)), (two, entry(Outcome::Waiting, ""))]).unwrap();
        book.set_mark(Mark { etag: Some("x".into()), basis: "y".into() }).unwrap();
        assert_eq!((book.take_changed().len(), book.take_changed().len()), (2, 0));

        let again = Book::open(store.clone(), "national").unwrap();
        assert_eq!(
            (again.mark(), again.with(&[Outcome::Waiting])),
            (book.mark(), vec![(two, entry(Outcome::Waiting, ""))])
        );
        assert_eq!(again.get(&one).unwrap().detail.len(), DETAIL_BYTES_MAX);
        assert_eq!(Book::open(store, "other").unwrap().outcomes().len(), 0);
    }

    /// A server that invents events to fill this hub's disk gets no further than this.
    #[test]
    fn a_piece_has_its_limit() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::create(folder.path(), &StoreOptions::default()).unwrap());
        let mut book = Book::open(store, "x").unwrap();
        let uuid = |n: usize| {
            let mut uuid = [0; 16];
            uuid[..8].copy_from_slice(&(n as u64).to_be_bytes());
            ObjectUuid(uuid)
        };
        let events = (0..PIECE_EVENTS_MAX + 3).map(|n| (uuid(n), entry(Outcome::Waiting, ""))).collect();
        assert_eq!(book.note(events).unwrap(), 3);
        assert_eq!(book.note(vec![(uuid(0), entry(Outcome::Published, ""))]).unwrap(), 0);
    }

    #[test]
    fn what_fails_most_is_tried_last() {
        let folder = tempfile::tempdir().unwrap();
        let store = Arc::new(Store::create(folder.path(), &StoreOptions::default()).unwrap());
        let mut book = Book::open(store, "x").unwrap();
        let [one, two] = [1, 2].map(|n| ObjectUuid([n; 16]));
        let waiting = entry(Outcome::Waiting, "");
        let failed = waiting.clone().failed(Outcome::Waiting, "no answer".to_owned());
        book.note(vec![(one, failed.clone()), (two, waiting.clone())]).unwrap();
        assert_eq!(book.with(&[Outcome::Waiting]), [(two, waiting), (one, failed)]);
    }
}
