//! Kills a hub during concurrent publishes, and checks that acknowledged objects survive.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::ScopedJoinHandle;
use std::time::Duration;

use anyhow::{Result, bail};
use cresset_sim::SeededRandom;

use crate::answers::PublishedObject;
use crate::eventually::poll_until_some;
use crate::fixture;
use crate::hub::{Hub, PublishOutcome};
use crate::network::Network;

/// Clients that publish at the same time.
const CLIENTS: usize = 3;
/// Longest time between the acknowledgement and the kill: a few publishes.
const THEN_MS_MAX: u64 = 20;
/// How long an acknowledged object may take to be opened and admitted at another hub.
const OPENED_DEADLINE: Duration = Duration::from_secs(60);
/// How long the acknowledgements before the kill may take.
const ACKNOWLEDGED_DEADLINE: Duration = Duration::from_secs(120);

/// When to kill a hub: `then_ms` after the given number of acknowledgements.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KillPoint {
    pub(crate) acknowledged: usize,
    pub(crate) then_ms: u64,
}

impl KillPoint {
    /// A seeded moment within a series of publishes.
    pub(crate) fn pick_random(publishes: usize, random: &mut SeededRandom) -> Self {
        let latest = publishes.saturating_sub(CLIENTS).max(1) as u64;
        Self { acknowledged: 1 + random.next_below(latest) as usize, then_ms: random.next_below(THEN_MS_MAX) }
    }
}

/// The outcome of the publishes around a kill.
#[derive(Clone, Debug, Default)]
pub(crate) struct AcknowledgedPublishes {
    pub(crate) objects: Vec<PublishedObject>,
    /// Publishes that got no acknowledgement.
    pub(crate) unanswered: usize,
}

impl AcknowledgedPublishes {
    pub(crate) fn leaf_hashes(&self) -> BTreeSet<&str> {
        self.objects.iter().flat_map(PublishedObject::leaves).filter_map(|leaf| leaf.leaf_hash.as_deref()).collect()
    }
}

/// Small events for one round, written into a directory.
pub(crate) fn write_events(directory: &Path, round: &str, count: usize) -> Result<Vec<PathBuf>> {
    let write = |n| fixture::write_small(directory, &format!("{round}-event-{n}")).map(|(_, file)| file);
    (1..=count).map(write).collect()
}

/// Crash test: publishes `files` at the hub `victim` from several clients at once, and kills its process at
/// `moment`, which is a number of acknowledgements plus a short delay. Returns the publishes that the hub had
/// acknowledged, so that the caller can check that they survive a restart.
pub(crate) fn kill_while_publishing(
    network: &mut Network<'_>,
    victim: usize,
    files: &[PathBuf],
    moment: KillPoint,
) -> Result<AcknowledgedPublishes> {
    let hub = network.hub(victim);
    let queue = PublishQueue { files, ..PublishQueue::default() };

    std::thread::scope(|scope| {
        // The clients take their files from one queue, and record each acknowledgement in it.
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(|| queue.publish_queued_files(hub))).collect();
        let reached = queue.wait_for_acknowledgements(moment.acknowledged, &clients);

        // This sleep varies where the kill lands: between appends or within one.
        std::thread::sleep(Duration::from_millis(moment.then_ms));

        // Kill the hub even if the wait failed.
        reached.and(network.kill_hub(victim))
    })?;

    // Without any acknowledgement, the round would prove nothing.
    let promises = queue.promises.into_inner().unwrap_or_else(|poisoned| poisoned.into_inner());
    if promises.objects.is_empty() {
        bail!(
            "{} acknowledged nothing before it was killed (log file {})",
            hub.site.name,
            hub.site.log_file().display()
        );
    }
    Ok(promises)
}

/// The files that concurrent clients publish, and the answers so far.
#[derive(Default)]
struct PublishQueue<'a> {
    files: &'a [PathBuf],
    next: AtomicUsize,
    acknowledged: AtomicUsize,
    promises: Mutex<AcknowledgedPublishes>,
}

impl PublishQueue<'_> {
    /// Publishes the next file until none is left.
    fn publish_queued_files(&self, hub: Hub<'_>) {
        while let Some(file) = self.files.get(self.next.fetch_add(1, Ordering::SeqCst)) {
            let outcome = hub.try_publish(file, &["--lane", "urgent"]);
            let mut promises = self.promises.lock().unwrap_or_else(|poisoned| poisoned.into_inner());
            match outcome {
                Ok(PublishOutcome::Acknowledged(published)) => {
                    promises.objects.extend(published.objects);
                    self.acknowledged.fetch_add(1, Ordering::SeqCst);
                }
                Ok(PublishOutcome::Refused) | Err(_) => promises.unanswered += 1,
            }
        }
    }

    /// Waits until `count` publishes are acknowledged, or all clients have finished.
    fn wait_for_acknowledgements(&self, count: usize, clients: &[ScopedJoinHandle<'_, ()>]) -> Result<()> {
        poll_until_some("the first acknowledgements", ACKNOWLEDGED_DEADLINE, || {
            let all_finished = clients.iter().all(|client| client.is_finished());
            Ok((all_finished || self.acknowledged.load(Ordering::SeqCst) >= count).then_some(()))
        })
    }
}

/// Checks that every acknowledged leaf and object is present at every hub.
pub(crate) fn check_acknowledged_data_present(
    network: &mut Network<'_>,
    publisher: usize,
    promises: &AcknowledgedPublishes,
) -> Result<()> {
    let country = &network.hub(publisher).site.country;
    for n in 0..network.hubs().count() {
        let hub = network.hub(n);
        let leaves: BTreeSet<String> = hub.fetch_all_leaves(country)?.into_iter().map(|leaf| leaf.leaf_hash).collect();
        if let Some(lost) = promises.leaf_hashes().into_iter().find(|hash| !leaves.contains(*hash)) {
            bail!("acknowledged leaf {lost} of {country} is not in the log that {} holds", hub.site.name);
        }

        for object in &promises.objects {
            let what = format!("acknowledged object {} of {country}", object.uuid);
            network.wait_for(n, &what, OPENED_DEADLINE, |hub| {
                Ok(hub.fetch_object(&object.uuid)?.filter(|shown| shown.summary.version == object.version).map(drop))
            })?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_lies_within_the_publishes() {
        let mut random = SeededRandom::new(3);
        for _ in 0..1_000 {
            let moment = KillPoint::pick_random(12, &mut random);
            assert!((1..=9).contains(&moment.acknowledged) && moment.then_ms < THEN_MS_MAX);
        }
        assert_eq!(KillPoint::pick_random(1, &mut random).acknowledged, 1);
    }
}
