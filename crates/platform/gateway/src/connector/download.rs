//! Downloads lists, catalogues and advisories.
//!
//! - Redirects are followed, and each server is checked like any other outbound connection.
//! - The key and the client certificate go to the configured origin alone.
//! - No error names the path or query of a request, which may hold a key or a signature.
//! - Every response postpones the connector's next run, because public servers ban clients that retry at once.

use std::collections::HashMap;
use std::path::Path;
use std::time::Duration;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, RequestBuilder, StatusCode};
use thiserror::Error;
use url::{Origin, Url};
use zeroize::Zeroizing;

use super::failure::{ConnectorFailure, parse_retry_after};
use super::handle::ConnectorHandle;
use super::source_key::{Redactor, check_key_placeholder, fill_placeholders, has_placeholder};
use crate::outbound::{EgressSettings, OutboundClient, OutboundError, OutboundResponse, read_secret};

/// The pause after any response, unless the connector's interval is shorter.
const RESPONSE_PAUSE: Duration = Duration::from_secs(300);
const REDIRECTS_MAX: usize = 5;
/// Maximum servers in one run.
const SERVERS_MAX: usize = 16;
/// After this many consecutive unanswered requests to a third-party server, its other files fail without waiting for a timeout.
const MISSES_MAX: usize = 8;

/// The file with a source's key.
pub struct KeyFile<'a> {
    /// Where it is.
    pub path: &'a Path,
    /// The header that carries the key. By default `Authorization`, or none if the URL has `{key}`.
    pub header: Option<HeaderName>,
}

/// Downloads the files of one source. Create one for each run, to pick up a renewed key or certificate.
pub struct Downloader {
    handle: ConnectorHandle,
    url: Url,
    egress: EgressSettings,
    key_header: Option<(HeaderName, HeaderValue)>,
    url_key: Option<Zeroizing<String>>,
    redactor: Redactor,
    clients: Mutex<HashMap<(Origin, Referrer), OutboundClient>>,
    misses: Mutex<HashMap<Origin, usize>>,
}

/// Who has named the address of a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Referrer {
    /// The configuration, or a link in a file.
    Caller,
    /// A redirect by the configured server, which extends `networks` and `ca` to its target.
    Source,
    /// A redirect by another server.
    ThirdParty,
}

/// Why a download failed.
#[derive(Debug, Error)]
pub enum DownloadError {
    /// The request failed.
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    /// The server did not send the file.
    #[error("the server returned {status}")]
    Status {
        /// What it answered.
        status: StatusCode,
        /// How long it asks not to be contacted.
        retry_after: Option<Duration>,
    },
    /// The hub does not go on. The reason is a phrase that can follow the address.
    #[error("the address {0}")]
    Refused(String),
}

impl Downloader {
    /// Reads the key of the source at `url`. Nothing is sent yet.
    pub fn new(
        handle: &ConnectorHandle,
        url: &Url,
        egress: EgressSettings,
        key_file: Option<KeyFile<'_>>,
    ) -> Result<Self, Problem> {
        check_key_placeholder(url, key_file.is_some()).map_err(Problem::new)?;
        let mut downloader = Self {
            handle: handle.clone(),
            url: url.clone(),
            egress,
            key_header: None,
            url_key: None,
            redactor: Redactor::default(),
            clients: Mutex::default(),
            misses: Mutex::default(),
        };
        let Some(KeyFile { path, header }) = key_file else { return Ok(downloader) };

        let key = read_secret(path).map_err(Problem::new)?;
        downloader.redactor = Redactor::new(&key);
        if header.is_some() || !has_placeholder(url) {
            let mut value = HeaderValue::from_str(&key).map_err(Problem::new)?;
            value.set_sensitive(true);
            downloader.key_header = Some((header.unwrap_or(AUTHORIZATION), value));
        }
        downloader.url_key = has_placeholder(url).then_some(key);
        Ok(downloader)
    }

    /// What cleans messages that quote this source's links or files.
    pub fn redactor(&self) -> &Redactor {
        &self.redactor
    }

    /// [`Self::download`] for a file without which the run fails. If the file repeats the key, that is overwritten.
    pub async fn download_list(
        &self,
        url: &Url,
        conditions: &HeaderMap,
        bytes_max: usize,
    ) -> Result<OutboundResponse, ConnectorFailure> {
        let mut response = self.download(url, conditions, bytes_max).await.map_err(DownloadError::into_failure)?;
        self.redactor.mask_key(&mut response.body);
        Ok(response)
    }

    /// Downloads a file. The status is 200, or 304 if the headers in `conditions` show that it is unchanged.
    pub async fn download(
        &self,
        url: &Url,
        conditions: &HeaderMap,
        bytes_max: usize,
    ) -> Result<OutboundResponse, DownloadError> {
        let mut target = url.clone();
        let mut referrer = Referrer::Caller;
        for _ in 0..=REDIRECTS_MAX {
            self.check_target(&target)?;
            let response = self.send_request(&target, referrer, conditions, bytes_max).await?;
            let status = response.status;
            if status == StatusCode::OK || (status == StatusCode::NOT_MODIFIED && !conditions.is_empty()) {
                return Ok(response);
            }

            let Some(location) = response.redirect_target().filter(|location| !location.is_empty()) else {
                return Err(DownloadError::Status { status, retry_after: parse_retry_after(&response.headers) });
            };
            let next = self.insert_key(&target, referrer).join(location);
            let next = next.map_err(|_| DownloadError::Refused("redirects to an invalid address".to_owned()))?;

            let is_vouched_for = self.is_configured_server(&target)
                || (referrer == Referrer::Source && next.origin() == target.origin());
            referrer = if is_vouched_for { Referrer::Source } else { Referrer::ThirdParty };
            target = next;
        }

        Err(DownloadError::Refused(format!("redirects more than {REDIRECTS_MAX} times")))
    }

    fn is_configured_server(&self, target: &Url) -> bool {
        target.origin() == self.url.origin()
    }

    fn check_target(&self, target: &Url) -> Result<(), DownloadError> {
        if target.scheme() != "https" {
            return Err(DownloadError::Refused("leads to an address without HTTPS".to_owned()));
        }
        if self.is_configured_server(target) {
            return Ok(());
        }

        // A server that has moved redirects to the same path, with the key in it.
        let server = self.redactor.redact(&target.origin().ascii_serialization());
        if self.redactor.has_key(target.as_str()) {
            return Err(DownloadError::Refused(format!("would pass the key on to {server}")));
        }
        if self.misses.lock().get(&target.origin()).is_some_and(|misses| *misses >= MISSES_MAX) {
            return Err(DownloadError::Refused(format!("leads to {server}, which does not answer")));
        }
        Ok(())
    }

    /// Replaces `{key}`, except in a redirect: no server may choose where the key stands.
    fn insert_key(&self, target: &Url, referrer: Referrer) -> Url {
        let mut url = target.clone();
        if let Some(key) = &self.url_key
            && referrer == Referrer::Caller
            && self.is_configured_server(target)
        {
            url.set_path(&fill_placeholders(target.path(), key));
            url.set_query(target.query().map(|query| fill_placeholders(query, key)).as_deref());
        }
        url
    }

    /// Sends one request, and counts how often in a row the server has not answered.
    async fn send_request(
        &self,
        target: &Url,
        referrer: Referrer,
        conditions: &HeaderMap,
        bytes_max: usize,
    ) -> Result<OutboundResponse, DownloadError> {
        let client = self.get_or_create_client(target, referrer)?;
        let request = self.build_request(&client, &self.insert_key(target, referrer)).headers(conditions.clone());
        let response = match client.check_host_and_send(request).await {
            Ok(head) => {
                self.handle.pause_within_interval(RESPONSE_PAUSE);
                client.read_response(head, bytes_max).await
            }
            Err(error) => Err(error),
        };

        let is_unanswered = matches!(response, Err(OutboundError::Connection(_) | OutboundError::Timeout));
        let mut misses = self.misses.lock();
        let count = misses.entry(target.origin()).or_default();
        *count = if is_unanswered { *count + 1 } else { 0 };
        Ok(response?)
    }

    fn build_request(&self, client: &OutboundClient, url: &Url) -> RequestBuilder {
        let request = client.build_request_with_query(Method::GET, url.path().trim_start_matches('/'), url.query());
        match &self.key_header {
            Some((name, key)) if self.is_configured_server(url) => request.header(name, key),
            _ => request,
        }
    }

    fn get_or_create_client(&self, target: &Url, referrer: Referrer) -> Result<OutboundClient, DownloadError> {
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&(target.origin(), referrer)) {
            return Ok(client.clone());
        }
        if clients.len() >= SERVERS_MAX {
            return Err(DownloadError::Refused(format!("is on one server too many: a source may use {SERVERS_MAX}")));
        }

        let configured = self.egress.clone();
        let egress = if self.is_configured_server(target) {
            configured
        } else if referrer == Referrer::Source {
            EgressSettings { certificate: None, key: None, adds_system_authorities: true, ..configured }
        } else {
            EgressSettings { proxy: configured.proxy, ..EgressSettings::default() }
        };

        let client = OutboundClient::new(&target.origin().ascii_serialization(), &egress)?;
        Ok(clients.entry((target.origin(), referrer)).or_insert(client).clone())
    }
}

impl DownloadError {
    fn into_failure(self) -> ConnectorFailure {
        match &self {
            Self::Outbound(error) => error.problem().into(),
            Self::Refused(_) => Problem::hinted(&self, "if the source has moved, put its new address in `url`").into(),
            Self::Status { retry_after, .. } => {
                let hint = "check `url`, and the key if it needs one; if the server blocks this machine, use a mirror";
                ConnectorFailure::new(&Problem::hinted(&self, hint)).with_retry_after(*retry_after)
            }
        }
    }
}
