//! Fills the disk while the hub publishes. The hub must report `disk-full`, keep serving, and resume once there is space.

use std::fs::File;
use std::io::{ErrorKind, Read, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;
use rustix::fs::statvfs;
use serde::{Deserialize, Serialize};

use super::clients::{AcknowledgedObject, ClientObservations, Clients};
use super::device::{self, MountedImage};
use super::journal::Journal;
use super::replica::{self, Replica};
use super::subject::HubUnderTest;
use super::{Plan, prerequisites, random_for_round};
use crate::answers::Log;
use crate::story::StepReporter;

/// The hub's disk: the 64 MiB that it keeps free, and room for what it writes.
const DISK_BYTES: u64 = 256 << 20;
/// Maximum free space beyond the hub's reserve at the start of a round.
const ROOM_BYTES_MAX: u64 = 1 << 20;
const KEPT_FREE_BYTES: u64 = 64 << 20;
/// Chance that another process fills the disk completely during a write.
const SUDDEN_PER_MILLE: u64 = 500;
/// Maximum acknowledgements, and maximum further delay, before the disk is filled suddenly.
const ACKNOWLEDGED_MAX: u64 = 24;
const THEN_US_MAX: u64 = 8_000;
/// Refusals after which the disk counts as full.
const REFUSED: usize = 20;
const DEADLINE: Duration = Duration::from_secs(60);
/// How long a hub may take to notice that there is room.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(60);
/// The expected error code.
const CODE: &str = "disk-full";

#[derive(Serialize, Deserialize)]
struct Round {
    sudden: bool,
    promises: usize,
    refused: usize,
    recovered_ms: u64,
}

/// Fills a hub's disk `plan.rounds` times, and checks that the hub survives each time.
///
/// The disk is a small mounted image, which a ballast file fills. A journal of finished rounds lets an interrupted
/// run resume.
pub(super) fn run_full_disk_rounds(plan: &Plan<'_>) -> Result<()> {
    // Not every machine can mount a disk image.
    if !prerequisites::check_prerequisites_or_report_skip("full", &device::TOOLS)? {
        return Ok(());
    }

    let story = StepReporter::new();
    let mut subject = HubUnderTest::found_or_reuse_consortium(&story, plan.directory)?;
    let mut journal = Journal::<Round>::open(&plan.directory.join("full.jsonl"), plan.seed)?;
    let home = plan.directory.join("full");
    let mounted = mount_small_disk(&subject, &plan.directory.join("full.img"), &home, journal.rounds())?;

    // The replica is the test's own copy of the log, against which each round is checked.
    let mut replica = Replica::new();
    story.run_step(&format!("Fill the disk {} times (seed {})", plan.rounds, plan.seed), || {
        // Skip the finished rounds. Each round's random choices depend only on the seed and its number.
        for number in journal.rounds().len() + 1..=plan.rounds {
            let ballast = Ballast::create_empty(&home)?;
            let round =
                run_round(&mut subject, &mut replica, &ballast, number, &mut random_for_round(plan.seed, number));
            journal.record_round(round.with_context(|| format!("round {number}"))?)?;
        }
        Ok(())
    })?;

    mounted.unmount()?;
    story.print_text(&format_summary(journal.rounds(), &story));
    Ok(())
}

/// Gives the hub a small file system of its own at `home`. A run that resumes after `finished` rounds keeps it.
fn mount_small_disk(subject: &HubUnderTest, image: &Path, home: &Path, finished: &[Round]) -> Result<MountedImage> {
    let is_new = finished.is_empty() || !image.exists();
    if is_new {
        device::make_file_system(image, DISK_BYTES)?;
    }
    let mounted = MountedImage::mount(image, home)?;

    let data = home.join("data");
    if is_new {
        subject.copy_initial_data(subject.site(), &data)?;
    }
    subject.link_data_directory(subject.site(), &data)?;
    Ok(mounted)
}

/// Plays one round of the full-disk test: lets the disk fill up while clients publish, then frees it. Checks that
/// the hub explains its refusals, keeps serving, and resumes by itself. `ballast` is a file that takes up the
/// space, and `replica` is the test's own copy of the hub's log.
fn run_round(
    subject: &mut HubUnderTest,
    replica: &mut Replica,
    ballast: &Ballast,
    number: usize,
    random: &mut SeededRandom,
) -> Result<Round> {
    let name = format!("full {number}");
    subject.start_and_time_readiness()?;

    // Leave only the reserve that the hub keeps free, and a little room that the clients soon use up.
    ballast.grow_leaving_free_bytes(KEPT_FREE_BYTES + random.next_below(ROOM_BYTES_MAX))?;
    let clients = subject.start_clients(&name, Box::new(|| 0));

    // In some rounds, another process takes even the hub's reserve.
    let sudden = random.next_bool_per_mille(SUDDEN_PER_MILLE);
    if sudden {
        fill_disk_suddenly(&clients, ballast, random)?;
    }

    // Publishing must now be refused, while reading still works.
    let mut observations = await_and_check_refusals(subject, clients)?;
    check_signed_objects_served(subject, &observations).context("while the disk is full")?;

    // Once the file that fills the disk is gone, the hub must resume without a restart.
    ballast.remove()?;
    let began = Instant::now();
    ensure!(subject.publish_until_recovered_or_exited(&name, &mut observations, RECOVERY_DEADLINE)?, "the hub ended");
    let recovered_ms = u64::try_from(began.elapsed().as_millis())?;

    check_writes_survive_kill(subject, replica, &observations)?;
    subject.stop()?;
    Ok(Round { sudden, promises: observations.promises.len(), refused: observations.refused, recovered_ms })
}

/// Checks that the hub has everything that it acknowledged, both now and after a crash.
fn check_writes_survive_kill(
    subject: &mut HubUnderTest,
    replica: &mut Replica,
    observations: &ClientObservations,
) -> Result<()> {
    subject.check_nothing_lost(replica, observations, u64::MAX)?;
    subject.kill()?;
    subject.start_and_time_readiness()?;
    subject.check_nothing_lost(replica, observations, u64::MAX)
}

/// Takes all free space at a random moment while the clients publish.
fn fill_disk_suddenly(clients: &Clients, ballast: &Ballast, random: &mut SeededRandom) -> Result<()> {
    let acknowledged = random.next_below(ACKNOWLEDGED_MAX) as usize;
    clients.wait_until("the first acknowledgements", DEADLINE, |observations| {
        observations.promises.len() >= acknowledged || observations.refused > 0
    })?;

    // This sleep varies where the fault lands: between writes or within one.
    std::thread::sleep(Duration::from_micros(random.next_below(THEN_US_MAX)));
    ballast.grow_leaving_free_bytes(0)
}

/// Stops the clients once the hub refuses them, and checks that it names the cause and a remedy.
fn await_and_check_refusals(subject: &HubUnderTest, clients: Clients) -> Result<ClientObservations> {
    let refused = clients.wait_until("the hub to refuse", DEADLINE, |observations| observations.refused >= REFUSED);
    let observations = clients.stop_and_collect_observations(subject.runtime.handle())?;
    refused?;

    let refusal = observations.refusal.as_ref().context("no error response was recorded")?;
    ensure!(
        refusal.code == CODE && refusal.hint.is_some(),
        "the hub does not say what is wrong and what to do: {refusal}"
    );
    Ok(observations)
}

/// Checks that every signed object is served. Queued objects are served only once they are signed.
fn check_signed_objects_served(subject: &HubUnderTest, heard: &ClientObservations) -> Result<()> {
    subject.with_connection(async |client| {
        let signed = client.get::<Log>("/v1/log?limit=0").await?.signed_size();
        let is_signed = |promise: &&AcknowledgedObject| {
            promise.leaves.iter().all(|leaf| leaf.index.is_some() && leaf.index < signed)
        };
        for promise in heard.promises.iter().filter(is_signed) {
            replica::check_object_is_served(client, promise).await?;
        }
        Ok(())
    })
}

fn format_summary(rounds: &[Round], story: &StepReporter) -> String {
    format!(
        "{} full disks, {} of them to the last byte: {} objects acknowledged, none lost, all shown meanwhile; {} publishes \
         refused by name; the hub published again by itself {:.1} s after there was room, at worst; {:.0} s.",
        rounds.len(),
        rounds.iter().filter(|round| round.sudden).count(),
        rounds.iter().map(|round| round.promises).sum::<usize>(),
        rounds.iter().map(|round| round.refused).sum::<usize>(),
        rounds.iter().map(|round| round.recovered_ms).max().unwrap_or(0) as f64 / 1_000.0,
        story.elapsed_seconds()
    )
}

/// A file that fills the disk.
struct Ballast(PathBuf);

impl Ballast {
    /// Removes any file left by an interrupted run.
    fn create_empty(disk: &Path) -> Result<Self> {
        let ballast = Self(disk.join("ballast"));
        ballast.remove()?;
        Ok(ballast)
    }

    /// Grows the file until only `free` bytes are left.
    fn grow_leaving_free_bytes(&self, free: u64) -> Result<()> {
        let mut file = File::options().create(true).append(true).open(&self.0)?;
        let disk = statvfs(&self.0)?;
        let more = (disk.f_bavail * disk.f_frsize).saturating_sub(free);
        // The hub writes concurrently, so the disk may fill up early.
        match std::io::copy(&mut std::io::repeat(1).take(more), &mut file).and_then(|_| file.flush()) {
            Err(error) if error.kind() != ErrorKind::StorageFull => Err(error).context("cannot fill the disk"),
            _ => file.sync_all().or(Ok(())),
        }
    }

    fn remove(&self) -> Result<()> {
        match std::fs::remove_file(&self.0) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error).context("cannot free the disk"),
            _ => Ok(()),
        }
    }
}
