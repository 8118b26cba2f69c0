//! Requests to a hub's listeners.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use super::facts;
use super::transcript::Facts;
use crate::eventually::poll_until_some;
use crate::topology::HubSite;

const READ_TIMEOUT: Duration = Duration::from_secs(120);
const TOO_MANY_REQUESTS: u16 = 429;
/// Headers whose values clients depend on.
const FIXED_HEADERS: [&str; 2] = ["content-type", "allow"];

pub(super) struct Response {
    pub(super) status: u16,
    head: String,
    pub(super) body: String,
}

impl Response {
    pub(super) fn header(&self, name: &str) -> Option<&str> {
        self.headers().find(|(found, _)| *found == name).map(|(_, value)| value)
    }

    fn headers(&self) -> impl Iterator<Item = (&str, &str)> {
        self.head.lines().filter_map(|line| line.split_once(": "))
    }

    /// The status, the fields of the body, and the headers that belong to the API.
    pub(super) fn to_facts(&self, pinned: &[&str]) -> Facts {
        let is_json = self.header("content-type").is_some_and(|kind| kind.contains("/json") || kind.contains("+json"));
        let mut facts = if is_json {
            facts::from_json_text(self.body.as_bytes(), pinned)
        } else {
            facts::from_text(&self.body, pinned)
        };
        facts.insert(format!("status {}", self.status));
        for (name, value) in self.headers() {
            if pinned.contains(&name) {
                facts.insert(format!("{name} = {value:?}"));
            } else if FIXED_HEADERS.contains(&name) {
                facts.extend(value.split(',').map(|item| format!("{name} {item}")));
            } else if name.starts_with("x-") {
                facts.insert(format!("header {name}"));
            }
        }
        facts
    }
}

/// Calls a hub's HTTPS API with an account key, judging its certificate at the given POSIX time. Waits out the rate limit.
pub(super) fn send_https_request(site: &HubSite, time: i64, key: &str, request: &str, body: &str) -> Result<Response> {
    let tls = Arc::new(build_tls_config(site, time)?);
    let media_type =
        if request.contains(" /taxii2/") { "application/taxii+json;version=2.1" } else { "application/json" };
    let headers = format!("Authorization: {key}\r\nAccept: {media_type}\r\nContent-Type: {media_type}\r\n");

    poll_until_some("the rate limit", READ_TIMEOUT, || {
        let connection = ClientConnection::new(tls.clone(), "127.0.0.1".try_into()?)?;
        let outcome = connect(site.national_port)
            .and_then(|stream| send_request(StreamOwned::new(connection, stream), request, &headers, body));

        // Retry only on 429: after other failures, the request may have taken effect.
        match outcome {
            Ok(response) if response.status == TOO_MANY_REQUESTS => Ok(None),
            outcome => Ok(Some(outcome)),
        }
    })?
}

/// Configures a TLS client that trusts only the hub's certificate, and judges it at the given POSIX time.
fn build_tls_config(site: &HubSite, time: i64) -> Result<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(site.api_certificate_path())?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let tls = ClientConfig::builder_with_details(provider, Arc::new(FixedTime(time.unsigned_abs())));
    Ok(tls.with_safe_default_protocol_versions()?.with_root_certificates(roots).with_no_client_auth())
}

#[derive(Debug)]
struct FixedTime(u64);

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0)))
    }
}

/// A session of a hub's console.
pub(super) struct Session {
    port: u16,
    cookie: String,
}

impl Session {
    /// Signs in with a link from `cresset account link`.
    pub(super) fn sign_in_with_link(link: &str) -> Result<Self> {
        let link = reqwest::Url::parse(link)?;
        let mut session = Self { port: link.port().context("the link has no port")?, cookie: String::new() };
        let response = session.send_console_request("POST /signin/link", link.query().unwrap_or_default())?;
        let cookie = response.header("set-cookie").and_then(|cookie| cookie.split(';').next());
        cookie.context("the console refuses the link")?.clone_into(&mut session.cookie);
        Ok(session)
    }

    pub(super) fn send_console_request(&self, request: &str, form: &str) -> Result<Response> {
        let headers = format!("Origin: http://127.0.0.1\r\nCookie: {}\r\n", self.cookie);
        send_request(connect(self.port)?, request, &headers, form)
    }
}

pub(super) fn connect(port: u16) -> Result<TcpStream> {
    let stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.set_read_timeout(Some(READ_TIMEOUT))?;
    Ok(stream)
}

/// One request in HTTP/1.0, whose response is never chunked and ends with the connection.
pub(super) fn send_request(
    mut stream: impl Read + Write,
    request: &str,
    headers: &str,
    body: &str,
) -> Result<Response> {
    let length = body.len();
    stream.write_all(
        format!("{request} HTTP/1.0\r\nHost: 127.0.0.1\r\n{headers}Content-Length: {length}\r\n\r\n{body}").as_bytes(),
    )?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let (head, body) = text.split_once("\r\n\r\n").context("incomplete HTTP response")?;
    let status = head.split(' ').nth(1).and_then(|code| code.parse().ok()).context("invalid HTTP status line")?;
    Ok(Response { status, head: head.to_owned(), body: body.to_owned() })
}
