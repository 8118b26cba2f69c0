//! The console page that shows what waits for which officer.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_gateway::{NavEntry, NavGroup};
use cresset_ui::{Page, PageResult, Viewer, render};

use crate::overview::ProposalOverview;
use crate::service::ProposalService;

pub(crate) const PROPOSALS: NavEntry = NavEntry::new(NavGroup::Hub, 55, "Proposals", "/proposals", "key-round");

#[derive(Template)]
#[template(path = "proposals.html")]
struct ProposalsPage {
    page: Page,
    overview: ProposalOverview,
}

pub(crate) fn routes(service: Arc<ProposalService>) -> Router {
    Router::new().route("/proposals", get(show_proposals_page)).with_state(service)
}

async fn show_proposals_page(State(service): State<Arc<ProposalService>>, viewer: Viewer) -> PageResult {
    let overview = viewer.run_blocking_for_page(move || Ok(service.refresh_and_build_overview()?)).await?;
    render(&ProposalsPage { page: viewer.new_page(PROPOSALS, "Proposals"), overview })
}
