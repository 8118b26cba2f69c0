//! The running hubs of a test network.

use std::process::ExitStatus;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::process::{Daemon, DaemonLifetime, Programs, command_in_namespace};
use crate::topology::{HubSite, Topology};

/// How long a hub may take to open its database, check itself and answer.
const START_DEADLINE: Duration = Duration::from_secs(60);
/// How long hubs may take to find each other and to open their logs.
const CONNECT_DEADLINE: Duration = Duration::from_secs(90);
/// How long hubs may take to hold each other's leaves and envelopes.
const CATCH_UP_DEADLINE: Duration = Duration::from_secs(120);
/// Lines of a log file that an error shows.
const LOG_LINES: usize = 12;

/// Hubs as child processes. Dropping it kills those that run.
#[derive(Debug)]
pub(crate) struct Network<'a> {
    programs: Vec<&'a Programs>,
    topology: &'a Topology,
    daemons: Vec<Option<Daemon>>,
    lifetime: DaemonLifetime,
    deadline_min: Duration,
}

/// What ended the wait for a hub before its deadline.
enum WaitOutcome<T> {
    Reached(T),
    Exited(ExitStatus),
}

impl<'a> Network<'a> {
    /// Starts every hub, and waits until each answers. `lifetime` says whether they end with this process.
    pub(crate) fn start(programs: &'a Programs, topology: &'a Topology, lifetime: DaemonLifetime) -> Result<Self> {
        let mut network = Self::new_stopped(programs, topology, lifetime);
        network.start_all()?;
        Ok(network)
    }

    /// Starts all hubs for the length of a test, and waits until they are connected.
    pub(crate) fn start_connected(programs: &'a Programs, topology: &'a Topology) -> Result<Self> {
        let mut network = Self::start(programs, topology, DaemonLifetime::Story)?;
        network.wait_until_connected()?;
        Ok(network)
    }

    /// A network in which no hub runs yet.
    pub(crate) fn new_stopped(programs: &'a Programs, topology: &'a Topology, lifetime: DaemonLifetime) -> Self {
        let daemons = topology.hubs.iter().map(|_| None).collect();
        Self {
            programs: vec![programs; topology.hubs.len()],
            topology,
            daemons,
            lifetime,
            deadline_min: Duration::ZERO,
        }
    }

    /// Gives every [`Self::wait_for`] at least this long, as hubs with large stores need.
    pub(crate) fn extend_deadlines(&mut self, deadline_min: Duration) {
        self.deadline_min = deadline_min;
    }

    /// Starts all hubs before any has answered, and waits for them.
    pub(crate) fn start_all(&mut self) -> Result<()> {
        (0..self.daemons.len()).try_for_each(|n| self.spawn_hub_daemon(n))?;
        (0..self.daemons.len()).try_for_each(|n| self.wait_until_answering(n))
    }

    /// Every hub, running or not.
    pub(crate) fn hubs(&self) -> impl Iterator<Item = Hub<'a>> + use<'a> {
        self.programs.clone().into_iter().zip(&self.topology.hubs).map(|(programs, site)| Hub::new(programs, site))
    }

    pub(crate) fn hub(&self, n: usize) -> Hub<'a> {
        Hub::new(self.programs[n], &self.topology.hubs[n])
    }

    /// Gives a hub other programs, from its next start on.
    pub(crate) fn set_programs(&mut self, n: usize, programs: &'a Programs) {
        self.programs[n] = programs;
    }

    pub(crate) fn pid(&self, n: usize) -> Option<u32> {
        self.daemons[n].as_ref().map(Daemon::pid)
    }

    /// Starts a hub that was stopped or killed, and waits until it answers.
    pub(crate) fn start_stopped_hub(&mut self, n: usize) -> Result<()> {
        self.spawn_hub_daemon(n)?;
        self.wait_until_answering(n)
    }

    /// Starts a hub. Returns false if it exits before responding.
    pub(crate) fn try_start_hub(&mut self, n: usize) -> Result<bool> {
        self.spawn_hub_daemon(n)?;
        let hub = self.hub(n);
        let daemon = self.daemons[n].as_mut().context("the hub is not running")?;
        poll_until_some(&format!("{} to answer or to end", hub.site.name), START_DEADLINE, || {
            match daemon.exit_status()? {
                Some(_) => Ok(Some(false)),
                None => Ok(hub.is_responding()?.then_some(true)),
            }
        })
    }

    /// Kills all at once, then starts them all before any has answered.
    pub(crate) fn kill_and_restart_all(&mut self) -> Result<()> {
        (0..self.daemons.len()).try_for_each(|n| self.kill_hub(n))?;
        self.start_all()
    }

    /// Stops a hub gracefully with SIGTERM.
    pub(crate) fn stop_hub(&mut self, n: usize) -> Result<()> {
        let daemon = self.daemons[n].take().context("the hub is not running")?;
        daemon.stop().with_context(|| describe_failure(&self.topology.hubs[n], "did not stop"))
    }

    pub(crate) fn kill_hub(&mut self, n: usize) -> Result<()> {
        self.daemons[n].take().context("the hub is not running")?.kill()
    }

    pub(crate) fn stop_all(&mut self) -> Result<()> {
        self.running_hubs().into_iter().try_for_each(|n| self.stop_hub(n))
    }

    /// Waits until every running hub is connected to every other and may sign.
    pub(crate) fn wait_until_connected(&mut self) -> Result<()> {
        let peers = self.running_hubs().len().saturating_sub(1);
        for n in self.running_hubs() {
            let what = format!("{} to connect to {peers} hubs and open its log", self.topology.hubs[n].name);
            self.wait_for(n, &what, CONNECT_DEADLINE, |hub| {
                let status = hub.fetch_status()?;
                let ready = status.peers >= peers && status.gate == "open" && status.signed_size > 0;
                if !ready {
                    bail!("it has {} peers, gate {}, {} signed leaves", status.peers, status.gate, status.signed_size);
                }
                Ok(Some(()))
            })?;
        }
        Ok(())
    }

    /// Waits until every running hub holds every running hub's log with the same root, and has nothing left to
    /// fetch or sign.
    pub(crate) fn wait_until_synchronised(&mut self) -> Result<()> {
        let running = self.running_hubs();
        for &owner in &running {
            for &n in &running {
                self.wait_for_mirror(n, owner)?;
            }
        }
        Ok(())
    }

    /// Waits until hub `n` has an equal copy of `owner`'s log, and nothing left to fetch or sign.
    fn wait_for_mirror(&mut self, n: usize, owner: usize) -> Result<()> {
        let site = &self.topology.hubs[owner];
        let owner_hub = self.hub(owner);
        let what = format!("{} to hold the log of {}", self.topology.hubs[n].name, site.name);

        self.wait_for(n, &what, CATCH_UP_DEADLINE, |hub| {
            let mirror = hub.fetch_log_size_and_root(&site.country)?;
            let original = owner_hub.fetch_log_size_and_root(&site.country)?;
            if mirror != original {
                bail!("it holds {} of {} leaves", mirror.0, original.0);
            }

            let status = hub.fetch_status()?;
            if status.lag > 0 || status.envelopes_missing > 0 || status.signed_size < status.size {
                bail!("{} leaves and {} envelopes are missing", status.lag, status.envelopes_missing);
            }
            Ok(Some(()))
        })
    }

    /// Waits for hub `n` of a test network to reach some state: calls `condition` until it returns a value, and
    /// returns that. Fails when `deadline` passes, or at once if the hub's process exits. `what` names the awaited
    /// state, and errors include the tail of the hub's service log.
    pub(crate) fn wait_for<T>(
        &mut self,
        n: usize,
        what: &str,
        deadline: Duration,
        mut condition: impl FnMut(Hub<'a>) -> Result<Option<T>>,
    ) -> Result<T> {
        let hub = self.hub(n);
        let deadline = deadline.max(self.deadline_min);
        let daemon = &mut self.daemons[n];

        // Stop polling as soon as the daemon has ended, instead of waiting for the deadline.
        let outcome = poll_until_some(what, deadline, || {
            if let Some(daemon) = daemon.as_mut()
                && let Some(status) = daemon.exit_status()?
            {
                return Ok(Some(WaitOutcome::Exited(status)));
            }
            Ok(condition(hub)?.map(WaitOutcome::Reached))
        });

        match outcome.with_context(|| describe_failure(hub.site, "did not reach the expected state"))? {
            WaitOutcome::Reached(value) => Ok(value),
            WaitOutcome::Exited(status) => bail!("{}", describe_failure(hub.site, &format!("ended with {status}"))),
        }
    }

    /// Leaves the hubs running after this process exits. Returns their process ids.
    pub(crate) fn detach(mut self) -> Vec<Option<u32>> {
        self.daemons.iter_mut().map(|daemon| daemon.take().map(Daemon::detach)).collect()
    }

    /// Numbers of the hubs that run.
    pub(crate) fn running_hubs(&self) -> Vec<usize> {
        self.daemons.iter().enumerate().filter(|(_, daemon)| daemon.is_some()).map(|(n, _)| n).collect()
    }

    pub(crate) fn spawn_hub_daemon(&mut self, n: usize) -> Result<()> {
        let hub = self.hub(n);
        let mut command = hub.configure_command(hub.programs.daemon_command("cresset", self.lifetime), &["run"]);
        if let Some(namespace) = hub.site.namespace {
            command = command_in_namespace(namespace.holder, &command);
        }
        let daemon = Daemon::start(&mut command, &hub.site.log_file());
        self.daemons[n] = Some(daemon.with_context(|| describe_failure(hub.site, "did not start"))?);
        Ok(())
    }

    fn wait_until_answering(&mut self, n: usize) -> Result<()> {
        let what = format!("{} to answer", self.topology.hubs[n].name);
        self.wait_for(n, &what, START_DEADLINE, |hub| hub.fetch_status().map(Some)).map(drop)
    }
}

/// Formats an error with the hub's name and the tail of its service log.
pub(crate) fn describe_failure(site: &HubSite, what: &str) -> String {
    let log = std::fs::read(site.log_file()).unwrap_or_default();
    let log = String::from_utf8_lossy(&log);
    let lines: Vec<&str> = log.lines().collect();
    let end = lines.iter().skip(lines.len().saturating_sub(LOG_LINES)).map(|line| format!("\n  | {line}"));
    format!("{} {what}; its log file {} ends with:{}\n", site.name, site.log_file().display(), end.collect::<String>())
}
