//! The control routes behind `cresset transfer`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_federation::ReceiverKey;
use cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX;
use cresset_tasks::block_in_place;
use serde::{Deserialize, Serialize};

use crate::export::ExportStatus;
use crate::import::ImportStatus;
use crate::service::{TransferService, TransferStatus};

/// The public key to which senders encrypt their files for this hub.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct TransferKeyResponse {
    /// The fingerprint that both operators compare to verify the key.
    pub(crate) fingerprint: String,
    pub(crate) key: String,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResendRequest {
    /// The name of a `[[transfer_out]]`, or the hub id of its receiver.
    pub(crate) name: String,
    /// The first file that the receiver lacks.
    pub(crate) from: u64,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ResumeRequest {
    pub(crate) partner: String,
    pub(crate) reason: String,
}

/// Response: the roster's `partners`; each `incoming` transfer with its totals, missing numbers, files set aside,
/// skipped objects and forks; each `outgoing` one.
pub(crate) const STATUS: Operation<(), TransferStatus> = Operation::get("/v1/transfers");

/// Response: the `key` file to which senders encrypt, and its `fingerprint`; the first call makes the key.
pub(crate) const SHOW_KEY: Operation<(), TransferKeyResponse> = Operation::post_query("/v1/transfers/key");

/// Response: as `POST /v1/transfers/key` for a new key, which takes the place of the former one.
pub(crate) const REPLACE_KEY: Operation<(), TransferKeyResponse> = Operation::post_query("/v1/transfers/key/replace");

/// Request: `{"name": "...", "from": 412}`; `name` may be the receiver's hub id.
/// Response: the order is stored; the state of that outgoing transfer.
pub(crate) const RESEND: Operation<ResendRequest, ExportStatus> =
    Operation::post("/v1/transfers/resend").naming("name");

/// Request: `{"partner": "...", "reason": "..."}`.
/// Response: the import goes on after two histories of a log; its state.
pub(crate) const RESUME: Operation<ResumeRequest, ImportStatus> =
    Operation::post("/v1/transfers/resume").naming("partner");

/// Request: a roster file or a suspension of that partner.
/// Response: it is verified and obeyed (18.8); the import's state.
pub(crate) const IMPORT_ROSTER: Operation<(), ImportStatus> = Operation::post_query("/v1/transfers/{partner}/roster");

pub(crate) fn routes(transfers: Arc<TransferService>) -> Router {
    Routes::new(transfers)
        .blocking(STATUS, |transfers, _, ()| Ok(transfers.collect_status()))
        .blocking(SHOW_KEY, |transfers, _, ()| transfers.get_or_generate_public_key().map(describe_key))
        .blocking(REPLACE_KEY, |transfers, _, ()| transfers.replace_key().map(describe_key))
        .blocking(RESEND, |transfers, _, request| transfers.schedule_resend(&request.name, request.from))
        .blocking(RESUME, |transfers, call, request| {
            transfers.resume_import_after_fork(&request.partner, call.caller.require_uid()?, &request.reason)
        })
        .awaiting(IMPORT_ROSTER, async |transfers, mut call, ()| {
            let file = call.read_body(ROSTER_CHAIN_BYTES_MAX).await?;
            Ok(block_in_place(|| transfers.import_roster_or_suspension(call.id(), &file))?)
        })
        .finish()
}

fn describe_key(key: ReceiverKey) -> TransferKeyResponse {
    TransferKeyResponse { fingerprint: key.fingerprint().to_string(), key: key.to_text() }
}
