//! The work queue: the items of all sources, with their owners, notes and counts.
//!
//! An owner or a note is only ever reached through an item that a source has shown to the reader. The open items of each account
//! are remembered, so that the count on every page lists nothing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_api::reading::internal_principal;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, WorkState};
use cresset_hub::access::{AccessAction, AccountId, OutputTarget, Principal, Reader};
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::derive_user_number;
use cresset_interop::alert::Severity;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;

use super::store::{Handover, HandoverStore, StoredNote};
use super::types::{Inbox, InboxChange, InboxEntry, InboxGroup, Person, ShiftNote, WorkCount};

/// Maximum length of a note, in characters.
pub const NOTE_CHARS_MAX: usize = 2_000;
/// Notes of one item. Another one replaces the oldest.
const NOTES_MAX: usize = 20;
/// Items of one kind and cause in the inbox, so that a flood of them hides no other.
const ITEMS_PER_KIND_MAX: usize = 100;
/// The sources whose news are read by opening a page. An alert's page must not wait for a count of the others.
const NEWS_PREFIXES: [&str; 3] = ["alert", "message", "case"];
/// How long owner and notes are kept after their item has ended. A hub may be back for a moment only.
const ENDED_KEPT_S: u64 = SECONDS_PER_DAY;
/// How long they are kept without a change, if their item neither waits nor ends.
const IDLE_KEPT_S: u64 = 30 * SECONDS_PER_DAY;

/// A source's version covers neither policy nor the age of news, so a tally is also renewed after this time.
const TALLY_LIFETIME: Duration = Duration::from_secs(60);

/// Everything that waits for a person at this hub. All calls block.
pub struct WorkQueue {
    pub(super) context: GatewayContext,
    sources: Vec<TalliedSource>,
    pub store: Arc<HandoverStore>,
}

/// The name of the account with this user number, or `user N` if there is none.
pub fn find_user_name(accounts: &Accounts, user: u32) -> String {
    let accounts = accounts.snapshot();
    let account = accounts.all().find(|account| derive_user_number(&account.id) == user);
    account.map_or_else(|| format!("user {user}"), |account| account.name.clone())
}

/// The operator at the control socket, who learns that a TLP:RED item waits, as with `cresset alert list`.
pub(crate) fn operator_principal() -> Principal {
    internal_principal("the operator", Client { cleared: true, ..Client::new(ClientKind::Person) })
}

pub(super) fn read_as<T>(context: &GatewayContext, principal: Principal, work: impl FnOnce(&Reader<'_>) -> T) -> T {
    let request = Arc::new(());
    work(&context.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&request)))
}

impl WorkQueue {
    pub fn new(context: &GatewayContext, sources: Vec<Arc<dyn WorkSource>>) -> Self {
        let sources = sources.into_iter().map(TalliedSource::new).collect();
        Self { context: context.clone(), sources, store: Arc::new(HandoverStore::new(context)) }
    }

    /// Reads without a permit, because the count of alerts must not wait behind exports.
    pub fn read_as<T>(&self, principal: Principal, work: impl FnOnce(&Reader<'_>) -> T) -> T {
        read_as(&self.context, principal, work)
    }

    /// The reader's open items by deadline, and those that somebody has in hand. With a `cause`, only those that wait for it.
    pub fn list(&self, reader: &Reader<'_>, cause: Option<&str>) -> Result<Inbox, ServiceError> {
        let mut items = Vec::new();
        for tallied in self.sources_for(reader) {
            // The count on the same page must agree with this list.
            tallied.forget_version();
            items.extend(self.list_source(reader, tallied)?.into_iter().filter(WorkItem::is_open));
        }

        for id in self.store.list_ids()? {
            if self.store.load(&id)?.owner.is_some() && items.iter().all(|item| item.id != id) {
                items.extend(self.find_item(reader, &id)?.filter(|item| item.state != WorkState::Closed));
            }
        }

        let mut groups = group_by_cause(&items);
        if let Some(cause) = cause {
            items.retain(|item| item.causes.iter().any(|own| own == cause));
            groups.retain(|group| group.cause == cause);
        }

        let waiting = items.iter().filter(|item| item.is_open()).count();
        let now = self.context.hub.now().0;
        let overdue = items.iter().filter_map(WorkItem::pending_deadline).filter(|deadline| *deadline <= now).count();

        items.sort_by_cached_key(|item| {
            // The severity of a TLP:RED alert is not known until somebody opens it.
            let is_alert = matches!(item.kind, WorkKind::Alert | WorkKind::Escalation);
            let severity = item.severity.or(is_alert.then_some(Severity::High));
            (!item.is_open(), Reverse(severity), item.pending_deadline().unwrap_or(u64::MAX), item.since)
        });
        let total = items.len();
        keep_first_of_each_kind(&mut items);

        let omitted = total - items.len();
        let items = items.into_iter().map(|item| self.build_entry(reader, item, false)).collect::<Result<_, _>>()?;
        Ok(Inbox { waiting, overdue, groups, items, omitted })
    }

    /// One item, also if it no longer waits; `None` if it is gone or hidden. TLP:RED notes stay closed.
    pub fn find(&self, reader: &Reader<'_>, id: &str) -> Result<Option<InboxEntry>, ServiceError> {
        self.find_item(reader, id)?.map(|item| self.build_entry(reader, item, false)).transpose()
    }

    /// Like [`Self::find`], with the TLP:RED notes that the reader is cleared for. Reading them is logged.
    pub fn find_with_red_notes(&self, reader: &Reader<'_>, id: &str) -> Result<Option<InboxEntry>, ServiceError> {
        self.find_item(reader, id)?.map(|item| self.build_entry(reader, item, true)).transpose()
    }

    /// Counts the open items. It reads from a source only after that has changed.
    pub fn count(&self, reader: &Reader<'_>) -> Result<WorkCount, ServiceError> {
        let now = self.context.hub.now().0;
        let mut count = WorkCount::default();
        for tallied in self.sources_for(reader) {
            for item in self.tally(reader, tallied)?.iter() {
                count.open += 1;
                count.overdue += usize::from(item.deadline.is_some_and(|deadline| deadline <= now));
                count.away += usize::from(item.kind == WorkKind::AbsentHub);
            }
        }
        Ok(count)
    }

    /// The news that the console's page `path` is about to show. Pass them to [`Self::mark_read`] once it has.
    pub fn find_unread_on_page(
        &self,
        reader: &Reader<'_>,
        path: &str,
        opens_red: bool,
    ) -> Result<Vec<UnreadPage>, ServiceError> {
        let mut unread = Vec::new();
        let has_news = |tallied: &&TalliedSource| NEWS_PREFIXES.iter().any(|it| tallied.source.prefixes().contains(it));
        for tallied in self.sources_for(reader).iter().filter(has_news) {
            let items = self.tally(reader, tallied)?;
            let pages = items.iter().filter_map(|item| item.unread.as_ref());
            unread.extend(pages.filter(|page| page.path == path && (opens_red || !page.is_closed)).cloned());
        }
        Ok(unread)
    }

    /// Records that a person has read these news.
    pub fn mark_read(&self, principal: &Principal, pages: &[UnreadPage]) -> Result<(), ServiceError> {
        for page in pages {
            self.store.mark_read(&principal.account, &page.id, page.revision, self.context.hub.now().0)?;
            if let Some(tallied) = self.find_source(&page.id) {
                tallied.forget_account(&principal.account);
            }
        }
        Ok(())
    }

    /// Changes an item that the reader sees, on behalf of `user`. The caller checks that this person may make changes.
    pub fn change(
        &self,
        reader: &Reader<'_>,
        user: u32,
        id: &str,
        change: InboxChange,
    ) -> Result<InboxEntry, ServiceError> {
        let item = self.find_item(reader, id)?.ok_or_else(item_not_found_error)?;
        match change {
            InboxChange::Take => self.update(&item, |handover| handover.owner = Some(user))?,
            InboxChange::GiveBack => self.update(&item, |handover| handover.owner = None)?,
            InboxChange::Note(text) => self.add_note(&item, user, &text)?,
            InboxChange::Read | InboxChange::Done if item.state == WorkState::Waiting => {
                let error =
                    ServiceError::usage_error("this item still waits, and leaves the inbox once it is dealt with");
                return Err(error.with_hint(format!("open it in the console, or run `{}`", item.command)));
            }
            InboxChange::Read => self.mark_read(reader.principal(), OpenItem::from(&item).unread.as_slice())?,
            InboxChange::Done => {
                self.mark_read(reader.principal(), OpenItem::from(&item).unread.as_slice())?;
                self.update(&item, |handover| handover.owner = None)?;
            }
        }
        self.find(reader, id)?.ok_or_else(item_not_found_error)
    }

    /// Deletes the owners and notes of items that have ended, and old read marks.
    pub fn sweep(&self) -> Result<(), ServiceError> {
        let now = self.context.hub.confirmed_now().0;
        for id in self.store.list_ids()? {
            let found = self.read_as(operator_principal(), |reader| self.find_item(&reader.for_internal_use(), &id))?;
            let state = found.map_or(WorkState::Closed, |item| item.state);
            self.store.update(&id, |handover| {
                handover.ended = (state == WorkState::Closed).then(|| handover.ended.unwrap_or(now));
                let has_ended = handover.ended.is_some_and(|ended| now.saturating_sub(ended) >= ENDED_KEPT_S);
                let is_idle = state != WorkState::Waiting && now.saturating_sub(handover.changed) >= IDLE_KEPT_S;
                if has_ended || is_idle {
                    *handover = Handover::default();
                }
            })?;
        }
        self.store.delete_old_marks(now)
    }

    fn add_note(&self, item: &WorkItem, user: u32, text: &str) -> Result<(), ServiceError> {
        let text = text.trim();
        if text.is_empty() || text.chars().count() > NOTE_CHARS_MAX {
            return Err(ServiceError::usage_error(format!("a note needs 1 to {NOTE_CHARS_MAX} characters")));
        }

        let at = self.context.hub.now().0;
        self.update(item, |handover| {
            handover.notes.push(StoredNote { by: user, at, text: text.to_owned(), is_red: item.tlp == Tlp::Red });
            handover.notes.drain(..handover.notes.len().saturating_sub(NOTES_MAX));
            if item.state != WorkState::Waiting {
                handover.owner.get_or_insert(user);
            }
        })
    }

    fn update(&self, item: &WorkItem, change: impl FnOnce(&mut Handover)) -> Result<(), ServiceError> {
        self.store.update(&item.id, |handover| {
            change(handover);
            handover.changed = self.context.hub.now().0;
        })
    }

    /// Only the hub's own staff have an inbox, whatever a source would show to others.
    fn sources_for(&self, reader: &Reader<'_>) -> &[TalliedSource] {
        if reader.principal().client.kind == ClientKind::Person { &self.sources } else { &[] }
    }

    fn find_source(&self, id: &str) -> Option<&TalliedSource> {
        let (prefix, _) = id.split_once('-')?;
        self.sources.iter().find(|tallied| tallied.source.prefixes().contains(&prefix))
    }

    fn tally(&self, reader: &Reader<'_>, tallied: &TalliedSource) -> Result<Arc<[OpenItem]>, ServiceError> {
        // A count shows no title, so it is not recorded as a read.
        let reader = reader.for_internal_use();
        tallied.get_or_update(
            reader.principal(),
            || self.list_source(&reader, tallied),
            |id| self.find_item(&reader, id),
        )
    }

    fn list_source(&self, reader: &Reader<'_>, tallied: &TalliedSource) -> Result<Vec<WorkItem>, ServiceError> {
        tallied.source.list_work(reader)?.into_iter().map(|item| self.apply_read_mark(reader, item)).collect()
    }

    fn find_item(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        if self.sources_for(reader).is_empty() {
            return Ok(None);
        }
        let Some(tallied) = self.find_source(id) else { return Ok(None) };
        tallied.source.find_work(reader, id)?.map(|item| self.apply_read_mark(reader, item)).transpose()
    }

    fn apply_read_mark(&self, reader: &Reader<'_>, mut item: WorkItem) -> Result<WorkItem, ServiceError> {
        if item.state == WorkState::Unread
            && self.store.has_read(&reader.principal().account, &item.id, item.revision)?
        {
            item.state = WorkState::InHand;
        }
        Ok(item)
    }

    /// Adds owner and notes to an item that the reader sees.
    fn build_entry(
        &self,
        reader: &Reader<'_>,
        mut item: WorkItem,
        opens_red: bool,
    ) -> Result<InboxEntry, ServiceError> {
        for tallied in &self.sources {
            tallied.source.annotate(reader, &mut item)?;
        }

        // A note may quote its item, so it is TLP:RED if the item is, or was when the note was written.
        let Handover { owner, mut notes, .. } = self.store.load(&item.id)?;
        let is_red = |note: &StoredNote| note.is_red || item.tlp == Tlp::Red;
        notes.retain(|note| reader.principal().client.cleared || !is_red(note));
        let red_notes = notes.iter().filter(|note| is_red(note)).count();
        if !opens_red {
            notes.retain(|note| !is_red(note));
        } else if red_notes > 0 {
            reader.write_access_log_entry(AccessAction::Read, &item.object.unwrap_or(ObjectUuid([0; 16])))?;
        }

        let person = |user| Person { user, name: find_user_name(&self.context.accounts, user) };
        let notes = notes.into_iter().map(|note| ShiftNote { by: person(note.by), at: note.at, text: note.text });
        Ok(InboxEntry {
            overdue: item.pending_deadline().is_some_and(|deadline| deadline <= self.context.hub.now().0),
            owner: owner.map(person),
            notes: notes.collect(),
            closed_notes: if opens_red { 0 } else { red_notes },
            item,
        })
    }
}

/// The error for both missing and hidden items, so that callers cannot tell them apart.
pub fn item_not_found_error() -> ServiceError {
    ServiceError::not_found_with_message("no such item is in the inbox, or this account may not see it")
        .with_hint("somebody may have dealt with it already; `cresset inbox` lists the ids")
}

fn group_by_cause(items: &[WorkItem]) -> Vec<InboxGroup> {
    let mut groups = BTreeMap::new();
    for item in items {
        for cause in &item.causes {
            let group = groups.entry(cause).or_insert_with(|| InboxGroup { cause: cause.clone(), count: 0, up_to: 0 });
            group.count += 1;
            group.up_to = group.up_to.max(item.number());
        }
    }
    groups.into_values().collect()
}

fn keep_first_of_each_kind(items: &mut Vec<WorkItem>) {
    let mut counts = BTreeMap::new();
    items.retain(|item| {
        let count = counts.entry((item.kind.name(), item.state.name(), item.causes.clone())).or_insert(0);
        *count += 1;
        *count <= ITEMS_PER_KIND_MAX
    });
}

/// What the count needs of an open item. It has no content.
#[derive(Clone)]
struct OpenItem {
    id: String,
    kind: WorkKind,
    deadline: Option<u64>,
    unread: Option<UnreadPage>,
}

/// News that count as read once their page has been shown.
#[derive(Clone)]
pub struct UnreadPage {
    pub(super) id: String,
    pub(super) revision: u64,
    pub(super) path: String,
    /// Whether its page hides the news until the person opens TLP:RED. A message's page does not: following its link is the request.
    is_closed: bool,
}

#[derive(Clone)]
struct Tally {
    version: u64,
    rights: Client,
    /// When the source was last listed whole.
    taken: Instant,
    items: Arc<[OpenItem]>,
}

/// A source with its tallies.
struct TalliedSource {
    source: Arc<dyn WorkSource>,
    version: Mutex<Option<(Instant, u64)>>,
    tallies: Mutex<HashMap<AccountId, Tally>>,
}

impl From<&WorkItem> for OpenItem {
    fn from(item: &WorkItem) -> Self {
        let unread = (item.state == WorkState::Unread).then(|| UnreadPage {
            id: item.id.clone(),
            revision: item.revision,
            path: item.path.clone(),
            is_closed: item.tlp == Tlp::Red && item.kind != WorkKind::Reply,
        });
        Self { id: item.id.clone(), kind: item.kind, deadline: item.pending_deadline(), unread }
    }
}

impl TalliedSource {
    fn new(source: Arc<dyn WorkSource>) -> Self {
        Self { source, version: Mutex::default(), tallies: Mutex::default() }
    }

    /// The principal's open items. Calls `find` for each item that may have changed, or `list` if the source cannot name them.
    fn get_or_update(
        &self,
        principal: &Principal,
        list: impl FnOnce() -> Result<Vec<WorkItem>, ServiceError>,
        find: impl Fn(&str) -> Result<Option<WorkItem>, ServiceError>,
    ) -> Result<Arc<[OpenItem]>, ServiceError> {
        // Taken before the items, so that a change in between is noticed the next time.
        let version = self.current_version()?;
        let known = self.tallies.lock().get(&principal.account).cloned();
        let known = known.filter(|tally| tally.rights == principal.client && tally.taken.elapsed() < TALLY_LIFETIME);
        if let Some(known) = known.as_ref().filter(|known| known.version == version) {
            return Ok(known.items.clone());
        }

        let tally = if let Some(known) = known
            && let Some(changed) = self.source.find_ids_changed_since(known.version)?
        {
            let mut items = Vec::from_iter(known.items.iter().filter(|item| !changed.contains(&item.id)).cloned());
            for id in &changed {
                items.extend(find(id)?.filter(WorkItem::is_open).as_ref().map(OpenItem::from));
            }
            Tally { version, items: items.into(), ..known }
        } else {
            let items = list()?.iter().filter(|item| item.is_open()).map(OpenItem::from).collect();
            Tally { version, rights: principal.client.clone(), taken: Instant::now(), items }
        };

        let items = tally.items.clone();
        let mut tallies = self.tallies.lock();
        tallies.retain(|_, tally| tally.taken.elapsed() < TALLY_LIFETIME);
        tallies.insert(principal.account, tally);
        Ok(items)
    }

    fn forget_account(&self, account: &AccountId) {
        self.tallies.lock().remove(account);
    }

    /// Makes the next count ask the source whether it has changed.
    fn forget_version(&self) {
        *self.version.lock() = None;
    }

    fn current_version(&self) -> Result<u64, ServiceError> {
        let mut known = self.version.lock();
        if let Some((taken, version)) = *known
            && taken.elapsed() < self.source.version_lifetime()
        {
            return Ok(version);
        }

        let version = self.source.version()?;
        *known = Some((Instant::now(), version));
        Ok(version)
    }
}
