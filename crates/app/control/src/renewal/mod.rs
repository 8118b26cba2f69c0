//! New keys, certificates and revocation lists.

pub mod commands;

use std::ops::Not;
use std::sync::Arc;

use axum::Router;
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::enrol::finish::{self, WelcomeReport};
use cresset_hub::lifecycle::renewal::RenewalError;
use cresset_hub::lifecycle::renewal::request::{RenewalOptions, prepare_renewal};
use cresset_hub::membership::revocation;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use cresset_protocol::membership::packet::PACKET_BYTES_MAX;
use cresset_protocol::signing::EncryptionPublicKey;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use crate::status::StatusService;
use crate::status::types::{CsafKeyMonitor, TransferMonitor};

/// The holders of the keys that a renewal can replace.
#[derive(Clone)]
struct KeyHolders {
    lifecycle: Arc<LifecycleService>,
    transfers: Arc<TransferMonitor>,
    csaf: Arc<CsafKeyMonitor>,
}

/// Request: body: the issuing CA's revocation list (5.10), DER or PEM.
/// Response: how many certificates it names, how many of them count under the roster in force and its version, and when
/// the next list is due.
const IMPORT_CRL: Operation<(), RevocationResponse> = Operation::post_query("/v1/crl");

/// Request: body: a welcome bundle (5.9), or a packet with one for this hub.
/// Response: the consortium id, version and expiry of the roster now in force, its active hubs, the fingerprint of the
/// listed recovery key, and warnings.
pub const IMPORT_WELCOME: Operation<(), WelcomeReport> = Operation::post_query("/v1/welcome");

/// Request: `{"keys": ["log", "encryption"], "at_once": false}`, both optional; also `tls`, `authentication`, or none
/// for a certificate alone; `recovery` needs `recovery_key`, the new public key in hexadecimal; `after_leak` generates
/// all four anew, and is refused while keys of an earlier request wait, unless `discard_waiting_keys` is set.
/// Response: request for new keys and a certificate (5.13) with its digest, and the new encryption keys under the
/// recovery key; with `recovery`, under the new one, and the log's `manifest`; in hexadecimal; after a leak, the
/// fingerprints of the replaced `transfer_key` and `csaf_key`.
const RENEW: Operation<KeyRenewalRequest, KeyRenewalResponse> = Operation::post("/v1/renewal");

pub(crate) fn routes(lifecycle: Arc<LifecycleService>, status: &StatusService) -> Router {
    Routes::new(KeyHolders { lifecycle, transfers: status.transfers.clone(), csaf: status.csaf_key.clone() })
        .awaiting(IMPORT_CRL, import_revocation_list)
        .awaiting(IMPORT_WELCOME, async |holders, mut call, ()| {
            let bundle = call.read_body(PACKET_BYTES_MAX).await?;
            Ok(run_blocking(move || finish::adopt_welcome(&holders.lifecycle, &bundle)).await?)
        })
        .blocking(RENEW, renew_keys)
        .finish()
}

async fn import_revocation_list(holders: KeyHolders, mut call: Call, (): ()) -> Result<RevocationResponse, ApiError> {
    let log = holders.lifecycle.log.clone();
    let list = call.read_body(REVOCATION_LIST_BYTES_MAX).await?;
    let work =
        move || revocation::import_list(&log.membership, &list, log.now()).map_err(ServiceError::integrity_error);
    let imported = run_blocking(work).await?;
    Ok(RevocationResponse {
        entries: imported.list.entries.len(),
        counting: imported.entries_in_force,
        roster: imported.roster.0,
        next_update: imported.list.next_update.0,
    })
}

/// Generates new keys, and the request that asks the officers to add them to the roster.
fn renew_keys(holders: &KeyHolders, _: &Call, request: KeyRenewalRequest) -> Result<KeyRenewalResponse, ServiceError> {
    let wants = |kind: KeyKind| request.after_leak || request.keys.contains(&kind);
    let options = RenewalOptions {
        log: wants(KeyKind::Log),
        encryption: wants(KeyKind::Encryption),
        tls: wants(KeyKind::Tls),
        authentication: wants(KeyKind::Authentication),
        at_once: request.at_once,
        recovery_key: parse_recovery_key(&request)?,
        after_leak: request.after_leak,
        discard_waiting_keys: request.discard_waiting_keys,
    };

    let KeyHolders { lifecycle, transfers, csaf } = holders;
    let prepared = prepare_renewal(lifecycle, &options).map_err(|error| match error {
        RenewalError::RecoveryKeyUsed => ServiceError::usage_error(error),
        RenewalError::KeysWait => ServiceError::usage_error(error).with_hint(
            "call all officers: if any has signed a roster with that request, let them finish it and import it; otherwise \
             tell them never to sign it, and add --discard-waiting-keys",
        ),
        RenewalError::LeakPending => ServiceError::usage_error(error)
            .with_hint("let the officers list that request; if it is lost or has expired, repeat `cresset hub renew --after-leak`"),
        error => ServiceError::internal(error),
    })?;
    let manifest = match options.recovery_key {
        Some(_) => Some(HEXLOWER.encode(lifecycle.log.data_dir.load_manifest()?.bytes())),
        None => None,
    };

    // No roster lists the keys for transfers and for CSAF, so they change now.
    let transfer_key = match transfers.service() {
        Some(transfers) if options.after_leak && transfers.has_key()? => Some(transfers.replace_key()?),
        _ => None,
    };
    let csaf_key = match csaf.key() {
        Some(key) if options.after_leak && key.exists()? => Some(key.replace()?),
        _ => None,
    };

    Ok(KeyRenewalResponse {
        log_keys: prepared.log_keys,
        tls_key: prepared.tls_key,
        authentication_key: prepared.authentication_key,
        encryption_periods: prepared.periods.iter().map(|period| period.0).collect(),
        digest: HEXLOWER.encode(&prepared.digest),
        request: HEXLOWER.encode(&prepared.request),
        supplement: prepared.supplement.map(|bytes| HEXLOWER.encode(&bytes)),
        manifest,
        transfer_key: transfer_key.map(|key| key.fingerprint().to_string()),
        csaf_key,
    })
}

fn parse_recovery_key(request: &KeyRenewalRequest) -> Result<Option<EncryptionPublicKey>, ServiceError> {
    if request.keys.contains(&KeyKind::Recovery) != request.recovery_key.is_some() {
        return Err(ServiceError::usage_error("`recovery` in `keys` and `recovery_key` need each other"));
    }
    let Some(hex) = &request.recovery_key else { return Ok(None) };

    let invalid_key_error =
        || ServiceError::usage_error("`recovery_key` is not a public encryption key in hexadecimal");
    let bytes = HEXLOWER.decode(hex.as_bytes()).map_err(|_| invalid_key_error())?;
    EncryptionPublicKey::try_from(bytes.as_slice()).map(Some).map_err(|_| invalid_key_error())
}

/// Keys of a hub that change through the roster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum KeyKind {
    /// The key pair that signs the log.
    Log,
    /// A year of encryption keys.
    Encryption,
    /// The key of the hub's TLS certificate.
    Tls,
    /// The key that authenticates this hub to its peers.
    Authentication,
    /// The offline recovery key, and with it the encryption keys.
    Recovery,
}

/// `POST /v1/renewal` makes the request for new keys and a new certificate.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct KeyRenewalRequest {
    /// The keys to replace. If empty, only a new certificate is requested.
    pub keys: Vec<KeyKind>,
    /// Use the new encryption key as soon as the roster lists it.
    pub at_once: bool,
    /// With `recovery` in `keys`: the public half of the new recovery key, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub recovery_key: Option<String>,
    /// Replace the log, encryption, TLS, authentication, transfer and CSAF keys, and reuse none that exists.
    #[serde(skip_serializing_if = "Not::not")]
    pub after_leak: bool,
    /// With `after_leak`: destroy the signing keys of an earlier request.
    #[serde(skip_serializing_if = "Not::not")]
    pub discard_waiting_keys: bool,
}

impl Default for KeyRenewalRequest {
    fn default() -> Self {
        Self {
            keys: vec![KeyKind::Log, KeyKind::Encryption],
            at_once: false,
            recovery_key: None,
            after_leak: false,
            discard_waiting_keys: false,
        }
    }
}

/// The renewal request, to be sent to the officers.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct KeyRenewalResponse {
    /// Whether new log keys are asked for.
    pub log_keys: bool,
    /// Whether a new TLS key is asked for.
    pub tls_key: bool,
    /// Whether a new authentication key is asked for.
    pub authentication_key: bool,
    pub encryption_periods: Vec<u64>,
    /// Hexadecimal digest of the request, to compare over a second channel.
    pub digest: String,
    /// The request file in hexadecimal.
    pub request: String,
    /// The recovery supplement in hexadecimal: the new encryption keys encrypted to the recovery key, and the wrapped software
    /// keys.
    pub supplement: Option<String>,
    /// With a new recovery key: the log's manifest in hexadecimal, for the new recovery file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub manifest: Option<String>,
    /// After a leak: the fingerprint of the new key for transfers, if the hub had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transfer_key: Option<String>,
    /// After a leak: the fingerprint of the CSAF provider's new key, if the hub had one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub csaf_key: Option<String>,
}

/// The response of `POST /v1/crl`, which imports the issuing CA's revocation list.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevocationResponse {
    /// Number of revoked certificates.
    pub entries: usize,
    /// Number of revocations in effect. A roster signed after a revocation overrides it.
    pub counting: usize,
    /// Version of the roster in force.
    pub roster: u64,
    /// When the next list is due, in POSIX seconds.
    pub next_update: u64,
}
