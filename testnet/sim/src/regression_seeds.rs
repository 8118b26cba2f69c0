//! Seeds that once failed, or that reach something rare.

use super::plan::SimulationPlan;

/// One a line: hubs, seed, and why it is kept.
const KEPT: &str = include_str!("../kept-seeds.txt");

pub(crate) fn parse_regression_plans() -> impl Iterator<Item = (SimulationPlan, &'static str)> {
    let lines = KEPT.lines().filter(|line| !line.starts_with('#') && !line.is_empty());
    lines.map(|line| {
        let mut words = line.splitn(3, ' ');
        let mut number = || words.next().and_then(|word| word.parse().ok()).expect("a line is `hubs seed reason`");
        let hubs: u64 = number();
        let seed: u64 = number();
        (SimulationPlan::with_random_faults(seed, hubs as usize), words.next().unwrap_or_default())
    })
}
