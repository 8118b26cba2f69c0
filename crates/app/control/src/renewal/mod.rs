//! New keys, certificates and revocation lists.

pub mod commands;
mod recovery_file;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_body_within_limit, read_json, run_blocking};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::enrol::finish::{self, WelcomeReport};
use cresset_hub::lifecycle::renewal::RenewalError;
use cresset_hub::lifecycle::renewal::request::{RenewalOptions, prepare_renewal};
use cresset_hub::log::LocalLog;
use cresset_hub::membership::revocation;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use cresset_protocol::membership::packet::PACKET_BYTES_MAX;
use cresset_protocol::signing::EncryptionPublicKey;
use data_encoding::HEXLOWER;

use self::types::{KeyKind, KeyRenewalRequest, KeyRenewalResponse, RevocationResponse};
use crate::status::StatusService;
use crate::status::monitors::{CsafKeyMonitor, TransferMonitor};

/// The holders of the keys that a renewal can replace.
#[derive(Clone)]
struct KeyHolders {
    lifecycle: Arc<LifecycleService>,
    transfers: Arc<TransferMonitor>,
    csaf: Arc<CsafKeyMonitor>,
}

pub(crate) fn build_router(lifecycle: Arc<LifecycleService>, status: &StatusService) -> Router {
    Router::new()
        .route("/v1/crl", post(handle_import_crl))
        .with_state(lifecycle.log.clone())
        .route("/v1/welcome", post(handle_import_welcome_bundle))
        .with_state(lifecycle.clone())
        .route("/v1/renewal", post(handle_prepare_renewal))
        .with_state(KeyHolders { lifecycle, transfers: status.transfers.clone(), csaf: status.csaf_key.clone() })
}

async fn handle_import_crl(State(log): State<Arc<LocalLog>>, body: Body) -> ApiResult<RevocationResponse> {
    let list = read_body_within_limit(body, REVOCATION_LIST_BYTES_MAX).await?;
    let work =
        move || revocation::import_list(&log.membership, &list, log.now()).map_err(ServiceError::integrity_error);
    let imported = run_blocking(work).await?;
    Ok(Json(RevocationResponse {
        entries: imported.list.entries.len(),
        counting: imported.entries_in_force,
        roster: imported.roster.0,
        next_update: imported.list.next_update.0,
    }))
}

async fn handle_import_welcome_bundle(
    State(lifecycle): State<Arc<LifecycleService>>,
    body: Body,
) -> ApiResult<WelcomeReport> {
    let bundle = read_body_within_limit(body, PACKET_BYTES_MAX).await?;
    Ok(Json(run_blocking(move || finish::adopt_welcome(&lifecycle, &bundle)).await?))
}

/// Generates new keys, and the request that asks the officers to add them to the roster.
async fn handle_prepare_renewal(State(holders): State<KeyHolders>, body: Body) -> ApiResult<KeyRenewalResponse> {
    let request: KeyRenewalRequest = read_json(body, REQUEST_BYTES_MAX).await?;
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

    Ok(Json(run_blocking(move || build_renewal_response(&holders, &options)).await?))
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

fn build_renewal_response(holders: &KeyHolders, options: &RenewalOptions) -> Result<KeyRenewalResponse, ServiceError> {
    let KeyHolders { lifecycle, transfers, csaf } = holders;
    let prepared = prepare_renewal(lifecycle, options).map_err(|error| match error {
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
