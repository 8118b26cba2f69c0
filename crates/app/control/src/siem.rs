//! The streams of indicators to SIEMs.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use cresset_siem::{SiemGateway, StreamList};

pub async fn list(State(siem): State<Arc<SiemGateway>>) -> Json<StreamList> {
    Json(siem.status())
}
