//! Splunk's HTTP Event Collector.
//!
//! Splunk only appends, so a withdrawal is an event too, and searches take the highest revision of each id.

use std::time::Duration;

use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{OutboundClient, OutboundError, read_secret};
use reqwest::Method;
use reqwest::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue};
use serde::Serialize;
use serde_json::Value;

use crate::activity_event::{ActivityEvent, EVENTS_PER_REQUEST};
use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::record::{DeliveryStamp, SiemRecord, build_ecs_document};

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
    pub(crate) async fn check_token(&self) -> Result<(), SiemError> {
        match self.post_events(String::new()).await {
            Err(SiemError::Splunk { code: Some(NO_DATA), .. }) => Ok(()),
            outcome => outcome,
        }
    }

    pub(crate) async fn send(&self, records: &[SiemRecord], stamp: DeliveryStamp) -> Result<(), SiemError> {
        let mut batch = String::new();
        for record in records {
            batch.push_str(&self.format_event(stamp.time, "cresset:indicator", &build_ecs_document(record, stamp)));
            if batch.len() >= BATCH_BYTES {
                self.post_events(std::mem::take(&mut batch)).await?;
            }
        }
        if batch.is_empty() { Ok(()) } else { self.post_events(batch).await }
    }

    pub(crate) async fn send_activity(&self, events: &[ActivityEvent]) -> Result<(), SiemError> {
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
