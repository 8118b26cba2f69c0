//! The page that lists connections to external systems.

use askama::Template;
use axum::extract::State;
use cresset_gateway::{ConnectorDirection, TargetStatus};
use cresset_ui::{Page, PageResult, StatusTone, Viewer, render};

use crate::navigation;
use crate::operations::{Operations, suggest_connection_remedy};

#[derive(Template)]
#[template(path = "operate/connections.html")]
struct ConnectionsPage {
    page: Page,
    connections: Vec<TargetStatus>,
    /// Whether to show backlog sizes. Needs TLP:RED clearance, because they also count objects hidden from the viewer.
    shows_backlog: bool,
}

pub(super) async fn show_connections(State(operations): Operations, viewer: Viewer) -> PageResult {
    let mut connections = viewer.run_blocking_for_page(move || Ok(operations.monitor.list_connections())).await?;
    connections.sort_by_key(|connection| connection.error.is_none());
    let page = viewer.new_page(navigation::CONNECTIONS, "Connections");
    render(&ConnectionsPage { page, connections, shows_backlog: viewer.account.cleared })
}

impl ConnectionsPage {
    fn status_badge(&self, target: &TargetStatus) -> (StatusTone, &'static str) {
        match (&target.error, target.last_success) {
            (Some(_), _) => (StatusTone::Bad, "Failing"),
            (None, Some(_)) => (StatusTone::Ok, "Working"),
            (None, None) => (StatusTone::Idle, "Not used yet"),
        }
    }

    /// The type of system and the direction, such as `MISP, pull`.
    fn format_kind_and_direction(&self, target: &TargetStatus) -> String {
        let direction = match target.direction {
            ConnectorDirection::Push => "push",
            ConnectorDirection::Pull => "pull",
            ConnectorDirection::Both => "pull and push",
            ConnectorDirection::Off => "off",
        };

        let kind = match target.kind.as_str() {
            "misp" => "MISP",
            "feed" => "MISP feed",
            "taxii" => "TAXII",
            "csaf" => "CSAF",
            "list" => "List of indicators",
            "exploited" => "Exploited vulnerabilities",
            "reference" => "Reference data",
            "matching" => "Private matching",
            "notify" => "Notifications",
            "lake" => "Data lake",
            "transfer_in" | "transfer_out" => "Transfer",
            "siem" => "SIEM",
            "audit_export" => "Audit export",
            "timestamps" => "Time stamps",
            other => other,
        };

        format!("{kind}, {direction}")
    }
}
