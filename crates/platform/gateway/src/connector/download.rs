//! Downloads lists, catalogues and advisories.
//!
//! - Redirects are followed, and each server is checked like any other outbound connection.
//! - The key and the client certificate go to the configured origin alone.
//! - No error names the path or query of a request, which may hold a key or a signature.
//! - Every response postpones the connector's next run, because public servers ban clients that retry at once.

use std::collections::HashMap;
use std::fmt;
use std::path::Path;
use std::time::Duration;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use parking_lot::Mutex;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, StatusCode};
use thiserror::Error;
use url::form_urlencoded::byte_serialize;
use url::{Origin, Url};
use zeroize::Zeroizing;

use super::handle::{ConnectorFailure, ConnectorHandle, parse_retry_after};
use crate::outbound::{EgressSettings, OutboundClient, OutboundError, OutboundResponse, read_secret};

/// The default for [`Downloader::response_pause`].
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
    /// The pause after any response, unless the connector's interval is shorter.
    pub response_pause: Duration,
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
            response_pause: RESPONSE_PAUSE,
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
        let url = self.insert_key(target, referrer);
        let mut request = client.build_request_with_query(Method::GET, url.path().trim_start_matches('/'), url.query());
        if let Some((name, key)) = &self.key_header
            && self.is_configured_server(&url)
        {
            request = request.header(name, key);
        }
        let request = request.headers(conditions.clone());
        let response = match client.check_host_and_send(request).await {
            Ok(head) => {
                self.handle.pause_within_interval(self.response_pause);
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

/// What stands for the key in a URL: as it is written, and as a parsed path has it.
const PLACEHOLDERS: [&str; 2] = ["{key}", "%7Bkey%7D"];
/// A shorter key occurs in messages and signed addresses by chance, so it is recognised only as a whole word.
const DISTINCT_BYTES_MIN: usize = 8;
/// A shorter key could be part of an indicator, which must not be changed.
const MASKED_BYTES_MIN: usize = 16;

/// Checks the use of `{key}` in the `url` of a section.
pub fn check_key_placeholder(url: &Url, has_key_file: bool) -> Result<(), &'static str> {
    if url.authority().contains('{') {
        return Err("`{key}` can stand only in the path or the query of `url`");
    }
    if has_placeholder(url) && !has_key_file {
        return Err("the address needs a key: get one from the provider, and name its file in `key_file`");
    }
    Ok(())
}

fn has_placeholder(url: &Url) -> bool {
    PLACEHOLDERS.iter().any(|placeholder| url.as_str().contains(placeholder))
}

/// Puts the key into a path or query.
fn fill_placeholders(text: &str, key: &str) -> String {
    PLACEHOLDERS.iter().fold(text.to_owned(), |text, placeholder| text.replace(placeholder, &percent_encode(key)))
}

fn percent_encode(key: &str) -> String {
    byte_serialize(key.as_bytes()).collect::<String>().replace('+', "%20")
}

/// Removes a key and the signatures of addresses from text that a server had a say in.
#[derive(Clone, Default)]
pub struct Redactor {
    /// The key as it is, and as a URL has it.
    spellings: Vec<Zeroizing<String>>,
}

impl fmt::Debug for Redactor {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Redactor").finish_non_exhaustive()
    }
}

impl Redactor {
    pub(super) fn new(key: &str) -> Self {
        // Of `Bearer TOKEN`, a server repeats only the token.
        let token = key.rsplit(' ').next().unwrap_or(key);
        let mut spellings = vec![Zeroizing::new(token.to_owned()), Zeroizing::new(percent_encode(token))];
        spellings.dedup();
        Self { spellings }
    }

    /// Returns a message without the key, and without the login and query of any URL.
    pub fn redact(&self, message: &str) -> String {
        let redact_word = |word: &str| match word.find("https://").or_else(|| word.find("http://")) {
            Some(start) => {
                let (before, url) = word.split_at(start);
                format!("{before}{}", crate::outbound::redact_url(url))
            }
            None => word.to_owned(),
        };
        self.replace_key(message).split(' ').map(redact_word).collect::<Vec<_>>().join(" ")
    }

    fn has_key(&self, text: &str) -> bool {
        self.replace_key(text) != text
    }

    fn replace_key(&self, text: &str) -> String {
        self.spellings.iter().fold(text.to_owned(), |text, key| replace_spelling(&text, key))
    }

    /// Overwrites the key in a file. Banners and error pages repeat the address that was requested.
    fn mask_key(&self, file: &mut [u8]) {
        for key in self.spellings.iter().filter(|key| key.len() >= MASKED_BYTES_MIN) {
            let mut rest = &mut *file;
            while let Some(start) = rest.windows(key.len()).position(|window| window == key.as_bytes()) {
                let (found, after) = rest.split_at_mut(start).1.split_at_mut(key.len());
                found.fill(b'x');
                rest = after;
            }
        }
    }
}

fn replace_spelling(text: &str, key: &str) -> String {
    let mut parts = text.split(key);
    let mut replaced = parts.next().unwrap_or_default().to_owned();
    for after in parts {
        let is_word = !replaced.ends_with(char::is_alphanumeric) && !after.starts_with(char::is_alphanumeric);
        replaced.push_str(if is_word || key.len() >= DISTINCT_BYTES_MIN { "{key}" } else { key });
        replaced.push_str(after);
    }
    replaced
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_loses_the_key_and_signatures() {
        let message = "https://a.example/s3cret%2Fkey/a.json?Signature=x is not for s3cret/key";
        assert_eq!(
            Redactor::new("Bearer s3cret/key").redact(message),
            "https://a.example/{key}/a.json?... is not for {key}"
        );
        assert_eq!(Redactor::new("ab").redact("table /ab/"), "table /{key}/");
    }
}
