//! Load: what real hubs do in a second, and how long an urgent object takes to the next Member State.
//!
//! Every figure stands beside a limit measured in the same run, because machines differ and are shared.

mod hostile;
mod latency;
mod limits;
mod national;
mod throughput;

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;
use tokio::runtime::Runtime;

pub(crate) use self::latency::percentile;
use crate::founding;
use crate::network::Network;
use crate::process::{Lifetime, Programs};
use crate::story::Story;
use crate::topology::Topology;

const HUBS: usize = 3;
const OFFICERS: usize = 3;
const PUBLISHER: usize = 0;
const AWAY: usize = 1;
const READER: usize = 2;

/// How much load.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    /// Urgent objects published one by one.
    pub(crate) urgent: usize,
    /// Objects published in bulk.
    pub(crate) bulk: usize,
    /// Events that a MISP client pulls.
    pub(crate) pulled: usize,
    /// Attributes of one large event.
    pub(crate) large: usize,
}

/// What a run measured.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Figures {
    pub(crate) latency: latency::Latency,
    pub(crate) throughput: throughput::Throughput,
    pub(crate) national: national::National,
    pub(crate) limits: limits::Limits,
}

/// Measures in a new directory.
pub(crate) fn run(directory: &Path, amount: Amount) -> Result<Figures> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = Story::new();
    founding::found(&story, &programs, &topology, None)?;
    let mut network = Network::start(&programs, &topology, Lifetime::Story)?;
    network.wait_until_connected()?;
    let runtime = Runtime::new().context("no threads for the clients")?;
    let limits = story.step("Measure this machine's limits", || limits::measure(directory))?;
    let national = story.step("MISP clients hand in, pull and search events", || {
        national::measure(&runtime, &mut network, (PUBLISHER, READER), amount)
    })?;
    let title = format!("Publish {} urgent objects one by one", amount.urgent);
    let latency = story.step(&title, || latency::measure(&runtime, &network, PUBLISHER, amount.urgent))?;
    let title = format!("Publish {} objects in bulk while one hub is away, then bring it back", amount.bulk);
    let throughput =
        story.step(&title, || throughput::measure(&runtime, &mut network, PUBLISHER, AWAY, amount.bulk))?;
    network.stop_all()?;
    let figures = Figures { latency, throughput, national, limits };
    tell(&story, &figures);
    Ok(figures)
}

fn tell(story: &Story, figures: &Figures) {
    let Figures { latency, throughput, national, limits } = figures;
    let row = |cells: [String; 4]| cells.to_vec();
    let per_second = |rate: f64| format!("{rate:.0}/s");
    let ms = |ms: f64| format!("{ms:.1} ms");
    println!("\nFigures");
    let rows = [
        row(["what".into(), "figure".into(), "limit in this run".into(), "ratio".into()]),
        row([
            "urgent: call to stored elsewhere, p50".into(),
            ms(latency.stored_p50_ms),
            format!("{} on the token", ms(latency.sign_p50_ms)),
            format!("{:.1}", latency.stored_p50_ms / latency.sign_p50_ms),
        ]),
        row(["the same, p99".into(), ms(latency.stored_p99_ms), String::new(), String::new()]),
        row([
            "urgent: call to acknowledged, p50".into(),
            ms(latency.acknowledged_p50_ms),
            String::new(),
            String::new(),
        ]),
        row([
            "bulk: publish, to acknowledged".into(),
            per_second(throughput.published_per_s),
            format!("{} hybrid signatures on a CPU", per_second(limits.signatures_per_s)),
            format!("{:.1}", throughput.published_per_s / limits.signatures_per_s),
        ]),
        row([
            "bulk: receive, open, store after an outage".into(),
            per_second(throughput.received_per_s),
            format!("{} hybrid verifications on a CPU", per_second(limits.verifications_per_s)),
            format!("{:.1}", throughput.received_per_s / limits.verifications_per_s),
        ]),
        row([
            "MISP client: search all attributes".into(),
            format!("{:.0} attributes/s", national.searched_per_s),
            format!("{:.0} parsed and written as JSON", national.json_per_s),
            format!("{:.2}", national.searched_per_s / national.json_per_s),
        ]),
        row([
            format!("MISP server: pull {} such events", national.pulled),
            format!("{:.1} s", national.pull_s),
            String::new(),
            String::new(),
        ]),
        row([
            "MISP client: one large event, to signed and answered".into(),
            format!("{:.0} ms/MiB", national.large_ms_per_mib),
            format!("{:.0} ms/MiB for good JSON", national.json_ms_per_mib),
            format!("{:.1}", national.large_ms_per_mib / national.json_ms_per_mib),
        ]),
        row([
            "hostile documents: the slowest refusal".into(),
            format!("{:.0} ms/MiB", national.refused_ms_per_mib),
            format!("{:.0} ms/MiB for good JSON", national.json_ms_per_mib),
            format!("{:.1}", national.refused_ms_per_mib / national.json_ms_per_mib),
        ]),
    ];
    let added = national.added_per_s.iter().map(|(way, rate)| {
        row([
            format!("MISP client: hand in events of {} attributes, {} at a time", way.attributes, way.at_a_time),
            format!("{rate:.0} attributes/s"),
            format!("{:.0} parsed and written as JSON", national.json_per_s),
            format!("{:.2}", rate / national.json_per_s),
        ])
    });
    story.table(&rows.into_iter().chain(added).collect::<Vec<_>>());
}
