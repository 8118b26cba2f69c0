//! Sends `kill -9` at random points during publishing and start-up.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use cresset_sim::SeededRandom;
use serde::{Deserialize, Serialize};

use super::clients::ClientObservations;
use super::journal::Journal;
use super::replica::Replica;
use super::subject::HubUnderTest;
use super::{Plan, random_for_round};
use crate::audit;
use crate::story::StepReporter;

/// Most acknowledgements before the kill.
const ACKNOWLEDGED_MAX: u64 = 24;
/// Longest time between the last of them and the kill: about two publishes.
const THEN_US_MAX: u64 = 8_000;
/// Chance of a second kill during the restart.
const AGAIN_PER_MILLE: u64 = 250;
/// Latest second kill: most starts are over by then.
const AGAIN_MS_MAX: u64 = 400;
const ACKNOWLEDGED_DEADLINE: Duration = Duration::from_secs(60);
/// A line is printed after this many rounds.
const REPORTED: usize = 50;

/// When a hub is killed.
#[derive(Clone, Copy, Debug)]
struct KillTiming {
    /// Acknowledgements to wait for.
    acknowledged: usize,
    /// Further delay before the kill.
    then_us: u64,
    /// When to kill the hub again during its next start.
    again_ms: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct Round {
    heard: ClientObservations,
    restart_ms: u64,
    killed_twice: bool,
}

/// Crash test: kills a hub at random moments while it publishes, `plan.rounds` times, and checks that nothing it
/// acknowledged is lost. Each finished round is written to a journal file, so that an interrupted run can resume.
pub(super) fn run_kill_test(plan: &Plan<'_>) -> Result<()> {
    let story = StepReporter::new();
    let mut subject = HubUnderTest::found_or_reuse_consortium(&story, plan.directory)?;
    let mut journal = Journal::<Round>::open(&plan.directory.join("kill.jsonl"), plan.seed)?;

    subject.reset_or_reuse_data_directory(&plan.directory.join("kill"), journal.rounds().len())?;
    subject.start_and_time_readiness()?;

    // The replica is the test's own copy of the log, against which each restart is checked.
    let mut replica = Replica::new();
    story.run_step(&format!("Kill a hub {} times while it publishes (seed {})", plan.rounds, plan.seed), || {
        run_remaining_rounds(&story, plan, &mut subject, &mut replica, &mut journal)
    })?;

    // A later kill must not have damaged what an earlier round wrote. So check again what the clients of every round
    // were told, and the signed states (checkpoints) of the log.
    let heads = story.run_step("Verify all objects and stored checkpoints", || {
        for round in journal.rounds() {
            subject.check_nothing_lost(&mut replica, &round.heard, u64::MAX)?;
        }
        stop_and_check_exported_heads(&mut subject, &mut replica, plan.directory)
    })?;
    story.print_text(&format_summary(journal.rounds(), &replica, heads, &story));
    Ok(())
}

/// Runs and records the rounds that the journal lacks.
fn run_remaining_rounds(
    story: &StepReporter,
    plan: &Plan<'_>,
    subject: &mut HubUnderTest,
    replica: &mut Replica,
    journal: &mut Journal<Round>,
) -> Result<()> {
    for number in journal.rounds().len() + 1..=plan.rounds {
        let round = run_round(subject, replica, number, random_for_round(plan.seed, number));
        journal.record_round(round.with_context(|| format!("round {number}"))?)?;
        if number % REPORTED == 0 {
            story.print_text(&format!("{number} kills, {} leaves, nothing lost", replica.size()));
        }
    }
    Ok(())
}

/// Kills the hub while clients publish, restarts it, and checks that nothing acknowledged was lost.
fn run_round(
    subject: &mut HubUnderTest,
    replica: &mut Replica,
    number: usize,
    mut random: SeededRandom,
) -> Result<Round> {
    let moment = KillTiming::pick_random(&mut random);
    let observations = kill_while_publishing(subject, number, moment)?;

    // Some rounds also interrupt the recovery.
    if let Some(again_ms) = moment.again_ms {
        subject.spawn_without_waiting(&[])?;
        std::thread::sleep(Duration::from_millis(again_ms));
        subject.kill()?;
    }

    let restart_time = subject.start_and_time_readiness()?;
    subject.check_nothing_lost(replica, &observations, u64::MAX)?;
    let restart_ms = u64::try_from(restart_time.as_millis())?;
    Ok(Round { heard: observations, restart_ms, killed_twice: moment.again_ms.is_some() })
}

/// Lets clients publish, kills the hub at `moment`, and returns what the clients saw.
fn kill_while_publishing(subject: &mut HubUnderTest, number: usize, moment: KillTiming) -> Result<ClientObservations> {
    let clients = subject.start_clients(&format!("kill {number}"), Box::new(|| 0));
    let reached = clients.wait_until("the first acknowledgements", ACKNOWLEDGED_DEADLINE, |observations| {
        observations.promises.len() >= moment.acknowledged
    });

    // This sleep varies where the kill lands: between writes or within one.
    std::thread::sleep(Duration::from_micros(moment.then_us));
    subject.kill()?;
    let observations = clients.stop_and_collect_observations(subject.runtime.handle())?;
    reached?;
    Ok(observations)
}

/// Number of signed heads that the hub keeps; an error if one of them has another root than the leaves give.
fn stop_and_check_exported_heads(subject: &mut HubUnderTest, replica: &mut Replica, directory: &Path) -> Result<usize> {
    let bundle = directory.join("kill-bundle");
    if bundle.exists() {
        std::fs::remove_dir_all(&bundle)?;
    }
    subject.hub().export_bundle(&bundle)?;

    // An export logs the hub's pending events, so the log may have grown.
    subject.with_connection(async |client| replica.fetch_and_check_leaves(client).await)?;
    subject.stop()?;

    let roots = audit::collect_checkpoint_roots(&[bundle])?;
    for ((_, size), roots) in &roots {
        roots.iter().try_for_each(|root| replica.check_root(*size, root))?;
    }
    Ok(roots.len())
}

fn format_summary(rounds: &[Round], replica: &Replica, heads: usize, story: &StepReporter) -> String {
    let sum = |count: fn(&Round) -> usize| rounds.iter().map(count).sum::<usize>();
    let restarts = || rounds.iter().map(|round| round.restart_ms);
    format!(
        "{} kills, {} of them followed by another during the start: {} objects and {} leaves acknowledged, none lost; {} \
         publishes unanswered; {} leaves in all; {heads} signed heads kept and {} seen from outside, one root for every \
         size; back after {} ms on average, {} ms at worst; {:.0} s.",
        rounds.len(),
        sum(|round| usize::from(round.killed_twice)),
        sum(|round| round.heard.promises.len()),
        sum(|round| round.heard.promises.iter().map(|promise| promise.leaves.len()).sum()),
        sum(|round| round.heard.unanswered),
        replica.size(),
        sum(|round| round.heard.heads.len()),
        restarts().sum::<u64>() / rounds.len().max(1) as u64,
        restarts().max().unwrap_or(0),
        story.elapsed_seconds()
    )
}

impl KillTiming {
    fn pick_random(random: &mut SeededRandom) -> Self {
        Self {
            acknowledged: 1 + random.next_below(ACKNOWLEDGED_MAX) as usize,
            then_us: random.next_below(THEN_US_MAX),
            again_ms: random.next_bool_per_mille(AGAIN_PER_MILLE).then(|| random.next_below(AGAIN_MS_MAX)),
        }
    }
}
