//! Reads a running hub's metrics and process statistics.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::topology::HubSite;

const METRICS_DEADLINE: Duration = Duration::from_secs(60);

/// Milliseconds that the token took for the two signatures of the last head.
pub(crate) fn read_last_signing_ms(site: &HubSite) -> Result<Option<f64>> {
    Ok(find_first_metric_value(&scrape_metrics(site)?, "cresset_checkpoint_sign_seconds")
        .map(|seconds| seconds * 1_000.0))
}

/// Objects that the hub took in from others since its start.
pub(crate) fn read_received_object_count(site: &HubSite) -> Result<Option<u64>> {
    Ok(find_first_metric_value(&scrape_metrics(site)?, "cresset_objects_received_total").map(|count| count as u64))
}

/// Changes whose extracts the hub has yet to store. `None` for a release without extracts.
pub(crate) fn read_pending_extraction_count(site: &HubSite) -> Result<Option<u64>> {
    Ok(find_first_metric_value(&scrape_metrics(site)?, "cresset_extract_lag_changes").map(|count| count as u64))
}

/// The value of a metric that every hub has.
pub(crate) fn read_metric(site: &HubSite, name: &str) -> Result<f64> {
    find_first_metric_value(&scrape_metrics(site)?, name).with_context(|| format!("the hub has no metric `{name}`"))
}

/// Resident memory of a process in MiB.
pub(crate) fn read_resident_mib(pid: u32) -> Option<u64> {
    read_status_field_mib(pid, "VmRSS:")
}

/// Peak resident memory of a process in MiB.
pub(crate) fn read_peak_resident_mib(pid: u32) -> Option<u64> {
    read_status_field_mib(pid, "VmHWM:")
}

/// The part of the resident memory that is mapped from files: the code of the program and its libraries.
pub(crate) fn read_file_mapped_mib(pid: u32) -> Option<u64> {
    read_status_field_mib(pid, "RssFile:")
}

/// Processor time that a process has used, in user and kernel mode.
pub(crate) fn read_cpu_seconds(pid: u32) -> Option<f64> {
    // The unit of `/proc` on Linux, whatever the kernel's own tick.
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    // Fields 14 and 15 of proc(5); the name in field 2 may contain spaces.
    let times = stat.rsplit_once(')')?.1.split_whitespace().skip(11).take(2);
    times.map(|ticks| Some(ticks.parse::<f64>().ok()? / TICKS_PER_SECOND)).sum()
}

fn read_status_field_mib(pid: u32, line: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status.lines().find_map(|text| text.strip_prefix(line))?;
    line.split_whitespace().next()?.parse::<u64>().ok().map(|kib| kib / 1_024)
}

fn scrape_metrics(site: &HubSite) -> Result<String> {
    let mut stream =
        TcpStream::connect(("127.0.0.1", site.metrics_port)).context("cannot connect to the metrics endpoint")?;
    stream.set_read_timeout(Some(METRICS_DEADLINE))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    Ok(text)
}

/// Value of the first sample with this name.
fn find_first_metric_value(text: &str, name: &str) -> Option<f64> {
    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let mut named =
        samples.filter_map(|line| line.rsplit_once(' ')).filter(|(key, _)| key.split('{').next() == Some(name));
    named.next()?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sample_is_found_by_its_name() {
        let text = "# TYPE a gauge\nab 1\na{hub=\"x y\"} 2.5\n";
        assert_eq!(find_first_metric_value(text, "a"), Some(2.5));
        assert_eq!(find_first_metric_value(text, "ab"), Some(1.0));
        assert_eq!(find_first_metric_value(text, "b"), None);
    }
}
