//! `kill -9` at seeded moments, over and over: nothing acknowledged is lost, and no log ever has two roots for one size.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use cresset_sim::SeededRandom;

use crate::audit;
use crate::crash::{self, AcknowledgedPublishes, KillPoint};
use crate::founding;
use crate::network::Network;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// Publishes per round.
const PUBLISHES: usize = 24;

/// Kills a seeded hub in each round while it publishes.
pub(super) fn run_network_kill_test(directory: &Path, rounds: usize, seed: u64) -> Result<()> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    let mut random = SeededRandom::new(seed);
    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = Network::start_connected(&programs, &topology)?;

    let mut total = KillTestStats::default();
    story.run_step(&format!("Kill a hub {rounds} times while it publishes (seed {seed})"), || {
        for round in 1..=rounds {
            let line = run_round(&mut network, directory, round, &mut random, &mut total)
                .with_context(|| format!("round {round}"))?;
            story.print_table(&[line]);
        }
        Ok(())
    })?;

    stop_and_audit(&story, &programs, &mut network, directory, &founded.consortium)?;
    print_summary(&story, &total, rounds);
    Ok(())
}

/// Stops the hubs, and checks that no log has forked and that the audit finds no fault.
fn stop_and_audit(
    story: &StepReporter,
    programs: &Programs,
    network: &mut Network<'_>,
    directory: &Path,
    consortium: &str,
) -> Result<()> {
    let (notes, replay) = story.run_step("Compare every signed head, replay every log", || {
        let bundles = export_bundles(network, directory)?;
        network.stop_all()?;
        let notes = check_one_root_per_size(&bundles)?;
        Ok((notes, audit::run_audit_replay(programs, &bundles, consortium, None)?))
    })?;

    story.print_text(&format!("{notes} signed heads of {HUBS} logs: one root for every size."));
    story.print_text(&format!("cresset-audit replay of all bundles: {} (exit {}).", replay.verdict, replay.code));
    if replay.code >= DIVERGED_MIN {
        bail!("the audit of what was left is {}:{}", replay.verdict, replay.format_findings());
    }
    Ok(())
}

fn print_summary(story: &StepReporter, total: &KillTestStats, rounds: usize) {
    story.print_text(&format!(
        "{rounds} kills: {} objects acknowledged, {} leaves promised, none lost; {} publishes unanswered; restart to \
         answering and connected {:.1} s on average, {:.1} s at worst; {:.0} s in all.",
        total.objects,
        total.leaves,
        total.unanswered,
        total.restarts.as_secs_f64() / rounds.max(1) as f64,
        total.slowest.as_secs_f64(),
        story.elapsed_seconds()
    ));
}

/// The lowest exit code that means a verification failure (UNANCHORED, DIVERGED, INVALID).
const DIVERGED_MIN: i32 = 20;

#[derive(Debug, Default)]
struct KillTestStats {
    objects: usize,
    leaves: usize,
    unanswered: usize,
    restarts: Duration,
    slowest: Duration,
}

impl KillTestStats {
    fn add_round(&mut self, promises: &AcknowledgedPublishes, restart_time: Duration) {
        self.objects += promises.objects.len();
        self.leaves += promises.leaf_hashes().len();
        self.unanswered += promises.unanswered;
        self.restarts += restart_time;
        self.slowest = self.slowest.max(restart_time);
    }
}

/// Kills a random hub while it publishes, and checks that all hubs end up with what it acknowledged. Adds to
/// `total`, and returns the round's row of the table.
fn run_round(
    network: &mut Network<'_>,
    directory: &Path,
    round: usize,
    random: &mut SeededRandom,
    total: &mut KillTestStats,
) -> Result<Vec<String>> {
    let victim = random.next_below(HUBS as u64) as usize;
    let moment = KillPoint::pick_random(PUBLISHES, random);
    let files = crash::write_events(directory, &format!("round-{round}"), PUBLISHES)?;
    let promises = crash::kill_while_publishing(network, victim, &files, moment)?;

    let began = Instant::now();
    network.start_stopped_hub(victim)?;
    network.wait_until_connected()?;
    let restart_time = began.elapsed();

    network.wait_until_synchronised()?;
    crash::check_acknowledged_data_present(network, victim, &promises)?;

    total.add_round(&promises, restart_time);
    let summary = format_round(moment, &promises, restart_time);
    Ok(vec![format!("{round:>3}"), format!("{:<10}", network.hub(victim).site.name), summary])
}

fn format_round(moment: KillPoint, promises: &AcknowledgedPublishes, restart_time: Duration) -> String {
    let leaves = promises.leaf_hashes().len();
    format!(
        "killed {:>2} ms after acknowledgement {:>2}: {:>2} objects, {leaves:>2} leaves, all there; back in {:.1} s",
        moment.then_ms,
        moment.acknowledged,
        promises.objects.len(),
        restart_time.as_secs_f64()
    )
}

/// Writes an audit bundle of each hub.
pub(super) fn export_bundles(network: &Network<'_>, directory: &Path) -> Result<Vec<PathBuf>> {
    let mut bundles = Vec::new();
    for hub in network.hubs() {
        let bundle = directory.join(format!("bundle-{}", hub.site.country.to_lowercase()));
        hub.export_bundle(&bundle)?;
        bundles.push(bundle);
    }
    Ok(bundles)
}

/// Number of distinct signed heads; an error if two of one log and size disagree.
pub(super) fn check_one_root_per_size(bundles: &[PathBuf]) -> Result<usize> {
    let roots = audit::collect_checkpoint_roots(bundles)?;
    match roots.iter().find(|(_, roots)| roots.len() > 1) {
        Some(((origin, size), roots)) => bail!("{origin} has {} roots for size {size}", roots.len()),
        None => Ok(roots.len()),
    }
}
