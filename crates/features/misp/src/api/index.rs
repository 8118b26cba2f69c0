//! Builds the event index.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_hub::access::{ObjectHandle, Visibility};
use cresset_misp_events::{IndexEntry, ResultOrder, SearchCriteria, SortKey};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

use super::error::{ApiError, Result};
use super::state::{RESPONSE_BYTES_MAX, check_response_size};
use crate::ids::parse_json_uuid;
use crate::reader::{EventReader, EventView, LastFetches, ListWithEtag, VisibleDrafts};

/// Maximum entries kept for sorting, up to the end of the page. More would not fit into a response even at minimum length.
const SORTED_MAX: usize = RESPONSE_BYTES_MAX / 128;

pub(super) struct IndexRequest {
    pub(super) criteria: SearchCriteria,
    /// Return only the fields that a pulling server compares.
    pub(super) is_minimal: bool,
    /// Include tombstones (empty placeholders for withdrawn or now hidden events), for a pulling MISP server.
    pub(super) is_pull: bool,
}

pub(super) struct EventIndexPage {
    pub(super) body: String,
    /// The total number of entries on all pages.
    pub(super) count: usize,
}

/// An event that matches the request. Its entry is built only if it is on the requested page.
#[derive(Clone, Copy)]
enum IndexRow<'a> {
    Published(&'a ObjectHandle),
    Line(&'a IndexEntry),
}

/// A compact form of a row, kept until sorting is complete.
enum BufferedIndexRow {
    Published(ObjectUuid),
    Line(Box<IndexEntry>),
}

struct EventIndexBuilder<'a> {
    reader: &'a EventReader<'a>,
    request: &'a IndexRequest,
    drafts: &'a VisibleDrafts,
    /// The account's last fetch of each event. Empty unless the caller is a pulling MISP server.
    fetches: LastFetches,
    index: EventIndexPage,
    /// The top rows so far in the requested order, keyed by sort key and arrival.
    sorted: BTreeMap<(SortKey, usize), BufferedIndexRow>,
    /// The entry that was read last, for the next step that needs it.
    last_line: Option<(ObjectUuid, IndexEntry)>,
    /// Events that the caller could once see, but that are now hidden or withdrawn.
    retired: BTreeSet<ObjectUuid>,
}

impl AsRef<str> for EventIndexPage {
    fn as_ref(&self) -> &str {
        &self.body
    }
}

impl IndexRequest {
    /// Builds a page of the index. The default order is drafts, then published events by UUID, then tombstones.
    pub(super) fn build_page(&self, reader: &EventReader<'_>, drafts: &VisibleDrafts) -> Result<EventIndexPage> {
        let index = EventIndexPage { body: "[".to_owned(), count: 0 };
        let fetches = if self.is_pull { reader.load_last_fetches()? } else { LastFetches::default() };
        let mut builder = EventIndexBuilder {
            reader,
            request: self,
            drafts,
            fetches,
            index,
            sorted: BTreeMap::new(),
            last_line: None,
            retired: BTreeSet::new(),
        };

        for line in drafts.lines.values().filter(|line| self.matches_entry(line)) {
            builder.add_row(IndexRow::Line(line))?;
        }
        for handles in reader.scan_current_versions_in_batches(&reader.build_search_query(&self.criteria)?) {
            builder.add_batch(handles?)?;
        }
        builder.add_tombstones()?;

        builder.finish()
    }

    /// Whether a draft or tombstone matches. They are matched only against their index entries.
    fn matches_entry(&self, line: &IndexEntry) -> bool {
        !self.criteria.asks_for_content() && self.criteria.may_hold(line)
    }
}

impl EventIndexBuilder<'_> {
    /// Adds the matching events of one batch of published events.
    fn add_batch(&mut self, mut handles: Vec<ObjectHandle>) -> Result<()> {
        let reader = self.reader;
        let is_pull = self.request.is_pull;
        // A server that pulls also needs the hidden events.
        handles.retain(|handle| is_pull || self.passes_handle_filters(handle));

        if !is_pull && self.needs_all_index_entries(handles.len()) {
            return reader.visit_index_batch(&handles, |handle, line| self.add_published_if_matching(handle, line));
        }
        handles.iter().try_for_each(|handle| self.add_published_if_matching(handle, None))
    }

    /// Adds a published event if it is visible and matches. `line` is its index entry, if that has been read.
    fn add_published_if_matching(&mut self, handle: &ObjectHandle, line: Option<IndexEntry>) -> Result<()> {
        // Only a visible event has an index entry.
        let mut is_visible = line.is_some();
        if !is_visible {
            match self.reader.decide_visibility(handle)? {
                Visibility::Visible(_) => is_visible = true,
                Visibility::Hidden if self.request.is_pull && self.reader.can_see_earlier_version(handle)? => {
                    self.retired.insert(handle.object.uuid);
                }
                _ => {}
            }
        }

        self.last_line = line.map(|line| (handle.object.uuid, line));
        if is_visible && self.matches_request(handle)? {
            self.add_row(IndexRow::Published(handle))?;
        }
        Ok(())
    }

    /// Adds an empty placeholder for each event that a pulling server should no longer have.
    fn add_tombstones(&mut self) -> Result<()> {
        // The scan has no withdrawn events, and may have skipped hidden ones.
        if self.request.is_pull {
            self.retired.extend(self.reader.find_fetched_events_with_tombstone()?);
        }

        for event in std::mem::take(&mut self.retired) {
            let Some(tombstone) = self.reader.build_tombstone(&event)? else { continue };
            let line = IndexEntry::from(&tombstone);
            // A server empties its copy only if the event is listed, so list fetched events regardless of its pull rules.
            if self.request.matches_entry(&line) || self.reader.has_fetched(&event)? {
                self.add_row(IndexRow::Line(&line))?;
            }
        }
        Ok(())
    }

    /// Whether an event passes the filters that need only its handle.
    fn passes_handle_filters(&self, handle: &ObjectHandle) -> bool {
        !self.drafts.lines.contains_key(&handle.object.uuid)
            && self.reader.matches_times(&self.request.criteria, handle)
    }

    /// Whether the entries of all the next `count` candidates will be read, so that they can be read together.
    fn needs_all_index_entries(&self, count: usize) -> bool {
        let criteria = &self.request.criteria;
        let is_plain = !self.request.is_minimal && criteria.order.is_none() && !criteria.asks_for_content();
        let is_on_page = criteria.page.holds(self.index.count) && criteria.page.holds(self.index.count + count);
        criteria.asks_for_event_fields() || (is_plain && is_on_page)
    }

    /// Whether a visible event matches the request. Its index entry and content are read only if a filter needs them.
    fn matches_request(&mut self, handle: &ObjectHandle) -> Result<bool> {
        let criteria = &self.request.criteria;
        if !self.passes_handle_filters(handle) {
            return Ok(false);
        }
        if criteria.asks_for_event_fields() {
            let Some(line) = self.take_or_load_index_entry(handle)?.filter(|line| criteria.may_hold(line)) else {
                return Ok(false);
            };
            self.last_line = Some((handle.object.uuid, line));
        }
        let is_found = |event: &EventView| event.readable_portions().any(|portion| criteria.accept_event(&portion));
        Ok(!criteria.asks_for_content() || self.reader.load_content(handle)?.is_some_and(|event| is_found(&event)))
    }

    fn take_or_load_index_entry(&mut self, handle: &ObjectHandle) -> Result<Option<IndexEntry>> {
        match self.last_line.take().filter(|(uuid, _)| *uuid == handle.object.uuid) {
            Some((_, line)) => Ok(Some(line)),
            None => Ok(self.reader.load_index_entry(handle)?),
        }
    }

    /// Counts a matching row, and either writes it or buffers it for sorting.
    fn add_row(&mut self, row: IndexRow<'_>) -> Result<()> {
        let SearchCriteria { order, page, .. } = &self.request.criteria;
        let Some(order) = order else {
            if !page.holds(self.index.count) || self.write_row(row)? {
                self.index.count += 1;
            }
            return Ok(());
        };

        let Some(key) = self.compute_sort_key(order, row)? else { return Ok(()) };
        let buffered = match row {
            IndexRow::Published(handle) => BufferedIndexRow::Published(handle.object.uuid),
            IndexRow::Line(line) => BufferedIndexRow::Line(Box::new(line.clone())),
        };
        self.sorted.insert((key, self.index.count), buffered);
        self.index.count += 1;

        // Keep only the rows that sort before the end of the page.
        if self.sorted.len() > page.skipped().saturating_add(page.taken()) {
            self.sorted.pop_last();
        }
        if self.sorted.len() > SORTED_MAX { Err(ApiError::response_too_long()) } else { Ok(()) }
    }

    /// Computes a row's sort key. Returns `None` if that needs an index entry, and the event has none.
    fn compute_sort_key(&mut self, order: &ResultOrder, row: IndexRow<'_>) -> Result<Option<SortKey>> {
        let handle = match row {
            IndexRow::Published(handle) => handle,
            IndexRow::Line(line) => return Ok(Some(order.key(line.fields(), line.fields()))),
        };
        if let Some(key) = self.reader.find_sort_key_in_record(order, handle) {
            return Ok(Some(key));
        }
        Ok(self.take_or_load_index_entry(handle)?.map(|line| order.key(line.fields(), line.fields())))
    }

    fn finish(mut self) -> Result<EventIndexPage> {
        for row in std::mem::take(&mut self.sorted).into_values().skip(self.request.criteria.page.skipped()) {
            match row {
                BufferedIndexRow::Published(event) => {
                    if let Some(handle) = self.reader.current_handle(&event)? {
                        self.write_row(IndexRow::Published(&handle))?;
                    }
                }
                BufferedIndexRow::Line(line) => {
                    self.write_row(IndexRow::Line(&line))?;
                }
            }
        }
        self.index.body.push(']');
        Ok(self.index)
    }

    /// Appends a row. Returns `false` if the event has no index entry.
    fn write_row(&mut self, row: IndexRow<'_>) -> Result<bool> {
        let json = match row {
            IndexRow::Line(line) => self.render_index_entry(line, None)?,
            IndexRow::Published(handle) => {
                let Some(line) = self.load_published_index_entry(handle)? else { return Ok(false) };
                self.render_index_entry(&line, self.reader.find_last_sighting_arrival(handle)?)?
            }
        };

        let body = &mut self.index.body;
        let separator = if body.len() > 1 { "," } else { "" };
        body.push_str(separator);
        body.push_str(&json);
        check_response_size(body.len()).map(|()| true)
    }

    /// Loads the index entry of a published event, with the status of any draft that it has overtaken.
    fn load_published_index_entry(&mut self, handle: &ObjectHandle) -> Result<Option<IndexEntry>> {
        let line = if self.request.is_minimal {
            self.reader.load_minimal_index_entry(handle)?
        } else {
            self.take_or_load_index_entry(handle)?
        };
        let Some(status) = self.drafts.overtaken.get(&handle.object.uuid) else { return Ok(line) };
        Ok(line.map(|line| line.in_place_of_own(status.clone())))
    }

    /// Renders an index entry as JSON.
    fn render_index_entry(&self, line: &IndexEntry, last_sighting: Option<UnixSeconds>) -> Result<String> {
        // A pulling server fetches an event again only if its timestamp advances, so the hub may list a later one.
        let event = parse_json_uuid(line.fields().get("uuid"));
        let timestamp = match event {
            Some(event) => self.reader.compute_listed_timestamp(&self.fetches, &event)?,
            None => None,
        };

        let mut json = if self.request.is_minimal { line.minimal() } else { line.full() };
        if let Some(fields) = json.as_object_mut() {
            if let Some(last_sighting) = last_sighting {
                // A server that pulls asks for sightings when this advances.
                fields.insert("sighting_timestamp".to_owned(), last_sighting.to_string().into());
            }
            if let Some(timestamp) = timestamp {
                fields.insert("timestamp".to_owned(), timestamp.to_string().into());
            }
        }

        Ok(json.to_string())
    }
}

/// Returns a predicate that checks whether an entity tag is in the request's `If-None-Match`.
pub(super) fn build_etag_matcher(headers: HeaderMap) -> impl Fn(&str) -> bool + Send {
    move |etag| {
        headers.get_all(IF_NONE_MATCH).iter().any(|value| value.to_str().is_ok_and(|known| known.contains(etag)))
    }
}

/// A list with its entity tag, or 304 if the client has it.
pub(super) fn build_conditional_response<T, R: IntoResponse>(
    tagged: ListWithEtag<T>,
    respond: impl FnOnce(T) -> R,
) -> Response {
    // MISP names the content type in a 304 too.
    let unchanged = || (StatusCode::NOT_MODIFIED, [(CONTENT_TYPE, "application/json; charset=UTF-8")]).into_response();
    let response = tagged.list.map_or_else(unchanged, |list| respond(list).into_response());
    ([(ETAG, tagged.etag)], response).into_response()
}
