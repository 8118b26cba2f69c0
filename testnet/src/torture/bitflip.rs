//! Corrupts a stopped hub's database. The hub must never serve wrong data, and must recover through `cresset log fsck --repair`,
//! its peers and, if needed, a backup.

use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use cresset_sim::SeededRandom;
use serde::{Deserialize, Serialize};

use super::clients::{AcknowledgedObject, ClientObservations, Clients};
use super::journal::Journal;
use super::replica::{self, ObjectCheckResult, Replica};
use super::subject::HubUnderTest;
use super::{Plan, network_kill, random_for_round, rot};
use crate::eventually::poll_until_some;
use crate::network::Network;
use crate::process::DaemonLifetime;
use crate::story::StepReporter;

/// The hub whose database is corrupted, and a peer whose objects it stores.
const VICTIM: usize = 0;
const NEIGHBOUR: usize = 1;
/// Bytes that change in a round.
const FLIPS: usize = 10;
/// Objects that each of the two publishes in a round.
const OBJECTS: usize = 30;
const PUBLISH_DEADLINE: Duration = Duration::from_secs(60);
/// How long everything may take to come back from peers.
const BACK_DEADLINE: Duration = Duration::from_secs(120);
/// How often the hub is stopped to find a moment at which a peer has its whole log.
const STOPS_MAX: usize = 5;
/// The hint that a hub must log if a damaged database prevents it from starting.
const ADVICE: &str = "cresset log fsck";

#[derive(Serialize, Deserialize)]
struct Round {
    /// File and offset of each corrupted byte.
    flips: Vec<String>,
    /// Published by the hub itself, and by its neighbour.
    own: ClientObservations,
    received: ClientObservations,
    unrepaired: PreRepairBehaviour,
    /// Bytes corrected from checksums.
    corrected: usize,
    /// Column families that lost rows.
    dropped: Vec<String>,
    /// Damage that needs peers or backups to repair.
    from_peers: usize,
    from_backups: Vec<String>,
    /// From the start after the repair until peers had given everything back.
    back_ms: u64,
    /// Whether something was lost that no peer has, such as a private opening, so that the backup was restored after that.
    restored: bool,
}

/// How the hub behaved before the repair.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
struct PreRepairBehaviour {
    started: bool,
    /// Objects served correctly, and objects for which the hub returned an error.
    right: usize,
    refused: usize,
}

/// Whether any lost data can be recovered only from a backup.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BackupOnlyLoss {
    Nothing,
    Something,
}

/// Corrupts and repairs one hub's database in each round, and checks at the end that no log has forked.
pub(super) fn run_database_corruption_rounds(plan: &Plan<'_>) -> Result<()> {
    let story = StepReporter::new();
    let subject = HubUnderTest::found_or_reuse_consortium(&story, plan.directory)?;
    let mut journal = Journal::<Round>::open(&plan.directory.join("bitflip.jsonl"), plan.seed)?;
    let home = plan.directory.join("bitflip");
    prepare_data_directories(&subject, &home, journal.rounds())?;

    let network = Network::start(&subject.programs, &subject.topology, DaemonLifetime::Story)?;
    let mut test = BitflipTest { subject: &subject, network, replica: Replica::new(), backups: home.join("backups") };
    test.network.wait_until_connected()?;

    story.run_step(&format!("Change {FLIPS} bytes {} times (seed {})", plan.rounds, plan.seed), || {
        test.run_remaining_rounds(&story, plan, &mut journal)
    })?;

    let heads = story.run_step("Compare every signed head", || {
        let bundles = network_kill::export_bundles(&test.network, &home)?;
        test.network.stop_all()?;
        network_kill::check_one_root_per_size(&bundles)
    })?;
    story.print_text(&format_summary(journal.rounds(), heads, &story));
    Ok(())
}

/// Puts the hubs' data below `home`. A run that resumes after `finished` rounds keeps it; a new one starts afresh.
fn prepare_data_directories(subject: &HubUnderTest, home: &Path, finished: &[Round]) -> Result<()> {
    if finished.is_empty() && home.exists() {
        std::fs::remove_dir_all(home)?;
    }
    for site in &subject.topology.hubs {
        subject.prepare_data_directory(site, &home.join(&site.country))?;
    }
    if !finished.is_empty() {
        // The interrupted round may have left its damage.
        subject.hub().repair_database()?;
    }
    Ok(())
}

struct BitflipTest<'a> {
    subject: &'a HubUnderTest,
    network: Network<'a>,
    replica: Replica,
    backups: PathBuf,
}

impl BitflipTest<'_> {
    /// Runs and records the rounds that the journal lacks.
    fn run_remaining_rounds(
        &mut self,
        story: &StepReporter,
        plan: &Plan<'_>,
        journal: &mut Journal<Round>,
    ) -> Result<()> {
        for number in journal.rounds().len() + 1..=plan.rounds {
            let round = self.run_round(journal.rounds(), number, &mut random_for_round(plan.seed, number));
            let round = round.with_context(|| format!("round {number}"))?;
            story.print_table(&[vec![format!("{number:>3}"), round.to_string()]]);
            journal.record_round(round)?;
        }
        Ok(())
    }

    fn run_round(&mut self, before: &[Round], number: usize, random: &mut SeededRandom) -> Result<Round> {
        let own = self.publish_until_acknowledged(VICTIM, &format!("bitflip {number}"), OBJECTS)?;
        let received = self.publish_until_acknowledged(NEIGHBOUR, &format!("bitflip {number} elsewhere"), OBJECTS)?;
        let earlier = before.iter().flat_map(|round| [&round.own, &round.received]);
        let promises: Vec<AcknowledgedObject> =
            earlier.chain([&own, &received]).flat_map(|heard| heard.promises.iter().cloned()).collect();

        self.network.wait_until_synchronised()?;
        self.wait_until_all_served(&promises)?;
        self.subject.hub().backup(&self.backups)?;
        self.stop_when_replicated()?;

        let flips = rot::corrupt_bytes(&self.subject.site().data_directory().join("db"), FLIPS, random)?;
        let round = self.repair_and_check_recovery(own, &promises, number);
        let round = round.with_context(|| format!("changed bytes: {}", flips.join(" ")))?;
        Ok(Round { flips, received, ..round })
    }

    /// Stops the hub with every signed leaf at a peer. Hubs also write leaves in the background, and one that is signed during the
    /// stop reaches nobody. A hub that then loses it must refuse to sign, because it could fork its log.
    fn stop_when_replicated(&mut self) -> Result<()> {
        // The hub writes this file before it signs new leaves.
        let fence = self.subject.site().data_directory().join("fence/prov-1.fence");
        let read_fence = || std::fs::read(&fence).with_context(|| format!("cannot read `{}`", fence.display()));
        for _ in 0..STOPS_MAX {
            let before = read_fence()?;
            self.network.wait_until_synchronised()?;
            self.network.stop_hub(VICTIM)?;
            if read_fence()? == before {
                return Ok(());
            }
            self.network.start_stopped_hub(VICTIM)?;
            self.network.wait_until_connected()?;
        }
        bail!("the hub signed new leaves during each of {STOPS_MAX} stops")
    }

    /// Checks that a hub recovers after bits in its database were flipped: by repair, from its peers and, if need
    /// be, from a backup. `promises` are the acknowledged objects that must survive, and `own` is what this hub's
    /// clients saw in round `number`. Returns the round's statistics, in which the caller fills in `flips` and
    /// `received`.
    fn repair_and_check_recovery(
        &mut self,
        mut own: ClientObservations,
        promises: &[AcknowledgedObject],
        number: usize,
    ) -> Result<Round> {
        // Even before the repair, the hub must not serve wrong data.
        let unrepaired = self.check_startup_with_corrupt_database(promises)?;
        let fsck = self.subject.hub().repair_database()?;
        let repaired = fsck.repair.context("the output has no repair report")?;

        // The repaired hub fetches what it has lost from its peers.
        let began = Instant::now();
        let restored = self.restart_sync_and_detect_loss(promises)? == BackupOnlyLoss::Something;
        let back_ms = u64::try_from(began.elapsed().as_millis())?;

        // What no peer has can come back only from the backup.
        if restored {
            self.restore_from_backup(promises)?;
        }

        // One more publish shows that the hub signs again.
        own.merge(self.publish_until_acknowledged(VICTIM, &format!("bitflip {number} again"), 1)?);
        self.subject.check_nothing_lost(&mut self.replica, &own, u64::MAX)?;

        // The repair may have kept the damaged database, which the test no longer needs.
        if let Some(damaged) = repaired.set_aside {
            std::fs::remove_dir_all(damaged)?;
        }

        // Sort the damage by where its replacement had to come from.
        let (backups, peers): (Vec<_>, Vec<_>) = fsck.findings.into_iter().partition(|finding| finding.backup_only);
        Ok(Round {
            flips: Vec::new(),
            own,
            received: ClientObservations::default(),
            unrepaired,
            corrected: repaired.corrected.len(),
            dropped: repaired.dropped,
            from_peers: peers.len(),
            from_backups: backups.into_iter().map(|finding| finding.part).collect(),
            back_ms,
            restored,
        })
    }

    /// Replaces the database by the backup, and checks that nothing is missing afterwards.
    fn restore_from_backup(&mut self, promises: &[AcknowledgedObject]) -> Result<()> {
        self.stop_when_replicated()?;
        std::fs::remove_dir_all(self.subject.site().data_directory().join("db"))?;
        self.subject.hub().restore_backup(&self.backups)?;
        let loss = self.restart_sync_and_detect_loss(promises)?;
        ensure!(loss == BackupOnlyLoss::Nothing, "something is missing after the restore");
        Ok(())
    }

    /// Starts the hub and waits until its peers have given back what they have.
    fn restart_sync_and_detect_loss(&mut self, promises: &[AcknowledgedObject]) -> Result<BackupOnlyLoss> {
        self.network.start_stopped_hub(VICTIM)?;
        self.network.wait_until_connected()?;
        self.network.wait_until_synchronised()?;
        self.wait_until_all_served(promises)?;
        let hub = self.subject.hub();
        poll_until_some("nothing to be left for peers", BACK_DEADLINE, || {
            let findings = hub.run_fsck()?.findings;
            if let Some(finding) = findings.iter().find(|finding| !finding.backup_only) {
                bail!("{finding}");
            }
            Ok(Some(if findings.is_empty() { BackupOnlyLoss::Nothing } else { BackupOnlyLoss::Something }))
        })
    }

    fn publish_until_acknowledged(&self, hub: usize, name: &str, objects: usize) -> Result<ClientObservations> {
        let runtime = self.subject.runtime.handle();
        let clients = Clients::start(runtime, &self.subject.topology.hubs[hub], name, Box::new(|| 0));
        let reached = clients.wait_until("acknowledgements", PUBLISH_DEADLINE, |heard| heard.promises.len() >= objects);
        let heard = clients.stop_and_collect_observations(runtime)?;
        reached.map(|()| heard)
    }

    /// Starts the hub without a repair. It must serve no wrong data, or exit with a hint.
    fn check_startup_with_corrupt_database(&mut self, promises: &[AcknowledgedObject]) -> Result<PreRepairBehaviour> {
        let log = self.subject.site().log_file();
        let log_before = usize::try_from(log.metadata()?.len())?;
        if !self.network.try_start_hub(VICTIM)? {
            let log = std::fs::read(log)?;
            let new_lines = String::from_utf8_lossy(log.get(log_before..).unwrap_or_default());
            ensure!(new_lines.contains(ADVICE), "the hub did not start and does not say what to do:\n{new_lines}");
            return Ok(PreRepairBehaviour::default());
        }

        let behaviour = self.tally_responses_from_corrupt_hub(promises)?;
        self.network.stop_hub(VICTIM)?;
        Ok(behaviour)
    }

    /// Fetches every object from the damaged hub. Errors are acceptable before the repair; wrong content is not.
    fn tally_responses_from_corrupt_hub(&self, promises: &[AcknowledgedObject]) -> Result<PreRepairBehaviour> {
        let mut behaviour = PreRepairBehaviour { started: true, ..PreRepairBehaviour::default() };
        self.subject.with_connection(async |client| {
            for promise in promises {
                match replica::fetch_and_compare_object(client, promise).await? {
                    ObjectCheckResult::Right => behaviour.right += 1,
                    ObjectCheckResult::Refused(_) | ObjectCheckResult::Unproven | ObjectCheckResult::Outdated => {
                        behaviour.refused += 1
                    }
                    ObjectCheckResult::Wrong(content) => bail!("a wrong answer for object {}: {content}", promise.uuid),
                }
            }
            Ok(())
        })?;
        Ok(behaviour)
    }

    /// Waits until every acknowledged object is served. Fails at once on wrong content.
    fn wait_until_all_served(&self, promises: &[AcknowledgedObject]) -> Result<()> {
        let mut left: Vec<&AcknowledgedObject> = promises.iter().collect();
        poll_until_some("every acknowledged object", BACK_DEADLINE, || {
            self.subject.with_connection(async |client| {
                while let Some(promise) = left.last() {
                    match replica::fetch_and_compare_object(client, promise).await? {
                        ObjectCheckResult::Right => drop(left.pop()),
                        ObjectCheckResult::Wrong(shown) => {
                            return Ok(Some(Err(anyhow!("a wrong answer for object {}: {shown}", promise.uuid))));
                        }
                        other => bail!("{} objects are missing; {} is shown as {other:?}", left.len(), promise.uuid),
                    }
                }
                Ok(Some(Ok(())))
            })
        })?
    }
}

impl fmt::Display for Round {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unrepaired {
            PreRepairBehaviour { started: true, right, refused } => {
                write!(f, "started, {right} objects right, {refused} refused")?
            }
            _ => f.write_str("did not start and said why")?,
        }
        write!(f, "; {} bytes corrected, ", self.corrected)?;
        match &self.dropped[..] {
            [] => f.write_str("nothing dropped")?,
            dropped => write!(f, "rows dropped of {}", dropped.join(", "))?,
        }
        write!(f, "; {} items to recover from peers", self.from_peers)?;
        if !self.from_backups.is_empty() {
            write!(f, ", recoverable only from backups: {}", self.from_backups.join(", "))?;
        }
        write!(f, "; every object there after {:.1} s", self.back_ms as f64 / 1_000.0)?;
        if self.restored { f.write_str("; backup restored for what no peer has") } else { Ok(()) }
    }
}

fn format_summary(rounds: &[Round], heads: usize, story: &StepReporter) -> String {
    let sum = |count: fn(&Round) -> usize| rounds.iter().map(count).sum::<usize>();
    format!(
        "{} rounds of {FLIPS} changed bytes: the hub started unrepaired {} times, served {} objects correctly, failed on {} \
         and served none wrong; {} bytes corrected from checksums, {} row ranges dropped; {} objects acknowledged, all \
         recovered without a backup; {} restores for data that no peer has; {heads} signed heads, one root for every size; \
         {:.0} s.",
        rounds.len(),
        sum(|round| usize::from(round.unrepaired.started)),
        sum(|round| round.unrepaired.right),
        sum(|round| round.unrepaired.refused),
        sum(|round| round.corrected),
        sum(|round| round.dropped.len()),
        sum(|round| round.own.promises.len() + round.received.promises.len()),
        sum(|round| usize::from(round.restored)),
        story.elapsed_seconds()
    )
}
