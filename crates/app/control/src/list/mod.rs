//! `GET /v1/objects`: the objects that this hub holds, in the order in which it stored them.

pub mod commands;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_hub::activity::ActivityLog;
use cresset_hub::catalog::{Catalog, CatalogSummary, Change, ChangeKind, CurrentVersion, Cursor, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_hub::membership::Membership;
use cresset_interop::alert::MESSAGE_MEDIA_TYPE;
use cresset_interop::{FormatCategory, short_name};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use serde::{Deserialize, Serialize};

const WAIT_S_MAX: u64 = 300;
const FEED_PAGE: usize = 256;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ListQuery {
    /// Only objects stored since this time, in POSIX seconds.
    since: Option<u64>,
    from: Option<String>,
    tlp: Option<String>,
    tag: Option<String>,
    format: Option<String>,
    limit: Option<usize>,
    /// Continue with older objects.
    cursor: Option<String>,
    /// List the changes after this cursor instead, oldest first.
    after: Option<String>,
    /// With `after`: seconds to wait for the first change.
    wait_s: Option<u64>,
}

/// Lists objects for the operator, to whom no reading policy applies.
#[derive(Clone)]
pub struct ObjectListService {
    pub(super) catalog: Arc<Catalog>,
    pub(super) membership: Arc<Membership>,
    pub(super) activity: Arc<ActivityLog>,
}

struct ObjectListFilter {
    since: u64,
    /// Any of these may match.
    origins: Option<Vec<OriginFilter>>,
    tlps: Option<Vec<Tlp>>,
    /// The required tag, in lower case.
    tag: Option<String>,
    media_type: Option<String>,
    limit: usize,
}

enum OriginFilter {
    Only(Vec<HubId>),
    Others,
}

/// The objects that may pass the tag filter and are not listed yet; `None` if any object may.
struct TagCandidates(Option<BTreeSet<ObjectUuid>>);

impl TagCandidates {
    fn is_empty(&self) -> bool {
        self.0.as_ref().is_some_and(BTreeSet::is_empty)
    }

    fn contains(&self, uuid: &ObjectUuid) -> bool {
        self.0.as_ref().is_none_or(|remaining| remaining.contains(uuid))
    }

    fn remove(&mut self, uuid: &ObjectUuid) {
        if let Some(remaining) = &mut self.0 {
            remaining.remove(uuid);
        }
    }
}

/// Request: `since` (POSIX seconds), `from` (comma-separated: country, domain or id of a hub, `self`, `others`), `tlp`
/// (comma-separated; the strictest label of an object), `tag`, `format` (short name or media type), `limit` (50; at
/// most 1,000); `cursor`, or `after` with `wait_s` (at most 300).
/// Response: `objects`: the current version of each, newest first, with title, tags and origin, and `imported_from` if
/// it came by transfer; `next`, the `cursor` of the next page or null; `latest`. With `after` (a `latest`, or an
/// object's `cursor`): the changes since, oldest first, each with `change` `stored`, `withdrawn` or `erased`; `tlp` and
/// `tag` do not filter removals. Cursors are opaque.
const LIST: Operation<ListQuery, ListResponse> = Operation::get("/v1/objects");

pub(crate) fn routes(list: ObjectListService) -> Router {
    Routes::new(list).awaiting(LIST, async |list, _, query| Ok(list.load_page(query).await?)).finish()
}

impl ObjectListService {
    /// Returns a page of older objects or, if the query has `after`, of newer changes, for which it waits up to
    /// `wait_s`.
    async fn load_page(&self, query: ListQuery) -> Result<ListResponse, ServiceError> {
        let filter = self.parse_filter(&query)?;
        match (&query.cursor, &query.after, query.wait_s) {
            (None, Some(after), wait_s) => {
                self.long_poll_newer_changes(&filter, self.parse_cursor(after)?, wait_s.unwrap_or(0)).await
            }
            (cursor, None, None) => {
                let cursor = cursor.as_deref().map(|text| self.parse_cursor(text)).transpose()?;
                cresset_tasks::block_in_place(|| self.list_older_objects(&filter, cursor))
            }
            _ => {
                Err(ServiceError::usage_error("use `cursor` for older objects, or `after` and `wait_s` for newer ones"))
            }
        }
    }

    /// Lists the changes after a cursor, and waits up to `wait_s` seconds if there are none yet.
    async fn long_poll_newer_changes(
        &self,
        filter: &ObjectListFilter,
        mut after: Cursor,
        wait_s: u64,
    ) -> Result<ListResponse, ServiceError> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(wait_s.min(WAIT_S_MAX));
        let mut changes = self.catalog.subscribe();
        loop {
            let page = cresset_tasks::block_in_place(|| self.list_changes_and_advance_cursor(filter, &mut after))?;
            if !page.objects.is_empty() || tokio::time::Instant::now() >= deadline {
                return Ok(page);
            }

            // The next change may not pass the filter, so waking up does not end the loop.
            let has_changed = matches!(tokio::time::timeout_at(deadline, changes.changed()).await, Ok(Ok(())));
            if !has_changed {
                return Ok(page);
            }
        }
    }

    /// Lists current versions backwards from a cursor, or from the newest.
    fn list_older_objects(
        &self,
        filter: &ObjectListFilter,
        from: Option<Cursor>,
    ) -> Result<ListResponse, ServiceError> {
        let head = self.catalog.feed_head()?;
        let oldest = self.catalog.cursor_at(UnixSeconds(filter.since))?;
        let mut candidates = TagCandidates(match &filter.tag {
            Some(tag) => self.catalog.find_candidates_per_term(&[SearchTerm::Tag(tag.clone())])?.pop().flatten(),
            None => None,
        });

        let mut objects = Vec::new();
        let mut position = from.unwrap_or(head);
        let mut next = None;
        while !candidates.is_empty() {
            let page = self.catalog.changes_after(position, FEED_PAGE).newest_first().next_page()?;
            next = self.append_matching_objects_to_page(filter, &page.items, &mut candidates, &mut objects)?;

            // Stop when the response is full, or the period has no older changes.
            let has_older = page.more && page.next > oldest;
            if next.is_some() || !has_older {
                break;
            }
            position = page.next;
        }

        Ok(ListResponse { objects, next, latest: self.catalog.encode_cursor(head)? })
    }

    /// Fills a page of the object list from a batch of the hub's change history, appending to `objects` each stored
    /// object that passes `filter`. Only `candidates` qualify, and each is removed from them once listed. Returns the
    /// cursor at which the next page starts, or `None` if the batch ran out first.
    fn append_matching_objects_to_page(
        &self,
        filter: &ObjectListFilter,
        changes: &[Change],
        candidates: &mut TagCandidates,
        objects: &mut Vec<ListedObject>,
    ) -> Result<Option<String>, ServiceError> {
        for change in changes {
            let uuid = &change.record.object.uuid;
            if change.kind != ChangeKind::Stored || !candidates.contains(uuid) {
                continue;
            }

            // Skip what the filter rejects, and what a later change has superseded.
            let Some(object) = self.build_entry_if_matching(filter, change)? else { continue };

            // The first object that does not fit is where the next response begins.
            if objects.len() == filter.limit {
                return Ok(Some(object.cursor));
            }

            candidates.remove(uuid);
            objects.push(object);
        }
        Ok(None)
    }

    /// Lists the changes after a cursor, and advances the cursor.
    fn list_changes_and_advance_cursor(
        &self,
        filter: &ObjectListFilter,
        after: &mut Cursor,
    ) -> Result<ListResponse, ServiceError> {
        let mut objects = Vec::new();
        let mut more = true;
        while more && objects.len() < filter.limit {
            let page_size = FEED_PAGE.min(filter.limit - objects.len());
            let page = self.catalog.changes_after(*after, page_size).with_notices().next_page()?;
            for change in &page.items {
                objects.extend(self.build_entry_if_matching(filter, change)?);
            }
            *after = page.next;
            more = page.more;
        }
        let latest = self.catalog.encode_cursor(*after)?;
        Ok(ListResponse { objects, next: more.then(|| latest.clone()), latest })
    }

    /// Converts one change in the hub's history, such as an object being stored or erased, to an entry of `cresset
    /// list`. Returns `None` if the user's filter rejects the change, or a later change supersedes it.
    fn build_entry_if_matching(
        &self,
        filter: &ObjectListFilter,
        change: &Change,
    ) -> Result<Option<ListedObject>, ServiceError> {
        // Begin with the filters that need only the record at hand. `tlp` is the object's sharing label.
        let record = &change.record;
        let tlp = codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX).ok().map(|marking| marking.tlp);
        if !filter.matches_time_origin_and_format(record, &self.catalog) {
            return Ok(None);
        }

        // An erased object has no label or tags left to filter on, so removals always pass those filters.
        let is_stored = change.kind == ChangeKind::Stored;
        if is_stored && !filter.accepts_tlp(tlp) {
            return Ok(None);
        }

        // The tag filter comes last, because it needs the object's summary from the store.
        let Some(change_kind) = self.classify_change_unless_superseded(change)? else { return Ok(None) };
        let mut summary = if is_stored { self.catalog.load_summary(record)? } else { None };

        if is_stored && !self.passes_tag_filter(filter, change, summary.as_ref())? {
            return Ok(None);
        }

        // On a full disk, an operator must still find what to withdraw.
        if summary.is_some()
            && let Err(error) = self.activity.record_operator_read(record)
        {
            tracing::warn!(%error, "cannot record a read of TLP:RED, so the object is listed without title and tags");
            summary = None;
        }
        Ok(Some(self.build_entry(change, change_kind, tlp, summary)?))
    }

    /// Whether a stored object has the tag that the filter asks for, if any. An unreadable object has no tags.
    fn passes_tag_filter(
        &self,
        filter: &ObjectListFilter,
        change: &Change,
        summary: Option<&CatalogSummary>,
    ) -> Result<bool, ServiceError> {
        let Some(tag) = &filter.tag else { return Ok(true) };
        let Some(summary) = summary else { return Ok(false) };
        if summary.tags.iter().any(|known| known.name.trim().to_lowercase() == *tag) {
            return Ok(true);
        }
        if !summary.more_tags {
            return Ok(false);
        }

        // The summary lacks some tags, so ask the index.
        let uuid = change.record.object.uuid;
        let terms = vec![vec![SearchTerm::Tag(tag.to_owned())]];
        let query = cresset_hub::catalog::Query { uuids: uuid..=uuid, terms, ..Default::default() };
        Ok(self.catalog.scan(&query).next().transpose()?.is_some())
    }

    /// Returns the kind of a change, if it still describes the object's current state.
    fn classify_change_unless_superseded(&self, change: &Change) -> Result<Option<ObjectChange>, ServiceError> {
        let object = &change.record.object;
        let (current, kind) = match (self.catalog.current_version(&object.uuid)?, change.kind) {
            (CurrentVersion::Live(live), ChangeKind::Stored) => (live.object, ObjectChange::Stored),
            (CurrentVersion::Withdrawn(last), ChangeKind::Withdrawn) => (last.object, ObjectChange::Withdrawn),
            (CurrentVersion::Withdrawn(last), ChangeKind::Erased) => (last.object, ObjectChange::Erased),
            // A quarantine has set it aside, and no earlier version takes its place.
            (CurrentVersion::Absent, ChangeKind::Withdrawn) if change.record.standing == ObjectStatus::Admitted => {
                (*object, ObjectChange::Withdrawn)
            }
            _ => return Ok(None),
        };
        Ok((current == *object).then_some(kind))
    }

    /// Builds the entry that `cresset list` shows for one change to an object. `summary` supplies the title, tags
    /// and source. It is `None` if the object is removed or cannot be read, and those fields then stay empty.
    fn build_entry(
        &self,
        change: &Change,
        change_kind: ObjectChange,
        tlp: Option<Tlp>,
        summary: Option<CatalogSummary>,
    ) -> Result<ListedObject, ServiceError> {
        let record = &change.record;

        // Look up the publishing hub in the member list, for its country and domain.
        let snapshot = self.membership.snapshot();
        let origin = snapshot.roster.hub(&record.origin);

        // The stored record describes even an object that is removed.
        let mut entry = ListedObject {
            change: change_kind,
            cursor: self.catalog.encode_cursor(change.cursor)?,
            uuid: record.object.uuid.hyphenated(),
            version: record.object.version.0,

            // What this hub only republished from another consortium is not its own.
            own: record.origin == self.catalog.me && !self.catalog.is_imported(&record.object.uuid)?,
            country: origin.map_or_default(|hub| hub.country.to_string()),
            domain: origin.map_or_default(|hub| hub.domain.clone()),
            imported_from: self.catalog.describe_import_origin(&snapshot, record)?,
            tlp: tlp.map_or_default(|tlp| tlp.to_string()),
            format: short_name(&record.format).to_owned(),
            media_type: record.format.clone(),
            stored_at: record.stored.0,
            units: record.units,
            tags: Vec::new(),
            source: String::new(),
            exercise: false,
            title: None,
        };

        // The remaining fields come from the content. Only tags on the object as a whole (its container) are listed.
        if let Some(summary) = summary {
            entry.tags = summary.tags.iter().filter(|tag| tag.on_container).map(|tag| tag.name.clone()).collect();
            entry.exercise = summary.classes.iter().any(|class| class.exercise);
            entry.source = summary.source_name;
            entry.title = Some(summary.title);
        }
        Ok(entry)
    }

    fn parse_filter(&self, query: &ListQuery) -> Result<ObjectListFilter, ServiceError> {
        let limit = query.limit.unwrap_or(LIMIT);
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(ServiceError::usage_error(format!("invalid limit {limit}: expected 1 to {LIMIT_MAX}")));
        }
        Ok(ObjectListFilter {
            since: query.since.unwrap_or(0),
            origins: query
                .from
                .as_deref()
                .map(|names| names.split(',').map(|name| self.resolve_origins(name)).collect())
                .transpose()?,
            tlps: query.tlp.as_deref().map(parse_tlps).transpose().map_err(ServiceError::usage_error)?,
            tag: query.tag.as_ref().map(|tag| tag.trim().to_lowercase()),
            media_type: query.format.as_deref().map(|name| self.resolve_media_type(name)).transpose()?,
            limit,
        })
    }

    fn resolve_origins(&self, name: &str) -> Result<OriginFilter, ServiceError> {
        let snapshot = self.membership.snapshot();
        let hubs = &snapshot.roster.body().hubs;
        let is_named = |texts: [String; 3]| texts.iter().any(|text| text.eq_ignore_ascii_case(name));
        let named =
            hubs.iter().filter(|hub| is_named([hub.country.to_string(), hub.domain.clone(), hub.id.to_string()]));
        match (name, named.map(|hub| hub.id).collect::<Vec<_>>()) {
            ("self", _) => Ok(OriginFilter::Only(vec![self.catalog.me])),
            ("others", _) => Ok(OriginFilter::Others),
            (_, named) if !named.is_empty() => Ok(OriginFilter::Only(named)),
            _ => {
                let countries: BTreeSet<String> = hubs.iter().map(|hub| hub.country.to_string()).collect();
                let countries = Vec::from_iter(countries).join(", ");
                let error = ServiceError::usage_error(format!("no hub in the roster is called `{name}`"));
                Err(error.with_hint(format!("use `self`, `others`, a hub's domain, or one of {countries}")))
            }
        }
    }

    fn resolve_media_type(&self, name: &str) -> Result<String, ServiceError> {
        let is_named =
            |media_type: &&str| [*media_type, short_name(media_type)].iter().any(|it| it.eq_ignore_ascii_case(name));
        match self.catalog.formats.media_types().find(is_named) {
            Some(media_type) => Ok(media_type.to_owned()),
            // Other hubs may publish formats that this one does not know.
            None if name.contains('/') => Ok(name.to_owned()),
            None => {
                let known: Vec<&str> = self.catalog.formats.names().collect();
                let error = ServiceError::usage_error(format!("unknown format `{name}`"));
                Err(error.with_hint(format!("use a media type, or one of {}", known.join(", "))))
            }
        }
    }

    fn parse_cursor(&self, text: &str) -> Result<Cursor, ServiceError> {
        self.catalog.decode_cursor(text)?.ok_or_else(|| {
            let error =
                ServiceError::usage_error("invalid cursor: it is incomplete, another hub's, or from before a restore");
            error.with_hint("list again without a cursor")
        })
    }
}

impl ObjectListFilter {
    /// Checks time, origin and format: the fields that a record keeps after erasure.
    fn matches_time_origin_and_format(&self, record: &ObjectRecord, catalog: &Catalog) -> bool {
        let is_from = |origin: &OriginFilter| match origin {
            OriginFilter::Only(hubs) => hubs.contains(&record.origin),
            OriginFilter::Others => record.origin != catalog.me,
        };
        record.stored.0 >= self.since
            && self.origins.as_ref().is_none_or(|origins| origins.iter().any(is_from))
            && match &self.media_type {
                Some(media_type) => record.format.eq_ignore_ascii_case(media_type),
                // Hide messages by default: every hub sends two for each alert, which would flood the list.
                None => {
                    record.format != MESSAGE_MEDIA_TYPE
                        && catalog.formats.category(&record.format) != FormatCategory::Internal
                }
            }
    }

    fn accepts_tlp(&self, tlp: Option<Tlp>) -> bool {
        let Some(wanted) = &self.tlps else { return true };
        tlp.is_some_and(|tlp| wanted.contains(&tlp))
    }
}

/// The default and maximum page size.
pub const LIMIT: usize = 50;

pub const LIMIT_MAX: usize = 1_000;

/// A page of objects.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListResponse {
    /// Newest first; with `after`, oldest first.
    pub objects: Vec<ListedObject>,
    /// The cursor of the next page in the same direction; `None` on the last.
    pub next: Option<String>,
    /// Pass this cursor as `after` to list later changes.
    pub latest: String,
}

/// What happened to an object. Only `after` lists removals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ObjectChange {
    Stored,
    Withdrawn,
    Erased,
}

/// The current version of an object. The fields that `cresset show` also has mean the same.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ListedObject {
    pub change: ObjectChange,
    /// Pass this cursor as `after` to list the changes after this one.
    pub cursor: String,
    pub uuid: String,
    pub version: u64,
    /// Whether this hub published it.
    pub own: bool,
    /// Country and domain of the hub that published it; empty if the roster no longer has that hub.
    pub country: String,
    pub domain: String,
    /// For an object from another consortium: its origin, as `COUNTRY in PARTNER`. `country` is then the importing hub's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub imported_from: Option<String>,
    /// The strictest label among its units; empty once it is erased.
    pub tlp: String,
    /// Short name of its media type.
    pub format: String,
    pub media_type: String,
    /// When this hub stored the object, in POSIX seconds.
    pub stored_at: u64,
    pub units: u64,
    /// The shortened title; `None` if the object is removed or cannot be read.
    pub title: Option<String>,
    /// Whether it has exercise data; absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub exercise: bool,
    /// Name of the organisation that created it.
    pub source: String,
    /// Tags on the object as a whole.
    pub tags: Vec<String>,
}

/// Reads labels such as `amber,TLP:RED`.
pub fn parse_tlps(text: &str) -> Result<Vec<Tlp>, String> {
    let parse = |word: &str| {
        Tlp::from_user_input(word)
            .ok_or_else(|| format!("invalid TLP `{word}`: expected clear, green, amber, amber+strict or red"))
    };
    text.split(',').map(parse).collect()
}
