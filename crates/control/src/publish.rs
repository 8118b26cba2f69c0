//! Publishing a document.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::INPUT_LIST_BYTES_MAX;
use cresset_hub::publish::Publisher;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishAnswer;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_policy::source::SOURCE_BYTES_MAX;
use cresset_protocol::limits::OBJECT_BYTES_MAX;

use crate::http::{Answer, Asked, Uploads, asked, read};
use crate::socket::Caller;

/// The service behind these routes.
#[derive(Clone)]
pub struct Publishing {
    pub(super) publisher: Arc<Publisher>,
    pub(super) uploads: Uploads,
}

pub async fn publish(
    State(control): State<Publishing>,
    caller: Caller,
    query: Asked<PublishQuery>,
    body: Body,
) -> Answer<PublishAnswer> {
    let query = asked(query)?;
    let _permit = control.uploads.permit()?;
    let document_bytes_max = usize::try_from(OBJECT_BYTES_MAX).unwrap_or(usize::MAX);
    let plan_bytes_max = if query.plan_bytes.is_some() { PLAN_FILE_BYTES_MAX } else { 0 };
    let policy_bytes_max = if query.policy_bytes.is_some() { SOURCE_BYTES_MAX } else { 0 };
    let list_bytes_max = if query.derived_from_bytes.is_some() { INPUT_LIST_BYTES_MAX } else { 0 };
    let body =
        read(body, document_bytes_max.saturating_add(plan_bytes_max + policy_bytes_max + list_bytes_max)).await?;
    Ok(Json(control.publish(caller, body, query).await?))
}

impl Publishing {
    /// Publishes a document for a caller of the control API.
    pub async fn publish(
        &self,
        caller: Caller,
        body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishAnswer, ServiceError> {
        self.publisher.publish_file(caller.uid, body, query).await
    }
}
