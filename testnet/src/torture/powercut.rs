//! Simulates power cuts: records a hub's disk writes, rebuilds the disk as of a random write, and starts the hub on it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::clients::ClientObservations;
use super::device::{self, MountedImage, RECORDER, Recorder};
use super::journal::Journal;
use super::replica::Replica;
use super::subject::HubUnderTest;
use super::write_log::{BLOCK, Blocks, UnflushedWriteOutcome, WriteLog};
use super::{Plan, prerequisites, random_for_round};
use crate::story::StepReporter;

/// The hub's disk: what it writes, and the 64 MiB that it keeps free.
const DISK_BYTES: u64 = 192 << 20;
/// The recorded hub is killed and started again this many times: recovery writes, too.
const LIVES: usize = 4;
/// Objects acknowledged between restarts.
const OBJECTS_PER_LIFE: usize = 60;
const ACKNOWLEDGED_DEADLINE: Duration = Duration::from_secs(120);
/// A line is printed after this many rounds.
const REPORTED: usize = 50;
static ZEROES: [u8; BLOCK] = [0; BLOCK];

#[derive(Serialize, Deserialize)]
struct Round {
    start_ms: u64,
    promises: usize,
}

/// Cuts the power at seeded moments of one recorded run.
pub(super) fn run_power_cut_test(plan: &Plan<'_>) -> Result<()> {
    if !prerequisites::check_prerequisites_or_report_skip("powercut", &[&device::TOOLS[..], &[RECORDER]].concat())? {
        return Ok(());
    }

    let story = StepReporter::new();
    let mut subject = HubUnderTest::found_or_reuse_consortium(&story, plan.directory)?;
    let files = Files::create_in(&plan.directory.join("powercut"))?;
    subject.link_data_directory(subject.site(), &files.home)?;

    let recording = load_or_create_recording(&story, &mut subject, &files)?;
    run_remaining_rounds_and_summarise(&story, plan, &mut subject, &files, &recording)
}

/// Records a hub's disk writes, unless a resumed run has the recording already.
fn load_or_create_recording(story: &StepReporter, subject: &mut HubUnderTest, files: &Files) -> Result<Recording> {
    if !files.observations.exists() {
        story.run_step("Record a hub that publishes, is killed and starts again", || {
            record_disk_writes(subject, files)
        })?;
    }
    let recording = Recording::read(files)?;
    story.print_text(&format!(
        "{} writes and flushes, {} objects acknowledged on the way.",
        recording.writes.len(),
        recording.observations.promises.len()
    ));
    Ok(recording)
}

/// Runs the rounds that the journal lacks, and prints the summary of all.
fn run_remaining_rounds_and_summarise(
    story: &StepReporter,
    plan: &Plan<'_>,
    subject: &mut HubUnderTest,
    files: &Files,
    recording: &Recording,
) -> Result<()> {
    let mut journal = Journal::<Round>::open(&files.directory.join("cuts.jsonl"), plan.seed)?;
    story.run_step(&format!("Cut the power at {} moments (seed {})", plan.rounds, plan.seed), || {
        for number in journal.rounds().len() + 1..=plan.rounds {
            let round = run_round(subject, files, recording, plan.seed, number);
            journal.record_round(round.with_context(|| format!("round {number}"))?)?;
            if number % REPORTED == 0 {
                story.print_text(&format!("{number} cuts, nothing lost"));
            }
        }
        Ok(())
    })?;

    print_summary(story, journal.rounds());
    Ok(())
}

fn print_summary(story: &StepReporter, rounds: &[Round]) {
    story.print_text(&format!(
        "{} power cuts: all {} checks for acknowledged objects passed; every log root matched its leaves, and no signed \
         head was contradicted; the hub started every time, after {} ms at worst; {:.0} s.",
        rounds.len(),
        rounds.iter().map(|round| round.promises).sum::<usize>(),
        rounds.iter().map(|round| round.start_ms).max().unwrap_or(0),
        story.elapsed_seconds()
    ));
}

struct Files {
    directory: PathBuf,
    /// Where the hub finds its disk.
    home: PathBuf,
    /// The disk before the first recorded write.
    before: PathBuf,
    disk: PathBuf,
    writes: PathBuf,
    observations: PathBuf,
}

impl Files {
    fn create_in(directory: &Path) -> Result<Self> {
        let file = |name| directory.join(name);
        std::fs::create_dir_all(file("home"))?;
        Ok(Self {
            directory: directory.to_owned(),
            home: file("home"),
            before: file("before.img"),
            disk: file("disk.img"),
            writes: file("writes.log"),
            observations: file("heard.json"),
        })
    }
}

struct Recording {
    before: Vec<u8>,
    writes: WriteLog,
    observations: ClientObservations,
}

impl Recording {
    fn read(files: &Files) -> Result<Self> {
        let heard = serde_json::from_slice(&std::fs::read(&files.observations)?)?;
        Ok(Self { before: std::fs::read(&files.before)?, writes: WriteLog::read(&files.writes)?, observations: heard })
    }
}

/// Records every disk write of a hub that publishes, is killed and restarts, together with what its clients saw.
fn record_disk_writes(subject: &mut HubUnderTest, files: &Files) -> Result<()> {
    let before = create_initial_disk(subject, files)?;

    let recorder = Recorder::start(&files.disk, &files.writes, &files.home)?;
    let observations = publish_and_kill_repeatedly(subject, &recorder)?;
    recorder.stop()?;
    check_recording_is_complete(files, &before)?;

    // Written last: its presence says that the recording is whole.
    std::fs::write(&files.observations, serde_json::to_vec(&observations)?)?;
    Ok(())
}

/// Creates a disk image with the hub's initial data, and a copy to write to. Returns their content.
fn create_initial_disk(subject: &HubUnderTest, files: &Files) -> Result<Vec<u8>> {
    device::make_file_system(&files.before, DISK_BYTES)?;
    let mounted = MountedImage::mount(&files.before, &files.home)?;
    subject.copy_initial_data(subject.site(), &files.home)?;
    mounted.unmount()?;
    let before = std::fs::read(&files.before)?;
    write_sparse_disk_image(&files.disk, &before.chunks(BLOCK).collect())?;
    Ok(before)
}

/// Starts the hub, lets clients publish and kills it, several times. Returns what the clients saw.
fn publish_and_kill_repeatedly(subject: &mut HubUnderTest, recorder: &Recorder) -> Result<ClientObservations> {
    let mut observations = ClientObservations::default();
    for life in 1..=LIVES {
        subject.start_and_time_readiness()?;
        let clients = subject.start_clients(&format!("life {life}"), recorder.create_write_counter_clock()?);
        let enough = |observations: &ClientObservations| observations.promises.len() >= OBJECTS_PER_LIFE;
        let reached = clients.wait_until("acknowledgements", ACKNOWLEDGED_DEADLINE, enough);
        subject.kill()?;
        observations.merge(clients.stop_and_collect_observations(subject.runtime.handle())?);
        reached?;
    }
    Ok(observations)
}

/// Checks that replaying all writes gives exactly the real disk. Otherwise the cuts would prove nothing.
fn check_recording_is_complete(files: &Files, before: &[u8]) -> Result<()> {
    let writes = WriteLog::read(&files.writes)?;
    let replayed =
        writes.replay_until(writes.len(), before, UnflushedWriteOutcome::Kept, &mut random_for_round(0, 0))?;
    let disk = std::fs::read(&files.disk)?;
    ensure!(disk.chunks(BLOCK).eq(replayed), "the recording does not lead to the disk that was written");
    Ok(())
}

fn run_round(
    subject: &mut HubUnderTest,
    files: &Files,
    recording: &Recording,
    seed: u64,
    number: usize,
) -> Result<Round> {
    let mut random = random_for_round(seed, number);
    let cut = random.next_below(recording.writes.len() + 1);
    let fate = match random.next_below(4) {
        0 => UnflushedWriteOutcome::Kept,
        1 => UnflushedWriteOutcome::Lost,
        _ => UnflushedWriteOutcome::Scattered,
    };
    let disk = recording.writes.replay_until(cut, &recording.before, fate, &mut random)?;
    let image = files.directory.join("cut.img");
    write_sparse_disk_image(&image, &disk)?;
    let round = check_restart_after_power_cut(subject, files, &image, &recording.observations, cut);
    round.with_context(|| format!("power cut after write {cut}, unflushed writes {fate:?}"))
}

fn check_restart_after_power_cut(
    subject: &mut HubUnderTest,
    files: &Files,
    image: &Path,
    observations: &ClientObservations,
    cut: u64,
) -> Result<Round> {
    let mounted = MountedImage::mount(image, &files.home)?;
    let started = subject.start_and_time_readiness();
    let checked = started.and_then(|started| {
        subject.check_nothing_lost(&mut Replica::new(), observations, cut)?;
        Ok(started)
    });
    subject.kill()?;
    let start_ms = u64::try_from(checked?.as_millis())?;
    mounted.unmount()?;
    Ok(Round { start_ms, promises: observations.promises.iter().filter(|promise| promise.moment <= cut).count() })
}

/// Writes a disk and leaves out what is zero.
fn write_sparse_disk_image(path: &Path, disk: &Blocks<'_>) -> Result<()> {
    let file = File::create(path).with_context(|| format!("cannot write `{}`", path.display()))?;
    file.set_len((disk.len() * BLOCK) as u64)?;
    for (number, block) in disk.iter().enumerate().filter(|(_, block)| **block != ZEROES) {
        file.write_all_at(block, (number * BLOCK) as u64)?;
    }
    Ok(())
}
