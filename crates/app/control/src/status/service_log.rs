//! Writes deadlines, wrong clocks and a full disk to the service log.

use std::collections::BTreeSet;
use std::time::Duration;

use cresset_protocol::ids::SECONDS_PER_DAY;

use super::StatusService;
use super::checks::{self, Verdict};

const PERIOD: Duration = Duration::from_secs(30);

/// Logs each warning when it appears or changes, and daily while it lasts. Never returns.
pub async fn log_warnings_periodically(status: StatusService) {
    let mut logged = BTreeSet::new();
    loop {
        let current = collect_current_warnings(&status);
        for (_, has_failed, text) in current.difference(&logged) {
            if *has_failed {
                tracing::error!("{text}");
            } else {
                tracing::warn!("{text}");
            }
        }

        logged = current;
        tokio::time::sleep(PERIOD).await;
    }
}

/// Checks clocks, deadlines and free space, and returns each warning as its day, whether it is a failure, and its text.
fn collect_current_warnings(status: &StatusService) -> BTreeSet<(u64, bool, String)> {
    let now = status.log.now();
    let findings = cresset_tasks::block_in_place(|| {
        let mut findings = vec![checks::check_clocks(&status.list_peers().peers, now)];
        findings.extend(checks::check_confirmed_time(status.log.confirmed_clock.lag_s()));
        findings.extend(status.collect_deadlines().iter().map(|deadline| checks::check_deadline(deadline, now)));
        findings
    });

    // The day is part of each entry, so that a lasting warning counts as new once a day.
    let day = now.0 / SECONDS_PER_DAY;
    let mut current = BTreeSet::new();
    for finding in &findings {
        if let Some(text) = checks::format_warning(finding) {
            current.insert((day, finding.verdict == Verdict::Fail, text));
        }
    }
    current.extend(status.disk.format_space_warning().map(|text| (day, status.log.disk.is_full(), text)));
    current
}
