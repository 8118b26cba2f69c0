//! Lets streamed responses take turns, because each holds much memory until its client has read it.

use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use cresset_gateway::body::StreamingBodyMarker;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_protocol::ids::ObjectUuid;
use futures::{FutureExt, StreamExt};
use tokio::sync::Semaphore;

use super::error::Result;

/// A stream holds up to 64 MiB: the compressed event, and the part that is being written.
const STREAMS_MAX: usize = 8;
const STREAMS_PER_ORGANISATION: usize = 3;

pub(crate) struct StreamLimit {
    all: Arc<Semaphore>,
    per_organisation: KeyedSemaphore<ObjectUuid>,
}

impl StreamLimit {
    pub(crate) fn new() -> Self {
        Self {
            all: Arc::new(Semaphore::new(STREAMS_MAX)),
            per_organisation: KeyedSemaphore::new(STREAMS_PER_ORGANISATION),
        }
    }

    /// Returns the response that `begin` makes. If that turns out to be a stream and has to wait, it is dropped, so
    /// that it holds no memory meanwhile, and begun again.
    pub(super) async fn respond_in_turn<F: Future<Output = Result<Response>>>(
        &self,
        organisation: ObjectUuid,
        begin: impl Fn() -> F,
    ) -> Result<Response> {
        let take_turn = || async {
            let own = self.per_organisation.get_or_create(organisation).acquire_owned().await;
            (own, self.all.clone().acquire_owned().await)
        };

        let mut turn = None;
        loop {
            let response = begin().await?;
            if response.extensions().get::<StreamingBodyMarker>().is_none() {
                return Ok(response);
            }
            if let Some(turn) = turn.or_else(|| take_turn().now_or_never()) {
                let keep_turn = move |_: &_| {
                    let _turn = &turn;
                };
                return Ok(response.map(|body| Body::from_stream(body.into_data_stream().inspect(keep_turn))));
            }
            drop(response);
            turn = Some(take_turn().await);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use axum::Extension;
    use axum::body::to_bytes;
    use axum::response::IntoResponse;

    use super::*;

    #[tokio::test]
    async fn a_stream_waits_for_its_turn_and_holds_up_nobody_else() {
        let limit = StreamLimit::new();
        let (own, other) = (ObjectUuid([1; 16]), ObjectUuid([2; 16]));
        let stream = || async { Ok((Extension(StreamingBodyMarker(0)), "event").into_response()) };
        let mut unread = Vec::new();
        for _ in 0..STREAMS_PER_ORGANISATION {
            unread.push(limit.respond_in_turn(own, stream).await.unwrap());
        }

        let mut waiting = pin!(limit.respond_in_turn(own, stream));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(limit.respond_in_turn(other, stream).now_or_never().is_some());
        assert!(limit.respond_in_turn(own, || async { Ok("small".into_response()) }).now_or_never().is_some());

        unread.pop();
        assert_eq!(to_bytes(waiting.await.unwrap().into_body(), usize::MAX).await.unwrap(), "event");
    }
}
