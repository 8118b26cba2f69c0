//! The first answers that cover the whole pool, after a restart and after a change of policy.

use std::time::Duration;

use anyhow::Result;

use super::pair::{DEADLINE, HubPair, RECIPIENT};
use crate::accounts;
use crate::browser::{Browser, build_get_request};
use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::load::console::COUNTED;
use crate::load::hubs::PUBLISHER;
use crate::load::stage::{Figure, time_ms};

/// Targets for the situation page.
const PAGE_S_MAX: f64 = 10.0;
const MEMORY_MIB_MAX: f64 = 256.0;
const CONFIRMATION_DEADLINE: Duration = Duration::from_secs(60);

const POLICY: &str = r#"@id("nothing-from-estonia")
@words("a benchmark: objects from Estonia are not served")
forbid (principal, action == Action::"serve", resource)
when { resource.originCountry == "EE" };
"#;

/// Benchmarks the console's dashboard (the situation page) when its counts over all stored objects must be made
/// anew: after a restart, and after a change of the sharing policy. Then times the first situation report. Returns
/// the figures, with their targets.
pub(super) fn benchmark_situation_page(pair: &mut HubPair<'_>) -> Result<Vec<Figure>> {
    // Add the accounts that view the page, and let earlier work finish.
    let hub = pair.network.hub(RECIPIENT);
    accounts::create_console_staff_accounts(hub)?;
    pair.wait_until_idle(PUBLISHER)?;

    // Each time includes its cause: the restart, or adopting the policy.
    let start_ms = pair.time_restart(RECIPIENT)?;
    let after_start_ms = start_ms + time_ms(|| wait_for_situation_page(pair))?;
    let adopt_ms = time_policy_change(hub)?;
    let after_policy_ms = adopt_ms + time_ms(|| wait_for_situation_page(pair))?;
    let peak_mib = pair.read_peak_mib(RECIPIENT)?;

    // A large hub responds with 503 until it has counted its objects, so retry.
    let report_ms =
        time_ms(|| poll_until_some("the first report", DEADLINE, || pair.get(RECIPIENT, "report").map(Some)))?;

    Ok(vec![
        Figure::new("start, until the first search", start_ms / 1e3, " s"),
        Figure::new("start, until the situation page", after_start_ms / 1e3, " s")
            .with_reference(PAGE_S_MAX, "at most"),
        Figure::new("change of policy, until the page", after_policy_ms / 1e3, " s")
            .with_reference(PAGE_S_MAX, "at most"),
        Figure::new("peak memory for both", peak_mib, " MiB").with_reference(MEMORY_MIB_MAX, "at most"),
        Figure::new("first report", report_ms / 1e3, " s"),
    ])
}

/// Signs in at the recipient, and waits until the situation page shows its counts.
fn wait_for_situation_page(pair: &HubPair<'_>) -> Result<()> {
    let browser = pair.runtime.block_on(Browser::sign_in(pair.network.hub(RECIPIENT)))?;
    let poll_page =
        || Ok(pair.runtime.block_on(browser.fetch_page(build_get_request("/")))?.contains(COUNTED).then_some(()));
    poll_until_some("the situation page", DEADLINE, poll_page)
}

/// Has the hub adopt [`POLICY`], and returns the milliseconds for it.
fn time_policy_change(hub: Hub<'_>) -> Result<f64> {
    let policies = hub.site.directory.join("benchmark-policies");
    std::fs::create_dir(&policies)?;
    std::fs::write(policies.join("benchmark.cedar"), POLICY)?;

    // A restarted hub refuses the change until a peer has confirmed its log.
    let adopt = || hub.run_cli(&["policy", "adopt", &policies.to_string_lossy(), "--reason", "benchmark"], &[0]);
    poll_until_some("the change of policy", CONFIRMATION_DEADLINE, || time_ms(adopt).map(Some))
}
