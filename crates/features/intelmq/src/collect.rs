//! `GET /intelmq/events`.
//!
//! Cursors are kept on the server, because IntelMQ's HTTP collector requests the same URL every time.

use std::collections::BTreeSet;
use std::convert::Infallible;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use cresset_gateway::body::{CHUNK_BYTES, StreamingBodyMarker};
use cresset_gateway::limits::pad_search_latency;
use cresset_gateway::storage::GatewayStorage;
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as_caller};
use cresset_hub::access::{AccountId, Reader};
use cresset_hub::detection::{self, IndicatorAssessor, Use};
use cresset_hub::duration;
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::IntoParams;

use crate::page::{DeferredIndicator, EventStreamPosition, IntelMqPage, IntelMqPager, OUTPUT};

const LIMIT_DEFAULT: usize = 10_000;
const LIMIT_MAX: usize = 100_000;
/// Maximum number of objects per consumer that are deferred because their indicators are not valid yet.
const DEFERRED_MAX: usize = 5_000;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct CollectEventsParams {
    /// `X-Next-Cursor` from an earlier response, or `start`. With `consumer`, this resets the stored cursor.
    cursor: Option<String>,
    /// A name under which the hub stores the cursor for this account. Each response first repeats the events of the one before.
    consumer: Option<String>,
    /// Leave out what the hub stored longer ago than this, and indicators that were last seen longer ago, for example `24h` or `7d`.
    last: Option<String>,
    /// Leave out indicators with a lower score, from 0 to 100. Without it, stale ones are left out; 0 keeps them.
    #[param(value_type = Option<u8>, maximum = 100)]
    min_score: Option<String>,
    /// New events in a response: 10,000 by default, 100,000 at most.
    limit: Option<usize>,
}

/// IntelMQ events, one per line, oldest first.
///
/// Detection indicators of other formats become events of type `blacklist` or `malware`. An updated object is sent in full. Indicators
/// that must not be blocked are omitted. A `consumer` receives an indicator once it becomes valid, or an operator approves it.
#[utoipa::path(
    get,
    path = "/intelmq/events",
    tag = "IntelMQ",
    params(CollectEventsParams),
    responses((status = 200, description = "The events; empty if there are none.", content_type = "application/x-ndjson", body = String, headers(
        ("X-Next-Cursor" = String, description = "The cursor for the next request, which can be sent now or later."),
        ("X-More" = bool, description = "Whether another page is available now."),
        ("X-Skipped-Elements-Count" = u64, description = "Indicators that are not fit for detection, or that IntelMQ has no field for.")
    )))
)]
pub(crate) async fn serve_events_page(
    State(context): State<GatewayContext>,
    caller: Caller,
    options: Result<Query<CollectEventsParams>, QueryRejection>,
) -> Result<Response, HttpError> {
    let Query(options) = options.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let consumer =
        options.consumer.as_ref().map(|name| Consumer::new(&context.storage, caller.id, name)).transpose()?;

    // The time is padded, so that it does not reveal how much policy has hidden.
    let started = Instant::now();
    let access = context.access.clone();
    let read = move |reader: &Reader<'_>| {
        let (page, progress) = read_page(&context, reader, &options, consumer.as_ref())?;
        Ok((page, progress, consumer))
    };
    let (page, progress, consumer) = read_as_caller(&access, caller, OUTPUT, read).await?;
    pad_search_latency(started).await;

    let headers = [
        ("content-type", "application/x-ndjson".to_owned()),
        ("cache-control", "no-store".to_owned()),
        ("x-next-cursor", page.next.to_string()),
        ("x-more", page.has_more.to_string()),
        ("x-skipped-elements-count", page.skipped.to_string()),
    ];
    let Some(consumer) = consumer else { return Ok((headers, page.text).into_response()) };
    let memory = StreamingBodyMarker(page.text.len());
    Ok((headers, Extension(memory), stream_then_save_progress(page.text.into(), consumer, progress)).into_response())
}

/// Reads the next page of events for a polling IntelMQ client, and returns it with the progress to save once it has
/// been sent. A `consumer` is a named client whose progress the hub stores: its cursor (position in the stream),
/// and the deferred indicators. Those were not yet valid when the cursor passed them, and are sent once they are.
fn read_page(
    context: &GatewayContext,
    reader: &Reader<'_>,
    options: &CollectEventsParams,
    consumer: Option<&Consumer>,
) -> Result<(IntelMqPage, ConsumerProgress), HttpError> {
    let limit = options.limit.unwrap_or(LIMIT_DEFAULT);
    if !(1..=LIMIT_MAX).contains(&limit) {
        return Err(HttpError::bad_request(format!("`limit` must be between 1 and {LIMIT_MAX}.")));
    }
    let now = context.hub.now().0;
    let last = options.last.as_deref().map(duration::parse_seconds).transpose().map_err(HttpError::bad_request)?;
    let min_score =
        options.min_score.as_deref().map(detection::parse_min_score).transpose().map_err(HttpError::bad_request)?;
    let detector = IndicatorAssessor::for_use(reader, &context.sightings, Use::Block, min_score)?;
    let pager = IntelMqPager { context, reader, detector, since: last.map_or(0, |last| now.saturating_sub(last)), now };
    let stored = consumer.map_or(Ok(None), Consumer::load_progress)?;

    // Indicators that have become valid since they were deferred go first.
    let deferred_before = stored.as_ref().map_or_default(|stored| stored.deferred.1.clone());
    let due = pager.read_due_events(&deferred_before, limit)?;

    // New events fill the rest of the page. A cursor in the request overrides the stored one.
    let room = if due.has_more { 0 } else { limit.saturating_sub(due.events) };
    let resumed = if options.cursor.is_some() { None } else { stored };
    let (cursor, mut page) = read_new_events(&pager, options.cursor.as_ref(), resumed.as_ref(), room)?;
    page.text.insert_str(0, &due.text);
    page.has_more |= due.has_more;

    page.deferred.extend(due.deferred);
    if page.deferred.len() > DEFERRED_MAX {
        tracing::warn!(
            "an IntelMQ consumer has over {DEFERRED_MAX} deferred objects; dropping those that become valid last"
        );
    }

    // Record where this page began and ended, so that the next request can repeat it or go on.
    let progress = ConsumerProgress {
        previous: (cursor, page.events),
        next: page.next.to_string(),
        deferred: (deferred_before, page.deferred.iter().copied().take(DEFERRED_MAX).collect()),
    };

    // A collector acknowledges nothing, so it may have lost the previous page.
    if let Some(ConsumerProgress { previous: (cursor, events), deferred: (before, after), .. }) = &resumed {
        let previous = if *events > 0 { read_at_cursor(&pager, cursor, *events)? } else { None };
        let due = pager.read_due_events(&(before - after), limit)?;
        page.text.insert_str(0, &(due.text + &previous.unwrap_or_default().text));
    }
    Ok((page, progress))
}

/// Reads from the requested cursor, the stored one or the start. Returns the cursor that was used, and the page.
fn read_new_events(
    pager: &IntelMqPager<'_>,
    requested: Option<&String>,
    resumed: Option<&ConsumerProgress>,
    limit: usize,
) -> Result<(String, IntelMqPage), HttpError> {
    let start = EventStreamPosition::default().to_string();
    let mut cursor = requested.or(resumed.map(|progress| &progress.next)).unwrap_or(&start);
    let mut page = read_at_cursor(pager, cursor, limit)?;

    if page.is_none() && resumed.is_some() {
        // Start over: an unattended collector cannot act on an error, and duplicates are better than a gap.
        tracing::warn!("the cursor of an IntelMQ consumer is no longer valid; restarting from the beginning");
        cursor = &start;
        page = read_at_cursor(pager, cursor, limit)?;
    }

    let invalid = || HttpError::bad_request("The cursor is invalid, or from before a restore: start again without it.");
    Ok((cursor.clone(), page.ok_or_else(invalid)?))
}

/// Returns `None` if the cursor is malformed or no longer valid.
fn read_at_cursor(pager: &IntelMqPager<'_>, cursor: &str, limit: usize) -> Result<Option<IntelMqPage>, HttpError> {
    cursor.parse().map_or(Ok(None), |position| pager.read_page(&position, limit))
}

/// Builds a body that saves the consumer's progress after the last chunk, so a disconnected client does not advance.
fn stream_then_save_progress(mut text: Bytes, consumer: Consumer, progress: ConsumerProgress) -> Body {
    let mut unsaved = Some((consumer, progress));
    Body::from_stream(futures::stream::iter(std::iter::from_fn(move || {
        if !text.is_empty() {
            return Some(Ok::<_, Infallible>(text.split_to(text.len().min(CHUNK_BYTES))));
        }
        let (consumer, progress) = unsaved.take()?;
        if let Err(error) = consumer.save_progress(&progress) {
            tracing::warn!(%error, "cannot save the cursor of an IntelMQ consumer; it will receive the same events again");
        }
        None
    })))
}

const NAME_BYTES_MAX: usize = 64;
const PER_ACCOUNT_MAX: usize = 32;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConsumerProgress {
    /// The start cursor and event count of the last page sent.
    previous: (String, usize),
    /// The cursor after the last page.
    pub(crate) next: String,
    /// The indicators deferred as not yet valid, before and after the last page was sent.
    #[serde(default)]
    pub(crate) deferred: (BTreeSet<DeferredIndicator>, BTreeSet<DeferredIndicator>),
}

/// A named server-side cursor of one account.
struct Consumer {
    stored: TableRows,
    name: String,
}

impl Consumer {
    fn new(storage: &GatewayStorage, account: AccountId, name: &str) -> Result<Self, HttpError> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.');
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
            return Err(HttpError::bad_request(
                "`consumer` must consist of 1 to 64 letters, digits, `-`, `_` and `.`.",
            ));
        }
        let stored = storage.open(Table::IntelMqConsumers).with_prefix(format!("{account}/"));
        Ok(Self { stored, name: name.to_owned() })
    }

    /// Loads the stored progress, or returns `None` for a new consumer.
    fn load_progress(&self) -> Result<Option<ConsumerProgress>, HttpError> {
        let stored = self.stored.get(&self.name)?;
        if stored.is_none() && self.stored.list_names("")?.len() >= PER_ACCOUNT_MAX {
            let message = format!("This account has {PER_ACCOUNT_MAX} consumers: use one of their names again.");
            return Err(HttpError::bad_request(message));
        }
        Ok(stored.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// Saves the progress without syncing. A crash can then repeat events, but not lose them.
    fn save_progress(&self, progress: &ConsumerProgress) -> Result<(), StoreError> {
        self.stored.set_json(&self.name, progress)
    }
}
