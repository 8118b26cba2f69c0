//! Partners, and the files that cross to and from them. It counts no objects, because a person may not see all of them.

use askama::Template;
use axum::extract::State;
use cresset_gateway::TargetStatus;
use cresset_transfer::TransferStatus;
use cresset_ui::{Page, PageResult, Tone, Viewer, render};

use crate::navigation;
use crate::operations::Operations;

#[derive(Template)]
#[template(path = "operate/transfers.html")]
struct TransfersPage {
    page: Page,
    transfers: TransferStatus,
}

pub(super) async fn show(State(operations): State<Operations>, viewer: Viewer) -> PageResult {
    let transfers = viewer.blocking(move || Ok(operations.monitor.transfers())).await?;
    render(&TransfersPage { page: viewer.page(navigation::TRANSFERS, "Transfers"), transfers })
}

impl TransfersPage {
    fn state(&self, target: &TargetStatus) -> (Tone, &'static str) {
        match (&target.error, target.failing_since, target.last_success) {
            (Some(_), Some(_), _) => (Tone::Bad, "Failing"),
            (Some(_), None, _) => (Tone::Warn, "Needs attention"),
            (None, _, Some(_)) => (Tone::Ok, "Working"),
            (None, _, None) => (Tone::Idle, "Not used yet"),
        }
    }

    fn has_refusals(&self) -> bool {
        self.transfers.incoming.iter().any(|incoming| !incoming.set_aside.is_empty())
    }
}
