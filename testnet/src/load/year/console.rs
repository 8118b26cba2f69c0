//! Searches and the console's pages on the year's pool, which has large reports beside the small events.

use std::path::PathBuf;

use anyhow::Result;

use super::pair::{HubPair, RECIPIENT};
use crate::load::hubs::PUBLISHER;
use crate::load::stage::Figure;
use crate::load::{catalogue, console};
use crate::story::StepReporter;

pub(super) fn benchmark_console_on_pool(
    pair: &mut HubPair<'_>,
    events: usize,
    catalogues: &[PathBuf],
) -> Result<Vec<Figure>> {
    pair.network.stop_hub(RECIPIENT)?;
    pair.wait_until_idle(PUBLISHER)?;
    catalogue::import_and_measure_memory(pair.network.hub(PUBLISHER), None, catalogues)?;
    let results = console::time_pages_of_filled_hub(&StepReporter::silent(), pair.runtime, &pair.network, events, 1)?;
    let mut figures = Vec::new();
    for timing in results.analysis.into_iter().chain(results.pages) {
        figures.push(Figure::new(timing.name, timing.median_ms, " ms").with_reference(timing.limit_ms, "at most"));
        let ranked = |ms| Figure::new("  ranked", ms, " ms").with_reference(timing.median_ms, "unranked");
        figures.extend(timing.ranked_ms.map(ranked));
    }
    Ok(figures)
}
