//! All contributions: what lies on the store's desk, found by event in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cresset_hub::review::Drafts;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::desk::{Desk, NewEntry};
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::{Store, StoreError};
use zeroize::Zeroizing;

use super::{Contribution, ContributionError, State};
use crate::parts::Parts;

/// Events that this hub knows the owner of. Beyond it the ones that were published first are forgotten: nobody changes them any more.
const ENTRIES_MAX: usize = 100_000;
/// Events with a document: not out, or with a newer version that is not.
const OPEN_MAX: usize = 10_000;
const OPEN_PER_ACCOUNT_MAX: usize = 1_000;
const OPEN_BYTES_MAX: u64 = 1 << 30;
/// Of these, what one organisation may have.
const OPEN_BYTES_PER_ORGANISATION_MAX: u64 = OPEN_BYTES_MAX / 8;
/// An entry has a title of any length that an event may have.
const ENTRY_BYTES_MAX: usize = 1 << 20;
/// Longest title that is kept beside the document.
const TITLE_CHARS_MAX: usize = 300;

/// Every contribution of this hub. Read from the store when somebody asks first.
#[derive(Default)]
pub(crate) struct Contributions {
    book: Mutex<Option<Book>>,
    /// Events that somebody is changing.
    turns: Mutex<BTreeSet<ObjectUuid>>,
}

/// By event and organisation: what one of them writes reserves nothing against others.
type Book = BTreeMap<(ObjectUuid, ObjectUuid), Entry>;

/// A contribution with its place on the desk. Each document has a number of its own: what somebody looked at is what they publish.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) number: QueueNumber,
    pub(crate) of: Contribution,
}

impl Contributions {
    /// The one that an organisation has about an event.
    pub(crate) fn find(
        &self,
        store: &Store,
        event: &ObjectUuid,
        organisation: &ObjectUuid,
    ) -> Result<Option<Entry>, ContributionError> {
        self.read(store, |book| book.get(&(*event, *organisation)).cloned())
    }

    /// Those of all organisations about an event.
    pub(crate) fn about(&self, store: &Store, event: &ObjectUuid) -> Result<Vec<Entry>, ContributionError> {
        let all = (*event, ObjectUuid([0; 16]))..=(*event, ObjectUuid([u8::MAX; 16]));
        self.read(store, |book| book.range(all).map(|(_, entry)| entry.clone()).collect())
    }

    /// Those that are wanted, by event.
    pub(crate) fn list(
        &self,
        store: &Store,
        is_wanted: impl Fn(&Contribution) -> bool,
    ) -> Result<Vec<Entry>, ContributionError> {
        self.read(store, |book| book.values().filter(|entry| is_wanted(&entry.of)).cloned().collect())
    }

    /// Those of which there is something newer than what is out.
    pub(crate) fn open(
        &self,
        store: &Store,
        is_wanted: impl Fn(&Contribution) -> bool,
    ) -> Result<Vec<Entry>, ContributionError> {
        self.list(store, |contribution| contribution.state != State::Published && is_wanted(contribution))
    }

    /// Keeps a document, in the place of the one before.
    pub(crate) fn keep(
        &self,
        store: &Store,
        contribution: Contribution,
        document: Vec<u8>,
    ) -> Result<Entry, ContributionError> {
        let contribution = Contribution { bytes: document.len() as u64, ..with_short_title(contribution) };
        self.change(store, |book| {
            check_room(book, &contribution)?;
            let new = NewEntry { entry: codec::encode(&contribution), document: Zeroizing::new(document).into() };
            let numbers = store.put_on_desk(Desk::Contribution, vec![new])?;
            let number = numbers.first().copied().ok_or(StoreError::Inconsistent { what: "contribution" })?;
            let entry = Entry { number, of: contribution };
            if let Some(before) = book.insert(key(&entry.of), entry.clone()) {
                // A crash before this leaves both; the newer one counts.
                store.clear_desk(Desk::Contribution, &[before.number])?;
            }
            Ok(entry)
        })
    }

    /// Says how an entry stands now; its document stays. Like everything that is decided from a copy of an entry, this does nothing if
    /// the entry has changed since, and gives the one that counts.
    pub(crate) fn stand(
        &self,
        store: &Store,
        copy: &Entry,
        state: State,
        now: UnixSeconds,
    ) -> Result<Option<Entry>, ContributionError> {
        self.change_copied(store, copy, |book| {
            let of = Contribution { state, since: now, ..copy.of.clone() };
            change_entry(store, book, Entry { number: copy.number, of }).map(Some)
        })
    }

    /// Notes of an entry that its event is out, and destroys the document.
    pub(crate) fn close_copied(
        &self,
        store: &Store,
        copy: &Entry,
        contribution: Contribution,
    ) -> Result<Option<Entry>, ContributionError> {
        self.change_copied(store, copy, |book| close(store, book, contribution).map(Some))
    }

    /// Destroys an entry with its document.
    pub(crate) fn remove(&self, store: &Store, copy: &Entry) -> Result<Option<Entry>, ContributionError> {
        self.change_copied(store, copy, |book| {
            store.clear_desk(Desk::Contribution, &[copy.number])?;
            book.remove(&key(&copy.of));
            Ok(None)
        })
    }

    /// Remembers whose event is out, and destroys the document that it was made of.
    pub(crate) fn close(&self, store: &Store, contribution: Contribution) -> Result<Entry, ContributionError> {
        self.change(store, |book| close(store, book, contribution))
    }

    /// Notes whose event is about to go out: if the hub stops right after that, it is not without an owner. Gives the entry before, for
    /// [`Contributions::disclaim`].
    pub(crate) fn claim(&self, store: &Store, new: &Contribution) -> Result<Option<Entry>, ContributionError> {
        self.change(store, |book| {
            let before = book.get(&key(new)).cloned();
            match &before {
                Some(Entry { number, of }) => {
                    let of = Contribution { out: Some(new.version), ..of.clone() };
                    change_entry(store, book, Entry { number: *number, of })?;
                }
                None => drop(close(store, book, new.clone())?),
            }
            Ok(before)
        })
    }

    /// Takes a claim back: nothing went out.
    pub(crate) fn disclaim(
        &self,
        store: &Store,
        claimed: &Contribution,
        before: Option<Entry>,
    ) -> Result<(), ContributionError> {
        self.change(store, |book| match before {
            Some(before) => change_entry(store, book, before).map(drop),
            None => {
                let claim = book.remove(&key(claimed));
                Ok(store
                    .clear_desk(Desk::Contribution, &claim.map(|claim| claim.number).into_iter().collect::<Vec<_>>())?)
            }
        })
    }

    fn change_copied(
        &self,
        store: &Store,
        copy: &Entry,
        change: impl FnOnce(&mut Book) -> Result<Option<Entry>, ContributionError>,
    ) -> Result<Option<Entry>, ContributionError> {
        self.change(store, |book| match book.get(&key(&copy.of)) {
            Some(present) if present == copy => change(book),
            present => Ok(present.cloned()),
        })
    }

    fn read<T>(&self, store: &Store, look: impl FnOnce(&Book) -> T) -> Result<T, ContributionError> {
        self.change(store, |book| Ok(look(book)))
    }

    fn change<T>(
        &self,
        store: &Store,
        change: impl FnOnce(&mut Book) -> Result<T, ContributionError>,
    ) -> Result<T, ContributionError> {
        let mut book: MutexGuard<'_, Option<Book>> = self.book.lock().unwrap_or_else(PoisonError::into_inner);
        match &mut *book {
            Some(book) => change(book),
            unread => change(unread.insert(load(store)?)),
        }
    }
}

/// The right to change one event, until this is dropped.
pub(crate) struct Turn {
    parts: Arc<Parts>,
    event: ObjectUuid,
}

impl Turn {
    /// `None` while somebody else changes the event.
    pub(crate) fn take(parts: &Arc<Parts>, event: ObjectUuid) -> Option<Self> {
        let is_free = parts.contributions.turns().insert(event);
        is_free.then(|| Self { parts: parts.clone(), event })
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.parts.contributions.turns().remove(&self.event);
    }
}

impl Contributions {
    fn turns(&self) -> MutexGuard<'_, BTreeSet<ObjectUuid>> {
        self.turns.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn key(of: &Contribution) -> (ObjectUuid, ObjectUuid) {
    (of.event, of.organisation)
}

fn change_entry(store: &Store, book: &mut Book, entry: Entry) -> Result<Entry, ContributionError> {
    store.change_desk_entry(Desk::Contribution, entry.number, &codec::encode(&entry.of))?;
    book.insert(key(&entry.of), entry.clone());
    Ok(entry)
}

fn close(store: &Store, book: &mut Book, contribution: Contribution) -> Result<Entry, ContributionError> {
    let (out, out_authors) = (Some(contribution.version), contribution.authors.clone());
    let of = Contribution { bytes: 0, state: State::Published, out, out_authors, ..with_short_title(contribution) };
    let bytes = codec::encode(&of);
    let number = match book.get(&key(&of)) {
        Some(before) => {
            store.close_desk_entry(Desk::Contribution, before.number, &bytes)?;
            before.number
        }
        None => store.note_on_desk(Desk::Contribution, &bytes)?,
    };
    let entry = Entry { number, of };
    book.insert(key(&entry.of), entry.clone());
    forget_first(store, book)?;
    Ok(entry)
}

/// An entry that cannot be read hides no other.
fn load(store: &Store) -> Result<Book, ContributionError> {
    let (mut book, mut outdated) = (Book::new(), Vec::new());
    for (number, bytes) in store.on_desk(Desk::Contribution, usize::MAX)? {
        match codec::decode::<Contribution>(&bytes, ENTRY_BYTES_MAX) {
            Ok(of) => outdated.extend(book.insert(key(&of), Entry { number, of }).map(|before| before.number)),
            Err(error) => tracing::error!(number = number.0, %error, "a contribution cannot be read"),
        }
    }
    if !outdated.is_empty() {
        store.clear_desk(Desk::Contribution, &outdated)?;
    }
    Ok(book)
}

fn check_room(book: &Book, new: &Contribution) -> Result<(), ContributionError> {
    if new.state == State::OnHold {
        // It is going out: without its entry nobody could change it.
        return Ok(());
    }
    let others = book.values().map(|entry| &entry.of).filter(|of| key(of) != key(new));
    let open: Vec<&Contribution> = others.filter(|of| of.state != State::Published).collect();
    if open.iter().filter(|of| of.account == new.account).count() >= OPEN_PER_ACCOUNT_MAX {
        return Err(ContributionError::Full("this account has 1000 drafts and contributions"));
    }
    let bytes_of = |is_counted: &dyn Fn(&Contribution) -> bool| {
        open.iter().filter(|of| is_counted(of)).map(|of| of.bytes).fold(new.bytes, u64::saturating_add)
    };
    if bytes_of(&|of| of.organisation == new.organisation) > OPEN_BYTES_PER_ORGANISATION_MAX {
        return Err(ContributionError::Full("this organisation has 128 MiB of drafts and contributions"));
    }
    if open.len() >= OPEN_MAX || bytes_of(&|_| true) > OPEN_BYTES_MAX {
        return Err(ContributionError::Full("this hub has no room for more drafts and contributions"));
    }
    Ok(())
}

fn forget_first(store: &Store, book: &mut Book) -> Result<(), ContributionError> {
    while book.len() > ENTRIES_MAX {
        let Some(first) = unchanged_longest(book).cloned() else { break };
        store.clear_desk(Desk::Contribution, &[first.number])?;
        book.remove(&key(&first.of));
    }
    Ok(())
}

/// Not the one with the lowest number: an event that changes keeps its own.
fn unchanged_longest(book: &Book) -> Option<&Entry> {
    let published = book.values().filter(|entry| entry.of.state == State::Published);
    published.min_by_key(|entry| (entry.of.since, entry.number))
}

fn with_short_title(contribution: Contribution) -> Contribution {
    let title = contribution.title.chars().take(TITLE_CHARS_MAX).collect();
    Contribution { title, ..contribution }
}

impl Drafts for Contributions {
    fn may_have(&self, store: &Store, event: &ObjectUuid) -> bool {
        !self.about(store, event).is_ok_and(|known| known.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::ObjectVersion;

    use super::*;
    use cresset_hub::access::AccountId;

    fn draft(event: usize, account: &str, bytes: u64) -> Contribution {
        let mut uuid = [0; 16];
        uuid.iter_mut().zip(event.to_be_bytes()).for_each(|(octet, byte)| *octet = byte);
        Contribution {
            event: ObjectUuid(uuid),
            version: ObjectVersion(1),
            title: String::new(),
            organisation: ObjectUuid([1; 16]),
            account: AccountId::parse(account).unwrap(),
            bytes,
            since: UnixSeconds(1),
            state: State::Draft,
            out: None,
            authors: None,
            source_version: None,
            out_authors: None,
        }
    }

    #[test]
    fn what_changed_lately_keeps_its_owner() {
        let entry = |number: u64, since: u64, state: State| {
            let of = Contribution { since: UnixSeconds(since), state, ..draft(number as usize, "0000000000000001", 0) };
            (key(&of), Entry { number: QueueNumber(number), of })
        };
        let book =
            Book::from([entry(1, 9, State::Published), entry(2, 5, State::Published), entry(3, 1, State::Draft)]);
        assert_eq!(unchanged_longest(&book).unwrap().number, QueueNumber(2));
    }

    #[test]
    fn no_account_fills_the_desk_for_others() {
        let (one, other) = ("0000000000000001", "0000000000000002");
        let entry = |of: Contribution| (key(&of), Entry { number: QueueNumber(1), of });
        let mut book: Book = (0..OPEN_PER_ACCOUNT_MAX).map(|event| entry(draft(event, one, 1))).collect();
        let is_full = |book: &Book, new: Contribution| check_room(book, &new).is_err();
        assert!(is_full(&book, draft(OPEN_PER_ACCOUNT_MAX, one, 1)));
        // One that takes the place of another needs no room, and neither does an account that has none.
        assert!(!is_full(&book, draft(0, one, 1)) && !is_full(&book, draft(OPEN_PER_ACCOUNT_MAX, other, 1)));
        // Neither does one organisation, with however many accounts.
        let large = draft(OPEN_PER_ACCOUNT_MAX, other, OPEN_BYTES_PER_ORGANISATION_MAX);
        assert!(is_full(&book, large.clone()));
        assert!(!is_full(&book, Contribution { organisation: ObjectUuid([2; 16]), ..large.clone() }));
        assert!(!is_full(&book, Contribution { state: State::OnHold, ..large }));
        // What is out has no document.
        book.values_mut().for_each(|entry| entry.of.state = State::Published);
        assert!(!is_full(&book, draft(OPEN_PER_ACCOUNT_MAX, one, 1)));
    }
}
