//! Syslog (RFC 5424) over TLS (RFC 5425).
//!
//! Syslog has no acknowledgements, but a server completes an orderly shutdown only after reading everything (RFC 5425 section 4.4).
//! Each batch therefore uses its own connection.

use std::io::{self, ErrorKind};
use std::time::Duration;

use cresset_gateway::outbound::{OutboundError, TlsEndpoint};
use cresset_hub::text::format_utc_time;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use url::Url;

use crate::activity_event::ActivityEvent;
use crate::config::{MessageFormat, SiemConfig};
use crate::error::SiemError;
use crate::record::{DeliveryStamp, SiemRecord, format_cef_line, serialise_ecs_within_limit};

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
    pub(crate) fn new(config: &SiemConfig, hostname: Option<String>) -> Result<Self, SiemError> {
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
    pub(crate) async fn probe(&self) -> Result<(), SiemError> {
        self.send_frames(std::iter::empty()).await
    }

    pub(crate) async fn send(&self, records: &[SiemRecord], stamp: DeliveryStamp) -> Result<(), SiemError> {
        self.send_frames(records.chunks(MESSAGES_PER_WRITE).map(|chunk| self.encode_frames(chunk, stamp))).await
    }

    pub(crate) async fn send_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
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
