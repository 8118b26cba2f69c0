//! Recovery of the local log: opening the gate manually, and requesting the next generation.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::orders::{GateAnswer, GateWord};
use cresset_api::recovery::{GateRequest, GenerationAnswer, GenerationReason, GenerationRequest};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::{Lifecycle, succession};
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::log::two_person::{Consent, OperatorApproval};
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_protocol::log::manifest::{EndReason, LogManifest};
use data_encoding::HEXLOWER;

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::socket::Caller;

/// The service behind these routes.
#[derive(Clone)]
pub struct Recovery {
    pub(super) log: Arc<LocalLog>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

pub fn routes(control: Recovery) -> Router {
    Router::new().route("/v1/gate", post(gate)).route("/v1/generation", post(generation)).with_state(control)
}

async fn gate(State(control): State<Recovery>, caller: Caller, body: Body) -> Answer<GateAnswer> {
    Ok(Json(control.open_gate(caller, read_json(body, REQUEST_BYTES_MAX).await?)?))
}

async fn generation(State(control): State<Recovery>, body: Body) -> Answer<GenerationAnswer> {
    Ok(Json(control.next_generation(read_json(body, REQUEST_BYTES_MAX).await?).await?))
}

impl Recovery {
    /// One operator's word that the log may be signed although its gate cannot open by itself.
    pub(crate) fn open_gate(&self, caller: Caller, request: GateRequest) -> Result<GateAnswer, ServiceError> {
        let uid = caller.person()?;
        let can_open = matches!(self.log.state.standing(), LogStatus::Writer | LogStatus::Unaccounted { .. });
        if !can_open || self.log.writer.status().halted {
            return Err(ServiceError::usage(format!(
                "signing now would fork this log; it is {}",
                status::signing(&self.log)
            )));
        }
        if self.log.writer.status().gate_open {
            return Err(ServiceError::usage("the gate is open"));
        }
        let reason = request.reason.trim().to_owned();
        if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
            return Err(ServiceError::usage(format!("a reason of 1 to {REASON_BYTES_MAX} bytes is recorded with it")));
        }
        let word = OperatorApproval { uid, about: String::new(), reason, at: self.log.now() };
        let wire = |word: &OperatorApproval| GateWord { uid: word.uid, reason: word.reason.clone(), at: word.at.0 };
        let second = wire(&word);
        let answer = match self.log.state.operators.say(word) {
            Consent::First { until } => GateAnswer { open: false, words: vec![second], until: Some(until.0) },
            Consent::Both { first } => GateAnswer { open: true, words: vec![wire(&first), second], until: None },
        };
        let record = serde_json::to_vec(&answer).map_err(ServiceError::internal)?;
        self.log.store.policies.put_access(&record)?;
        if answer.open {
            tracing::warn!(words = ?answer.words, "two operators open the gate: the log is signed from here on");
            self.log.writer.override_gate();
        }
        Ok(answer)
    }

    /// Makes the request for the next generation of the own log.
    pub(crate) async fn next_generation(&self, request: GenerationRequest) -> Result<GenerationAnswer, ServiceError> {
        let reason = match request.reason {
            GenerationReason::Lost => EndReason::Lost,
            GenerationReason::Forked => EndReason::Forked,
            GenerationReason::KeyCompromise => EndReason::KeyCompromise,
            GenerationReason::Planned => EndReason::Planned,
        };
        let next = succession::request(&self.lifecycle, &*self.lifecycle.keys, reason).await;
        let next = next.map_err(ServiceError::internal)?;
        Ok(GenerationAnswer {
            origin: next.manifest.value().origin.to_string(),
            log_id: LogManifest::log_id(&next.manifest).to_string(),
            continues: next.before.origin.to_string(),
            size: next.before.size.0,
            dropped: self.log.store.logs.log_size(&self.log.id)?.0.saturating_sub(next.before.size.0),
            request: HEXLOWER.encode(&next.request),
        })
    }
}
