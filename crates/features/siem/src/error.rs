//! Errors of a SIEM stream.

use std::time::Duration;

use cresset_gateway::connector::ConnectorFailure;
use cresset_gateway::outbound::{OutboundError, SecretError};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_provenance::StoreError;
use reqwest::StatusCode;
use thiserror::Error;

/// A stream failure. Messages never quote an indicator.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum SiemError {
    /// A setting is invalid.
    #[error("{0}")]
    Setting(&'static str),
    /// Two entries would share their state or their index.
    #[error("another entry has the same {0}")]
    Duplicate(&'static str),
    /// The password or key cannot be read.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The server cannot be reached.
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    /// The hub's database failed.
    Store(#[from] StoreError),
    /// The account is unknown, disabled, removed or ambiguous.
    Account(String),
    /// The search engine rejected a request.
    Refused {
        /// The attempted operation.
        action: &'static str,
        /// The status of the response, or of one item in it.
        status: StatusCode,
        /// The server's error type. The accompanying reason is omitted, because it quotes documents.
        kind: Option<String>,
        /// The server's `Retry-After` delay.
        retry_after: Option<Duration>,
    },
    /// Splunk's HTTP Event Collector rejected a request, or another server responded.
    Splunk {
        /// The status of the response.
        status: StatusCode,
        /// Splunk's own status code.
        code: Option<u64>,
        /// The server's `Retry-After` delay.
        retry_after: Option<Duration>,
    },
    /// The existing index has field types that detection rules cannot match.
    Mapping(String),
    /// The response is not from OpenSearch or Elasticsearch.
    Response,
    /// The syslog server closed the connection before reading all messages.
    Interrupted(String),
}

impl Diagnostic for SiemError {
    /// Explains to the operator why indicators cannot be delivered to a security monitoring system (SIEM). Returns
    /// a message, with a hint at the remedy where one is known.
    fn problem(&self) -> Problem {
        match self {
            Self::Outbound(error) => error.problem(),
            Self::Store(error) => error.problem().context("the hub's database failed"),

            // The account decides what the SIEM may get. Without one, it may keep nothing.
            Self::Account(name) => Problem::hinted(
                format!(
                    "`{name}` does not name exactly one enabled account, or its account was removed, so all \
                 indicators are withdrawn"
                ),
                "set `account` to an id from `cresset account list`",
            ),

            // The server has rejected a request: OpenSearch or Elasticsearch here, Splunk below.
            Self::Refused { action, status, kind, .. } => {
                let kind = kind.as_ref().map_or_default(|kind| format!(", {kind}"));
                let hint = suggest_search_engine_remedy(*status).map(str::to_owned);
                Problem { message: format!("cannot {action}: HTTP {status}{kind}"), hint }
            }
            Self::Splunk { status, code, .. } => {
                let code_suffix = code.map_or_default(|code| format!(", code {code}"));
                let hint = suggest_splunk_remedy(*status, *code).map(str::to_owned);
                Problem { message: format!("Splunk accepts no events: HTTP {status}{code_suffix}"), hint }
            }

            // The server is reachable, but is not set up as expected.
            Self::Mapping(difference) => Problem::hinted(
                format!("the index has an incompatible mapping, so rules can miss indicators: {difference}"),
                "delete the index, and the hub creates and fills it again",
            ),
            Self::Response => Problem::hinted(
                "invalid response",
                "`url` must be the REST API of OpenSearch or Elasticsearch, usually port 9200",
            ),
            Self::Interrupted(cause) => Problem::hinted(
                format!("the syslog server ended the connection early: {cause}"),
                "the server may require a client `certificate`",
            ),

            // Mistakes in the configuration need no more than their own message.
            Self::Setting(..) | Self::Duplicate(..) | Self::Secret(..) => Problem::new(self),
        }
    }
}

impl SiemError {
    pub(crate) fn to_connector_failure(&self) -> ConnectorFailure {
        let retry_after = match self {
            Self::Refused { retry_after, .. } | Self::Splunk { retry_after, .. } => *retry_after,
            _ => None,
        };
        ConnectorFailure::new(self).with_retry_after(retry_after)
    }
}

fn suggest_search_engine_remedy(status: StatusCode) -> Option<&'static str> {
    Some(match status {
        StatusCode::UNAUTHORIZED => "check `user` and `key_file`",
        StatusCode::FORBIDDEN => "the user must be allowed to write and manage the index, and to add its template",
        StatusCode::CONFLICT => "only one stream may write to an index, and the hub's clock must be right",
        StatusCode::TOO_MANY_REQUESTS => "the server is overloaded, or its disk is full",
        _ => return None,
    })
}

fn suggest_splunk_remedy(status: StatusCode, code: Option<u64>) -> Option<&'static str> {
    Some(match (status, code) {
        (StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, _) => "`key_file` must hold a token that is enabled",
        (StatusCode::SERVICE_UNAVAILABLE | StatusCode::TOO_MANY_REQUESTS, _) => "the server is overloaded",
        (_, Some(7)) => "allow `index` for the token",
        (_, Some(10 | 28)) => "turn off indexer acknowledgement for the token",
        (_, None) => "`url` must be the HTTP Event Collector, usually port 8088",
        _ => return None,
    })
}
