//! The HTTP client of the issuing service (`protocol-spec/05-membership.md` section 10). Callers verify every response.

use std::time::Duration;

use cresset_network::proxy::{self, Proxy, ProxyError};
use cresset_policy::bundle::BUNDLE_BYTES_MAX;
use cresset_protocol::codec;
use cresset_protocol::ids::RosterVersion;
use cresset_protocol::limits::{
    CERTIFICATE_BYTES_MAX, CERTIFICATE_CHAIN_MAX, REVOCATION_LIST_BYTES_MAX, ROSTER_CHAIN_BYTES_MAX,
    ROSTER_FILE_ROSTERS_MAX, ROSTER_FRAME_BYTES_MAX,
};
use cresset_protocol::membership::chain::RosterFile;
use cresset_protocol::membership::invitation::{JoinMessage, JoinProgress};
use cresset_protocol::membership::renewal::RenewalRequest;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::welcome::CertificateDer;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Method, Request, StatusCode};
use serde::Deserialize;
use thiserror::Error;

use crate::config::HubNetworkConfig;
use crate::http::send_single_request;
use crate::text::escape_untrusted;

/// The lifetime of a connection at the service.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// The status is requested first, so this is how long it takes to notice a service that hangs.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);
const STATUS_BYTES_MAX: usize = 16 << 10;
/// All certificates up to the root, and the CBOR around them.
const CERTIFICATES_BYTES_MAX: usize = CERTIFICATE_CHAIN_MAX * (CERTIFICATE_BYTES_MAX + 8);
/// One roster version, with room for conflicting rosters.
const VERSION_BYTES_MAX: usize = 8 * ROSTER_FRAME_BYTES_MAX;
const MESSAGE_CHARS_MAX: usize = 240;

/// Calls one issuing service, through the hub's proxy if it has one.
#[derive(Debug)]
pub struct DeskClient {
    host: String,
    port: u16,
    proxy: Option<Proxy>,
}

/// `GET /v1/status`. It is unauthenticated, so it only decides what the hub asks for next.
#[derive(Debug, Deserialize)]
pub(super) struct DeskStatus {
    pub(super) consortium: String,
    pub(super) roster_version: u64,
    pub(super) roster_digests: Vec<String>,
    /// SHA-256 of the issuing CA's certificate, in hexadecimal.
    pub(super) issuing_certificate: Option<String>,
    /// Why the service can issue no certificate.
    pub(super) problem: Option<String>,
    /// The first version that a welcome bundle should have.
    welcome_from: u64,
}

impl DeskClient {
    /// A client for `HOST:PORT`. A trailing `@NETWORK`, as the roster shows it, is ignored.
    pub fn new(address: &str, network: &HubNetworkConfig) -> Result<Self, DeskError> {
        let address = address.split_once('@').map_or(address, |(address, _)| address);
        let (host, port) = address.rsplit_once(':').ok_or(DeskError::Address)?;
        if host.is_empty() || host.contains('/') {
            return Err(DeskError::Address);
        }
        let port = port.parse().map_err(|_| DeskError::Address)?;
        Ok(Self { host: host.to_owned(), port, proxy: network.load_proxy()? })
    }

    /// Fetches the welcome bundle of the hub that signed the request, without the old versions of a long chain. Returns it with
    /// the number of versions, from 0 on, that [`Self::fetch_rosters`] has to supply first.
    pub async fn fetch_welcome(&self, request: &RenewalRequest) -> Result<(Vec<u8>, u64), DeskError> {
        let omitted = self.fetch_status().await?.welcome_from;
        if omitted > ROSTER_FILE_ROSTERS_MAX as u64 {
            return Err(DeskError::InvalidResponse);
        }

        let path = if omitted == 0 { "/v1/welcome".to_owned() } else { format!("/v1/welcome/{omitted}") };
        Ok((self.send_request(Method::POST, &path, request.to_bytes(), ROSTER_CHAIN_BYTES_MAX).await?, omitted))
    }

    pub(super) async fn fetch_status(&self) -> Result<DeskStatus, DeskError> {
        let call = tokio::time::timeout(
            STATUS_TIMEOUT,
            self.send_request(Method::GET, "/v1/status", Vec::new(), STATUS_BYTES_MAX),
        );
        let body = call.await.map_err(|_| DeskError::Timeout)??;
        let status: DeskStatus = serde_json::from_slice(&body).map_err(|_| DeskError::InvalidResponse)?;
        Ok(DeskStatus { problem: status.problem.as_deref().map(sanitise_message), ..status })
    }

    pub(super) async fn send_rosters(&self, rosters: Vec<SignedRoster>) -> Result<(), DeskError> {
        self.send_request(Method::POST, "/v1/rosters", RosterFile { rosters }.to_bytes(), STATUS_BYTES_MAX)
            .await
            .map(drop)
    }

    /// The rosters of one version, for the hub that signed the request. They are not verified.
    pub async fn fetch_rosters(
        &self,
        version: RosterVersion,
        request: &RenewalRequest,
    ) -> Result<Vec<SignedRoster>, DeskError> {
        let path = format!("/v1/rosters/{}", version.0);
        let body = self.send_request(Method::POST, &path, request.to_bytes(), VERSION_BYTES_MAX).await?;
        Ok(RosterFile::from_bytes(&body).map_err(|_| DeskError::InvalidResponse)?.rosters)
    }

    pub(super) async fn request_certificates(
        &self,
        request: &RenewalRequest,
    ) -> Result<Vec<CertificateDer>, DeskError> {
        let body =
            self.send_request(Method::POST, "/v1/certificate", request.to_bytes(), CERTIFICATES_BYTES_MAX).await?;
        codec::decode(&body, CERTIFICATES_BYTES_MAX).map_err(|_| DeskError::InvalidResponse)
    }

    /// Leaves an invited hub's request for the officers, unless it is there already, and asks how far they are.
    pub async fn post_join_request(&self, message: &JoinMessage) -> Result<JoinProgress, DeskError> {
        let body = self.send_request(Method::POST, "/v1/join", codec::encode(message), STATUS_BYTES_MAX).await?;
        codec::decode(&body, STATUS_BYTES_MAX).map_err(|_| DeskError::InvalidResponse)
    }

    /// Leaves a request for new keys for the officers.
    pub(super) async fn post_renewal(&self, request: Vec<u8>) -> Result<(), DeskError> {
        self.send_request(Method::POST, "/v1/renewal", request, STATUS_BYTES_MAX).await.map(drop)
    }

    /// Shows that this hub still has its keys.
    pub(super) async fn check_in(&self, request: &RenewalRequest) -> Result<(), DeskError> {
        self.send_request(Method::POST, "/v1/check-in", request.to_bytes(), STATUS_BYTES_MAX).await.map(drop)
    }

    /// The policy bundle of the service's newest roster, or nothing if the service lacks it.
    pub(super) async fn fetch_policy(&self, request: &RenewalRequest) -> Result<Vec<u8>, DeskError> {
        self.send_request(Method::POST, "/v1/policy", request.to_bytes(), BUNDLE_BYTES_MAX).await
    }

    pub(super) async fn fetch_revocation_list(&self) -> Result<Vec<u8>, DeskError> {
        self.send_request(Method::GET, "/v1/crl", Vec::new(), REVOCATION_LIST_BYTES_MAX).await
    }

    /// Sends one HTTP request over a new connection, and returns the body of a 200 response of at most `bytes_max`.
    ///
    /// The server is the consortium's issuing service (the desk), which renews the hubs' certificates. This is
    /// plain HTTP, so callers must verify what they get.
    async fn send_request(
        &self,
        method: Method,
        path: &str,
        body: Vec<u8>,
        bytes_max: usize,
    ) -> Result<Vec<u8>, DeskError> {
        let authority = format!("{}:{}", self.host, self.port);
        let request = Request::builder().method(method).uri(path).header(hyper::header::HOST, authority);
        let request = request.body(Full::new(Bytes::from(body))).map_err(|_| DeskError::Address)?;

        // Connect, through the proxy if there is one, and wait a limited time for the response.
        let stream =
            proxy::connect(self.proxy.as_ref(), &self.host, self.port).await.map_err(DeskError::Unreachable)?;
        let response = tokio::time::timeout(CALL_TIMEOUT, send_single_request(stream, request, bytes_max)).await;

        // The text of a rejection comes from the server, so it is cleaned before anybody sees it.
        match response.map_err(|_| DeskError::Timeout)?.map_err(DeskError::Http)? {
            // The body was cut off or too long.
            None => Err(DeskError::InvalidResponse),
            Some((StatusCode::OK, body)) => Ok(body.into()),
            Some((StatusCode::NOT_FOUND, _)) => Err(DeskError::NotFound),
            Some((status, body)) => Err(DeskError::Rejected {
                status: status.as_u16(),
                message: sanitise_message(&String::from_utf8_lossy(&body)),
            }),
        }
    }
}

/// Shortens the service's text and escapes control characters, since anybody on the path can forge it.
fn sanitise_message(text: &str) -> String {
    escape_untrusted(&text.chars().take(MESSAGE_CHARS_MAX).collect::<String>())
}

/// Why a call to the issuing service failed.
#[derive(Debug, Error)]
pub enum DeskError {
    /// The address does not parse.
    #[error("the address is invalid; expected HOST:PORT")]
    Address,
    /// The proxy settings are invalid.
    #[error(transparent)]
    Proxy(#[from] ProxyError),
    /// No connection was made.
    #[error("cannot connect: {0}")]
    Unreachable(std::io::Error),
    /// The connection broke.
    #[error("the connection failed: {0}")]
    Http(hyper::Error),
    /// No response came in time.
    #[error("the request timed out")]
    Timeout,
    /// The response cannot be used.
    #[error("the response is malformed, truncated or too long")]
    InvalidResponse,
    /// The server does not have the route.
    #[error("the server is not an issuing service, or runs an earlier release")]
    NotFound,
    /// The service refused.
    #[error("the request was rejected with status {status}: \"{message}\"")]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The service's explanation.
        message: String,
    },
}

/// Whether the issuing service worked when the hub last called it, which it does every minute.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeskProbe {
    /// The service's `HOST:PORT`.
    pub address: String,
    /// Why the call failed.
    pub error: Option<String>,
}
