//! A common interface to all targets, with Splunk's HTTP Event Collector and syslog behind it.
//!
//! Splunk only appends, so a withdrawal is an event too, and searches take the highest revision of each id.
//!
//! Syslog (RFC 5424) over TLS (RFC 5425) has no acknowledgements, but a server completes an orderly shutdown only after
//! reading everything (RFC 5425 section 4.4). Each batch therefore uses its own connection.

use std::io::{self, ErrorKind};
use std::time::Duration;

use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{OutboundClient, OutboundError, TlsEndpoint, read_secret};
use cresset_hub::text::format_utc_time;
use reqwest::Method;
use reqwest::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use serde::Serialize;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use url::Url;

use crate::config::{MessageFormat, SiemConfig};
use crate::error::SiemError;
use crate::record::{
    ActivityEvent, DeliveryStamp, EVENTS_PER_REQUEST, SiemRecord, build_ecs_document, format_cef_line,
    serialise_ecs_within_limit,
};
use crate::search::SearchEngine;

/// Validates the settings of an entry and reads its files. Nothing is sent.
pub fn validate_config(config: &SiemConfig) -> Result<(), SiemError> {
    SiemSink::new(config, None).map(drop)
}

/// Checks, without changing anything, that the server responds, accepts the credentials and has no incompatible index.
pub async fn probe(config: &SiemConfig) -> Result<(), SiemError> {
    let sink = SiemSink::new(config, None)?;
    sink.check_access().await?;
    if config.is_activity() {
        return Ok(());
    }
    sink.find_mapping_problem().await?.map_or(Ok(()), |problem| Err(SiemError::Mapping(problem)))
}

pub(crate) enum SiemSink {
    Search(SearchEngine),
    Splunk(Splunk),
    Syslog(Syslog),
}

impl SiemSink {
    /// `hostname` is this hub's host name.
    pub(crate) fn new(config: &SiemConfig, hostname: Option<String>) -> Result<Self, SiemError> {
        if config.is_syslog() {
            Syslog::new(config, hostname).map(Self::Syslog)
        } else if let Some(server) = config.splunk_server() {
            Splunk::new(config, server, hostname).map(Self::Splunk)
        } else {
            SearchEngine::new(config).map(Self::Search)
        }
    }

    /// Checks, without changing anything, that the server responds and accepts the credentials.
    pub(crate) async fn check_access(&self) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.fetch_index_id().await.map(drop),
            Self::Splunk(collector) => collector.check_token().await,
            Self::Syslog(server) => server.probe().await,
        }
    }

    /// Delivers events of the activity record: all of them, or it fails.
    pub(crate) async fn send_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.index_activity(events).await,
            Self::Splunk(collector) => collector.send_activity(events).await,
            Self::Syslog(server) => server.send_activity(events).await,
        }
    }

    /// Prepares the target and returns its identity. If the identity changes, all records must be resent.
    pub(crate) async fn prepare_and_identify_target(&self, config: &SiemConfig) -> Result<String, SiemError> {
        match self {
            Self::Search(engine) => engine.ensure_index().await,
            Self::Splunk(_) | Self::Syslog(_) => self.check_access().await.map(|()| config.describe_destination()),
        }
    }

    /// Describes index fields whose mapping prevents rule matches.
    pub(crate) async fn find_mapping_problem(&self) -> Result<Option<String>, SiemError> {
        match self {
            Self::Search(engine) => engine.find_mapping_problem().await,
            Self::Splunk(_) | Self::Syslog(_) => Ok(None),
        }
    }

    /// Delivers the records and returns those that the target permanently rejects.
    pub(crate) async fn send<'r>(
        &self,
        records: &'r [SiemRecord],
        stamp: DeliveryStamp,
    ) -> Result<Vec<&'r SiemRecord>, SiemError> {
        match self {
            Self::Search(engine) => engine.index_records(records, stamp).await,
            Self::Splunk(collector) => collector.send(records, stamp).await.map(|()| Vec::new()),
            Self::Syslog(server) => server.send(records, stamp).await.map(|()| Vec::new()),
        }
    }

    /// Removes replaced records from the target's disk, if supported.
    pub(crate) async fn expunge_replaced_records(&self) -> Result<(), SiemError> {
        match self {
            Self::Search(engine) => engine.expunge_deleted().await,
            Self::Splunk(_) | Self::Syslog(_) => Ok(()),
        }
    }
}

/// A request is full at this size, which stays below the 1 MB that older collectors allow.
const BATCH_BYTES: usize = 800 << 10;
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// Status codes of the collector.
const SUCCESS: u64 = 0;
const NO_DATA: u64 = 5;

pub(crate) struct Splunk {
    remote: OutboundClient,
    authorization: HeaderValue,
    index: Option<String>,
    hostname: Option<String>,
}

/// Without `host` or `index`, the token's defaults apply.
#[derive(Serialize)]
struct CollectorEvent<'a> {
    time: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    host: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    index: Option<&'a str>,
    source: &'a str,
    sourcetype: &'a str,
    event: &'a Value,
}

impl Splunk {
    /// Validates the settings and reads the token. Nothing is sent yet.
    pub(crate) fn new(config: &SiemConfig, server: &str, hostname: Option<String>) -> Result<Self, SiemError> {
        let (Some(file), None, None) = (&config.key_file, &config.user, config.format) else {
            return Err(SiemError::Setting("Splunk needs `key_file` with a token, and takes no `user` or `format`"));
        };

        let remote =
            OutboundClient::new_allowing_loopback_http(server, &config.egress()).map_err(|error| match error {
                OutboundError::Address(_) => SiemError::Setting(
                    "`url` must be like https://splunk.example:8088/services/collector/event, without a password",
                ),
                error => error.into(),
            })?;

        let token = read_secret(file)?;
        let value = format!("Splunk {}", token.trim_start_matches("Splunk "));
        let mut authorization =
            HeaderValue::try_from(value).map_err(|_| SiemError::Setting("`key_file` contains an invalid token"))?;
        authorization.set_sensitive(true);
        Ok(Self { remote, authorization, index: config.index.clone(), hostname })
    }

    /// Checks the token with an empty request, because the collector's health check accepts any token.
    async fn check_token(&self) -> Result<(), SiemError> {
        match self.post_events(String::new()).await {
            Err(SiemError::Splunk { code: Some(NO_DATA), .. }) => Ok(()),
            outcome => outcome,
        }
    }

    async fn send(&self, records: &[SiemRecord], stamp: DeliveryStamp) -> Result<(), SiemError> {
        let mut batch = String::new();
        for record in records {
            batch.push_str(&self.format_event(stamp.time, "cresset:indicator", &build_ecs_document(record, stamp)));
            if batch.len() >= BATCH_BYTES {
                self.post_events(std::mem::take(&mut batch)).await?;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.post_events(batch).await }
    }

    async fn send_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
        for batch in events.chunks(EVENTS_PER_REQUEST) {
            let mut body = String::new();
            for event in batch {
                body.push_str(&self.format_event(event.time, "cresset:activity", &event.document));
            }
            self.post_events(body).await?;
        }
        Ok(())
    }

    fn format_event(&self, time: u64, sourcetype: &str, event: &Value) -> String {
        let event = CollectorEvent {
            time,
            host: self.hostname.as_deref(),
            index: self.index.as_deref(),
            source: "cresset",
            sourcetype,
            event,
        };
        format!("{}\n", serde_json::json!(event))
    }

    async fn post_events(&self, body: String) -> Result<(), SiemError> {
        let request = self
            .remote
            .build_request(Method::POST, "services/collector/event")
            .timeout(REQUEST_TIMEOUT)
            .header(AUTHORIZATION, &self.authorization)
            .header(CONTENT_TYPE, "application/json")
            // The client would send no length for an empty body.
            .header(CONTENT_LENGTH, body.len())
            .body(body);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await?;

        let reply: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        let code = reply.get("code").and_then(Value::as_u64);
        // The status alone could be that of a sign-in page.
        if response.status.is_success() && code == Some(SUCCESS) {
            return Ok(());
        }
        Err(SiemError::Splunk { status: response.status, code, retry_after: parse_retry_after(&response.headers) })
    }
}

const DEFAULT_PORT: u16 = 6514;
/// Facility `local0`, severity `notice`.
const PRIORITY: u8 = 16 * 8 + 5;
/// Maximum message size: the default of rsyslog, which splits longer messages.
const MESSAGE_BYTES_MAX: usize = 8_096;
const MESSAGES_PER_WRITE: usize = 100;
/// Timeout for each write, and for the server to close the connection.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// How long to wait for the server to reject this client after the handshake.
const REJECTION_WAIT: Duration = Duration::from_millis(300);

pub(crate) struct Syslog {
    endpoint: TlsEndpoint,
    format: MessageFormat,
    hostname: String,
}

impl Syslog {
    /// Validates the settings. Nothing is sent yet.
    fn new(config: &SiemConfig, hostname: Option<String>) -> Result<Self, SiemError> {
        if config.index.is_some() || config.user.is_some() || config.key_file.is_some() {
            return Err(SiemError::Setting(
                "`index`, `user` and `key_file` are for a search engine, whose `url` begins with https://",
            ));
        }

        let is_bare = |url: &Url| url.path().len() <= 1 && !url.as_str().contains(['@', '?', '#']);
        let url = Url::parse(&config.url).ok().filter(is_bare);
        let address = url.as_ref().and_then(|url| Some((url.host_str()?, url.port().unwrap_or(DEFAULT_PORT))));
        let (host, port) = address.ok_or(SiemError::Setting("`url` must be like tls://syslog.example:6514"))?;

        let endpoint = TlsEndpoint::new(host, port, &config.egress())?;
        let hostname = hostname.unwrap_or_else(|| "-".to_owned());
        Ok(Self { endpoint, format: config.format.unwrap_or_default(), hostname })
    }

    /// Checks that the server accepts this client.
    async fn probe(&self) -> Result<(), SiemError> {
        self.send_frames(std::iter::empty()).await
    }

    async fn send(&self, records: &[SiemRecord], stamp: DeliveryStamp) -> Result<(), SiemError> {
        self.send_frames(records.chunks(MESSAGES_PER_WRITE).map(|chunk| self.encode_frames(chunk, stamp))).await
    }

    async fn send_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
        let mut frames = String::new();
        for event in events {
            let message = format!("{}{}", self.format_header(event.time, "activity"), event.document);
            frames.push_str(&format!("{} {message}", message.len()));
        }
        self.send_frames(std::iter::once(frames)).await
    }

    fn format_header(&self, time: u64, kind: impl std::fmt::Display) -> String {
        format!("<{PRIORITY}>1 {} {} cresset - {kind} - ", format_utc_time(time), self.hostname)
    }

    /// Sends messages over a new connection. Syslog has no acknowledgements, so success means that the server
    /// closed it in order.
    async fn send_frames(&self, writes: impl Iterator<Item = String>) -> Result<(), SiemError> {
        let mut stream = self.endpoint.connect().await?;
        for frames in writes {
            run_with_timeout(stream.write_all(frames.as_bytes())).await?;
        }
        run_with_timeout(stream.flush()).await?;

        // A TLS 1.3 server rejects a client only after the handshake. Wait for that, so as not to mistake it for an orderly close.
        if let Ok(early_read) = timeout(REJECTION_WAIT, stream.read(&mut [0])).await {
            let cause = match early_read {
                Err(error) if error.kind() != ErrorKind::UnexpectedEof => error.to_string(),
                _ => "closed".to_owned(),
            };
            return Err(SiemError::Interrupted(cause));
        }

        // The server closes its side only after it has read everything.
        run_with_timeout(stream.shutdown()).await?;
        run_with_timeout(wait_for_close(&mut stream)).await
    }

    /// Prefixes each message with its length in bytes, so that its content cannot break the framing.
    fn encode_frames(&self, records: &[SiemRecord], stamp: DeliveryStamp) -> String {
        let fitted = |record: &SiemRecord| {
            self.format_message(record, stamp).or_else(|| {
                tracing::warn!(record = record.id(), "a value is too long for syslog, and is not sent");
                // Withdraw the id instead, because it may contain an older value.
                self.format_message(&record.to_withdrawal(), stamp)
            })
        };
        records.iter().filter_map(fitted).map(|message| format!("{} {message}", message.len())).collect()
    }

    /// Formats a record as a syslog message. Returns `None` if its value alone exceeds the size limit.
    fn format_message(&self, record: &SiemRecord, stamp: DeliveryStamp) -> Option<String> {
        let header = self.format_header(stamp.time, record.action());
        let bytes_max = MESSAGE_BYTES_MAX.saturating_sub(header.len());
        let body = match self.format {
            MessageFormat::Json => serialise_ecs_within_limit(record, stamp, bytes_max)?,
            MessageFormat::Cef => format_cef_line(record, stamp, bytes_max)?,
        };
        Some(header + &body)
    }
}

async fn run_with_timeout(step: impl Future<Output = io::Result<()>>) -> Result<(), SiemError> {
    let outcome = timeout(STALL_TIMEOUT, step).await.map_err(|_| OutboundError::Timeout)?;
    outcome.map_err(|error| SiemError::Interrupted(error.to_string()))
}

/// Waits until the server closes the connection. A syslog server sends nothing before that.
async fn wait_for_close(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<()> {
    match stream.read(&mut [0]).await {
        Ok(0) => Ok(()),
        Ok(_) => Err(io::Error::other("the server uses another protocol")),
        // Many servers close without a TLS alert. With unread data they would reset the connection.
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(()),
        Err(error) => Err(error),
    }
}
