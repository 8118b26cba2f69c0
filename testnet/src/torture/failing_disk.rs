//! A disk that answers writes or syncs with an I/O error: nothing unsynced is ever acknowledged, and the hub says what is wrong.

use std::ffi::OsStr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;
use serde::{Deserialize, Serialize};

use super::clients::ClientObservations;
use super::journal::Journal;
use super::replica::Replica;
use super::subject::HubUnderTest;
use super::{Plan, random_for_round};
use crate::preload;
use crate::story::StepReporter;

/// Source of the `LD_PRELOAD` library that injects the errors.
const SHIM: &str = include_str!("../../shim/failing_disk.c");
/// Maximum number of I/O calls before the first failure. A start makes about 50, a publish 3.
const AFTER_MAX: u64 = 250;
/// Possible numbers of consecutive failures. `FOR_EVER` lasts until the hub exits.
const TIMES: [u64; 4] = [1, 2, 10, FOR_EVER];
const FOR_EVER: u64 = u32::MAX as u64;
/// A round without errors ends after this many acknowledgements.
const ENOUGH: usize = 100;
const DEADLINE: Duration = Duration::from_secs(30);
/// How long a hub may take to go on by itself once its disk works again.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(60);
/// How long to observe a hub whose disk stays broken.
const BROKEN_PERIOD: Duration = Duration::from_secs(3);
/// How the log file names the cause.
const CAUSE: &str = "Input/output error";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum DiskFailureOutcome {
    /// No client saw an error.
    Unnoticed,
    /// The hub rejected publishes, then recovered by itself.
    Recovered,
    /// The hub rejected publishes until it was stopped.
    Refused,
    /// The hub exited.
    Ended,
}

#[derive(Serialize, Deserialize)]
struct Round {
    faults: DiskFaultPlan,
    outcome: DiskFailureOutcome,
    /// The last refusal.
    said: Option<String>,
    promises: usize,
}

/// Runs a hub on a disk that fails at seeded moments, and checks that nothing acknowledged is lost.
///
/// A preloaded C library, the shim, injects the errors. A journal of finished rounds lets an interrupted run
/// resume.
pub(super) fn run_disk_failure_rounds(plan: &Plan<'_>) -> Result<()> {
    let story = StepReporter::new();
    let mut subject = HubUnderTest::found_or_reuse_consortium(&story, plan.directory)?;
    let shim = preload::build_library(plan.directory, "failing_disk", SHIM)?;
    let mut journal = Journal::<Round>::open(&plan.directory.join("fsync.jsonl"), plan.seed)?;

    let home = plan.directory.join("fsync");
    subject.reset_or_reuse_data_directory(&home, journal.rounds().len())?;

    // The replica is the test's own copy of the hub's log, against which each round is checked.
    let mut replica = Replica::new();
    story.run_step(&format!("Let the disk fail {} times (seed {})", plan.rounds, plan.seed), || {
        // Skip the finished rounds. Each round draws its faults from the seed and its number, so a resumed run
        // repeats none.
        for number in journal.rounds().len() + 1..=plan.rounds {
            let faults = DiskFaultPlan::pick_random(&mut random_for_round(plan.seed, number));
            let round = run_round(&mut subject, &mut replica, &shim, &home, number, &faults);
            journal.record_round(round.with_context(|| format!("round {number}, {faults:?}"))?)?;
        }
        Ok(())
    })?;

    print_summary(&story, journal.rounds());
    Ok(())
}

/// Prints how often each outcome occurred.
fn print_summary(story: &StepReporter, rounds: &[Round]) {
    let count = |outcome| rounds.iter().filter(|round| round.outcome == outcome).count();
    story.print_text(&format!(
        "{} disks failed: the hub went on by itself {} times, refused publishes on a disk that stayed broken {} times, ended \
         with the reason {} times, and {} times nobody noticed; {} objects acknowledged, none lost; {:.0} s.",
        rounds.len(),
        count(DiskFailureOutcome::Recovered),
        count(DiskFailureOutcome::Refused),
        count(DiskFailureOutcome::Ended),
        count(DiskFailureOutcome::Unnoticed),
        rounds.iter().map(|round| round.promises).sum::<usize>(),
        story.elapsed_seconds()
    ));
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct DiskFaultPlan {
    call: String,
    after: u64,
    times: u64,
}

impl DiskFaultPlan {
    fn pick_random(random: &mut SeededRandom) -> Self {
        Self {
            call: if random.next_bool_per_mille(700) { "sync" } else { "write" }.to_owned(),
            after: random.next_below(AFTER_MAX),
            times: TIMES[random.next_below(TIMES.len() as u64) as usize],
        }
    }
}

/// Plays one round of the failing-disk test. Runs the hub while the preloaded library `shim` injects the I/O errors
/// in `faults` below `home`. Then restarts it on a working disk, and checks that nothing it acknowledged was lost.
/// `replica` is the test's own copy of the hub's log.
fn run_round(
    subject: &mut HubUnderTest,
    replica: &mut Replica,
    shim: &Path,
    home: &Path,
    number: usize,
    faults: &DiskFaultPlan,
) -> Result<Round> {
    // Note where the diagnostic log ends, so that only this round's messages are searched.
    let log_before = subject.site().log_file().metadata().map_or(0, |log| log.len());
    launch_with_faults(subject, shim, home, faults)?;

    // Publish through the failure, unless it has already ended the hub during start-up.
    let (outcome, observations) = match subject.wait_until_ready_or_exited(|_| true)? {
        true => publish_and_classify_failure_outcome(subject, number, faults)?,
        false => (DiskFailureOutcome::Ended, ClientObservations::default()),
    };
    subject.kill()?;

    // A failure that anybody noticed must be explained in the hub's log.
    let refusal = observations.refusal.as_ref().map(ToString::to_string);
    if outcome != DiskFailureOutcome::Unnoticed {
        check_io_error_is_logged(subject, log_before, refusal.as_deref())?;
    }

    // Start again without the shim, and look for everything that the clients were promised.
    subject.start_and_time_readiness().context("with a disk that works again")?;
    subject.check_nothing_lost(replica, &observations, u64::MAX)?;
    subject.kill()?;
    Ok(Round { faults: faults.clone(), outcome, said: refusal, promises: observations.promises.len() })
}

/// Launches the hub with `shim` preloaded, which injects `faults` into the files below `home`.
fn launch_with_faults(subject: &mut HubUnderTest, shim: &Path, home: &Path, faults: &DiskFaultPlan) -> Result<()> {
    subject.spawn_without_waiting(&[
        ("LD_PRELOAD", shim.as_os_str()),
        ("FAILING_DISK_BELOW", home.as_os_str()),
        ("FAILING_DISK_CALL", OsStr::new(&faults.call)),
        ("FAILING_DISK_AFTER", OsStr::new(&faults.after.to_string())),
        ("FAILING_DISK_TIMES", OsStr::new(&faults.times.to_string())),
    ])
}

/// Checks that the hub's log file names the I/O error after byte `offset`.
fn check_io_error_is_logged(subject: &HubUnderTest, offset: u64, refusal: Option<&str>) -> Result<()> {
    let log = std::fs::read(subject.site().log_file())?;
    let new_lines = String::from_utf8_lossy(log.get(usize::try_from(offset)?..).unwrap_or_default());
    ensure!(new_lines.contains(CAUSE), "the log file does not say what is wrong; the hub said {refusal:?}");
    Ok(())
}

/// Publishes until the hub refuses, and then until it works again, which it has to unless the disk stays broken.
fn publish_and_classify_failure_outcome(
    subject: &mut HubUnderTest,
    number: usize,
    faults: &DiskFaultPlan,
) -> Result<(DiskFailureOutcome, ClientObservations)> {
    let name = format!("fsync {number}");
    let clients = subject.start_clients(&name, Box::new(|| 0));
    let noticed = clients.wait_until("the disk to fail", DEADLINE, |observations| {
        observations.refused > 0 || observations.promises.len() >= ENOUGH
    });
    let mut observations = clients.stop_and_collect_observations(subject.runtime.handle())?;

    // A hub that still runs and has refused nothing was not affected, provided that it answered.
    if observations.refused == 0 && subject.exit_status()?.is_none() {
        noticed.context("the hub neither answers nor refuses")?;
        return Ok((DiskFailureOutcome::Unnoticed, observations));
    }

    let outcome = wait_for_disk_failure_outcome(subject, &name, &mut observations, faults)?;
    Ok((outcome, observations))
}

/// Waits until the hub recovers or exits. It may go on refusing only if the disk stays broken.
fn wait_for_disk_failure_outcome(
    subject: &mut HubUnderTest,
    name: &str,
    observations: &mut ClientObservations,
    faults: &DiskFaultPlan,
) -> Result<DiskFailureOutcome> {
    let is_broken = faults.times == FOR_EVER;
    let deadline = if is_broken { BROKEN_PERIOD } else { RECOVERY_DEADLINE };
    match subject.publish_until_recovered_or_exited(name, observations, deadline) {
        Ok(true) => Ok(DiskFailureOutcome::Recovered),
        Ok(false) => Ok(DiskFailureOutcome::Ended),
        Err(_) if is_broken => Ok(DiskFailureOutcome::Refused),
        Err(error) => Err(error),
    }
}
