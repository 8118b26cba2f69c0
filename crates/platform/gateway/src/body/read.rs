//! Reads the body of a request.

use std::io::Write;
use std::time::Duration;

use axum::body::Body;
use axum::http::StatusCode;
use futures::StreamExt;
use tokio::time::{Instant, timeout_at};

use super::{BoundedBuffer, MinThroughput};
use crate::error::HttpError;

/// Clients that send more slowly are disconnected.
const MIN_THROUGHPUT: MinThroughput = MinThroughput { grace: Duration::from_secs(10), bytes_per_s: 512 << 10 };

/// Reads a body within limits of size and time.
pub async fn read_body(body: Body, bytes_max: usize) -> Result<Vec<u8>, HttpError> {
    read_body_with_throughput(MIN_THROUGHPUT, body, bytes_max).await
}

async fn read_body_with_throughput(
    throughput: MinThroughput,
    body: Body,
    bytes_max: usize,
) -> Result<Vec<u8>, HttpError> {
    let too_large = || {
        let message = format!("The body cannot be decompressed, or has more than {bytes_max} bytes.");
        HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message)
    };
    let too_slow = |_| HttpError::new(StatusCode::REQUEST_TIMEOUT, "The request body was sent too slowly.");

    let began = Instant::now();
    let mut pieces = body.into_data_stream();
    let mut text = BoundedBuffer::with_limit(bytes_max);
    loop {
        let deadline = began + throughput.allowed_time(text.bytes_written());
        let Some(piece) = timeout_at(deadline, pieces.next()).await.map_err(too_slow)? else {
            return Ok(text.into_bytes());
        };
        text.write_all(&piece.map_err(|_| too_large())?).map_err(|_| too_large())?;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn a_stalled_body_times_out() {
        let begun = futures::stream::iter([Ok::<_, std::io::Error>("{")]);
        let body = Body::from_stream(begun.chain(futures::stream::pending()));
        let throughput = MinThroughput { grace: Duration::from_millis(50), ..MIN_THROUGHPUT };
        assert!(timeout(MIN_THROUGHPUT.grace, read_body_with_throughput(throughput, body, 9)).await.unwrap().is_err());
    }
}
