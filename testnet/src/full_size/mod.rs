//! A consortium at full size: real hubs over a network with delay, loss and partitions, while one member floods it.

mod memory;
mod traffic;
mod wan;

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use clap::{Args, value_parser};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use self::traffic::{DELIVERY_DEADLINE, DeliveryStats, Role, Traffic};
use self::wan::Wan;
use crate::answers::Log;
use crate::control::ControlConnection;
use crate::eventually::poll_until_some;
use crate::load::compute_percentile_ms;
use crate::network::{Network, describe_failure};
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};
use crate::{figures, founding};

const OFFICERS: usize = 3;
const DELIVERED_PERCENT_MIN: f64 = 99.0;
/// The network is partitioned once in each cycle, during its second quarter. Results are printed at the end of each quarter.
const CYCLE_MAX: Duration = Duration::from_secs(120);
const CONVERGENCE_DEADLINE: Duration = Duration::from_secs(900);

/// The size of the consortium, its load and its network.
#[derive(Clone, Debug, Args)]
pub(crate) struct FullSizeOptions {
    /// Number of hubs. The last one floods the network.
    #[arg(long, default_value_t = 27, value_parser = value_parser!(u8).range(3..=27))]
    hubs: u8,
    /// Minutes of load.
    #[arg(long, default_value_t = 60, value_parser = value_parser!(u64).range(1..=1_440))]
    minutes: u64,
    /// Seconds between two events of an honest hub.
    #[arg(long, value_name = "SECONDS", default_value_t = 20, value_parser = value_parser!(u64).range(1..=60))]
    every: u64,
    /// Events per second from the flooding hub.
    #[arg(long, value_name = "EVENTS", default_value_t = 10, value_parser = value_parser!(u16).range(1..=2_000))]
    flood: u16,
    /// Number of events in the final throughput test.
    #[arg(long, value_name = "EVENTS", default_value_t = 1_000, value_parser = value_parser!(u16).range(1..=10_000))]
    burst: u16,
    /// Mean delay in one direction, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 25)]
    delay: u16,
    /// Packets that are lost, in percent.
    #[arg(long, value_name = "PERCENT", default_value_t = 1, value_parser = value_parser!(u8).range(..=50))]
    loss: u8,
}

/// Runs in a new directory, prints the results, and fails if any is out of bounds.
pub(crate) fn run_full_size_test(directory: &Path, options: &FullSizeOptions) -> Result<()> {
    let story = StepReporter::new();
    let programs = Programs::locate_without_token()?;
    let hubs = usize::from(options.hubs);

    let mut topology = Topology::create(directory, hubs, OFFICERS)?;
    let wan = create_wan(&story, directory, &mut topology, options)?;
    founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let run = FullSizeRun {
        options,
        sites: &topology.hubs,
        network: &network,
        wan: &wan,
        runtime,
        traffic: Traffic::default(),
    };
    let verdict = run.run_load_and_check_results(&story)?;

    // Stop the hubs in good order even if a figure is out of bounds.
    verdict.and(network.stop_all())
}

/// Creates the unreliable network, and assigns each hub its namespace in it.
fn create_wan(
    story: &StepReporter,
    directory: &Path,
    topology: &mut Topology,
    options: &FullSizeOptions,
) -> Result<Wan> {
    let wan = story.run_step("Make a network namespace for each hub", || {
        Wan::create(directory, options.hubs.into(), options.delay, options.loss)
    })?;
    for (n, site) in topology.hubs.iter_mut().enumerate() {
        site.namespace = Some(wan.host_namespace(n));
    }
    Ok(wan)
}

struct FullSizeRun<'a> {
    options: &'a FullSizeOptions,
    sites: &'a [HubSite],
    network: &'a Network<'a>,
    wan: &'a Wan,
    runtime: Runtime,
    traffic: Traffic,
}

impl FullSizeRun<'_> {
    /// Runs the load and the measurements after it. Fails if one of them does; the inner result says whether the
    /// figures are within their bounds.
    fn run_load_and_check_results(self, story: &StepReporter) -> Result<Result<()>> {
        let flooder = &self.sites[self.sites.len() - 1];
        let title = format!("Publish for {} min while {} floods", self.options.minutes, flooder.name);
        let samples = story.run_step(&title, || self.run_load(story))?;
        let converged = story
            .run_step("Wait until every hub has every object, and every log with the same root", || {
                self.time_convergence()
            });

        let convergence_time = converged.as_ref().ok().copied();
        let title = format!("Send {} events to all hubs", self.options.burst);
        let capacity = converged.and_then(|_| story.run_step(&title, || self.measure_burst_delivery_rate()));

        // Print the results even if the run failed.
        let verdict = self.print_and_check_results(story, &samples, convergence_time, capacity.as_ref().ok().copied());
        capacity?;
        Ok(verdict)
    }

    /// Has all hubs publish for the configured time, while the network is partitioned and healed in cycles. Returns
    /// the hubs' resident memory at the end of each quarter of a cycle.
    fn run_load(&self, story: &StepReporter) -> Result<Vec<Vec<u64>>> {
        let began = Instant::now();
        let length = Duration::from_secs(self.options.minutes * 60);
        let quarter = length.min(CYCLE_MAX) / 4;
        self.print_load_description(story, quarter);

        let publishers = self.spawn_publishers_and_observers(began, began + length)?;
        let samples = self.run_partition_cycles(began, length, quarter)?;

        // Heal the network, so that the last publishes can finish.
        self.wan.set_partitioned_hosts(&[])?;
        let finished =
            async { tokio::time::timeout(CONVERGENCE_DEADLINE, futures::future::try_join_all(publishers)).await };
        self.runtime.block_on(finished).context("a publish timed out")??;
        Ok(samples)
    }

    /// Prints the rates and faults of the run.
    fn print_load_description(&self, story: &StepReporter, quarter: Duration) {
        let FullSizeOptions { every, flood, delay, loss, .. } = *self.options;
        story.print_text(&format!(
            "Each honest hub publishes an event every {every} s, the flooder {flood} a second. Packets take {delay} ms ({}), {loss} % \
             are lost, and a third of the hubs is cut off for {} s in every {}.",
            self.wan.delay_mechanism(),
            quarter.as_secs(),
            quarter.as_secs() * 4
        ));
    }

    /// Starts a publisher and an observer at each hub, and returns the publishers. The last hub floods.
    fn spawn_publishers_and_observers(&self, began: Instant, end: Instant) -> Result<Vec<JoinHandle<()>>> {
        let FullSizeOptions { every, flood, .. } = *self.options;
        let period = Duration::from_secs(every);

        let (flooder, honest) = self.sites.split_last().context("there are no hubs")?;
        let mut publishers =
            vec![self.runtime.spawn(self.traffic.clone().publish_at_rate_until(flooder.clone(), flood.into(), end))];
        self.runtime.spawn(self.traffic.clone().record_arrivals_until_dropped(flooder.clone(), Role::Flooder));
        for (site, n) in honest.iter().zip(0..) {
            // Spread the hubs' publishes evenly over the period.
            let first = began + period * n / honest.len() as u32;
            self.runtime.spawn(self.traffic.clone().record_arrivals_until_dropped(site.clone(), Role::Honest));
            let publisher = self.traffic.clone().publish_periodically(site.clone(), first, period, end);
            publishers.push(self.runtime.spawn(publisher));
        }
        Ok(publishers)
    }

    /// Changes the partition every `quarter`, and returns the hubs' resident memory at the end of each.
    fn run_partition_cycles(&self, began: Instant, length: Duration, quarter: Duration) -> Result<Vec<Vec<u64>>> {
        println!("    minute  network  honest  flood  arrived/owed    ping ms  MiB median/max  cores");
        let mut samples = Vec::new();
        let mut cpu_before = self.sum_hub_cpu_seconds();
        for step in 0..(length.as_secs() / quarter.as_secs()) as usize {
            let apart = self.hubs_to_cut_off(step);
            self.wan.set_partitioned_hosts(&apart)?;
            std::thread::sleep((began + quarter * (step as u32 + 1)).saturating_duration_since(Instant::now()));

            let sample = self.read_resident_mib_per_hub()?;
            let cpu = self.sum_hub_cpu_seconds();
            self.print_progress(began, &apart, &sample, (cpu - cpu_before) / quarter.as_secs_f64());
            samples.push(sample);
            cpu_before = cpu;
        }
        Ok(samples)
    }

    /// In the second quarter of each cycle, a third of the hubs that changes from cycle to cycle. Otherwise none.
    fn hubs_to_cut_off(&self, step: usize) -> Vec<usize> {
        if step % 4 != 1 {
            return Vec::new();
        }

        let third = self.sites.len().div_ceil(3);
        (0..third).map(|n| (step / 4 * (third + 1) + n) % self.sites.len()).collect()
    }

    fn print_progress(&self, began: Instant, apart: &[usize], sample: &[u64], cores: f64) {
        let minute = began.elapsed().as_secs_f64() / 60.0;
        let state = if apart.is_empty() { "whole" } else { "split" };
        let round_trip_ms = if apart.is_empty() { self.wan.measure_round_trip_ms() } else { None };
        let ping = round_trip_ms.map_or("-".to_owned(), |ms| format!("{ms:.0}"));
        let tally = self.traffic.lock_stats();
        let honest = tally.honest;
        let flooded = tally.flooded;
        let arrived = format!("{}/{}", tally.arrivals.len(), tally.expected_deliveries(self.sites.len() - 1));
        println!(
            "    {minute:>6.1}  {state:<7}  {honest:>6}  {flooded:>5}  {arrived:<14}  {ping:>7}  {:<14}  {cores:>5.2}",
            format_median_and_max(sample)
        );
    }

    /// Waits for all hubs to converge, and returns the elapsed time.
    fn time_convergence(&self) -> Result<Duration> {
        let began = Instant::now();
        let tally = self.traffic.lock_stats();
        let objects = tally.honest + tally.flooded;
        drop(tally);
        self.wait_for_objects(objects)?;

        // Every hub's mirror of every log must equal the owner's.
        for owner in self.sites {
            for site in self.sites {
                self.wait_for_mirror(site, owner)?;
            }
        }
        Ok(began.elapsed())
    }

    /// Waits until the copy of `owner`'s log at `site` has the size and root of the original.
    fn wait_for_mirror(&self, site: &HubSite, owner: &HubSite) -> Result<()> {
        let target = format!("/v1/log?origin={}&limit=1", owner.country);
        poll_until_some(&format!("{} to hold the log of {}", site.name, owner.name), CONVERGENCE_DEADLINE, || {
            let original: Log = self.get_from_control_api(owner, &target)?;
            let mirror: Log = self.get_from_control_api(site, &target)?;
            ensure!(
                (mirror.size, &mirror.root) == (original.size, &original.root),
                "it holds {} of {} leaves",
                mirror.size,
                original.size
            );
            Ok(Some(()))
        })
    }

    /// Events per second, from the publish until the last hub has stored the last one.
    fn measure_burst_delivery_rate(&self) -> Result<f64> {
        let site = &self.sites[0];
        let document = traffic::build_feed("burst", self.options.burst.into());
        let before = self.object_count(site);
        let began = Instant::now();
        let published = self.runtime.block_on(traffic::publish(site, &document))?;
        self.wait_for_objects(before + published)?;
        Ok(published as f64 / began.elapsed().as_secs_f64())
    }

    fn wait_for_objects(&self, objects: u64) -> Result<()> {
        self.sites.iter().try_for_each(|site| {
            poll_until_some(&format!("{} to hold {objects} objects", site.name), CONVERGENCE_DEADLINE, || {
                let held = self.object_count(site);
                ensure!(held >= objects, "it holds {held}");
                Ok(Some(()))
            })
        })
    }

    /// Ends the stress test of a full-size consortium on a faulty network. Prints the table of results, then fails
    /// unless the faults had an effect and delivery and memory are within their bounds. `samples` are readings of
    /// the hubs' memory, and `converged` is how long the hubs took to agree, if they did.
    fn print_and_check_results(
        &self,
        story: &StepReporter,
        samples: &[Vec<u64>],
        converged: Option<Duration>,
        capacity_per_s: Option<f64>,
    ) -> Result<()> {
        let [stopped, lost, passed] = self.wan.read_packet_counters()?;

        // Memory growth is a ratio, so 1.0 means none. A short run cannot tell a leak from warming up.
        let growth = memory::max_growth_ratio(samples).unwrap_or(1.0);
        let is_memory_judged = self.options.minutes >= memory::JUDGED_FROM_MINUTES;

        let mut tally = self.traffic.lock_stats();
        let others = self.sites.len() - 1;
        let (percent, delivery) = summarise_timely_delivery(&tally, others);

        let rows = [
            ("published", format_publishes(&tally)),
            ("packets", format!("{passed} passed, {lost} lost, {stopped} stopped by partitions")),
            ("honest delivery", delivery),
            ("latency", format_latency(&mut tally.arrivals)),
            ("converged", format_convergence(converged)),
            ("MiB, median/max", format_memory_samples(samples)),
            ("memory growth", format_memory_growth(growth, is_memory_judged)),
            ("capacity", format_burst_rate(capacity_per_s, others)),
        ];

        println!("\nResults for {} hubs in {} min", self.sites.len(), self.options.minutes);
        story.print_table(&rows.map(|(what, figure)| vec![what.to_owned(), figure]));
        if let Some(failure) = &tally.last_failure {
            story.print_text(&format!("The last failed publish: {failure}"));
        }

        // Judge only after printing, so that a failed run still shows its figures.
        self.check_faults_had_effect(stopped, lost)?;
        check_delivery_and_memory_targets(percent, growth, is_memory_judged)
    }

    /// Checks that packets were `stopped` by partitions and `lost` at random. Otherwise the run proves nothing.
    fn check_faults_had_effect(&self, stopped: u64, lost: u64) -> Result<()> {
        ensure!(stopped > 0 && (lost > 0 || self.options.loss == 0), "the faults did not reach the hubs' traffic");
        Ok(())
    }

    fn object_count(&self, site: &HubSite) -> u64 {
        self.traffic.lock_stats().held.get(&site.country).copied().unwrap_or(0)
    }

    fn get_from_control_api<T: serde::de::DeserializeOwned>(&self, site: &HubSite, target: &str) -> Result<T> {
        let call = async { ControlConnection::connect(site).await?.get(target).await };
        self.runtime.block_on(async { tokio::time::timeout(CONVERGENCE_DEADLINE, call).await })?
    }

    fn read_resident_mib_per_hub(&self) -> Result<Vec<u64>> {
        let of = |(n, site)| {
            self.network
                .pid(n)
                .and_then(figures::read_resident_mib)
                .with_context(|| describe_failure(site, "has ended"))
        };
        self.sites.iter().enumerate().map(of).collect()
    }

    fn sum_hub_cpu_seconds(&self) -> f64 {
        (0..self.sites.len()).filter_map(|n| figures::read_cpu_seconds(self.network.pid(n)?)).sum()
    }
}

/// Checks the percentage of timely deliveries and, if the run was long enough, the growth of the hubs' memory.
fn check_delivery_and_memory_targets(percent: f64, growth: f64, is_memory_judged: bool) -> Result<()> {
    ensure!(percent >= DELIVERED_PERCENT_MIN, "honest delivery is below {DELIVERED_PERCENT_MIN} %");
    ensure!(
        !is_memory_judged || growth <= memory::GROWTH_MAX,
        "a hub's memory grew more than {} times",
        memory::GROWTH_MAX
    );
    Ok(())
}

/// Returns the percentage of deliveries among the honest hubs that met the deadline, and a description of it.
fn summarise_timely_delivery(tally: &DeliveryStats, honest_hubs: usize) -> (f64, String) {
    let in_time = tally.count_timely_deliveries();
    let owed = tally.expected_deliveries(honest_hubs);
    let percent = 100.0 * in_time as f64 / owed as f64;
    (percent, format!("{percent:.2} % within {} s ({in_time} of {owed})", DELIVERY_DEADLINE.as_secs()))
}

fn format_memory_growth(growth: f64, is_judged: bool) -> String {
    let caveat = if is_judged { "" } else { "; the run is too short to judge" };
    format!("{growth:.2} at most{caveat}")
}

/// Formats how many events were published, and how many publishes failed.
fn format_publishes(tally: &DeliveryStats) -> String {
    format!("{} honest events, {} of the flooder; {} publishes failed", tally.honest, tally.flooded, tally.failures)
}

/// Formats the median and the 99th percentile of the delivery times.
fn format_latency(arrivals: &mut [Duration]) -> String {
    let [median, p99] = [50, 99].map(|rank| compute_percentile_ms(arrivals, rank).unwrap_or(f64::NAN) / 1_000.0);
    format!("median {median:.2} s, p99 {p99:.1} s, partitions included")
}

/// Formats how long the hubs took to converge, if they did.
fn format_convergence(converged: Option<Duration>) -> String {
    match converged {
        Some(took) => format!("{:.1} s after the last publish", took.as_secs_f64()),
        None => "no".to_owned(),
    }
}

/// Formats the first, the middle and the last sample of the hubs' memory.
fn format_memory_samples(samples: &[Vec<u64>]) -> String {
    let [first, middle, last] = [0, samples.len() / 2, samples.len() - 1].map(|at| format_median_and_max(&samples[at]));
    format!("{first} at first, {middle} halfway, {last} at the end")
}

/// Formats the rate of the burst, if it was measured.
fn format_burst_rate(events_per_s: Option<f64>, recipients: usize) -> String {
    match events_per_s {
        Some(rate) => {
            format!("{rate:.0} events/s to all hubs, {:.0} deliveries/s on this machine", rate * recipients as f64)
        }
        None => "-".to_owned(),
    }
}

/// The median and the maximum.
fn format_median_and_max(sample: &[u64]) -> String {
    let mut sorted = sample.to_vec();
    sorted.sort_unstable();
    format!("{}/{}", sorted[sorted.len() / 2], sorted[sorted.len() - 1])
}
