//! A webhook receiver on loopback that checks signatures as the manual describes.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use aws_lc_rs::hmac;
use axum::Router;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::post;
use data_encoding::BASE64;
use serde_json::Value;
use tokio::net::TcpListener;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// For test networks only.
const KEY: &str = "the signing key of a test network";
const DEADLINE: Duration = Duration::from_secs(120);

/// A receiver that runs until its runtime is dropped.
pub(crate) struct Webhook {
    url: String,
    key_file: PathBuf,
    calls: UnboundedReceiver<(Instant, Value)>,
}

impl Webhook {
    /// Starts it, with its key file in a directory.
    pub(crate) async fn start(directory: &Path) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let key_file = directory.join("webhook.key");
        std::fs::write(&key_file, KEY)?;
        let url = format!("http://{}/hooks/test", listener.local_addr()?);
        let (sender, calls) = unbounded_channel();
        tokio::spawn(
            axum::serve(listener, Router::new().route("/hooks/test", post(verify_and_queue_call)).with_state(sender))
                .into_future(),
        );
        Ok(Self { url, key_file, calls })
    }

    /// The `[[notify]]` settings for this receiver.
    pub(crate) fn format_notification_config(&self) -> String {
        format!("url = {:?}\nkey_file = {:?}\nnetworks = [\"127.0.0.1\"]\n", self.url, self.key_file)
    }

    /// The time and body of the next call; `None` if none comes in time.
    pub(crate) async fn next_call(&mut self) -> Option<(Instant, Value)> {
        tokio::time::timeout(DEADLINE, self.calls.recv()).await.ok().flatten()
    }

    /// Skips to the next call about an alert; returns its time and body.
    pub(crate) async fn wait_for_alert(&mut self, id: &str) -> Result<(Instant, Value)> {
        loop {
            let (at, body) =
                self.next_call().await.with_context(|| format!("no correctly signed webhook call about {id}"))?;
            if body["cresset"]["id"] == id {
                return Ok((at, body));
            }
        }
    }
}

async fn verify_and_queue_call(
    State(calls): State<UnboundedSender<(Instant, Value)>>,
    headers: HeaderMap,
    body: String,
) -> StatusCode {
    let at = Instant::now();
    let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let signed = format!("{}.{}.{body}", header("webhook-id"), header("webhook-timestamp"));
    let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, KEY.as_bytes()), signed.as_bytes());
    if header("webhook-signature") != format!("v1,{}", BASE64.encode(tag.as_ref())) {
        return StatusCode::UNAUTHORIZED;
    }
    match serde_json::from_str(&body).ok().and_then(|body| calls.send((at, body)).ok()) {
        Some(()) => StatusCode::OK,
        None => StatusCode::BAD_REQUEST,
    }
}
