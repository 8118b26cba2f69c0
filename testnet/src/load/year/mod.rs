//! A hub's year, compressed in time: does cost follow the change, or the whole event and pool?
//!
//! One hub publishes and another receives. The year runs at a tenth of the given sizes, and then at the sizes themselves.

mod console;
mod edits;
mod feed;
mod pages;
mod pair;
mod pollers;
mod pool;
mod situation;
mod telemetry;

use std::path::Path;

use anyhow::Result;
use tokio::runtime::Runtime;

use self::pair::HubPair;
use super::hubs::OFFICERS;
use super::options::{Options, YearStage};
use super::stage::StageResults;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{disk, founding};

/// Stages that share two hubs. Those that measure disk space get empty ones, where no compaction of other data distorts it.
const GROUPS: [&[YearStage]; 5] = [
    &[YearStage::Edition],
    &[YearStage::Feed],
    &[YearStage::Pages],
    &[YearStage::Telemetry],
    &[YearStage::Pool, YearStage::Situation, YearStage::Edits, YearStage::Pollers, YearStage::Console],
];

/// Benchmarks a hub's year of work, compressed in time. Each stage is one workload, and the stages of a group share
/// a fresh pair of hubs.
///
/// Appends to `results` stage by stage, so that a failure keeps the earlier figures.
pub(super) fn run_selected_stages(
    story: &StepReporter,
    runtime: &Runtime,
    programs: &Programs,
    directory: &Path,
    options: &Options,
    results: &mut Vec<StageResults>,
) -> Result<()> {
    // A resumed run reuses the hubs of an earlier one, at full size.
    if let Some(earlier_run) = &options.resume {
        let topology = Topology::load(earlier_run)?;
        let pair = HubPair::start(runtime, programs, &topology)?;
        return run_stages_then_stop(story, pair, &GROUPS.concat(), options, 1, results);
    }

    let mut earlier = options.earlier_programs.as_deref().map(Programs::from_directory).transpose()?;
    if let Some(earlier) = &mut earlier {
        earlier.softtoken.clone_from(&programs.softtoken);
    }

    // A first pass at a tenth of the sizes shows how each cost grows.
    let divisors: &[usize] = if options.skip_tenth { &[1] } else { &[10, 1] };
    for divisor in divisors {
        for group in GROUPS {
            if group.iter().any(|stage| is_stage_selected(options, *stage)) {
                let topology = recreate_empty_consortium(programs, directory)?;
                let pair = HubPair::start(runtime, programs, &topology)?;
                run_stages_then_stop(story, pair, group, options, *divisor, results)?;

                if let ([YearStage::Edition], Some(earlier), Some(stage)) = (group, &earlier, results.last_mut()) {
                    story.run_step("The same with the earlier programs", || {
                        add_earlier_editions(runtime, earlier, directory, options.feed / divisor, stage)
                    })?;
                }
            }
        }
    }
    Ok(())
}

/// Runs the stage `edition` on new hubs of the `earlier` programs, and makes its figures the references of `stage`.
fn add_earlier_editions(
    runtime: &Runtime,
    earlier: &Programs,
    directory: &Path,
    values: usize,
    stage: &mut StageResults,
) -> Result<()> {
    let topology = recreate_empty_consortium(earlier, directory)?;
    let mut pair = HubPair::start(runtime, earlier, &topology)?;
    for (figure, reference) in stage.figures.iter_mut().zip(feed::time_editions(&mut pair, values)?) {
        figure.reference = Some((reference.value, "with the earlier programs"));
    }
    pair.network.stop_all()
}

/// Naming no stages selects all but `edition`, which repeats a part of `feed`.
fn is_stage_selected(options: &Options, stage: YearStage) -> bool {
    (options.stages.is_empty() && stage != YearStage::Edition) || options.stages.contains(&stage)
}

/// Runs those of `stages` that are selected, with all sizes divided by `divisor`, and stops the hubs.
fn run_stages_then_stop(
    story: &StepReporter,
    mut pair: HubPair<'_>,
    stages: &[YearStage],
    options: &Options,
    divisor: usize,
    results: &mut Vec<StageResults>,
) -> Result<()> {
    for &stage in stages {
        if is_stage_selected(options, stage) {
            results.push(run_stage(story, &mut pair, stage, options, divisor)?);
        }
    }
    pair.network.stop_all()
}

/// Replaces what `directory` holds by two empty hubs. Cleaning up only here leaves the last pool for profiling.
fn recreate_empty_consortium(programs: &Programs, directory: &Path) -> Result<Topology> {
    if directory.exists() {
        disk::remove_directory(directory)?;
    }

    let topology = Topology::create(directory, 2, OFFICERS)?;
    founding::found_consortium(&StepReporter::silent(), programs, &topology, None)?;
    topology.hubs.iter().try_for_each(|site| site.add_console().map(drop))?;
    Ok(topology)
}

/// Runs one workload (stage) of the benchmark that compresses a hub's year, on a publishing and a receiving hub.
/// Returns its figures under a title that states its size. The sizes in `options` are divided by `divisor`, so that
/// a small and a full run show how the cost grows.
fn run_stage(
    story: &StepReporter,
    pair: &mut HubPair<'_>,
    stage: YearStage,
    options: &Options,
    divisor: usize,
) -> Result<StageResults> {
    let events = options.events / divisor;
    let values = options.feed / divisor;

    // Round up to whole batches, and to at least one.
    let telemetry = (options.intelmq / divisor).max(1).next_multiple_of(telemetry::BATCH_EVENTS);
    let large = options.large / divisor;

    // Constituents are the organisations that the hub serves.
    let constituents = options.pollers / divisor;

    let title = match stage {
        YearStage::Feed => format!("{} editions of a feed of {values} values", options.editions),
        YearStage::Pages => format!("Pages of ten of {} values", values.max(pages::VALUES_MIN)),
        YearStage::Edition => format!("An edition of {values} values"),
        YearStage::Telemetry => format!("{telemetry} IntelMQ events"),
        YearStage::Pool => format!("A pool of {events} events"),
        YearStage::Situation => "A restart and a change of policy".to_owned(),
        YearStage::Edits => format!("Events of {large} attributes"),
        YearStage::Pollers => format!("{constituents} polling constituents"),
        YearStage::Console => format!("The console at {events} events"),
    };

    let figures = story.run_step(&title, || match stage {
        YearStage::Feed => feed::benchmark_feed_editions(pair, values, options.editions.into()),
        YearStage::Pages => pages::compare_page_costs_by_size(pair, values.max(pages::VALUES_MIN)),
        YearStage::Edition => feed::time_editions(pair, values),
        YearStage::Telemetry => telemetry::measure_telemetry_disk_usage(pair, telemetry),
        YearStage::Pool => pool::fill_and_measure_overhead(pair, events),
        YearStage::Situation => situation::benchmark_situation_page(pair),
        YearStage::Edits => edits::compare_edit_costs_by_size(pair, large),
        YearStage::Pollers => pollers::benchmark_block_list_polling(pair, constituents),
        YearStage::Console => console::benchmark_console_on_pool(pair, events, &options.catalogue),
    })?;
    Ok(StageResults { stage: title, figures })
}
