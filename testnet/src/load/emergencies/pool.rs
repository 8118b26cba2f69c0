//! Two hubs that hold the same TLP:AMBER events, and the figures that were measured on them.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use jiff::Timestamp;
use tokio::runtime::Runtime;

use crate::figures;
use crate::load::stage::Figure;
use crate::load::{events, table};
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

pub(super) const ORIGIN: usize = 0;
pub(super) const RECIPIENT: usize = 1;
/// The generated events have a fixed date, so their values are stale.
pub(super) const BLOCK_LIST: &str = "feeds/blocklist/text?min_score=0";
/// For work on all events.
pub(super) const DEADLINE: Duration = Duration::from_secs(1_800);
/// For receiving all events, without which no stage can run.
const FILL_DEADLINE: Duration = Duration::from_secs(7_200);
/// For a hub with all events to start, and to connect.
pub(super) const START_DEADLINE: Duration = Duration::from_secs(600);
const MEMORY_MIB_MAX: f64 = 256.0;

pub(super) struct Pool<'a> {
    story: &'a StepReporter,
    is_unoptimised: bool,
    pub(super) runtime: &'a Runtime,
    pub(super) network: Network<'a>,
    pub(super) events: usize,
    pub(super) figures: Vec<Figure>,
}

/// How the events reached the recipient.
#[derive(Clone, Copy)]
pub(super) struct Delivery {
    /// A time before the first one was published.
    pub(super) since: Timestamp,
    pub(super) seconds: f64,
    pub(super) cpu_seconds: f64,
}

impl<'a> Pool<'a> {
    pub(super) fn start(
        story: &'a StepReporter,
        runtime: &'a Runtime,
        programs: &'a Programs,
        topology: &'a Topology,
        events: usize,
    ) -> Result<Self> {
        let mut network = Network::start_connected(programs, topology)?;
        network.extend_deadlines(START_DEADLINE);
        Ok(Self { story, is_unoptimised: programs.are_unoptimised(), runtime, network, events, figures: Vec::new() })
    }

    /// Publishes while the recipient is stopped, so that the time of receiving includes no wait for the origin.
    pub(super) fn fill(&mut self) -> Result<Delivery> {
        let since = Timestamp::from_second(Timestamp::now().as_second())?;
        self.network.stop_hub(RECIPIENT)?;
        self.publish_events()?;

        self.network.start_stopped_hub(RECIPIENT)?;
        let began = Instant::now();
        let count = self.events as u64;
        self.network.wait_for(RECIPIENT, "all events", FILL_DEADLINE, |hub| {
            let received = figures::read_received_object_count(hub.site)?.unwrap_or(0);
            ensure!(received >= count, "{received} of {count} events came");
            Ok(Some(()))
        })?;

        let delivery =
            Delivery { since, seconds: began.elapsed().as_secs_f64(), cpu_seconds: self.read_cpu_seconds(RECIPIENT)? };
        self.report(Figure::new("receiving", delivery.seconds, " s"));
        self.report(Figure::new("  processor time", delivery.cpu_seconds, " s"));

        // This work would otherwise fall into the later measurements.
        for n in [ORIGIN, RECIPIENT] {
            self.network.wait_for(n, "all extracts", FILL_DEADLINE, |hub| {
                Ok((figures::read_pending_extraction_count(hub.site)? == Some(0)).then_some(()))
            })?;
        }
        self.report_peak_memory(RECIPIENT)?;
        Ok(delivery)
    }

    fn publish_events(&mut self) -> Result<()> {
        let target = format!("/v1/publish?to={}", self.network.hub(RECIPIENT).site.country);
        let event = |number| events::build_event(number, 1, Some("PAP:GREEN")).replace("tlp:green", "tlp:amber");

        let began = Instant::now();
        self.runtime.block_on(events::post_in_batches(
            self.network.hub(ORIGIN).site,
            &target,
            0..self.events,
            event,
        ))?;
        self.report(Figure::new("publishing", began.elapsed().as_secs_f64(), " s"));
        self.report_peak_memory(ORIGIN)
    }

    /// Starts the hubs that an earlier stage has stopped, and waits until both can sign.
    pub(super) fn connect_hubs(&mut self) -> Result<()> {
        for n in [ORIGIN, RECIPIENT] {
            if self.network.pid(n).is_none() {
                self.network.start_stopped_hub(n)?;
            }
        }
        self.network.wait_until_connected()
    }

    /// Prints a figure at once, and keeps it for the table of results.
    pub(super) fn report(&mut self, figure: Figure) {
        self.story.print_table(&[table::build_figure_row(&figure)]);
        self.figures.push(figure);
    }

    /// Reports the most resident memory of a hub since its start.
    pub(super) fn report_peak_memory(&mut self, hub: usize) -> Result<()> {
        let pid = self.network.pid(hub).context("the hub is not running")?;
        self.report_peak_memory_of_process("  peak memory", pid)
    }

    /// The code of unoptimised programs does not count against the limit.
    pub(super) fn report_peak_memory_of_process(&mut self, name: &str, pid: u32) -> Result<()> {
        let peak_mib = figures::read_peak_resident_mib(pid).context("cannot read the hub's memory")?;
        let code_mib = figures::read_file_mapped_mib(pid).context("cannot read the hub's memory")?;

        let mut peak = Figure::new(name, peak_mib as f64, " MiB");
        let mut without_code = Figure::new("    without that code", peak_mib.saturating_sub(code_mib) as f64, " MiB");
        if self.is_unoptimised {
            without_code = without_code.with_reference(MEMORY_MIB_MAX, "at most");
        } else {
            peak = peak.with_reference(MEMORY_MIB_MAX, "at most");
        }

        self.report(peak);
        self.report(Figure::new("    of that, mapped code", code_mib as f64, " MiB"));
        self.report(without_code);
        Ok(())
    }

    pub(super) fn read_cpu_seconds(&self, hub: usize) -> Result<f64> {
        self.network.pid(hub).and_then(figures::read_cpu_seconds).context("cannot read the hub's processor time")
    }
}
