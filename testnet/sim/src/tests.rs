//! Runs each test with a few seeds; `cresset-testnet simulate --minutes` runs many.

use std::collections::BTreeSet;
use std::sync::Mutex;

use super::crash::CrashPoint;
use super::plan::SimulationPlan;
use super::*;

fn run(plan: SimulationPlan) -> SimulationStats {
    World::new(plan).run(|_| ()).unwrap_or_else(|failure| panic!("{plan}: {}\n{}", failure.violation, failure.trace))
}

#[test]
fn small_consortia_survive_many_seeds_and_every_crash_point() {
    let crashes = Mutex::new(BTreeSet::new());
    let heard =
        |_: &SimulationPlan, outcome: &SimulationStats| crashes.lock().unwrap().extend(outcome.crashes.keys().cloned());
    run_seeds(
        0,
        StopCondition::after_seed_count(200),
        |seed| SimulationPlan::with_random_faults(seed, 3 + (seed % 5) as usize),
        heard,
    )
    .unwrap_or_else(|failed| panic!("{}: {}\n{}", failed.plan, failed.failure.violation, failed.failure.trace));
    let all: BTreeSet<String> = CrashPoint::ALL.iter().map(ToString::to_string).collect();
    assert_eq!(crashes.into_inner().unwrap(), all);
}

#[test]
fn fifty_hubs_become_equal_despite_everything() {
    let outcome = run(SimulationPlan::with_random_faults(0x0043_5245_5353_4554, 50));
    assert!(outcome.lost > 0 && outcome.leaves > 200, "{outcome:?}");
}

#[test]
fn the_same_seed_gives_the_same_run_on_any_number_of_threads() {
    let plan =
        |seed| SimulationPlan { publishes: 100, active_ms: 10_000, ..SimulationPlan::with_steady_load(seed, 100, 0) };
    let one = run(plan(7));
    for threads in [2, 3] {
        let pool = rayon::ThreadPoolBuilder::new().num_threads(threads).build().unwrap();
        assert_eq!(one, pool.install(|| World::new(plan(7)).with_parallel_execution().run(|_| ()).unwrap()));
    }
    assert_ne!(one.trace, run(plan(8)).trace);
}

/// Each deliberate fault of the executor breaks an invariant within a hundred seeds.
#[test]
fn every_sabotage_is_noticed() {
    for sabotage in [InjectedBug::Gate, InjectedBug::Fence, InjectedBug::WriteOrder, InjectedBug::Heads] {
        let plan = |seed| SimulationPlan::with_random_faults(seed, 5).with_injected_bug(Some(sabotage));
        let noticed = run_seeds(0, StopCondition::after_seed_count(100), plan, |_, _| ());
        assert!(noticed.is_err(), "{sabotage:?} went unnoticed");
    }
}

mod slow {
    use super::*;

    #[test]
    fn kept_seeds_hold() {
        for (plan, why) in kept_plans() {
            let held = World::new(plan).run(|_| ());
            assert!(held.is_ok(), "{plan}, kept because {why}: {}", held.unwrap_err().violation);
        }
    }
}
