//! Routes for the allowlist that keeps benign values out of block lists.

pub mod commands;
pub mod types;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{Answer, Params, Uploads, read, read_json};
use cresset_api::orders::{Orders, reason_of};
use cresset_hub::benign::{Benign, Entry, Terms};
use cresset_hub::error::ServiceError;
use cresset_interop::warninglist::LIST_BYTES_MAX;
use serde::Deserialize;
use tokio::task::block_in_place;

use self::types::{BenignAnswer, BenignOrder, Change};

/// Maximum request size; enough for ten thousand values of typical length.
pub(crate) const ORDER_BYTES_MAX: usize = 4 << 20;
const RECORDED_VALUES_MAX: usize = 20;

/// The query of `POST /v1/benign/lists`, whose body is a MISP warning list.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImportQuery {
    reason: String,
    #[serde(default)]
    expires_in_s: Option<u64>,
}

/// Manages the allowlist of benign values.
#[derive(Clone)]
pub struct BenignValues {
    pub(super) benign: Arc<Benign>,
    pub(super) uploads: Uploads,
    pub(super) orders: Orders,
}

pub(crate) fn routes(benign: BenignValues) -> Router {
    Router::new().route("/v1/benign", get(list).post(change)).route("/v1/benign/lists", post(import)).with_state(benign)
}

async fn list(State(control): State<BenignValues>) -> Json<BenignAnswer> {
    let configured_lists = control.benign.configured_lists().iter().map(|list| list.name.clone()).collect();
    Json(BenignAnswer { entries: control.benign.entries(), configured_lists, warnings: Vec::new() })
}

async fn change(State(control): State<BenignValues>, caller: Caller, body: Body) -> Answer<BenignAnswer> {
    let order: BenignOrder = read_json(body, ORDER_BYTES_MAX).await?;
    Ok(Json(block_in_place(|| control.change(caller, order))?))
}

async fn import(
    State(control): State<BenignValues>,
    caller: Caller,
    Params(query): Params<ImportQuery>,
    body: Body,
) -> Answer<BenignAnswer> {
    let ImportQuery { reason, expires_in_s } = query;
    let _permit = control.uploads.permit()?;
    let json = read(body, LIST_BYTES_MAX).await?;
    Ok(Json(block_in_place(|| control.import(caller, json, reason, expires_in_s))?))
}

impl BenignValues {
    /// Applies a change and records the operator who made it. Blocks the thread.
    pub fn change(&self, caller: Caller, order: BenignOrder) -> Result<BenignAnswer, ServiceError> {
        if order.values.is_empty() {
            return Err(ServiceError::usage("the request contains no values"));
        }
        let (uid, terms) = terms(caller, order.reason, order.expires_in_s)?;
        let (verb, entries) = match order.order {
            Change::Add => ("mark as benign", self.benign.add(&order.values, false, &terms)?),
            Change::Allow => ("allow in block lists", self.benign.add(&order.values, true, &terms)?),
            Change::Remove => ("remove from the guard", self.benign.remove(&order.values)?),
        };
        self.record(verb, &entries, uid, terms);
        Ok(BenignAnswer { entries, ..BenignAnswer::default() })
    }

    /// Imports a warning list and records the operator who did so. Blocks the thread.
    pub fn import(
        &self,
        caller: Caller,
        json: Vec<u8>,
        reason: String,
        expires_in_s: Option<u64>,
    ) -> Result<BenignAnswer, ServiceError> {
        let (uid, terms) = terms(caller, reason, expires_in_s)?;
        let (entry, list) = self.benign.import(json, &terms)?;
        let mut answer = BenignAnswer { entries: vec![entry], ..BenignAnswer::default() };
        if list.unusable > 0 {
            answer.warnings.push(format!("`{}`: {} of {} entries cannot be used", list.name, list.unusable, list.len));
        }
        if self.benign.configured_lists().iter().any(|it| it.name == list.name && it.version > list.version) {
            answer.warnings.push(format!("`{}`: the newer version in [publish] warninglists applies", list.name));
        }
        self.record("import a warning list", &answer.entries, uid, terms);
        Ok(answer)
    }

    fn record(&self, verb: &str, entries: &[Entry], uid: u32, terms: Terms) {
        let values = recorded_values(entries.iter().map(|entry| entry.value.as_str()));
        self.orders.note(uid, format!("{verb}: {values}"), terms.reason);
    }
}

/// Lists the first values of a request, for the record of the operator action.
pub(crate) fn recorded_values<'a>(mut values: impl Iterator<Item = &'a str>) -> String {
    let named = Vec::from_iter(values.by_ref().take(RECORDED_VALUES_MAX)).join(", ");
    match values.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

pub(crate) fn terms(caller: Caller, reason: String, lifetime_s: Option<u64>) -> Result<(u32, Terms), ServiceError> {
    let uid = caller.person()?;
    Ok((uid, Terms { by: format!("user {uid}"), reason: reason_of(reason)?, lifetime_s }))
}
