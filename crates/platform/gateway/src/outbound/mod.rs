//! Requests and connections to servers outside the consortium. All of them go through this module.
//!
//! URLs and DNS responses are untrusted, so an [`OutboundClient`] guards against server-side request forgery: it is bound to one server,
//! uses HTTPS (but see [`OutboundClient::new_allowing_plain_http`]), checks the [`AllowList`] when it connects, and follows no redirects.
//! Credentials for one host therefore cannot reach another.

mod allow_list;
mod error;
mod fallback;
mod settings;
mod stream;

use std::io::Write;
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{HeaderMap, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Proxy, RequestBuilder, StatusCode};
use rustls::ClientConfig;
use url::{Host, Url};

use crate::body::BoundedBuffer;
use error::{BlockedName, QUOTE_CHARS_MAX};
use fallback::{WithFallback, may_be_rejected_hello};

pub use allow_list::{AllowList, deserialise_networks};
pub use error::OutboundError;
pub use ipnet::IpNet;
pub(crate) use settings::pinned_tls_config;
pub use settings::{EgressSettings, SecretError, deserialise_label, read_secret};
pub use stream::{TlsEndpoint, TlsStream};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest pause within a response body. Before its headers a server may take all of [`RESPONSE_TIMEOUT`], for example to save a large
/// event.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// Timeout for a whole response, so that a server cannot trickle it for ever.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
const USER_AGENT: &str = "Cresset";

/// A client for one server.
#[derive(Clone, Debug)]
pub struct OutboundClient {
    base: Url,
    allow_list: Arc<AllowList>,
    is_proxied: bool,
    idle_timeout: Duration,
    http: WithFallback<Client>,
}

/// A complete response.
#[derive(Clone, Debug)]
pub struct OutboundResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    /// Its body, decompressed.
    pub body: Vec<u8>,
}

impl OutboundResponse {
    /// The `Location` of a redirect; empty if it names none.
    pub fn redirect_target(&self) -> Option<&str> {
        let target = self.headers.get(LOCATION).and_then(|target| target.to_str().ok());
        is_redirect(self.status).then_some(target.unwrap_or_default())
    }
}

fn is_redirect(status: StatusCode) -> bool {
    status.is_redirection() && status != StatusCode::NOT_MODIFIED
}

impl OutboundClient {
    /// Validates the URL and the settings. Nothing is sent yet.
    pub fn new(address: &str, egress: &EgressSettings) -> Result<Self, OutboundError> {
        Self::new_with_allowed_schemes(address, egress, &["https"])
    }

    /// As [`OutboundClient::new`], but the URL may be plain HTTP. Only for requests that hold no secret and whose responses the caller verifies by
    /// their signature: most time-stamp authorities offer nothing else.
    pub fn new_allowing_plain_http(address: &str, egress: &EgressSettings) -> Result<Self, OutboundError> {
        Self::new_with_allowed_schemes(address, egress, &["https", "http"])
    }

    /// As [`OutboundClient::new`], but the URL may be plain HTTP if the server is on this machine and no proxy is in between.
    pub fn new_allowing_loopback_http(address: &str, egress: &EgressSettings) -> Result<Self, OutboundError> {
        let is_local = Url::parse(address).is_ok_and(|url| url.host_str().is_some_and(is_loopback));
        let schemes: &[&str] = if is_local && egress.proxy.is_none() { &["https", "http"] } else { &["https"] };
        Self::new_with_allowed_schemes(address, egress, schemes)
    }

    /// Creates a client that can reach only the server at `address`, and only if the allow list permits it.
    fn new_with_allowed_schemes(
        address: &str,
        egress: &EgressSettings,
        schemes: &[&str],
    ) -> Result<Self, OutboundError> {
        let base = parse_base_url(address, schemes)?;

        let allow_list = Arc::new(egress.allow_list.clone());
        // Names are checked by the resolver, which never sees a literal address.
        allow_list.check_ip_literal(&base)?;

        let proxy = egress.proxy.as_deref().map(parse_proxy_url).transpose()?;
        let proxy_host = proxy.as_ref().and_then(|url| url.host_str().map(str::to_owned));

        let resolver = Arc::new(allow_list::AllowListResolver { allow_list: allow_list.clone(), proxy: proxy_host });
        let is_proxied = proxy.is_some();
        let http =
            egress.load_tls_configs()?.try_map(|tls| build_http_client(&base, tls, resolver.clone(), proxy.clone()))?;
        Ok(Self { base, allow_list, is_proxied, idle_timeout: IDLE_TIMEOUT, http })
    }

    /// Builds a POST request for the server's URL itself.
    pub fn build_post_request(&self) -> RequestBuilder {
        self.http.preferred.post(self.base.clone())
    }

    /// Builds a GET request for the server's URL itself.
    pub fn build_get_request(&self) -> RequestBuilder {
        self.http.preferred.get(self.base.clone())
    }

    /// Builds a request for a path below the server's URL. The path cannot change the host.
    pub fn build_request(&self, method: Method, path: &str) -> RequestBuilder {
        self.build_request_with_query(method, path, None)
    }

    /// Like `request`, with a query string that is sent unchanged.
    pub fn build_request_with_query(&self, method: Method, path: &str, query: Option<&str>) -> RequestBuilder {
        let mut url = self.base.clone();
        url.set_query(query);
        url.set_path(&format!("{}/{path}", self.base.path().trim_end_matches('/')));
        self.http.preferred.request(method, url)
    }

    /// Sends a request and reads a response of at most `bytes_max` after decompression.
    pub async fn send(&self, request: RequestBuilder, bytes_max: usize) -> Result<OutboundResponse, OutboundError> {
        let response = self.read_response(self.check_host_and_send(request).await?, bytes_max).await?;
        match response.redirect_target() {
            Some(target) => Err(OutboundError::Redirect(redact_url(target).chars().take(QUOTE_CHARS_MAX).collect())),
            None => Ok(response),
        }
    }

    /// Reads the rest of a response. A redirect is returned without its body.
    pub(crate) async fn read_response(
        &self,
        response: reqwest::Response,
        bytes_max: usize,
    ) -> Result<OutboundResponse, OutboundError> {
        let status = response.status();
        let headers = response.headers().clone();
        if is_redirect(status) {
            return Ok(OutboundResponse { status, headers, body: Vec::new() });
        }

        let body = self.read_body(response, bytes_max).await?;
        Ok(OutboundResponse { status, headers, body })
    }

    /// Reads a response's body. Fails if it exceeds `bytes_max`, or if the server pauses for too long.
    async fn read_body(&self, mut response: reqwest::Response, bytes_max: usize) -> Result<Vec<u8>, OutboundError> {
        if response.content_length().is_some_and(|length| length > bytes_max as u64) {
            return Err(OutboundError::TooLarge(bytes_max));
        }

        // The stated length may be absent or wrong, so the limit also applies while reading.
        let mut body = BoundedBuffer::with_limit(bytes_max);
        loop {
            let next = tokio::time::timeout(self.idle_timeout, response.chunk()).await;
            match next {
                Ok(Ok(Some(chunk))) => body.write_all(&chunk).map_err(|_| OutboundError::TooLarge(bytes_max))?,
                Ok(Ok(None)) => break,
                Ok(Err(error)) => return Err(OutboundError::from_reqwest(error)),
                Err(_) => return Err(OutboundError::Timeout),
            }
        }
        Ok(body.into_bytes())
    }

    /// Sends a request and returns the status and headers, also of a redirect. The body is not read, so it may be cut off.
    pub async fn send_ignoring_body(&self, request: RequestBuilder) -> Result<OutboundResponse, OutboundError> {
        let response = self.check_host_and_send(request).await?;
        Ok(OutboundResponse { status: response.status(), headers: response.headers().clone(), body: Vec::new() })
    }

    /// Sends a request, and returns as soon as the headers have arrived.
    pub(crate) async fn check_host_and_send(
        &self,
        request: RequestBuilder,
    ) -> Result<reqwest::Response, OutboundError> {
        if self.is_proxied {
            // The proxy resolves names itself, so check beforehand what can be checked here.
            self.allow_list.check_resolved_host(&self.base).await?;
        }

        let request = request.build().map_err(OutboundError::from_reqwest)?;
        let (client, fallback) = self.http.choose();
        let retry = fallback.zip(request.try_clone());
        let error = match client.execute(request).await {
            Ok(response) => return Ok(response),
            Err(error) => error,
        };

        // Nothing of the request was sent if connecting failed, so it can be repeated.
        let is_handshake_fault = self.base.scheme() == "https"
            && error.is_connect()
            && (error.is_timeout() || may_be_rejected_hello(&error));
        match retry {
            Some((fallback, request)) if is_handshake_fault => {
                let response = fallback.execute(request).await.map_err(OutboundError::from_reqwest)?;
                self.http.record_fallback(self.base.host_str().unwrap_or_default());
                Ok(response)
            }
            _ => Err(OutboundError::from_reqwest(error)),
        }
    }
}

/// Builds an HTTP client that resolves names only through `resolver`, and follows no redirects.
fn build_http_client(
    base: &Url,
    tls: ClientConfig,
    resolver: Arc<allow_list::AllowListResolver>,
    proxy: Option<Url>,
) -> Result<Client, OutboundError> {
    let mut builder = Client::builder()
        .use_preconfigured_tls(tls)
        .https_only(base.scheme() == "https")
        .http1_only()
        .redirect(Policy::none())
        .referer(false)
        // Proxy variables of the environment are ignored.
        .no_proxy()
        .dns_resolver(resolver)
        .user_agent(USER_AGENT)
        .connect_timeout(CONNECT_TIMEOUT)
        .timeout(RESPONSE_TIMEOUT);

    if let Some(proxy) = proxy {
        builder = builder.proxy(Proxy::all(proxy).map_err(OutboundError::from_reqwest)?);
    }
    builder.build().map_err(OutboundError::from_reqwest)
}

/// Parses a server's URL, which must use one of `schemes` and have no user, query or fragment.
fn parse_base_url(address: &str, schemes: &[&str]) -> Result<Url, OutboundError> {
    let address_error = || OutboundError::Address(redact_url(address));
    let base = Url::parse(address).map_err(|_| address_error())?;

    let has_user = !base.username().is_empty() || base.password().is_some();
    if !schemes.contains(&base.scheme()) || has_user || base.query().is_some() || base.fragment().is_some() {
        return Err(address_error());
    }
    Ok(base)
}

/// Whether a URL's host is `localhost` or a loopback address.
pub fn is_loopback(host: &str) -> bool {
    match Host::parse(host) {
        Ok(Host::Domain(name)) => name == "localhost",
        Ok(Host::Ipv4(address)) => address.is_loopback(),
        Ok(Host::Ipv6(address)) => address.is_loopback(),
        Err(_) => false,
    }
}

/// The operator configures the proxy, so it may be at any address and use plain HTTP.
fn parse_proxy_url(address: &str) -> Result<Url, OutboundError> {
    let url = Url::parse(address).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| OutboundError::Proxy(redact_url(address)))
}

/// Removes the userinfo and query from a possibly invalid URL. They may contain secrets, and errors appear in logs and status.
pub fn redact_url(url: &str) -> String {
    let scheme = url.split_once("://").filter(|(scheme, _)| scheme.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    let (scheme, rest) = url.split_at(scheme.map_or(0, |(scheme, _)| scheme.len() + "://".len()));
    let login = rest.rfind('@');
    let query = rest.find('?');
    let shown = rest.get(login.unwrap_or(0)..query.unwrap_or(rest.len())).unwrap_or_default();
    [scheme, login.map_or("", |_| "..."), shown, query.map_or("", |_| "?...")].concat()
}

#[cfg(any(test, feature = "test-util"))]
pub mod fixture;
#[cfg(test)]
mod tests;
