//! Lists the objects that concern one account. They are found through the index, so a new account also sees older objects.

use std::collections::BTreeMap;

use cresset_gateway::accounts::Account;
use cresset_hub::access::{ObjectHandle, Query, Reader, SearchTerm};
use cresset_hub::catalog::Cursor;
use cresset_hub::error::ServiceError;
use cresset_interop::assets::Asset;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::observable::SearchValue;
use cresset_interop::words::Phrase;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::advisory::ProductName;
use crate::item::ConcernItem;
use crate::service::ConcernService;

/// Maximum number of objects per page.
pub const ITEMS_MAX: usize = 1_000;
/// A page also ends once it contains this many asset matches.
const REASONS_MAX: usize = 50_000;
const CHANGES: usize = 256;
/// Maximum delay between a version's storage timestamp and its entry in the change feed.
const COMMIT_DELAY_MAX_S: u64 = 3_600;
const START: &str = "start";

/// Selects a page of results.
#[derive(Clone, Debug, Default)]
pub struct ConcernSelection {
    /// Earliest storage time, in POSIX seconds.
    pub since: u64,
    /// The cursor from the previous page, which must have used the same sort order.
    pub cursor: Option<String>,
    /// The page size, from 1 to [`ITEMS_MAX`].
    pub limit: usize,
}

/// A page of the objects that concern an account. No field depends on hidden objects or units.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Concerns)]
pub struct ConcernList {
    /// The objects.
    pub items: Vec<ConcernItem>,
    /// The cursor for the next request, which can be sent now or later.
    pub cursor: String,
    /// Whether another page is available now.
    pub more: bool,
}

/// Objects keyed by storage time and UUID.
type Candidates = BTreeMap<(u64, ObjectUuid), ObjectHandle>;

struct ConcernListBuilder {
    page: ConcernList,
    room: usize,
    reasons: usize,
}

impl ConcernListBuilder {
    fn new(selection: &ConcernSelection) -> Result<Self, ServiceError> {
        if !(1..=ITEMS_MAX).contains(&selection.limit) {
            return Err(ServiceError::usage(format!("`limit` must be between 1 and {ITEMS_MAX}")));
        }
        let cursor = selection.cursor.clone().unwrap_or_else(|| START.to_owned());
        Ok(Self { page: ConcernList { items: Vec::new(), cursor, more: false }, room: selection.limit, reasons: 0 })
    }

    /// Adds an item. Returns `false` if the page is full.
    fn add(&mut self, item: ConcernItem, cursor: String) -> bool {
        self.page.more = self.page.items.len() >= self.room || self.reasons >= REASONS_MAX;
        if !self.page.more {
            self.reasons += item.reasons.len();
            self.page.items.push(item);
            self.page.cursor = cursor;
        }
        !self.page.more
    }
}

impl ConcernService {
    /// Lists the newest objects first, for display. `reader` is the account's own or an operator's.
    pub fn newest(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        selection: &ConcernSelection,
    ) -> Result<ConcernList, ServiceError> {
        let mut filler = ConcernListBuilder::new(selection)?;
        let before = split(selection)?.map(|(time, id)| ObjectUuid::parse_hyphenated(id).map(|id| (time, id)));
        let before = before.transpose().map_err(|_| invalid_cursor())?;
        let found = candidates(reader, account, selection.since, before.map_or(u64::MAX, |(time, _)| time))?;
        let earlier = found.iter().rev().filter(|(key, _)| before.is_none_or(|before| **key < before));
        for ((time, id), handle) in earlier.take_while(|_| !reader.is_cancelled()) {
            if let Some(item) = self.item(reader, account, handle)?
                && !filler.add(item, format!("{time}.{}", id.hyphenated()))
            {
                break;
            }
        }
        Ok(filler.page)
    }

    /// Lists objects in storage order, so that a program can poll with the last cursor for new ones.
    pub fn oldest(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        selection: &ConcernSelection,
    ) -> Result<ConcernList, ServiceError> {
        let access = &self.access;
        let mut filler = ConcernListBuilder::new(selection)?;
        let (time, after) = match split(selection)? {
            Some((time, text)) => (time, access.decode_cursor(text)?.ok_or_else(invalid_cursor)?),
            None => (0, Cursor::START),
        };
        let since = selection.since.max(time.saturating_sub(COMMIT_DELAY_MAX_S));
        let mut waiting = candidates(reader, account, since, u64::MAX)?;
        let mut position = Cursor::START;
        // Only the change feed records the storage order. Read it near each candidate, and skip the stretches in between.
        while let Some((first, _)) = waiting.keys().next().copied().filter(|_| !reader.is_cancelled()) {
            position = access.cursor_at(UnixSeconds(first))?.max(position);
            let page = access.feed(position, CHANGES).next_page()?;
            let is_last = !page.more;
            position = page.next;
            for (cursor, handle) in page.into_stored() {
                let key = (handle.stored.0, handle.object.uuid);
                if waiting.get(&key).is_none_or(|current| current.object != handle.object) {
                    continue;
                }
                waiting.remove(&key);
                if cursor > after
                    && let Some(item) = self.item(reader, account, &handle)?
                    && !filler.add(item, format!("{}.{}", key.0, access.encode_cursor(cursor)?))
                {
                    return Ok(filler.page);
                }
            }
            if is_last {
                break;
            }
        }
        Ok(filler.page)
    }
}

fn split(selection: &ConcernSelection) -> Result<Option<(u64, &str)>, ServiceError> {
    let Some(cursor) = selection.cursor.as_deref().filter(|cursor| *cursor != START) else { return Ok(None) };
    let parts = cursor.split_once('.').and_then(|(time, rest)| Some((time.parse().ok()?, rest)));
    parts.map(Some).ok_or_else(invalid_cursor)
}

fn invalid_cursor() -> ServiceError {
    ServiceError::usage("the cursor is invalid, or from before a restore: start again without it")
}

/// The objects that may concern an account, hidden ones included.
fn candidates(reader: &Reader<'_>, account: &Account, since: u64, until: u64) -> Result<Candidates, StoreError> {
    let Some(assets) = account.assets.as_deref().filter(|_| since <= until) else { return Ok(Candidates::new()) };
    let mut hosts = Vec::new();
    let mut has_system = false;
    for asset in assets.entries() {
        match asset {
            Asset::Network(range) => hosts.extend(range.networks().iter().map(ToString::to_string)),
            Asset::Domain(name) => hosts.extend([name.clone(), format!("*.{name}")]),
            Asset::AutonomousSystem(_) => {
                has_system = true;
                hosts.push(asset.to_string());
            }
            Asset::Product(_) => {}
        }
    }
    let hosts: Vec<SearchTerm> = hosts.iter().map(|text| SearchTerm::Value(SearchValue::read(text))).collect();
    let words = assets.products().filter_map(|it| Phrase::of(ProductName::of(&it).key()?));
    let words: Vec<SearchTerm> = words.map(SearchTerm::Words).collect();
    let query = |format, terms| Query { format, stored: since..=until, terms, ..Query::default() };
    let queries = [
        (!hosts.is_empty()).then(|| query(None, vec![hosts])),
        (!words.is_empty()).then(|| query(Some(CSAF_MEDIA_TYPE.to_owned()), vec![words])),
        // AS numbers in IntelMQ events are not indexed, so every batch is a candidate for an account that registered an AS.
        has_system.then(|| query(Some(INTELMQ_MEDIA_TYPE.to_owned()), Vec::new())),
    ];
    let handles = queries.iter().flatten().flat_map(|query| reader.scan(query));
    handles.map(|handle| handle.map(|handle| ((handle.stored.0, handle.object.uuid), handle))).collect()
}
