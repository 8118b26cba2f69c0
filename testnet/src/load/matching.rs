//! Private matching: the cost of a large offer, and a full query against ten holders.

use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Serialize;
use serde_json::Value;

use super::compute_percentile_ms;
use crate::consortium::{self, Consortium};
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::COUNTRIES;
use crate::{figures, matching};

pub(super) const HOLDERS: usize = 10;
pub(super) const ASKED: usize = 1_024;
const ASKER: usize = 0;
/// The holder of the large offer.
const LARGE: usize = 1;
/// Values per object. The other holders have one object each.
const PER_OBJECT: usize = 2_000;
/// Number of queried values that each holder has.
const MATCHES: usize = 50;
const ROUNDS: usize = 5;
const DEADLINE: Duration = Duration::from_secs(1_800);

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct MatchingBenchResults {
    pub(super) offered: usize,
    /// Processor time of a start with the offer, less that of a start without.
    pub(super) offer_cpu_s: f64,
    /// Additional peak memory caused by the offer.
    pub(super) offer_more_mib: u64,
    /// Median and maximum of the time that `cresset match ask` takes.
    pub(super) answered_ms: [f64; 2],
}

/// Benchmarks private matching, in which an asker learns which of its values other hubs (the holders) have.
/// Measures what offering `offered` values, rounded up to whole objects, costs one holder, and times a query to
/// all.
pub(super) fn benchmark_private_matching(
    story: &StepReporter,
    programs: &Programs,
    directory: &Path,
    offered: usize,
) -> Result<MatchingBenchResults> {
    // One hub for each holder, and one for the asker.
    let countries = Vec::from_iter(COUNTRIES.iter().take(HOLDERS + 1).map(|(country, _)| *country));
    let topology = consortium::create_topology(directory, "matching", &countries)?;
    let file = topology.root.join("values.txt");
    let offered = offered.max(1).next_multiple_of(PER_OBJECT);

    let mut hubs =
        story.run_step(&format!("Start {HOLDERS} holders and an asker, and publish {offered} values"), || {
            let mut hubs = Consortium::create_and_start("matching", programs, &topology)?;

            // Only hubs with this role in the member list may take part.
            matching::assign_matching_role(&mut hubs, countries.len())?;
            publish_values(&hubs, &file, offered)?;
            Ok(hubs)
        })?;

    // An offer is the set of keyed hashes that a holder lets others query. Its cost is the difference in processor
    // time and memory between two starts.
    let (offer_cpu_s, offer_more_mib) =
        story.run_step("Restart a holder without and with an offer", || measure_offer_cost(&mut hubs, offered))?;

    // Have the other holders make their offers too, then time queries to all of them.
    let answered_ms = story.run_step(&format!("Ask all for {ASKED} values"), || {
        enable_remaining_offers(&mut hubs)?;
        time_queries(&hubs, &file)
    })?;

    hubs.network.stop_all()?;
    Ok(MatchingBenchResults { offered, offer_cpu_s, offer_more_mib, answered_ms })
}

/// Publishes `offered` values at the large holder, and one object at each other.
fn publish_values(hubs: &Consortium<'_>, file: &Path, offered: usize) -> Result<()> {
    for holder in 1..=HOLDERS {
        let count = if holder == LARGE { offered } else { PER_OBJECT };
        for first in (0..count).step_by(PER_OBJECT) {
            matching::publish_matchable(hubs.hub(holder), file, &generate_values(holder, first..first + PER_OBJECT))?;
        }
    }
    Ok(())
}

/// Returns the processor seconds and the MiB that an offer adds to a start of the large holder.
fn measure_offer_cost(hubs: &mut Consortium<'_>, offered: usize) -> Result<(f64, u64)> {
    hubs.restart_hub(LARGE)?;
    let (cpu_before, mib_before) = read_resource_usage(hubs)?;

    configure_matching_and_restart(hubs, LARGE)?;
    wait_for_offers(hubs, 1)?;
    let (cpu, mib) = read_resource_usage(hubs)?;

    let list: Value = hubs.hub(LARGE).run_json(&["match", "list"])?;
    ensure!(list["offer"]["values"] == offered, "the offer of {offered} values is {}", list["offer"]);
    Ok((cpu - cpu_before, mib.saturating_sub(mib_before)))
}

/// Has the small holders make their offers too, and waits for all.
fn enable_remaining_offers(hubs: &mut Consortium<'_>) -> Result<()> {
    for holder in LARGE + 1..=HOLDERS {
        configure_matching_and_restart(hubs, holder)?;
    }
    wait_for_offers(hubs, HOLDERS)
}

/// Restarts a holder with a quota that suffices for all queries.
fn configure_matching_and_restart(hubs: &mut Consortium<'_>, holder: usize) -> Result<()> {
    hubs.hub(holder).site.append_config(&format!("[matching]\nper_day = {}", ASKED * ROUNDS))?;
    hubs.restart_hub(holder)
}

/// Asks all holders for values of which each has [`MATCHES`]. Returns the median and maximum milliseconds.
fn time_queries(hubs: &Consortium<'_>, file: &Path) -> Result<[f64; 2]> {
    let matching_values = (1..=HOLDERS).flat_map(|holder| generate_values(holder, 0..MATCHES));
    std::fs::write(
        file,
        Vec::from_iter(matching_values.chain(generate_values(ASKER, 0..ASKED)).take(ASKED)).join("\n"),
    )?;

    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let began = Instant::now();
        let query = matching::run_query(hubs.hub(ASKER), &["ask", "--wait=2m", "--file", &file.to_string_lossy()])?;
        times.push(began.elapsed());

        let is_right = query.hubs.len() == HOLDERS && query.hubs.iter().all(|holder| holder.matches == MATCHES);
        ensure!(is_right, "the answers are {:?}", query.hubs);
    }
    Ok([compute_percentile_ms(&mut times, 50)?, compute_percentile_ms(&mut times, 100)?])
}

fn generate_values(holder: usize, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|n| format!("host-{n}.holder-{holder}.example.org")).collect()
}

/// Processor seconds and peak MiB of the large holder since its start.
fn read_resource_usage(hubs: &Consortium<'_>) -> Result<(f64, u64)> {
    let of = |pid| figures::read_cpu_seconds(pid).zip(figures::read_peak_resident_mib(pid));
    hubs.network.pid(LARGE).and_then(of).context("cannot read the hub's processor time and memory")
}

/// Polls the querying hub, so as not to add load to the holders.
fn wait_for_offers(hubs: &mut Consortium<'_>, count: usize) -> Result<()> {
    hubs.network.wait_for(ASKER, "the offers", DEADLINE, |hub| {
        let list: Value = hub.run_json(&["match", "list"])?;
        let offers = list["hubs"].as_array().into_iter().flatten().filter(|peer| peer["offer"].is_object());
        Ok((offers.count() == count).then_some(()))
    })
}
