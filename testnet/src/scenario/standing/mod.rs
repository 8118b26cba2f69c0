//! Suspends, reinstates and removes hubs, and measures how soon the other hubs react.

mod disconnect_times;
mod emergency_controls;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;
use jiff::Timestamp;

use self::disconnect_times::DisconnectTimes;
use crate::audit;
use crate::fixture;
use crate::founding;
use crate::logged::find_log_time;
use crate::network::Network;
use crate::officers::Officers;
use crate::process::Programs;
use crate::story::StepReporter;
use crate::topology::Topology;

const HUBS: usize = 10;
/// Each officer may suspend a given hub once in 30 days, so this allows five suspensions per hub.
const OFFICERS: usize = 5;
const REMOVALS: usize = 5;
/// Timeout for a hub to disconnect the peer.
const CUT_DEADLINE: Duration = Duration::from_secs(60);
/// Timeout for hubs to reconnect and catch up.
const MEET_DEADLINE: Duration = Duration::from_secs(120);
/// Lowest exit code of an audit that failed verification.
const FAULT_MIN: i32 = 20;

/// End-to-end test of shutting a hub out, as after a compromise. Suspends, reinstates, blocks and removes hubs in a
/// network of ten, and measures how soon the others disconnect. `seed` chooses the order, and which hub is told
/// first.
pub(crate) fn run_membership_scenario(directory: &Path, seed: u64) -> Result<()> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("Membership: officers suspend, reinstate and remove some of {HUBS} hubs. Seed {seed}.");

    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    // Officers hold the keys that sign suspensions and the member list, which starts at version 1.
    let officers = Officers { programs: &programs, topology: &topology, consortium: &founded.consortium, version: 1 };
    let ids = fetch_hub_ids(&network)?;
    let mut scenario = MembershipScenario {
        topology: &topology,
        network: &mut network,
        officers,
        ids,
        random: SeededRandom::new(seed),
        seed,
    };

    // First the measures that can be undone, timing how soon the other hubs disconnect.
    let mut disconnect_times = DisconnectTimes::default();
    story.run_step("A suspended hub gets nothing, also after restarts", || {
        scenario.test_suspension_survives_restart(&story, &mut disconnect_times)
    })?;
    story.run_step("Officers suspend and reinstate hubs", || {
        scenario.suspend_and_reinstate_each_hub(&story, disconnect_times)
    })?;
    story.run_step("Operators stop a hub, and releases", || {
        emergency_controls::test_emergency_controls(&story, &topology, scenario.network)
    })?;

    // Removal is final, so it comes last.
    let removed = story.run_step("A quorum removes hubs", || scenario.remove_hubs_and_check_exclusion(&story))?;
    story.run_step("Logs of removed hubs stay verifiable", || {
        stop_removed_and_audit_remaining(&story, &programs, directory, &founded.consortium, &mut network, &removed)
    })?;
    network.stop_all()
}

/// Hub ids in hexadecimal, by number: log lines name them.
fn fetch_hub_ids(network: &Network<'_>) -> Result<Vec<String>> {
    let first = network.hub(0).fetch_peers()?;
    let second = network.hub(1).fetch_peers()?;
    let id = |site: &crate::topology::HubSite| {
        let peer = first.iter().chain(&second).find(|peer| peer.country == site.country);
        peer.map(|peer| peer.hub.clone()).with_context(|| format!("nobody knows {}", site.name))
    };
    network.hubs().map(|hub| id(hub.site)).collect()
}

struct MembershipScenario<'t, 'a> {
    topology: &'t Topology,
    network: &'t mut Network<'a>,
    officers: Officers<'t>,
    ids: Vec<String>,
    random: SeededRandom,
    seed: u64,
}

/// A suspension that is in force.
struct TestSuspension {
    victim: usize,
    officer: usize,
    statement: PathBuf,
}

impl MembershipScenario<'_, '_> {
    /// Checks that restarting does not get a hub out of a suspension. Suspends the first hub, which must get only
    /// limited connections even after a restart, and gets what was published meanwhile only once it is
    /// reinstated. Adds how soon its peers disconnected to `disconnect_times`.
    fn test_suspension_survives_restart(
        &mut self,
        story: &StepReporter,
        disconnect_times: &mut DisconnectTimes,
    ) -> Result<()> {
        let victim = 0;
        let neighbour = 1;
        let publisher = 2;

        // Suspend it, and have another hub publish an event while it is shut out.
        let suspension = self.suspend_and_await_disconnection(victim, 0, disconnect_times)?;
        let uuid = self.publish_during_suspension(publisher, victim)?;

        // Both sides restart, so that the suspension must come from disk.
        self.network.stop_hub(victim)?;
        self.network.stop_hub(neighbour)?;
        self.network.start_stopped_hub(victim)?;
        self.network.start_stopped_hub(neighbour)?;
        self.check_session_is_limited(victim, neighbour)?;
        ensure!(self.network.hub(victim).fetch_object(&uuid)?.is_none(), "it got an event while it was suspended");

        self.reinstate(&suspension)?;
        self.network.wait_for(victim, "the event that it missed", MEET_DEADLINE, |hub| hub.fetch_object(&uuid))?;
        self.network.wait_until_synchronised()?;
        story.print_text(
            "After a restart of it and of a neighbour it has limited sessions only. Reinstated, it catches up with every log, and \
             gets what was published meanwhile.",
        );
        Ok(())
    }

    /// Publishes an event, waits until every member but `victim` has it, and returns its UUID.
    fn publish_during_suspension(&mut self, publisher: usize, victim: usize) -> Result<String> {
        let (uuid, file) = fixture::write_small(&self.topology.root, "event-during-a-suspension")?;
        self.network.hub(publisher).publish(&file, &["--lane", "urgent"])?;
        for n in self.other_members(victim) {
            self.network.wait_for(n, "the event", MEET_DEADLINE, |hub| hub.fetch_object(&uuid))?;
        }
        Ok(uuid)
    }

    /// Checks that the suspended `victim` gets a limited session with `neighbour`, and a full one with nobody.
    fn check_session_is_limited(&mut self, victim: usize, neighbour: usize) -> Result<()> {
        let country = self.topology.hubs[victim].country.clone();
        self.network.wait_for(neighbour, "the suspended hub to come back", MEET_DEADLINE, |hub| {
            let peer = hub
                .fetch_peers()?
                .into_iter()
                .find(|peer| peer.country == country)
                .context("the peer is not listed")?;
            ensure!(peer.standing == "suspended", "it is {}", peer.standing);
            ensure!(peer.connection != "connected", "it has a full session");
            Ok((peer.connection == "limited").then_some(()))
        })?;
        ensure!(self.network.hub(victim).fetch_status()?.peers == 0, "the suspended hub has full sessions");
        Ok(())
    }

    fn suspend_and_reinstate_each_hub(&mut self, story: &StepReporter, mut cuts: DisconnectTimes) -> Result<()> {
        // The first officer has already suspended the first hub.
        let mut pairs: Vec<(usize, usize)> =
            (0..HUBS).flat_map(|victim| (0..OFFICERS).map(move |officer| (victim, officer))).skip(1).collect();
        let runs = pairs.len();
        while !pairs.is_empty() {
            let next = self.random.next_below(pairs.len() as u64) as usize;
            let (victim, officer) = pairs.swap_remove(next);
            let suspended = self.suspend_and_await_disconnection(victim, officer, &mut cuts)?;
            self.reinstate(&suspended)?;
        }
        story.print_text(&format!("{runs} more suspensions by {OFFICERS} officers, each lifted again."));
        cuts.print_summary(story)
    }

    /// Hands a suspension to some hub, and waits until every other one has cut the victim off.
    fn suspend_and_await_disconnection(
        &mut self,
        victim: usize,
        officer: usize,
        cuts: &mut DisconnectTimes,
    ) -> Result<TestSuspension> {
        let site = &self.topology.hubs[victim];
        let statement = self.topology.root.join(format!("{}-{officer}.suspension", site.country));
        self.officers.suspend(officer, site, &statement)?;
        let id = self.ids[victim].clone();
        self.import_and_time_disconnects(victim, &statement, &["an officer suspends a hub", &id], cuts)?;

        self.check_others_show_suspension(victim)?;
        Ok(TestSuspension { victim, officer, statement })
    }

    /// Checks that every other member lists `victim` as suspended, and has no full session with it.
    fn check_others_show_suspension(&self, victim: usize) -> Result<()> {
        let site = &self.topology.hubs[victim];
        for n in self.other_members(victim) {
            let peers = self.network.hub(n).fetch_peers()?;
            let peer = peers.iter().find(|peer| peer.country == site.country).context("the peer is not listed")?;
            let is_out = peer.standing == "suspended" && peer.connection != "connected";
            ensure!(is_out, "at hub {n} it is {}, {} (seed {})", peer.standing, peer.connection, self.seed);
        }
        Ok(())
    }

    fn reinstate(&mut self, suspended: &TestSuspension) -> Result<()> {
        let lifted = suspended.statement.with_extension("lifted");
        self.officers.reinstate(suspended.officer, &suspended.statement, &lifted)?;
        let messenger = self.pick_random_other_member(suspended.victim);
        self.network.hub(messenger).import_roster(&lifted)?;
        self.network.wait_until_connected()
    }

    /// Removes several hubs from the consortium, one by one, and publishes an event after each removal. Checks that
    /// a removed hub stays disconnected even after a restart, and gets no later event. Prints how soon the others
    /// disconnected, and returns the indices of the removed hubs.
    fn remove_hubs_and_check_exclusion(&mut self, story: &StepReporter) -> Result<Vec<usize>> {
        let mut disconnect_times = DisconnectTimes::default();
        let mut events = Vec::new();

        // Remove from the front, because the last hubs publish and verify.
        let removed = Vec::from_iter(0..REMOVALS);
        for &victim in &removed {
            self.remove_hub_and_time_disconnection(victim, &mut disconnect_times)?;
            events.push(self.publish_after_removal(victim)?);

            // After a restart, the removed hub dials every peer again.
            self.network.stop_hub(victim)?;
            self.network.start_stopped_hub(victim)?;
        }
        disconnect_times.print_summary(story)?;

        // Event `n` was published just after hub `n` was removed, so that hub must lack it and all later ones.
        for &victim in &removed {
            self.check_hub_is_excluded(victim, &events[victim..])?;
        }
        story.print_text(
            "Restarted, they stay without a session, and hold nothing that was published after their removal.",
        );
        Ok(removed)
    }

    /// Has the officers sign a roster without `victim`, and times how soon the others disconnect it.
    fn remove_hub_and_time_disconnection(
        &mut self,
        victim: usize,
        disconnect_times: &mut DisconnectTimes,
    ) -> Result<()> {
        let chain = self.officers.remove_hub_from_roster(&self.topology.hubs[victim])?;
        let version = format!("\"version\":{}", self.officers.version);
        self.import_and_time_disconnects(victim, &chain, &["roster accepted", &version], disconnect_times)
    }

    /// Publishes an event once the hubs up to `victim` are removed, checks its recipients, and returns its UUID.
    fn publish_after_removal(&self, victim: usize) -> Result<String> {
        let (uuid, file) = fixture::write_small(&self.topology.root, &format!("event-after-removal-{victim}"))?;
        let published = self.network.hub(HUBS - 1).publish(&file, &["--lane", "urgent"])?;

        let released = published.objects.iter().flat_map(|object| &object.hubs);
        let recipients = released.filter(|hub| !hub.released.is_empty()).count();
        let removals = victim + 1;
        ensure!(recipients == HUBS - 1 - removals, "{recipients} hubs were given an event after {removals} removals");
        Ok(uuid)
    }

    /// Checks that a removed hub has no peers, and none of `later_events`.
    fn check_hub_is_excluded(&self, victim: usize, later_events: &[String]) -> Result<()> {
        let hub = self.network.hub(victim);
        ensure!(hub.fetch_status()?.peers == 0, "{} is connected again", hub.site.name);
        for uuid in later_events {
            ensure!(hub.fetch_object(uuid)?.is_none(), "{} opened what was published after its removal", hub.site.name);
        }
        Ok(())
    }

    /// Imports `file` at one hub, and measures how long each hub takes to log it and disconnect `victim`.
    fn import_and_time_disconnects(
        &mut self,
        victim: usize,
        file: &Path,
        acted: &[&str],
        cuts: &mut DisconnectTimes,
    ) -> Result<()> {
        let id = self.ids[victim].clone();
        let messenger = self.pick_random_other_member(victim);
        let pushed = Timestamp::now();
        self.network.hub(messenger).import_roster(file)?;
        for n in self.other_members(victim) {
            let cut = self.network.wait_for(n, "the hub to be cut off", CUT_DEADLINE, |hub| {
                let acted = find_log_time(hub.site, acted, pushed)?;
                Ok(Some(acted.max(find_log_time(hub.site, &["peer gone", &id], pushed)?)))
            })?;
            cuts.add(Duration::try_from(cut.duration_since(pushed)).unwrap_or_default());
        }
        Ok(())
    }

    /// The remaining members, except `victim`.
    fn other_members(&self, victim: usize) -> Vec<usize> {
        // Each roster version after the first removed one hub, in index order.
        let removed = usize::try_from(self.officers.version - 1).unwrap_or(HUBS);
        (removed..HUBS).filter(|n| *n != victim).collect()
    }

    fn pick_random_other_member(&mut self, victim: usize) -> usize {
        let others = self.other_members(victim);
        *self.random.pick(&others)
    }
}

/// Stops the `removed` hubs, and checks that the bundles of the others pass the audit.
fn stop_removed_and_audit_remaining(
    story: &StepReporter,
    programs: &Programs,
    directory: &Path,
    consortium: &str,
    network: &mut Network<'_>,
    removed: &[usize],
) -> Result<()> {
    // A removed hub receives nothing, so it would never converge with the others.
    for victim in removed {
        network.stop_hub(*victim)?;
    }
    network.wait_until_synchronised()?;

    let bundles = export_running_hubs(network, directory)?;
    let replay = audit::run_audit_replay(programs, &bundles, consortium, None)?;
    ensure!(replay.code < FAULT_MIN, "the audit verdict is {}:{}", replay.verdict, replay.format_findings());
    story.print_text(&format!(
        "{}: bundles of the {} hubs that stayed hold all {HUBS} logs.",
        replay.verdict,
        bundles.len()
    ));
    Ok(())
}

/// Has each running hub export its copy of all logs, those of the removed hubs included.
fn export_running_hubs(network: &Network<'_>, directory: &Path) -> Result<Vec<PathBuf>> {
    let mut bundles = Vec::new();
    for n in network.running_hubs() {
        let bundle = directory.join(format!("bundle-{n}"));
        network.hub(n).export_bundle(&bundle)?;
        bundles.push(bundle);
    }
    Ok(bundles)
}
