//! The console page for partners and transfer files. It shows no object counts, because the viewer may not see all objects.

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::get;
use cresset_gateway::{NavEntry, NavGroup, TargetStatus};
use cresset_ui::{Page, PageResult, StatusTone, Viewer, render};

use crate::service::{TransferService, TransferStatus};

pub(crate) const TRANSFERS: NavEntry = NavEntry::new(NavGroup::Share, 50, "Transfers", "/transfers", "arrow-right");

#[derive(Template)]
#[template(path = "transfers.html")]
struct TransfersPage {
    page: Page,
    transfers: TransferStatus,
}

pub(crate) fn routes(service: Arc<TransferService>) -> Router {
    Router::new().route("/transfers", get(render_transfers_page)).with_state(service)
}

async fn render_transfers_page(State(service): State<Arc<TransferService>>, viewer: Viewer) -> PageResult {
    let transfers = cresset_tasks::block_in_place(|| service.collect_status());
    render(&TransfersPage { page: viewer.new_page(TRANSFERS, "Transfers"), transfers })
}

impl TransfersPage {
    fn state_badge(&self, target: &TargetStatus) -> (StatusTone, &'static str) {
        match (&target.error, target.failing_since, target.last_success) {
            (Some(_), Some(_), _) => (StatusTone::Bad, "Failing"),
            (Some(_), None, _) => (StatusTone::Warn, "Needs attention"),
            (None, _, Some(_)) => (StatusTone::Ok, "Working"),
            (None, _, None) => (StatusTone::Idle, "Not used yet"),
        }
    }

    fn has_rejected_files(&self) -> bool {
        self.transfers.incoming.iter().any(|incoming| !incoming.set_aside.is_empty())
    }
}
