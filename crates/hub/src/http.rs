//! One HTTP/1.1 request over a stream that is already connected.

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};

/// Sends one request. `None` if the response is cut off or too long.
pub async fn send_single_request<S>(
    stream: S,
    request: Request<Full<Bytes>>,
    response_bytes_max: usize,
) -> Result<Option<(StatusCode, Bytes)>, hyper::Error>
where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;

    // The sender is dropped with the response: while it lives, the connection waits for more requests.
    let response = async move {
        let response = sender.send_request(request).await?;
        let status = response.status();
        let body = Limited::new(response.into_body(), response_bytes_max).collect().await;
        Ok(body.ok().map(|body| (status, body.to_bytes())))
    };

    // The connection must be polled while the response is read.
    let (response, _) = tokio::join!(response, connection);
    response
}
