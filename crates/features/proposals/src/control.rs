//! The control routes behind `cresset roster proposals` and `cresset hub renew`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_protocol::limits::ENROLMENT_BYTES_MAX;
use cresset_tasks::block_in_place;

use crate::overview::ProposalOverview;
use crate::service::ProposalService;

/// Response: `roster_version`, `roster_expires`, `warnings`; `waiting`, each with `what`, `digest`, `state`, `who` and
/// `expires`; `certificates`, each with `hub` and `expires` (chapter 23).
pub(crate) const OVERVIEW: Operation<(), ProposalOverview> = Operation::get("/v1/proposals");

/// Request: the bytes of a request for new keys.
/// Response: as `GET /v1/proposals`, once the request is stored for the officers.
pub const SUBMIT_RENEWAL: Operation<(), ProposalOverview> = Operation::post_query("/v1/proposals/renewal");

pub(crate) fn routes(proposals: Arc<ProposalService>) -> Router {
    Routes::new(proposals)
        .blocking(OVERVIEW, |proposals, _, ()| proposals.refresh_and_build_overview())
        .awaiting(SUBMIT_RENEWAL, async |proposals, mut call, ()| {
            let request = call.read_body(ENROLMENT_BYTES_MAX).await?;
            block_in_place(|| proposals.submit_renewal(request))?;
            Ok(block_in_place(|| proposals.refresh_and_build_overview())?)
        })
        .finish()
}
