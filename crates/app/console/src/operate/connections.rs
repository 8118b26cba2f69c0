//! The page that lists connections to external systems.

use askama::Template;
use axum::extract::State;
use cresset_ui::{Page, PageResult, Tone, Viewer, render};

use crate::navigation;
use crate::operations::{Connection, Operations};

#[derive(Template)]
#[template(path = "operate/connections.html")]
struct ConnectionsPage {
    page: Page,
    connections: Vec<Connection>,
}

pub(super) async fn show(State(operations): State<Operations>, viewer: Viewer) -> PageResult {
    let mut connections = viewer.blocking(move || Ok(operations.monitor.connections())).await?;
    if !viewer.account.cleared {
        // Hide the backlog, because it also counts objects that the viewer may not see.
        connections.iter_mut().for_each(|connection| connection.backlog = None);
    }
    connections.sort_by_key(|connection| connection.error.is_none());
    render(&ConnectionsPage { page: viewer.page(navigation::CONNECTIONS, "Connections"), connections })
}

impl Connection {
    fn state(&self) -> (Tone, &'static str) {
        match (&self.error, self.last_success) {
            (Some(_), _) => (Tone::Bad, "Failing"),
            (None, Some(_)) => (Tone::Ok, "Working"),
            (None, None) => (Tone::Idle, "Not used yet"),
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
