//! The command `simulate`: one seed, many seeds, or as many as fit into some minutes.

use std::io::IsTerminal;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Result, bail};
use clap::Args;
use serde::Serialize;

use crate::{
    FailedSeed, InjectedBug, SHOWN_DEFAULT, SimulationPlan, SimulationStats, StopCondition, World, kept_plans,
    run_seeds,
};

/// What to simulate.
#[derive(Debug, Args)]
pub struct SimulateArgs {
    /// Number of hubs.
    #[arg(long, default_value_t = 50)]
    hubs: usize,
    /// Random seed, or the first of several. With --minutes, the default differs on each run.
    #[arg(long)]
    seed: Option<u64>,
    /// Number of seeds to run.
    #[arg(long, value_name = "COUNT")]
    seeds: Option<u64>,
    /// Run seeds for this many minutes. With --seeds, continue until that count is reached too.
    #[arg(long)]
    minutes: Option<u64>,
    /// Run the regression seeds.
    #[arg(long, conflicts_with_all = ["seed", "seeds", "minutes", "hubs", "leaves_a_day"])]
    kept: bool,
    /// Ten minutes of ordinary work without faults: every hub publishes that many leaves a day.
    #[arg(long, value_name = "LEAVES")]
    leaves_a_day: Option<u64>,
    /// Inject a bug, to check that the simulator detects it.
    #[arg(long, value_enum)]
    sabotage: Option<InjectedBug>,
    /// Number of trace lines to show when a single seed fails.
    #[arg(long, default_value_t = SHOWN_DEFAULT)]
    lines: usize,
    /// Print the statistics as JSON.
    #[arg(long)]
    json: bool,
}

/// Statistics summed over all seeds.
#[derive(Debug, Default, Serialize)]
struct CampaignStats {
    seeds: u64,
    hubs: usize,
    first_seed: u64,
    leaves: u64,
    promised: u64,
    events: u64,
    crashes: u64,
    restores: u64,
    opened_by_operators: u64,
    twins: u64,
    liars: u64,
    convictions: u64,
    seconds: f64,
}

/// Runs the simulation. If an invariant is violated, prints the trace and returns an error with the seed.
pub fn run_simulation_command(arguments: &SimulateArgs) -> Result<()> {
    if arguments.hubs < 2 {
        bail!("a simulation has at least 2 hubs");
    }
    let until = |minutes| {
        let time = Instant::now() + Duration::from_secs(60 * minutes);
        StopCondition { seeds: arguments.seeds.unwrap_or_default(), time }
    };
    match (arguments.seeds, arguments.minutes) {
        _ if arguments.kept => run_regression_seeds(),
        (None, None) => run_one_seed(arguments),
        (Some(_), None) => run_campaign(arguments, arguments.seed.unwrap_or(1), until(0)),
        (_, Some(minutes)) => {
            run_campaign(arguments, arguments.seed.unwrap_or_else(derive_seed_from_clock), until(minutes))
        }
    }
}

fn derive_seed_from_clock() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |time| time.as_millis() as u64)
}

fn build_plan(arguments: &SimulateArgs, seed: u64) -> SimulationPlan {
    let plan = match arguments.leaves_a_day {
        Some(leaves) => SimulationPlan::with_steady_load(seed, arguments.hubs, leaves),
        None => SimulationPlan::with_random_faults(seed, arguments.hubs),
    };
    plan.with_injected_bug(arguments.sabotage)
}

/// Simulates one seed on all cores, and prints its statistics or its failure trace.
fn run_one_seed(arguments: &SimulateArgs) -> Result<()> {
    let plan = build_plan(arguments, arguments.seed.unwrap_or(1));
    let began = Instant::now();
    let outcome = simulate_with_progress(plan, arguments.lines, began)?;

    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&outcome)?);
    } else {
        print_summary(&plan, &outcome);
    }
    eprintln!("{:.1} s", began.elapsed().as_secs_f64());
    Ok(())
}

/// Simulates `plan` on all cores, with a progress line on a terminal. A failure prints `trace_lines` of its trace.
fn simulate_with_progress(plan: SimulationPlan, trace_lines: usize, began: Instant) -> Result<SimulationStats> {
    const PROGRESS_STEP_MS: u64 = 10_000;

    let show_progress = std::io::stderr().is_terminal();
    let mut last_step = 0;
    let progress = |at_ms| {
        if show_progress && at_ms / PROGRESS_STEP_MS > last_step {
            last_step = at_ms / PROGRESS_STEP_MS;
            eprint!("\r{:>6} s simulated in {:.1} s", at_ms / 1_000, began.elapsed().as_secs_f64());
        }
    };

    // Start inside the thread pool, so that sequential steps need not wake another thread.
    let outcome =
        rayon::scope(|_| World::new(plan).with_parallel_execution().with_trace_line_limit(trace_lines).run(progress));
    if show_progress {
        eprintln!();
    }
    outcome.map_err(|failure| report_failure(&FailedSeed { plan, failure }))
}

/// Prints the statistics of one simulation run that passed all its checks, so that a developer can see how hard the
/// run tested the hubs.
fn print_summary(plan: &SimulationPlan, outcome: &SimulationStats) {
    println!("{plan}: every hub ended with every log, nothing acknowledged was lost.");

    // The traffic, and how soon the hubs agreed again. Leaves are log entries.
    println!(
        "{} leaves, {} of them promised to publishers; {} events, {} gossip messages lost; equal {:.1} s after the last \
         fault (simulated)",
        outcome.leaves,
        outcome.promised,
        outcome.events,
        outcome.lost,
        outcome.settled_ms as f64 / 1_000.0
    );

    // The faults. To open the gate is to let a hub sign without waiting for its peers to check its log.
    println!(
        "{} power failures, {} database restores, {} logs recovered from peers, {} gates opened by operators, {} duplicate \
         writers, {} malicious hubs",
        outcome.crashes.values().sum::<u64>(),
        outcome.restores.iter().sum::<u64>(),
        outcome.pulled_back,
        outcome.opened_by_operators,
        outcome.twins,
        outcome.liars
    );

    println!("trace {}", outcome.trace);
}

/// Simulates consecutive seeds until `until` is met, and prints their summed statistics.
fn run_campaign(arguments: &SimulateArgs, first_seed: u64, until: StopCondition) -> Result<()> {
    let total = simulate_seeds_and_sum_stats(arguments, first_seed, until)?;
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&total)?);
    } else {
        print_campaign_summary(&total);
    }
    Ok(())
}

/// Simulates consecutive seeds and sums their statistics, with a progress line on a terminal.
fn simulate_seeds_and_sum_stats(
    arguments: &SimulateArgs,
    first_seed: u64,
    until: StopCondition,
) -> Result<CampaignStats> {
    let began = Instant::now();
    let show_progress = std::io::stderr().is_terminal();
    let total = Mutex::new(CampaignStats { hubs: arguments.hubs, first_seed, ..CampaignStats::default() });

    let add_to_total = |_: &SimulationPlan, outcome: &SimulationStats| {
        let mut total = total.lock().unwrap_or_else(std::sync::PoisonError::into_inner);
        total.add(outcome);
        if show_progress {
            eprint!("\r{} seeds in {:.0} s", total.seeds, began.elapsed().as_secs_f64());
        }
    };

    let result = run_seeds(first_seed, until, |seed| build_plan(arguments, seed), add_to_total);
    if show_progress {
        eprintln!();
    }
    result.map_err(|failed| report_failure(&failed))?;

    let mut total = total.into_inner().unwrap_or_else(std::sync::PoisonError::into_inner);
    total.seconds = began.elapsed().as_secs_f64();
    Ok(total)
}

/// Prints the statistics of a campaign in which every invariant held.
fn print_campaign_summary(total: &CampaignStats) {
    println!(
        "{} seeds of {} hubs from {} on: every invariant held ({:.0} s).",
        total.seeds, total.hubs, total.first_seed, total.seconds
    );
    println!(
        "{} leaves, {} acknowledged; {} events; {} power failures, {} database restores, {} gates opened by operators, {} \
         duplicate writers, {} malicious hubs, {} fork detections",
        total.leaves,
        total.promised,
        total.events,
        total.crashes,
        total.restores,
        total.opened_by_operators,
        total.twins,
        total.liars,
        total.convictions
    );
}

fn run_regression_seeds() -> Result<()> {
    for (plan, why) in kept_plans() {
        match World::new(plan).run(|_| ()) {
            Ok(_) => println!("{plan}: holds ({why})"),
            Err(failure) => return Err(report_failure(&FailedSeed { plan, failure })),
        }
    }
    Ok(())
}

impl CampaignStats {
    fn add(&mut self, outcome: &SimulationStats) {
        self.seeds += 1;
        self.leaves += outcome.leaves;
        self.promised += outcome.promised;
        self.events += outcome.events;
        self.crashes += outcome.crashes.values().sum::<u64>();
        self.restores += outcome.restores.iter().sum::<u64>();
        self.opened_by_operators += outcome.opened_by_operators;
        self.twins += outcome.twins;
        self.liars += outcome.liars;
        self.convictions += outcome.convictions;
    }
}

fn report_failure(failed: &FailedSeed) -> anyhow::Error {
    let plan = &failed.plan;
    let failure = &failed.failure;
    eprint!("{}", failure.trace);
    anyhow::anyhow!(
        "seed {}: {}\nhint: cresset-testnet simulate --hubs {} --seed {} runs it again",
        plan.seed,
        failure.violation,
        plan.hubs,
        plan.seed
    )
}
