//! `cresset-audit watch`: verifies bundles as they arrive.

use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use clap::Args;
use cresset_audit::watch::{WatchLimits, WatchStatus, Watcher, replace_file};
use cresset_cli::period;
use cresset_protocol::ids::{ConsortiumId, UnixSeconds};

use super::audit_args::parse_or_read_consortium_id;
use super::streams::print;

const SCAN_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Args)]
pub(super) struct WatchArgs {
    /// Directories in which bundles arrive as `*.tar` files. Nothing in them is changed.
    #[arg(required = true, value_name = "DIRECTORY")]
    inboxes: Vec<PathBuf>,
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    consortium: ConsortiumId,
    /// Directory for what has been verified and found. It is created if needed.
    #[arg(long, value_name = "DIRECTORY")]
    state: PathBuf,
    /// Verify what has arrived, print the status and exit.
    #[arg(long)]
    once: bool,
    /// Keep Prometheus metrics in this file, for the textfile collector of node_exporter.
    #[arg(long, value_name = "FILE")]
    metrics: Option<PathBuf>,
    /// Report a hub whose newest bundle is older than this.
    #[arg(long, value_name = "HOURS", default_value_t = 3)]
    max_age_hours: u32,
    /// Leave out what was found before this time, once you have dealt with it.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start)]
    since: Option<UnixSeconds>,
    /// Use this time instead of the clock, to check bundles from an archive.
    #[arg(long, value_name = "TIME", value_parser = period::parse_end, requires = "once")]
    now: Option<UnixSeconds>,
}

impl WatchArgs {
    /// Scans the inboxes for new bundles in an endless loop. With `--once`, scans once and returns the exit code.
    pub(super) fn watch_inboxes(self, json: bool) -> Result<u8> {
        let mut watcher = Watcher::open(&self.state, self.consortium)
            .with_context(|| format!("cannot use the state directory `{}`", self.state.display()))?;

        let mut previous_status: Option<WatchStatus> = None;
        loop {
            let now = self.now.unwrap_or(UnixSeconds(SystemTime::UNIX_EPOCH.elapsed()?.as_secs()));
            let new_leaves = watcher.scan(&self.inboxes, now)?;
            let max_age = u64::from(self.max_age_hours) * 3_600;
            let status = watcher.status(&WatchLimits { now, max_age, since: self.since });

            // Print only changes, so that an idle watcher stays silent.
            if previous_status.as_ref() != Some(&status) {
                print_status(&status, previous_status.as_ref(), new_leaves, json)?;
            }
            self.write_metrics(&status, now)?;

            if self.once {
                return Ok(status.exit_code());
            }
            previous_status = Some(status);
            std::thread::sleep(SCAN_INTERVAL);
        }
    }

    /// Replaces the file of `--metrics`, if one is given.
    fn write_metrics(&self, status: &WatchStatus, now: UnixSeconds) -> Result<()> {
        let Some(path) = &self.metrics else { return Ok(()) };
        replace_file(path, status.to_metrics(now).as_bytes())
            .with_context(|| format!("cannot write `{}`", path.display()))
    }
}

/// Prints the status as one line of JSON, or as text that leaves out what `previous` has said.
fn print_status(status: &WatchStatus, previous: Option<&WatchStatus>, new_leaves: u64, json: bool) -> Result<()> {
    let output = if json { serde_json::to_string(status)? + "\n" } else { status.to_text(new_leaves, previous) };
    print(&output)?;
    Ok(())
}
