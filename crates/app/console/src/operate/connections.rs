//! The page that lists connections to external systems.

use askama::Template;
use axum::extract::State;
use cresset_ui::{Page, PageResult, StatusTone, Viewer, render};

use crate::navigation;
use crate::operations::{ExternalConnectionStatus, OperatorServices};

#[derive(Template)]
#[template(path = "operate/connections.html")]
struct ConnectionsPage {
    page: Page,
    connections: Vec<ExternalConnectionStatus>,
}

pub(super) async fn show(State(operations): State<OperatorServices>, viewer: Viewer) -> PageResult {
    let mut connections = viewer.blocking(move || Ok(operations.monitor.connections())).await?;
    if !viewer.account.cleared {
        // Hide the backlog, because it also counts objects that the viewer may not see.
        connections.iter_mut().for_each(|connection| connection.backlog = None);
    }
    connections.sort_by_key(|connection| connection.error.is_none());
    render(&ConnectionsPage { page: viewer.page(navigation::CONNECTIONS, "Connections"), connections })
}

impl ExternalConnectionStatus {
    fn state(&self) -> (StatusTone, &'static str) {
        match (&self.error, self.last_success) {
            (Some(_), _) => (StatusTone::Bad, "Failing"),
            (None, Some(_)) => (StatusTone::Ok, "Working"),
            (None, None) => (StatusTone::Idle, "Not used yet"),
        }
    }

    fn kind_name(&self) -> &str {
        match self.kind.as_str() {
            "misp" => "MISP",
            "feed" => "MISP feed",
            "taxii" => "TAXII",
            "csaf" => "CSAF",
            "exploited" => "Exploited vulnerabilities",
            "matching" => "Private matching",
            "notify" => "Notifications",
            "lake" => "Data lake",
            "transfer_in" | "transfer_out" => "Transfer",
            "siem" => "SIEM",
            "timestamps" => "Time stamps",
            other => other,
        }
    }
}
