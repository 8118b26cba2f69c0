//! Compares searches and bulk publishing on PostgreSQL and on the embedded store.

use std::path::Path;

use anyhow::Result;
use serde::Serialize;
use tokio::runtime::Runtime;

use super::reads::{self, SearchBenchResults};
use super::{AWAY, OFFICERS, Options, PUBLISHER, found_and_start_network, throughput};
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

#[derive(Clone, Debug, Serialize)]
pub(crate) struct BackendComparison {
    pub(crate) embedded: BackendBenchResults,
    pub(crate) postgres: BackendBenchResults,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct BackendBenchResults {
    /// Search results for the larger data set.
    pub(crate) reads: Option<SearchBenchResults>,
    /// Publish rate into the larger data set, with the peer stopped.
    pub(crate) published_per_s: f64,
}

/// Runs the same searches and bulk publish on the embedded store and on PostgreSQL.
pub(super) fn compare_storage_backends(
    story: &StepReporter,
    runtime: &Runtime,
    programs: &Programs,
    directory: &Path,
    options: &Options,
) -> Result<BackendComparison> {
    let measure_backend = |name: &str, hosts: &[String]| -> Result<BackendBenchResults> {
        let mut topology = Topology::create(&directory.join(name), 2, OFFICERS)?;
        topology.hubs[PUBLISHER].postgres = hosts.to_vec();
        let mut network = found_and_start_network(story, programs, &topology)?;
        measure_backend_then_stop(story, runtime, &mut network, name, options)
    };

    Ok(BackendComparison {
        embedded: measure_backend("embedded", &[])?,
        postgres: measure_backend("postgres", &options.postgres)?,
    })
}

/// Times searches and a bulk publish on the backend `name`, and stops its hubs.
fn measure_backend_then_stop(
    story: &StepReporter,
    runtime: &Runtime,
    network: &mut Network<'_>,
    name: &str,
    options: &Options,
) -> Result<BackendBenchResults> {
    let load = ([options.baseline, options.events], usize::from(options.attributes));
    let reads = reads::time_searches_at_each_size(story, runtime, network, (PUBLISHER, AWAY), load)?.pop();

    // A restarted hub cannot sign until a peer has confirmed its log.
    network.start_stopped_hub(AWAY)?;
    network.wait_until_connected()?;
    network.stop_hub(AWAY)?;

    let title = format!("Publish {} objects in bulk ({name})", options.bulk);
    let spent = story.run_step(&title, || throughput::time_bulk_publish(runtime, network, PUBLISHER, options.bulk))?;
    network.stop_all()?;
    Ok(BackendBenchResults { reads, published_per_s: options.bulk as f64 / spent.as_secs_f64() })
}
