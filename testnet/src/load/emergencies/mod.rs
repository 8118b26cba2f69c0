//! What it costs to be ready for a bad day: the activity record, a quarantine, and a recovery on a new token.
//!
//! All stages share two hubs, which are filled once.

mod activity;
mod pool;
mod quarantine;
mod recovery;

use std::path::Path;

use anyhow::{Result, ensure};
use tokio::runtime::Runtime;

use self::pool::Pool;
use super::options::Options;
use super::stage::StageResults;
use crate::founding;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

/// Fills the hubs and runs each stage. Filling takes long, so a stage that fails does not stop the others.
pub(super) fn run_stages(
    story: &StepReporter,
    runtime: &Runtime,
    programs: &Programs,
    directory: &Path,
    options: &Options,
    results: &mut Vec<StageResults>,
) -> Result<()> {
    let earlier = options.earlier_programs.as_deref().map(Programs::from_directory).transpose()?;
    let topology = Topology::create(directory, 2, 1)?;
    let consortium = founding::found_consortium(story, programs, &topology, None)?.consortium;

    let mut pool = Pool::start(story, runtime, programs, &topology, options.amber as usize)?;
    let delivery = story.run_step("Publish TLP:AMBER events, then let the other hub receive them", || pool.fill())?;

    let outcomes = [
        story.run_step("Search and poll", || activity::measure_reads(&mut pool, &topology, earlier.as_ref())),
        story.run_step("Quarantine the origin", || quarantine::measure_quarantine(&mut pool, delivery)),
        story.run_step("Restore the origin, with its token and without", || {
            recovery::compare_recoveries(&mut pool, &topology, &consortium)
        }),
    ];
    results.push(StageResults { stage: format!("emergencies, at {} events:", pool.events), figures: pool.figures });

    let failures = Vec::from_iter(outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")));
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    pool.network.stop_all()
}
