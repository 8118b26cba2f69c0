//! `POST /feeds/lists/{name}`.

use std::sync::Weak;

use axum::Json;
use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use cresset_gateway::body::read_body;
use cresset_gateway::{Caller, GatewayContext, HttpError};
use cresset_hub::access::AccessAction;
use cresset_hub::publish::feed::FeedPublisher;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::FeedChange;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use utoipa::{IntoParams, ToSchema};

use super::connector::LIST_BYTES_MAX;
use crate::files::OUTPUT;

/// Limits how many uploaded lists are parsed at once, because each takes many times its size in memory.
static IMPORTS: Semaphore = Semaphore::const_new(2);

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct EditionParams {
    /// The TLP of a list that states none, such as `green`.
    label: Option<String>,
    /// The PAP of a list that states none. `green` allows blocking.
    pap: Option<String>,
    /// The feed's title; by default its name.
    title: Option<String>,
    /// What columns mean, as `NAME=MEANING`, separated by `;`.
    columns: Option<String>,
    /// The code page of a list that is not Unicode.
    encoding: Option<String>,
    /// How long all hubs keep this edition at most, such as `7d`.
    retention: Option<String>,
    /// By how many per cent an edition may be shorter without confirmation; by default 50.
    max_drop: Option<u8>,
    /// Publish the edition although it looks cut off.
    confirm_edition: Option<bool>,
    /// Count the changes, and publish nothing.
    dry_run: Option<bool>,
}

/// What became of an edition.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct EditionReceipt {
    /// The UUID of the feed's event.
    uuid: String,
    /// The edition's version.
    version: u64,
    /// `published`, `unchanged`, `on-hold`, `not-released`, or `planned` in a dry run.
    state: &'static str,
    /// Blockable values that the last edition lacks.
    added: usize,
    /// Blockable values that only the last edition has.
    dropped: usize,
    /// Blockable values that both have.
    kept: usize,
    /// Values that no other hub gets, or that wait for review.
    held: usize,
    /// Rows and values that give nothing to block.
    ignored: usize,
    /// Why no other hub gets it.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<String>,
    /// What the hub left out or did not understand.
    warnings: Vec<String>,
}

/// Publishes a list of indicators as the next edition of a feed, which replaces the last one.
#[utoipa::path(post, path = "/feeds/lists/{name}", tag = "Block lists",
    params(("name" = String, Path, description = "The feed's name within the caller's organisation."), EditionParams),
    request_body(description = "The whole list; 64 MiB at most.", content_type = "text/plain", content = String),
    responses(
        (status = 200, description = "The edition was accepted.", body = EditionReceipt),
        (status = 400, description = "It is not a list, it needs confirmation, or the feed was withdrawn. Nothing has changed.")
    )
)]
pub(crate) async fn publish_edition(
    State(context): State<GatewayContext>,
    caller: Caller,
    Path(name): Path<String>,
    params: Result<Query<EditionParams>, QueryRejection>,
    body: Body,
) -> Result<Json<EditionReceipt>, HttpError> {
    // Some accounts may only submit documents for an operator's approval, which feeds do not support.
    if !caller.publishes {
        return Err(HttpError::forbidden(
            "A feed needs an account that may publish without review. Ask the hub's operator.",
        ));
    }

    // The query string has the publishing options, such as the sharing label. The body is the list itself.
    let Query(params) = params.map_err(|error| HttpError::bad_request(error.body_text()))?;
    let query = PublishQuery {
        feed: Some(name),
        source: Some(caller.source()),
        account: Some(caller.user_number()),
        label: params.label,
        pap: params.pap,
        title: params.title,
        columns: params.columns,
        encoding: params.encoding,
        retention: params.retention,
        max_drop: params.max_drop,
        confirm_edition: params.confirm_edition.unwrap_or_default(),
        dry_run: params.dry_run.unwrap_or_default(),
        ..PublishQuery::default()
    };

    let list = read_body(body, LIST_BYTES_MAX).await?;
    if context.publisher.check_ready().is_err() {
        return Err(HttpError::new(StatusCode::SERVICE_UNAVAILABLE, "The hub cannot publish at the moment."));
    }

    // In a task of its own, so that a client that disconnects cannot keep a publish out of the access log.
    let published = cresset_tasks::spawn(publish_uploaded_list(context, caller, list, query)).await;

    // The outer error means that the task itself failed; the inner result is that of publishing.
    published.map_err(|error| HttpError::internal(&error))?.map(Json)
}

/// Publishes an uploaded list of indicators, such as today's phishing domains, for the caller's organisation.
/// Returns a receipt that says whether it went out, and how many values were added, dropped and kept compared with
/// the previous upload. A dry run only counts them.
async fn publish_uploaded_list(
    context: GatewayContext,
    caller: Caller,
    list: Vec<u8>,
    query: PublishQuery,
) -> Result<EditionReceipt, HttpError> {
    // Wait for a turn: the number of simultaneous imports is limited.
    let _permit = IMPORTS.acquire().await;

    // The whole list becomes one object, which replaces the feed's previous version (edition).
    let is_dry_run = query.dry_run;
    let publisher = FeedPublisher::Organisation(caller.organisation.uuid);
    let mut response = context.publisher.publish_list(publisher, list, query).await?;
    let object = response.objects.pop().unwrap_or_default();
    let FeedChange { added, dropped, kept, unchanged, counts, .. } = object.feed.unwrap_or_default();

    // Only a new edition goes into the access log.
    if !is_dry_run && !unchanged {
        let uuid = ObjectUuid::parse_hyphenated(&object.uuid).map_err(|error| HttpError::internal(&error))?;
        let reader = context.access.reader(caller.principal(), OUTPUT, Weak::new());
        cresset_tasks::block_in_place(|| reader.write_access_log_entry(AccessAction::Published, &uuid))?;
    }

    // Sum up the outcome in one word for the client.
    let reason = object.not_released.map(|unreleased| unreleased.reason);
    let state = match response.hold {
        // The hub delays the publish, so that it can still be cancelled.
        Some(_) => "on-hold",
        None if is_dry_run => "planned",
        None if unchanged => "unchanged",

        // No other hub gets the list, and `reason` says why.
        None if reason.is_some() => "not-released",
        None => "published",
    };

    Ok(EditionReceipt {
        uuid: object.uuid,
        version: object.version,
        state,
        added,
        dropped,
        kept,
        held: counts.held,
        ignored: counts.ignored,
        reason,
        warnings: object.warnings,
    })
}
