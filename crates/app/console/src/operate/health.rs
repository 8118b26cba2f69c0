//! The health page: the hub's overall status and the individual checks.

use askama::Template;
use axum::extract::State;
use cresset_ui::text::format_count_with_noun;
use cresset_ui::{Page, PageResult, Viewer, render};

use crate::navigation;
use crate::operations::{HealthCheck, HealthLevel, Operations};

#[derive(Template)]
#[template(path = "operate/health.html")]
struct HealthPage {
    page: Page,
    verdict: HealthLevel,
    headline: String,
    checks: Vec<HealthCheck>,
}

pub(super) async fn show_health(State(operations): Operations, viewer: Viewer) -> PageResult {
    let mut checks = viewer.run_blocking_for_page(move || Ok(operations.monitor.run_health_checks()?)).await?;
    checks.sort_by_key(|check| std::cmp::Reverse(check.verdict));
    let verdict = checks.first().map_or(HealthLevel::Ok, |check| check.verdict);
    let count = checks.iter().filter(|check| check.verdict == verdict).count();
    let headline = match verdict {
        HealthLevel::Ok => "This hub is healthy".to_owned(),
        HealthLevel::Warning => format!("This hub works, with {}", format_count_with_noun(count, "warning")),
        HealthLevel::Fault => format!("This hub has {}", format_count_with_noun(count, "fault")),
    };
    render(&HealthPage { page: viewer.new_page(navigation::HEALTH, "Health"), verdict, headline, checks })
}

impl HealthCheck {
    fn verdict_label(&self) -> &'static str {
        match self.verdict {
            HealthLevel::Ok => "OK",
            HealthLevel::Warning => "Warning",
            HealthLevel::Fault => "Fault",
        }
    }
}
