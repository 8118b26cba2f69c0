//! The pages of the work queue: the inbox, an item's owner and notes, and the stream that keeps the menu's count up to date.

mod events;
mod handover;
mod list;
mod reading;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use cresset_alerts::AlertService;
use cresset_control::inbox::WorkQueue;
use tokio_util::sync::CancellationToken;

pub(crate) use self::handover::{HandoverCard, Queue};
pub(crate) use self::reading::mark_shown_news_as_read;

/// Cancelling `closing` ends the event streams.
pub(crate) fn routes(queue: Arc<WorkQueue>, alerts: Arc<AlertService>, closing: CancellationToken) -> Router {
    Router::new()
        .route("/inbox", get(list::show_inbox))
        .route("/inbox/{id}", get(handover::show_item).post(handover::change_item))
        .route("/events", get(events::stream_counts))
        .with_state((queue, alerts, closing))
}
