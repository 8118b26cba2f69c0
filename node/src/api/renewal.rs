//! Asking for new keys and a new certificate over the control API.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::{Answer, Api, REQUEST_BYTES_MAX, read};

/// Keys of a hub that change through the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum KeyKind {
    /// The pair that signs the log.
    Log,
    /// A year of encryption keys.
    Encryption,
    /// The key of the certificate.
    Tls,
    /// The key that proves who is at the other end of a connection.
    Authentication,
}

/// `POST /v1/renewal` makes the request for new keys and a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct RenewalOrder {
    /// Which keys are to change; without any a new certificate is enough.
    pub(crate) keys: Vec<KeyKind>,
    /// Let the next encryption key begin as soon as the officers list it.
    pub(crate) at_once: bool,
}

impl Default for RenewalOrder {
    fn default() -> Self {
        Self { keys: vec![KeyKind::Log, KeyKind::Encryption], at_once: false }
    }
}

/// The request, for the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RenewalAnswer {
    /// Whether new log keys are asked for.
    pub(crate) log_keys: bool,
    /// Whether a new TLS key is asked for.
    pub(crate) tls_key: bool,
    /// Whether a new authentication key is asked for.
    pub(crate) authentication_key: bool,
    /// Periods of the new encryption keys.
    pub(crate) encryption_periods: Vec<u64>,
    /// Digest of the request in hexadecimal, for a second channel.
    pub(crate) digest: String,
    /// The request file in hexadecimal.
    pub(crate) request: String,
    /// The new encryption keys under the recovery key and the wrapped software keys, in hexadecimal, if there are any.
    pub(crate) supplement: Option<String>,
}

/// `POST /v1/crl` takes in the issuing CA's revocation list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RevocationAnswer {
    /// How many certificates it names.
    pub(crate) entries: usize,
    /// How many of them count; rosters up to the one in force overrule the others.
    pub(crate) counting: usize,
    /// Version of the roster in force.
    pub(crate) roster: u64,
    /// POSIX seconds at which the next one is due.
    pub(crate) next_update: u64,
}

/// The routes.
pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new().route("/v1/renewal", post(renewal)).route("/v1/crl", post(revocation_list))
}

async fn revocation_list(State(api): State<Arc<Api>>, body: Body) -> Answer<RevocationAnswer> {
    let body = read(body, REVOCATION_LIST_BYTES_MAX).await?;
    Ok(Json(api.hub.take_in_revocations(body).await?))
}

async fn renewal(State(api): State<Arc<Api>>, body: Body) -> Answer<RenewalAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let order = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.renew(order).await?))
}
