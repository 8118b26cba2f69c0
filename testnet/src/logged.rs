//! Reads event times from a hub's service log, which avoids polling. Test hubs share this machine's clock.

use anyhow::{Context, Result};
use jiff::Timestamp;

use crate::topology::HubSite;

/// When a hub first logged a line with all these words, at or after a moment.
pub(crate) fn find_log_time(site: &HubSite, words: &[&str], after: Timestamp) -> Result<Timestamp> {
    let log = std::fs::read_to_string(site.log_file())?;
    let time = |line: &str| {
        let line: serde_json::Value = serde_json::from_str(line).ok()?;
        line["timestamp"].as_str()?.parse::<Timestamp>().ok().filter(|time| *time >= after)
    };
    let found = log.lines().filter(|line| words.iter().all(|word| line.contains(word))).find_map(time);
    found.with_context(|| format!("{} does not say `{}` in its log file", site.name, words.join(" ")))
}
