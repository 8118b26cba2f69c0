//! Lists the objects that concern one account. They are found through the index, so a new account also sees older objects.
//!
//! The index gives only candidates, which include hidden objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeInclusive};

use cresset_analysis::exploited::VulnerabilityCatalogue;
use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccessService, ObjectHandle, Query, Reader, SearchTerm};
use cresset_hub::catalog::Cursor;
use cresset_hub::error::ServiceError;
use cresset_interop::assets::{Asset, Assets};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::{CveId, SearchValue};
use cresset_interop::short_name;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::Phrase;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::exploited::{ExploitedConcern, ExploitedProducts};
use crate::product::RegisteredProduct;
use crate::reason::AssetMatchReason;
use crate::service::{ConcernService, ObjectViewCache, Reasons};

/// The metadata of an object, limited to what the reader may see.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = ConcernObject)]
pub struct ObjectHead {
    /// Its UUID.
    pub uuid: String,
    /// Its version.
    pub version: u64,
    /// Its title; empty if the reader may not see one.
    pub title: String,
    /// Its format, for example `csaf`.
    pub format: String,
    /// The strictest label of the visible parts.
    pub tlp: String,
    /// Country and domain of the hub that published it, unless policy withholds them.
    pub from: Option<String>,
    /// When this hub stored it, in POSIX seconds.
    pub stored: u64,
}

/// An object that concerns an account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = Concern)]
pub struct ConcernItem {
    /// The object.
    pub object: ObjectHead,
    /// Why the object concerns the account. Never empty.
    pub reasons: Vec<AssetMatchReason>,
    /// For operators: whether the account itself may read all, some or none of `reasons`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readable: Option<ReasonVisibility>,
}

/// How many of an object's asset matches (reasons) policy lets the concerned account read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = ConcernReadable)]
pub enum ReasonVisibility {
    /// The account may read every match.
    All,
    /// The account may read only some matches, or only some of their details.
    Part,
    /// The account may read no match, so it is not notified.
    Nothing,
}

impl ReasonVisibility {
    pub(crate) fn from_reasons(all: &Reasons, own: &Reasons) -> Self {
        match own.is_empty() {
            true => Self::Nothing,
            false if own == all => Self::All,
            false => Self::Part,
        }
    }

    /// The value for the `may_read` column.
    pub const fn as_csv_value(self) -> &'static str {
        match self {
            Self::All => "yes",
            Self::Part => "partly",
            Self::Nothing => "no",
        }
    }
}

impl ObjectHead {
    /// Parses the TLP label. An invalid label is treated as TLP:RED.
    pub fn parse_tlp_or_red(&self) -> Tlp {
        Tlp::ALL.into_iter().find(|tlp| tlp.label() == self.tlp).unwrap_or(Tlp::Red)
    }
}

impl ConcernService {
    /// Matches an object's current version against an account's assets. `reader` is the account's own or an operator's.
    pub fn match_object(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        handle: &ObjectHandle,
    ) -> Result<Option<ConcernItem>, StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(None) };
        let products = self.load_exploited_products()?;
        let mut views = ObjectViewCache::new(&self.access, &products, handle, true);
        let reasons = views.match_assets(reader.principal(), reader.output(), assets)?;
        if reasons.is_empty() {
            return Ok(None);
        }

        let Some(object) = self.read_object_metadata(reader, handle)? else { return Ok(None) };
        let readable = match reader.principal().account == account.id {
            true => None,
            false => Some(ReasonVisibility::from_reasons(&reasons, &views.find_matches_visible_to_account(account)?)),
        };
        let catalogue = self.exploited.load_catalogue()?;
        Ok(Some(ConcernItem { object, reasons: copy_with_exploited_flags(&reasons, &catalogue), readable }))
    }

    /// Returns the object's metadata, or `None` if it is hidden or entirely TLP:RED.
    pub(crate) fn read_object_metadata(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
    ) -> Result<Option<ObjectHead>, StoreError> {
        let Some(grant) = reader.resolve_visibility(handle)?.grant() else { return Ok(None) };
        Ok(Some(ObjectHead {
            uuid: handle.object.uuid.hyphenated(),
            version: handle.object.version.0,
            title: reader.describe_and_log_red_read(handle, &grant)?.title.unwrap_or_default().to_owned(),
            format: short_name(handle.media_type().unwrap_or_default()).to_owned(),
            tlp: grant.strictest_tlp().label().to_owned(),
            from: if grant.is_anonymous() { None } else { self.hub.hub_display_name(&handle.origin) },
            stored: handle.stored.0,
        }))
    }

    /// Lists one page of the objects that name an asset of `account`, newest first. `reader` is the account's own
    /// or an operator's. The cursor is the storage time and the id of the last object on the previous page.
    ///
    /// Assets are the networks, domains and products that the account's organisation wants to be warned about.
    pub fn list_newest_first(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        selection: &ConcernSelection,
    ) -> Result<ConcernList, ServiceError> {
        let before = decode_time_cursor(selection)?;

        // Only the first page also lists the known exploited vulnerabilities in the account's products.
        let exploited =
            if before.is_none() { self.list_exploited_since(account, selection.since)? } else { Vec::new() };

        // The index gives candidates. Several can share the cursor's second, so the id decides which are listed already.
        let until = before.map_or(u64::MAX, |(time, _)| time);
        let candidates = self.find_candidates(reader, account, selection.since, until)?;
        let list = self.match_newest_candidates(reader, account, &candidates, selection, |_| true)?;
        Ok(ConcernList { exploited, ..list })
    }

    /// Matches the candidates before the selection's cursor exactly, newest first, until the page is full of wanted items.
    pub(crate) fn match_newest_candidates(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        candidates: &Candidates,
        selection: &ConcernSelection,
        is_wanted: impl Fn(&ConcernItem) -> bool,
    ) -> Result<ConcernList, ServiceError> {
        let mut builder = ConcernListBuilder::new(selection)?;
        let before = decode_time_cursor(selection)?;
        let unlisted = candidates.range((Bound::Unbounded, before.map_or(Bound::Unbounded, Bound::Excluded)));

        for (&(time, id), handle) in unlisted.rev().take_while(|_| !reader.is_cancelled()) {
            let Some(item) = self.match_object(reader, account, handle)?.filter(&is_wanted) else { continue };
            let has_room = builder.try_add_item(item, format!("{time}.{}", id.hyphenated()));
            if !has_room {
                break;
            }
        }
        Ok(builder.page)
    }

    /// Lists objects in storage order, so that a program can poll with the last cursor for new ones.
    pub fn list_oldest_first(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        selection: &ConcernSelection,
    ) -> Result<ConcernList, ServiceError> {
        let (cursor, known_arrival) = split_cursor_and_exploited_arrival(selection.cursor.as_deref())?;
        let selection = ConcernSelection { cursor, ..selection.clone() };

        // A client that has no entry yet gets those that arrived since its last object.
        let first_arrival = match (known_arrival, split_cursor(&selection)?) {
            (Some(arrival), _) => arrival.saturating_add(1),
            (None, Some((object_time, _))) => object_time,
            (None, None) => 0,
        };
        let exploited = self.list_exploited_since(account, first_arrival.max(selection.since))?;

        let mut page = self.list_objects_in_feed_order(reader, account, &selection)?;
        if let Some(last) = exploited.iter().map(|concern| concern.stored).max().or(known_arrival) {
            page.cursor = format!("{}{EXPLOITED_MARK}{last}", page.cursor);
        }
        Ok(ConcernList { exploited, ..page })
    }

    fn list_exploited_since(&self, account: &Account, since: u64) -> Result<Vec<ExploitedConcern>, StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(Vec::new()) };
        Ok(self.load_exploited_products()?.list_exploited_entries_for_assets(assets, |entry| entry.arrival >= since))
    }

    pub(crate) fn find_candidates(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        since: u64,
        until: u64,
    ) -> Result<Candidates, StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(Candidates::new()) };
        let start = self.access.find_search_start(UnixSeconds(since));
        if start > until {
            return Ok(Candidates::new());
        }

        let exploited = self.load_exploited_products()?;
        let queries = build_asset_queries(assets, &exploited, start..=until);
        let mut found = collect_candidates(queries.iter().flat_map(|query| reader.scan_candidates(query)))?;
        found.retain(|_, handle| handle.stored.0 >= since || reader.find_served_since(handle).0 >= since);
        Ok(found)
    }

    /// Lists a page of the objects that concern an account, in the order of the change feed, after the selection's
    /// cursor.
    ///
    /// The change feed lists everything in the order in which it was stored, so a client that polls misses nothing.
    /// Candidates are the objects that may name one of the account's assets, according to the index.
    fn list_objects_in_feed_order(
        &self,
        reader: &Reader<'_>,
        account: &Account,
        selection: &ConcernSelection,
    ) -> Result<ConcernList, ServiceError> {
        let access = &self.access;
        let mut builder = ConcernListBuilder::new(selection)?;
        let (time, after) = self.decode_feed_cursor(selection)?;

        // An object that follows the cursor in the feed can have a slightly earlier time of storage.
        let mut since = selection.since.max(time.saturating_sub(COMMIT_DELAY_MAX_S));
        let mut position = Cursor::START;

        // What a quarantine brings back can be of any age, and its first entry may precede the cursor.
        if access.has_quarantine_changed_since(UnixSeconds(since)) {
            since = selection.since;
            position = after;
        }

        let pending = self.find_candidates(reader, account, since, u64::MAX)?;
        let mut feed = CandidateFeed { pending, position, after };

        while !feed.pending.is_empty() && !reader.is_cancelled() {
            for (cursor, handle) in feed.take_next_batch(access)? {
                let Some(item) = self.match_object(reader, account, &handle)? else { continue };

                // Its cursor has the time, for the next index search, and the position in the feed.
                let item_cursor = format!("{}.{}", handle.stored.0, access.encode_cursor(cursor)?);
                if !builder.try_add_item(item, item_cursor) {
                    return Ok(builder.page);
                }
            }
        }
        Ok(builder.page)
    }

    /// Decodes the selection's cursor into a time of storage and a position in the change feed.
    fn decode_feed_cursor(&self, selection: &ConcernSelection) -> Result<(u64, Cursor), ServiceError> {
        match split_cursor(selection)? {
            Some((time, text)) => Ok((time, self.access.decode_cursor(text)?.ok_or_else(invalid_cursor_error)?)),
            None => Ok((0, Cursor::START)),
        }
    }
}

/// Copies `reasons` and sets each vulnerability's `exploited` flag from the catalogue.
pub(crate) fn copy_with_exploited_flags(
    reasons: &Reasons,
    catalogue: &VulnerabilityCatalogue,
) -> Vec<AssetMatchReason> {
    let mut reasons: Vec<AssetMatchReason> = reasons.iter().map(|reason| AssetMatchReason::clone(reason)).collect();
    for vulnerability in reasons.iter_mut().flat_map(|reason| &mut reason.vulnerabilities) {
        let is_listed = CveId::read(&vulnerability.id).map(|cve| catalogue.lookup(&cve).vulnerability().is_some());
        vulnerability.exploited = is_listed.filter(|is_listed| *is_listed || catalogue.has_complete_list());
    }
    reasons
}

/// Maximum number of objects per page.
pub const ITEMS_MAX: usize = 1_000;
/// A page also ends once it contains this many asset matches.
const REASONS_MAX: usize = 50_000;
const CHANGES: usize = 256;
/// Maximum delay between a version's storage timestamp and its entry in the change feed.
const COMMIT_DELAY_MAX_S: u64 = 3_600;
const START: &str = "start";
/// In a cursor, this precedes the arrival of the last exploited vulnerability that the client has.
const EXPLOITED_MARK: char = '_';

/// Selects a page of results.
#[derive(Clone, Debug, Default)]
pub struct ConcernSelection {
    /// Earliest time of storage, or of the return from a quarantine, in POSIX seconds.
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
    /// Entries of the lists of exploited vulnerabilities for the registered products. A cursor gets each once.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exploited: Vec<ExploitedConcern>,
    /// The cursor for the next request, which can be sent now or later.
    pub cursor: String,
    /// Whether another page is available now.
    pub more: bool,
}

struct ConcernListBuilder {
    page: ConcernList,
    items_max: usize,
    reasons: usize,
}

impl ConcernListBuilder {
    fn new(selection: &ConcernSelection) -> Result<Self, ServiceError> {
        if !(1..=ITEMS_MAX).contains(&selection.limit) {
            return Err(ServiceError::usage_error(format!("`limit` must be between 1 and {ITEMS_MAX}")));
        }
        let cursor = selection.cursor.clone().unwrap_or_else(|| START.to_owned());
        Ok(Self {
            page: ConcernList { items: Vec::new(), exploited: Vec::new(), cursor, more: false },
            items_max: selection.limit,
            reasons: 0,
        })
    }

    /// Adds an item. Returns `false` if the page is full.
    fn try_add_item(&mut self, item: ConcernItem, cursor: String) -> bool {
        self.page.more = self.page.items.len() >= self.items_max || self.reasons >= REASONS_MAX;
        if !self.page.more {
            self.reasons += item.reasons.len();
            self.page.items.push(item);
            self.page.cursor = cursor;
        }
        !self.page.more
    }
}

/// Puts candidates into storage order, which only the change feed records.
struct CandidateFeed {
    pending: Candidates,
    /// How far the feed has been read.
    position: Cursor,
    /// The client has everything up to here already.
    after: Cursor,
}

impl CandidateFeed {
    /// Reads one page of the feed, and takes out the candidates on it. None stays pending after the last page.
    fn take_next_batch(&mut self, access: &AccessService) -> Result<Vec<(Cursor, ObjectHandle)>, ServiceError> {
        // Jump to the oldest remaining candidate, but never backwards.
        let Some(&(earliest, _)) = self.pending.keys().next() else { return Ok(Vec::new()) };
        let start = access.cursor_at(UnixSeconds(earliest))?.max(self.position);
        let page = access.changes_after(start, CHANGES).with_notices().next_page()?;
        let is_last_page = !page.more;
        self.position = page.next;

        let mut batch = Vec::from_iter(page.into_stored_versions());
        batch.retain(|(cursor, handle)| remove_candidate(&mut self.pending, handle) && *cursor > self.after);
        if is_last_page {
            self.pending.clear();
        }
        Ok(batch)
    }
}

/// Decodes the selection's cursor into the storage time and the id of the last object on the previous page.
fn decode_time_cursor(selection: &ConcernSelection) -> Result<Option<(u64, ObjectUuid)>, ServiceError> {
    let Some((time, id)) = split_cursor(selection)? else { return Ok(None) };
    Ok(Some((time, ObjectUuid::parse_hyphenated(id).map_err(|_| invalid_cursor_error())?)))
}

/// Removes exactly this version from `pending`, and returns whether it was there.
fn remove_candidate(pending: &mut Candidates, handle: &ObjectHandle) -> bool {
    let key = (handle.stored.0, handle.object.uuid);
    let is_candidate = pending.get(&key).is_some_and(|candidate| candidate.object == handle.object);
    if is_candidate {
        pending.remove(&key);
    }
    is_candidate
}

/// Splits a cursor into that of the objects, and the arrival of the last exploited entry that the client has.
fn split_cursor_and_exploited_arrival(cursor: Option<&str>) -> Result<(Option<String>, Option<u64>), ServiceError> {
    let Some((objects, arrival)) = cursor.and_then(|text| text.split_once(EXPLOITED_MARK)) else {
        return Ok((cursor.map(str::to_owned), None));
    };
    Ok((Some(objects.to_owned()), Some(arrival.parse().map_err(|_| invalid_cursor_error())?)))
}

fn split_cursor(selection: &ConcernSelection) -> Result<Option<(u64, &str)>, ServiceError> {
    let Some(cursor) = selection.cursor.as_deref().filter(|cursor| *cursor != START) else { return Ok(None) };
    let parts = cursor.split_once('.').and_then(|(time, rest)| Some((time.parse().ok()?, rest)));
    parts.map(Some).ok_or_else(invalid_cursor_error)
}

fn invalid_cursor_error() -> ServiceError {
    ServiceError::usage_error("the cursor is invalid, or from before a restore: start again without it")
}

/// Objects keyed by storage time and UUID.
pub(crate) type Candidates = BTreeMap<(u64, ObjectUuid), ObjectHandle>;

/// Builds the index queries for objects that may name one of an organisation's hosts, products or AS numbers.
///
/// These assets are what the organisation wants to be warned about. `stored` limits the time of arrival. The
/// queries may find too much, so each result must still be matched exactly.
fn build_asset_queries(assets: &Assets, exploited: &ExploitedProducts, stored: RangeInclusive<u64>) -> Vec<Query> {
    let (host_terms, products) = collect_host_terms_and_products(assets);

    // Pair each format with what to look for in it. Hosts count in any format (`None`). Products count by name in
    // CSAF advisories, and in MISP and STIX reports through the CVE ids of their exploited vulnerabilities.
    let cve_terms = build_exploited_cve_terms(&products, exploited);
    let searches = [
        (None, host_terms),
        (Some(CSAF_MEDIA_TYPE), build_product_terms(&products)),
        (Some(MISP_MEDIA_TYPE), cve_terms.clone()),
        (Some(STIX_MEDIA_TYPE), cve_terms),
    ];

    // Make one query of each pair that has terms. Any one of its terms is enough for a match.
    let mut queries = Vec::new();
    for (format, terms) in searches {
        if !terms.is_empty() {
            let format = format.map(str::to_owned);
            queries.push(Query { format, stored: stored.clone(), terms: vec![terms], ..Query::default() });
        }
    }

    // AS numbers in IntelMQ events are not indexed, so every batch is a candidate for an account that registered an AS.
    if assets.entries().iter().any(|asset| matches!(asset, Asset::AutonomousSystem(_))) {
        queries.push(Query { format: Some(INTELMQ_MEDIA_TYPE.to_owned()), stored, ..Query::default() });
    }
    queries
}

/// Splits assets into search terms for their hosts, and their products.
fn collect_host_terms_and_products(assets: &Assets) -> (Vec<SearchTerm>, Vec<RegisteredProduct>) {
    let mut hosts = Vec::new();
    let mut products = Vec::new();
    for asset in assets.entries() {
        match asset {
            Asset::Network(range) => hosts.extend(range.networks().iter().map(ToString::to_string)),
            Asset::Domain(name) => hosts.extend([name.clone(), format!("*.{name}")]),
            Asset::AutonomousSystem(_) => hosts.push(asset.to_string()),
            Asset::Product(text) => products.extend(RegisteredProduct::parse(text)),
        }
    }
    let host_terms = hosts.iter().map(|text| SearchTerm::Value(SearchValue::read(text))).collect();
    (host_terms, products)
}

fn build_exploited_cve_terms(products: &[RegisteredProduct], exploited: &ExploitedProducts) -> Vec<SearchTerm> {
    let entries =
        products.iter().flat_map(|product| exploited.find_matching(product)).flat_map(|listed| &listed.entries);
    let cves = BTreeSet::from_iter(entries.filter_map(|entry| Topic::new(TopicKind::Vulnerability, &entry.cve)));
    cves.into_iter().map(SearchTerm::Topic).collect()
}

/// The advisories that may have one of the terms.
pub(crate) fn find_advisories(reader: &Reader<'_>, terms: Vec<SearchTerm>) -> Result<Candidates, StoreError> {
    if terms.is_empty() {
        return Ok(Candidates::new());
    }
    collect_candidates(reader.scan_candidates(&Query {
        format: Some(CSAF_MEDIA_TYPE.to_owned()),
        terms: vec![terms],
        ..Query::default()
    }))
}

/// Terms of which every advisory that names one of the products has one.
pub(crate) fn build_product_terms(products: &[RegisteredProduct]) -> Vec<SearchTerm> {
    let mut phrases = BTreeSet::new();
    for key in BTreeSet::from_iter(products.iter().flat_map(RegisteredProduct::build_advisory_lookup_keys)) {
        // The advisory may write the key as two words.
        let splits = key.char_indices().filter_map(|(at, _)| key.split_at_checked(at));
        phrases.extend(splits.filter_map(|(start, end)| Phrase::of(&format!("{start} {end}"))));
    }
    let numbers = products.iter().flat_map(RegisteredProduct::possible_order_numbers);
    let numbers = BTreeSet::from_iter(numbers.filter_map(|number| Topic::new(TopicKind::Product, &number)));
    phrases.into_iter().map(SearchTerm::Words).chain(numbers.into_iter().map(SearchTerm::Topic)).collect()
}

fn collect_candidates(
    handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
) -> Result<Candidates, StoreError> {
    handles.map(|handle| handle.map(|handle| ((handle.stored.0, handle.object.uuid), handle))).collect()
}
