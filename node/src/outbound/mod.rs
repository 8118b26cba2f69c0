//! Calls that this hub makes to servers outside the consortium: MISP servers and feeds. There is no other way out over HTTP.
//!
//! Where a call goes is written by people, and names are resolved by machines that others control. So a [`Remote`] is bound to one
//! server for good: https only, to addresses that [`Reach`] allows at the very moment of connecting, and without following redirects.
//! A key that is meant for one host cannot arrive at another.

mod reach;
mod tls;

use std::error::Error as StdError;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use reqwest::header::{HeaderMap, LOCATION};
use reqwest::redirect::Policy;
use reqwest::{Client, Method, Proxy, RequestBuilder, StatusCode};
use thiserror::Error;
use url::Url;

use crate::long_text::LongText;
pub(crate) use reach::{Reach, networks};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest pause within the body of a response. Before its headers a server may take all of [`ANSWER_TIMEOUT`]: MISP saves a whole event
/// first, and gives its own peers as long.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// A whole answer. Whoever sends a byte now and then is given up all the same.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(300);
/// What servers see of this program.
const USER_AGENT: &str = "Cresset";
/// Longest piece of a server's own text that an error repeats.
const QUOTE_CHARS_MAX: usize = 200;

/// The way to a server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Way {
    /// Certificates that it may show or be signed by, in PEM; those of the system if absent.
    pub(crate) ca: Option<PathBuf>,
    /// Where it may be.
    pub(crate) reach: Reach,
    /// HTTP proxy that leads there.
    pub(crate) proxy: Option<String>,
}

/// One server.
#[derive(Clone, Debug)]
pub(crate) struct Remote {
    base: Url,
    reach: Arc<Reach>,
    is_proxied: bool,
    silence_max: Duration,
    http: Client,
}

/// What it answered.
#[derive(Clone, Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: Vec<u8>,
}

impl Remote {
    /// Reads the address of a server and its way. Nothing is sent yet.
    pub(crate) fn new(address: &str, way: &Way) -> Result<Self, OutboundError> {
        let unusable = || OutboundError::Address(address.to_owned());
        let base = Url::parse(address).map_err(|_| unusable())?;
        let has_user = !base.username().is_empty() || base.password().is_some();
        if base.scheme() != "https" || has_user || base.query().is_some() || base.fragment().is_some() {
            return Err(unusable());
        }
        let reach = Arc::new(way.reach.clone());
        // Names are judged when they are resolved; literal addresses never are.
        reach.check_literal(&base)?;
        let proxy = way.proxy.as_deref().map(proxy).transpose()?;
        let proxy_host = proxy.as_ref().and_then(|url| url.host_str().map(str::to_owned));
        let mut http = Client::builder()
            .use_preconfigured_tls(tls::config(way.ca.as_deref())?)
            .https_only(true)
            .http1_only()
            .redirect(Policy::none())
            .referer(false)
            // What the environment says about proxies is for other programs.
            .no_proxy()
            .dns_resolver(Arc::new(reach::Resolver::new(reach.clone(), proxy_host)))
            .user_agent(USER_AGENT)
            .connect_timeout(CONNECT_TIMEOUT)
            .timeout(ANSWER_TIMEOUT);
        let is_proxied = proxy.is_some();
        if let Some(proxy) = proxy {
            http = http.proxy(Proxy::all(proxy).map_err(OutboundError::of)?);
        }
        Ok(Self { base, reach, is_proxied, silence_max: SILENCE_MAX, http: http.build().map_err(OutboundError::of)? })
    }

    /// Begins a request for something below the server's address. A path cannot lead to another host.
    pub(crate) fn ask(&self, method: Method, path: &str) -> RequestBuilder {
        let mut url = self.base.clone();
        url.set_path(&format!("{}/{path}", self.base.path().trim_end_matches('/')));
        self.http.request(method, url)
    }

    /// Sends it, and reads an answer of `bytes_max` at most, unpacked.
    pub(crate) async fn send(&self, request: RequestBuilder, bytes_max: usize) -> Result<Answer, OutboundError> {
        if self.is_proxied {
            // The proxy looks names up itself. What is plainly a name of a closed place does not even get there.
            self.reach.check_name(&self.base).await?;
        }
        let mut response = request.send().await.map_err(OutboundError::of)?;
        let (status, headers) = (response.status(), response.headers().clone());
        if status.is_redirection() && status != StatusCode::NOT_MODIFIED {
            let target = headers.get(LOCATION).and_then(|target| target.to_str().ok()).unwrap_or_default();
            return Err(OutboundError::Redirect(target.chars().take(QUOTE_CHARS_MAX).collect()));
        }
        let too_large = OutboundError::TooLarge(bytes_max);
        if response.content_length().is_some_and(|length| length > bytes_max as u64) {
            return Err(too_large);
        }
        let mut body = LongText::up_to(bytes_max);
        loop {
            let chunk =
                tokio::time::timeout(self.silence_max, response.chunk()).await.map_err(|_| OutboundError::Slow)?;
            let Some(chunk) = chunk.map_err(OutboundError::of)? else { break };
            if body.write_all(&chunk).is_err() {
                return Err(too_large);
            }
        }
        Ok(Answer { status, headers, body: body.finish() })
    }
}

/// A proxy is named by the operator: it may be anywhere, and speak plain HTTP.
fn proxy(address: &str) -> Result<Url, OutboundError> {
    let url = Url::parse(address).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
    url.ok_or_else(|| OutboundError::Proxy(address.to_owned()))
}

/// Why there is no answer.
#[derive(Debug, Error)]
pub(crate) enum OutboundError {
    /// Not the address of a server.
    #[error("`{0}` is no address like https://misp.example, without user, `?` and `#`")]
    Address(String),
    /// Not the address of a proxy.
    #[error("`{0}` is no address of a proxy like http://proxy.example:3128")]
    Proxy(String),
    /// Where this hub does not go by itself.
    #[error(
        "`{0}` is not on the public internet\nhint: if that is right, name its network in `networks` of this connection"
    )]
    Closed(String),
    /// The certificates.
    #[error("`{}` holds no usable certificate in PEM", .0.display())]
    Authority(PathBuf),
    /// No certificates at all.
    #[error("this system has no list of certificate authorities\nhint: name one in `ca` of this connection")]
    NoAuthorities,
    /// TLS cannot be set up.
    #[error("TLS cannot be set up for outbound calls")]
    Tls(#[from] rustls::Error),
    /// It took too long.
    #[error("the server did not answer in time")]
    Slow,
    /// It is too long.
    #[error("the answer has more than {0} bytes")]
    TooLarge(usize),
    /// The server sends us elsewhere.
    #[error("the server redirects to `{0}`, which is not followed\nhint: use the address that it is really at")]
    Redirect(String),
    /// No connection, or it broke.
    #[error("no answer: {0}")]
    Broken(String),
}

impl OutboundError {
    /// Finds what went wrong below the layers that a request goes through.
    fn of(error: reqwest::Error) -> Self {
        let mut cause: Option<&(dyn StdError + 'static)> = Some(&error);
        let mut deepest = String::new();
        while let Some(fault) = cause {
            if let Some(reach::ClosedName(name)) = fault.downcast_ref() {
                return Self::Closed(name.clone());
            }
            deepest = fault.to_string();
            cause = fault.source();
        }
        if error.is_timeout() {
            return Self::Slow;
        }
        Self::Broken(deepest.chars().take(QUOTE_CHARS_MAX).collect())
    }

    /// Whether it says something about this one answer only: others may still come.
    pub(crate) const fn is_of_one_answer(&self) -> bool {
        matches!(self, Self::TooLarge(_))
    }
}

/// Where common systems keep the authorities that they trust.
const SYSTEM_AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The system's own list, as one file.
fn system_authorities() -> Option<&'static Path> {
    SYSTEM_AUTHORITIES.iter().map(Path::new).find(|path| path.is_file())
}

#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod tests;
