//! The health page: the hub's overall status and the individual checks.

use askama::Template;
use axum::extract::State;
use cresset_ui::text::counted;
use cresset_ui::{Page, PageResult, Viewer, render};

use crate::navigation;
use crate::operations::{HealthCheckRow, HubHealthLevel, OperatorServices};

#[derive(Template)]
#[template(path = "operate/health.html")]
struct HealthPage {
    page: Page,
    verdict: HubHealthLevel,
    headline: String,
    checks: Vec<HealthCheckRow>,
}

pub(super) async fn show(State(operations): State<OperatorServices>, viewer: Viewer) -> PageResult {
    let mut checks = viewer.blocking(move || Ok(operations.monitor.health()?)).await?;
    checks.sort_by_key(|check| std::cmp::Reverse(check.verdict));
    let verdict = checks.first().map_or(HubHealthLevel::Ok, |check| check.verdict);
    let count = checks.iter().filter(|check| check.verdict == verdict).count();
    let headline = match verdict {
        HubHealthLevel::Ok => "This hub is healthy".to_owned(),
        HubHealthLevel::Warning => format!("This hub works, with {}", counted(count, "warning")),
        HubHealthLevel::Fault => format!("This hub has {}", counted(count, "fault")),
    };
    render(&HealthPage { page: viewer.page(navigation::HEALTH, "Health"), verdict, headline, checks })
}

impl HealthCheckRow {
    fn state(&self) -> &'static str {
        match self.verdict {
            HubHealthLevel::Ok => "OK",
            HubHealthLevel::Warning => "Warning",
            HubHealthLevel::Fault => "Fault",
        }
    }
}
