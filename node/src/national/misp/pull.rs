//! Events for MISP servers that pull or read the feed: with tombstones for what earlier versions had, and with UUIDs that MISP accepts.

use std::io;
use std::sync::Arc;

use axum::response::Response;
use cresset_interop::misp::server::EventName;
use cresset_policy::Surface;
use tokio::time::Instant;

use super::events::or_none;
use super::outlet::telling;
use super::refusal::Refusal;
use crate::national::Side;
use crate::national::authenticate::Caller;

/// Responds with one event.
pub(super) async fn event(
    side: Arc<Side>,
    caller: Caller,
    surface: Surface,
    name: EventName,
) -> Result<Response, Refusal> {
    let asked_at = Instant::now();
    let response = telling(side, caller, surface, move |reader, out| {
        let pulled = reader.pulled(name)?.ok_or_else(Refusal::no_event)?;
        // Only a pull skips an event in which nothing lives.
        let mut lacks_last_word = surface == Surface::Misp && pulled.is_over();
        let portions = pulled.portions().map(|portion| {
            let mut portion = portion.ok_or(io::ErrorKind::InvalidData)?;
            if std::mem::take(&mut lacks_last_word) {
                portion.add_last_word();
            }
            portion.lower_analyst_data();
            Ok(portion)
        });
        pulled.history.write(portions, out).map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => Refusal::no_event(),
            _ => Refusal::stopped(),
        })
    });
    let response = match response.await {
        Err(refusal) if refusal.is_nothing() => Ok(None),
        response => response.map(Some),
    };
    or_none(asked_at, response).await
}
