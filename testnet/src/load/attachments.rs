//! Benchmarks adding, fetching and saving a large attachment against `openssl dgst -sha256`, and alerts during a fetch.

use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use serde::Serialize;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::compute_percentile_ms;
use crate::attachment::{MIB, SparseTestFile, wait_for_manifest};
use crate::figures;
use crate::hub::Hub;
use crate::network::Network;
use crate::process::run_expecting_exit_codes;
use crate::webhook::Webhook;

pub(super) const HUBS: usize = 2;
const ORIGIN: usize = 0;
const RECEIVER: usize = 1;
/// After each alert, so that its receipt does not count against the next sample.
const PAUSE: Duration = Duration::from_millis(500);
/// Alerts left unmeasured, because the first ones also distribute the audience key.
const WARM_UP: usize = 2;

/// Rates are in MiB per second.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct AttachmentBenchResults {
    pub(super) mib: u64,
    pub(super) openssl_per_s: f64,
    pub(super) add_per_s: f64,
    pub(super) fetch_per_s: f64,
    pub(super) save_per_s: f64,
    /// Peak resident memory beyond what the origin and the receiver had before.
    pub(super) extra_mib: [u64; HUBS],
    /// Until the receiver's webhook has an alert: median and 99th percentile.
    pub(super) idle_ms: [f64; 2],
    pub(super) fetching_ms: [f64; 2],
}

/// Benchmarks sharing a large file (an attachment) of `mib` MiB between two hubs: adding it at one, fetching it at
/// the other, and saving a copy. Also times `alerts` alerts with and without a fetch under way, to show whether a
/// download delays urgent messages. The receiver reports each alert to `webhook`.
pub(super) fn benchmark_attachment_sharing(
    runtime: &Runtime,
    network: &mut Network<'_>,
    mut webhook: Webhook,
    directory: &Path,
    (mib, alerts): (u64, usize),
) -> Result<AttachmentBenchResults> {
    let origin = network.hub(ORIGIN);
    let receiver = network.hub(RECEIVER);

    // Time alerts between idle hubs first, for comparison.
    let mut send = |count| send_and_time_alerts(runtime, origin, &mut webhook, count);
    send(WARM_UP)?;
    let idle_ms = send(alerts)?;

    // The baseline is the rate at which this machine can hash the file.
    let recording = SparseTestFile::create(directory.join("recording.h5"), mib)?;
    let openssl_per_s = measure_openssl_rate(&recording)?;

    // Note the hubs' memory, to see how much the attachment adds.
    let pids = find_hub_pids(network)?;
    let before = pids.map(figures::read_resident_mib);

    // Publish the file, and wait until the receiver has its description (manifest). Then fetch the content: first
    // alone, then beside alerts. `&[0]` is the expected exit code.
    let (add_per_s, id) = measure_rate(&recording, || recording.publish(origin, &receiver.site.country))?;
    wait_for_manifest(network, RECEIVER, &id)?;
    let (fetch_per_s, _) = measure_rate(&recording, || receiver.run_cli(&["object", "attachment", "get", &id], &[0]))?;
    let fetching_ms = measure_during_fetches(receiver, &id, || send(alerts))?;

    // Last, because checking the copy fills the page cache, and a virtual machine stalls while it returns that memory to its host.
    let save_per_s = measure_attachment_save_rate(receiver, &id, &recording, &directory.join("saved.h5"))?;
    let extra_mib =
        [read_peak_growth_mib(pids[ORIGIN], before[ORIGIN])?, read_peak_growth_mib(pids[RECEIVER], before[RECEIVER])?];

    // Free the disk space for later benchmarks.
    for hub in [origin, receiver] {
        crate::disk::remove_directory(&hub.site.data_directory().join("attachments"))?;
    }

    Ok(AttachmentBenchResults {
        mib,
        openssl_per_s,
        add_per_s,
        fetch_per_s,
        save_per_s,
        extra_mib,
        idle_ms,
        fetching_ms,
    })
}

/// Returns the process ids of the origin and the receiver.
fn find_hub_pids(network: &Network<'_>) -> Result<[u32; HUBS]> {
    let origin = network.pid(ORIGIN).context("the origin has ended")?;
    let receiver = network.pid(RECEIVER).context("the receiver has ended")?;
    Ok([origin, receiver])
}

/// Measures how fast `openssl` hashes the file, after a first run has warmed the page cache.
fn measure_openssl_rate(recording: &SparseTestFile) -> Result<f64> {
    let digest =
        || run_expecting_exit_codes(Command::new("openssl").args(["dgst", "-sha256"]).arg(&recording.path), &[0]);
    digest()?;
    let (rate, _) = measure_rate(recording, digest)?;
    Ok(rate)
}

/// Measures how fast a hub saves an attachment to the file `out`, and checks the copy.
fn measure_attachment_save_rate(hub: Hub<'_>, id: &str, recording: &SparseTestFile, out: &Path) -> Result<f64> {
    let (rate, _) = measure_rate(recording, || {
        run_expecting_exit_codes(hub.command(&["object", "attachment", "get", id, "--out"]).arg(out), &[0])
    })?;
    recording.verify_and_delete_copy(out)?;
    Ok(rate)
}

/// Reads by how much the peak memory of a process exceeds `before`.
fn read_peak_growth_mib(pid: u32, before: Option<u64>) -> Result<u64> {
    let (peak, before) =
        figures::read_peak_resident_mib(pid).zip(before).context("cannot read the hub's memory usage")?;
    Ok(peak.saturating_sub(before))
}

/// Runs `measure` while `receiver` fetches the attachment over and over.
fn measure_during_fetches(receiver: Hub<'_>, id: &str, measure: impl FnOnce() -> Result<[f64; 2]>) -> Result<[f64; 2]> {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let fetches = scope.spawn(|| {
            while !is_done.load(Ordering::SeqCst) {
                receiver.run_cli(&["object", "attachment", "remove", id], &[0])?;
                receiver.run_cli(&["object", "attachment", "get", id], &[0])?;
            }
            anyhow::Ok(())
        });

        let measured = measure();
        is_done.store(true, Ordering::SeqCst);
        fetches.join().ok().context("the fetches panicked")?.and(measured)
    })
}

fn measure_rate<T>(recording: &SparseTestFile, work: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let began = Instant::now();
    let done = work()?;
    Ok((recording.bytes as f64 / MIB as f64 / began.elapsed().as_secs_f64(), done))
}

fn send_and_time_alerts(runtime: &Runtime, sender: Hub<'_>, webhook: &mut Webhook, count: usize) -> Result<[f64; 2]> {
    let mut samples = Vec::new();
    for number in 0..count {
        std::thread::sleep(PAUSE);
        let title = format!("Benchmark {number}");
        let began = Instant::now();
        let send = ["--json", "alert", "send", "--severity", "medium", "--label", "green", "--title", &title];
        let sent: Value = serde_json::from_slice(&sender.run_cli(&send, &[0])?.stdout)?;
        let id = sent["id"].as_str().context("the alert has no id")?;
        samples.push(runtime.block_on(webhook.wait_for_alert(id))?.0 - began);
    }
    Ok([compute_percentile_ms(&mut samples, 50)?, compute_percentile_ms(&mut samples, 99)?])
}
