//! Remembers which items of one source are open for each account, so that the count on every page lists nothing.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::work::{WorkItem, WorkKind, WorkSource, WorkState};
use cresset_hub::access::{AccountId, Principal};
use cresset_hub::error::ServiceError;
use cresset_policy::Client;
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;

/// A source's version covers neither policy nor the age of news, so a tally is also renewed after this time.
const TALLY_LIFETIME: Duration = Duration::from_secs(60);

/// What the count needs of an open item. It has no content.
#[derive(Clone)]
pub(super) struct OpenItem {
    id: String,
    pub(super) kind: WorkKind,
    pub(super) deadline: Option<u64>,
    pub(super) unread: Option<UnreadPage>,
}

/// News that count as read once their page has been shown.
#[derive(Clone)]
pub struct UnreadPage {
    pub(super) id: String,
    pub(super) revision: u64,
    pub(super) path: String,
    /// Whether its page hides the news until the person opens TLP:RED. A message's page does not: following its link is the request.
    pub(super) is_closed: bool,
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
pub(super) struct TalliedSource {
    pub(super) source: Arc<dyn WorkSource>,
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
    pub(super) fn new(source: Arc<dyn WorkSource>) -> Self {
        Self { source, version: Mutex::default(), tallies: Mutex::default() }
    }

    /// The principal's open items. Calls `find` for each item that may have changed, or `list` if the source cannot name them.
    pub(super) fn get_or_update(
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

    pub(super) fn forget_account(&self, account: &AccountId) {
        self.tallies.lock().remove(account);
    }

    /// Makes the next count ask the source whether it has changed.
    pub(super) fn forget_version(&self) {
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
