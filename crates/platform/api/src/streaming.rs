//! Bodies of gigabytes on the control socket, which are never in memory as a whole.

use std::io::{self, Read};
use std::pin::Pin;
use std::task::{Context, Poll};

use http_body_util::{BodyExt, Full, Limited};
use hyper::body::{Body, Bytes, Frame, Incoming};
use hyper::client::conn::http1::handshake;
use hyper::header::{HOST, RANGE};
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::runtime::Builder;
use tokio::time::timeout;

use crate::client::{ANSWER_BYTES_MAX, ANSWER_TIMEOUT, Client, ClientError, Query, decode};

/// Read from a file at a time.
const PIECE_BYTES: usize = 1 << 20;

/// What a reader yields. It blocks the runtime, which has nothing else to do.
struct ReaderBody<R>(R);

impl<R: Read + Unpin> Body for ReaderBody<R> {
    type Data = Bytes;
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        let mut piece = Vec::with_capacity(PIECE_BYTES);
        Poll::Ready(match self.get_mut().0.by_ref().take(PIECE_BYTES as u64).read_to_end(&mut piece) {
            Ok(0) => None,
            read => Some(read.map(|_| Frame::data(Bytes::from(piece)))),
        })
    }
}

impl Client {
    /// `POST` with all that `body` yields. It has no deadline, because the hub's work grows with the file.
    pub fn send<T: DeserializeOwned>(
        &self,
        path: &str,
        query: Query,
        body: impl Read + Send + Unpin + 'static,
    ) -> Result<T, ClientError> {
        let request = Request::post(format!("{path}{}", query.0)).header(HOST, "cresset").body(ReaderBody(body));
        block_on(async { decode(&whole(self.begin(request.map_err(ClientError::Request)?).await?).await?) })?
    }

    /// `GET` of a file from a byte on, which `take` gets in pieces. The inner error is that of `take`.
    pub fn download(
        &self,
        path: &str,
        from: u64,
        mut take: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> Result<io::Result<()>, ClientError> {
        let request = Request::get(path).header(HOST, "cresset").header(RANGE, format!("bytes={from}-"));
        let request = request.body(Full::<Bytes>::default()).map_err(ClientError::Request)?;
        block_on(async {
            let response = timeout(ANSWER_TIMEOUT, self.begin(request)).await.map_err(|_| ClientError::Silent)??;
            let mut body = response.into_body();
            while let Some(frame) = timeout(ANSWER_TIMEOUT, body.frame()).await.map_err(|_| ClientError::Silent)? {
                let frame = frame.map_err(|_| ClientError::Cut)?;
                if let Some(Err(error)) = frame.data_ref().map(|piece| take(piece)) {
                    return Ok(Err(error));
                }
            }
            Ok::<_, ClientError>(Ok(()))
        })?
    }

    /// A successful response whose body is still to come.
    async fn begin<B>(&self, request: Request<B>) -> Result<Response<Incoming>, ClientError>
    where
        B: Body<Data = Bytes> + Send + 'static,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let (mut sender, connection) = handshake::<_, B>(TokioIo::new(self.connect().await?)).await?;
        // It ends with the runtime.
        tokio::spawn(connection);
        let response = sender.send_request(request).await?;
        if response.status().is_success() {
            return Ok(response);
        }
        Err(ClientError::Refused(decode(&whole(response).await?)?))
    }
}

async fn whole(response: Response<Incoming>) -> Result<Bytes, ClientError> {
    Ok(Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await.map_err(|_| ClientError::Cut)?.to_bytes())
}

fn block_on<F: Future>(work: F) -> Result<F::Output, ClientError> {
    Ok(Builder::new_current_thread().enable_all().build().map_err(ClientError::Runtime)?.block_on(work))
}
