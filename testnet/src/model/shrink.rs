//! Reduces a failing sequence to the steps that matter.

use anyhow::{Result, anyhow};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use super::generate::filter_possible_steps;
use super::step::Step;

/// The disturbances, and the actions on one object.
pub(super) fn filter_steps_for_object(object: u32, steps: &[Step]) -> Vec<Step> {
    let concerns_other = |step: &Step| matches!(step, Step::Act(other, _) if other.number != object);
    steps.iter().copied().filter(|step| !concerns_other(step)).collect()
}

/// Leaves out each step that the failure does not need.
pub(super) fn shrink(steps: &[Step], mut fails: impl FnMut(&[Step]) -> Result<bool>) -> Result<Vec<Step>> {
    let all_kept = vec![proptest::bool::weighted(1.0); steps.len()];
    let mut kept = all_kept.new_tree(&mut TestRunner::deterministic()).map_err(|reason| anyhow!("{reason}"))?;

    let mut shortest = filter_possible_steps(steps);
    while kept.simplify() {
        let chosen = steps.iter().zip(kept.current()).filter_map(|(step, is_kept)| is_kept.then_some(*step));
        let candidate = filter_possible_steps(&Vec::from_iter(chosen));
        let has_action = candidate.iter().any(|step| matches!(step, Step::Act(..)));

        if has_action && candidate.len() < shortest.len() && fails(&candidate)? {
            shortest = candidate;
        } else {
            kept.complicate();
        }
    }
    Ok(shortest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(lines: &str) -> Vec<Step> {
        lines.replace('#', "1 misp small command green LU").split(',').map(|line| line.parse().unwrap()).collect()
    }

    #[test]
    fn only_the_needed_steps_stay() {
        let steps = parse("publish #, begin review, edit #, end, begin restore-origin, note #, erase #, end, edit #");
        let needed = parse("begin restore-origin, erase #");

        let shortest = shrink(&steps, |steps| Ok(needed.iter().all(|step| steps.contains(step)))).unwrap();

        assert_eq!(shortest, parse("publish #, begin restore-origin, erase #, end"));
    }
}
