//! `GET /intelmq/events`.

use std::convert::Infallible;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Response};
use cresset_gateway::body::{CHUNK_BYTES, StreamingBodyMarker};
use cresset_gateway::limits::pad_search;
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as};
use cresset_hub::access::Reader;
use cresset_hub::detection::{self, IndicatorAssessor};
use cresset_hub::duration;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::IntoParams;

use crate::consumers::{Consumer, ConsumerProgress};
use crate::page::{EventStreamPosition, IntelMqPage, IntelMqPager, OUTPUT};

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
    /// A name under which the hub stores the cursor for this account. The cursor advances once a response is fully sent.
    consumer: Option<String>,
    /// With `consumer`: repeat the previous response's events first, in case it was lost. Each event is then sent twice.
    #[serde(default)]
    #[param(required = false)]
    overlap: bool,
    /// Leave out what the hub stored longer ago than this, and indicators that were last seen longer ago, for example `24h` or `7d`.
    last: Option<String>,
    /// Leave out indicators with a lower score, from 0 to 100. 30 is recommended for blocking.
    #[param(value_type = Option<u8>, maximum = 100)]
    min_score: Option<String>,
    /// New events in a response: 10,000 by default, 100,000 at most.
    limit: Option<usize>,
}

/// IntelMQ events, one per line, oldest first.
///
/// Detection indicators of other formats become events of type `blacklist` or `malware`. An updated object is sent in full. Benign,
/// currently invalid and false-positive indicators are omitted. A `consumer` receives an indicator once it becomes valid.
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
pub(crate) async fn get(
    State(context): State<GatewayContext>,
    caller: Caller,
    options: Result<Query<CollectEventsParams>, QueryRejection>,
) -> Result<Response, HttpError> {
    let Query(options) = options.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let consumer =
        options.consumer.as_deref().map(|name| Consumer::new(&context.storage, caller.id, name)).transpose()?;
    let started = Instant::now();
    let access = context.access.clone();
    let read = move |reader: &Reader<'_>| {
        let (page, progress) = read_page(&context, reader, &options, consumer.as_ref())?;
        Ok((page, consumer.zip(Some(progress))))
    };
    let (page, consumer) = read_as(&access, caller, OUTPUT, read).await?;
    pad_search(started).await;
    let headers = [
        ("content-type", "application/x-ndjson".to_owned()),
        ("cache-control", "no-store".to_owned()),
        ("x-next-cursor", page.next.to_string()),
        ("x-more", page.more.to_string()),
        ("x-skipped-elements-count", page.skipped.to_string()),
    ];
    Ok(match consumer {
        Some(consumer) => {
            (headers, Extension(StreamingBodyMarker), advancing(page.text.into(), consumer)).into_response()
        }
        None => (headers, page.text).into_response(),
    })
}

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
    if options.overlap && consumer.is_none() {
        return Err(HttpError::bad_request("`overlap` needs a `consumer`."));
    }
    let span = options.last.as_deref().map(duration::seconds).transpose().map_err(HttpError::bad_request)?;
    let now = context.hub.now().0;
    let since = span.map_or(0, |span| now.saturating_sub(span));
    let min_score =
        options.min_score.as_deref().map(detection::min_score).transpose().map_err(HttpError::bad_request)?;
    let detector = IndicatorAssessor::new(reader, &context.sightings)?.with_min_score(min_score.unwrap_or(0));
    let pager = IntelMqPager { context, reader, detector, since, now };
    let page_at =
        |cursor: &str, limit| cursor.parse::<EventStreamPosition>().map_or(Ok(None), |at| pager.page(&at, limit));
    let stored = consumer.map(Consumer::progress).transpose()?.flatten();
    let deferred = stored.as_ref().map(|stored| stored.deferred.1.clone()).unwrap_or_default();
    let mut due = pager.due(&deferred, limit)?;
    let room = if due.more { 0 } else { limit.saturating_sub(due.events) };
    let before = stored.filter(|_| options.cursor.is_none());
    let start = EventStreamPosition::default().to_string();
    let mut cursor = options.cursor.as_ref().or(before.as_ref().map(|before| &before.next)).unwrap_or(&start);
    let mut page = page_at(cursor, room)?;
    if page.is_none() && before.is_some() {
        // Start over: an unattended collector cannot act on an error, and duplicates are better than a gap.
        tracing::warn!("the cursor of an IntelMQ consumer is no longer valid; restarting from the beginning");
        cursor = &start;
        page = page_at(cursor, room)?;
    }
    let invalid = || HttpError::bad_request("The cursor is invalid, or from before a restore: start again without it.");
    let mut page = page.ok_or_else(invalid)?;
    page.text.insert_str(0, &due.text);
    page.more |= due.more;
    due.deferred.append(&mut page.deferred);
    if due.deferred.len() > DEFERRED_MAX {
        tracing::warn!(
            "an IntelMQ consumer has over {DEFERRED_MAX} deferred objects; dropping those that become valid last"
        );
    }
    let deferred = (deferred, due.deferred.into_iter().take(DEFERRED_MAX).collect());
    let progress = ConsumerProgress { previous: (cursor.clone(), page.events), next: page.next.to_string(), deferred };
    if let Some(ConsumerProgress { previous: (cursor, events), deferred, .. }) =
        before.as_ref().filter(|_| options.overlap)
    {
        let again = if *events > 0 { page_at(cursor, *events)? } else { None };
        page.text.insert_str(0, &(pager.due(&deferred.0, limit)?.text + &again.unwrap_or_default().text));
    }
    Ok((page, progress))
}

/// Builds a body that saves the consumer's progress after the last chunk, so a disconnected client does not advance.
fn advancing(mut text: Bytes, consumer: (Consumer, ConsumerProgress)) -> Body {
    let mut unsaved = Some(consumer);
    Body::from_stream(futures::stream::iter(std::iter::from_fn(move || {
        if !text.is_empty() {
            return Some(Ok::<_, Infallible>(text.split_to(text.len().min(CHUNK_BYTES))));
        }
        let (consumer, progress) = unsaved.take()?;
        if let Err(error) = consumer.save(&progress) {
            tracing::warn!(%error, "cannot save the cursor of an IntelMQ consumer; it will receive the same events again");
        }
        None
    })))
}
