//! A control API client with a persistent connection, which avoids the cost of starting `cresset` for each call.

use std::fmt;

use anyhow::{Context, Result};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use hyper::client::conn::http1::{SendRequest, handshake};
use hyper::{Method, Request};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;

use crate::topology::HubSite;

pub(crate) struct ControlConnection {
    sender: SendRequest<Full<Bytes>>,
}

/// An error response from the hub, as opposed to a transport failure.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HubErrorResponse {
    /// Stable code.
    pub(crate) code: String,
    pub(crate) error: String,
    /// What to do next.
    #[serde(default)]
    pub(crate) hint: Option<String>,
}

impl ControlConnection {
    /// Connects to a running hub.
    pub(crate) async fn connect(site: &HubSite) -> Result<Self> {
        let stream = UnixStream::connect(site.control_socket_path())
            .await
            .with_context(|| format!("cannot connect to {}", site.name))?;
        let (sender, connection) = handshake(TokioIo::new(stream)).await?;
        // The task ends when `sender` is dropped.
        tokio::spawn(connection);
        Ok(Self { sender })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&mut self, target: &str) -> Result<T> {
        self.send_request_for_json(Method::GET, target, Bytes::new()).await
    }

    pub(crate) async fn post<T: DeserializeOwned>(&mut self, target: &str, body: Vec<u8>) -> Result<T> {
        self.send_request_for_json(Method::POST, target, body.into()).await
    }

    async fn send_request_for_json<T: DeserializeOwned>(
        &mut self,
        method: Method,
        target: &str,
        body: Bytes,
    ) -> Result<T> {
        self.sender.ready().await?;
        let request = Request::builder().method(method).uri(target).header(hyper::header::HOST, "cresset");
        let answer = self.sender.send_request(request.body(Full::new(body))?).await?;
        let status = answer.status();
        let bytes = answer.into_body().collect().await?.to_bytes();
        if !status.is_success() {
            let refusal: HubErrorResponse =
                serde_json::from_slice(&bytes).with_context(|| format!("{target}: {status}"))?;
            return Err(refusal.into());
        }
        serde_json::from_slice(&bytes).context("unexpected JSON response")
    }
}

impl fmt::Display for HubErrorResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.code, self.error)?;
        self.hint.as_ref().map_or(Ok(()), |hint| write!(f, "\nhint: {hint}"))
    }
}

impl std::error::Error for HubErrorResponse {}
