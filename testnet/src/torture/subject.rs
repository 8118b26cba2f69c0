//! The hub under test. Its peers are mostly offline, and it is configured to sign without waiting for them.

use std::ffi::OsStr;
use std::os::unix::fs::{DirBuilderExt, symlink};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use tokio::runtime::Runtime;

use super::clients::{ClientObservations, Clients, Clock};
use super::replica::{self, Replica};
use crate::answers::Log;
use crate::control::ControlConnection;
use crate::disk;
use crate::eventually::poll_until_some;
use crate::founding;
use crate::hub::Hub;
use crate::network;
use crate::process::{Daemon, DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};

const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// How long the hub may take to open its files, whatever happened to them, and to sign.
const START_DEADLINE: Duration = Duration::from_secs(60);
/// The hub counts as recovered once it acknowledges `RECOVERED` publishes within this time.
const LOOK: Duration = Duration::from_secs(2);
const RECOVERED: usize = 5;
/// How long a leaf may stay without a signature after a start.
const SIGN_DEADLINE: Duration = Duration::from_secs(60);
/// The default start-up wait in the configuration, and its replacement.
const GATE_WAIT: (&str, &str) = ("gate_wait_s = 20", "gate_wait_s = 0\nsign_wait_s = 3");
/// The peers are stopped in most rounds, so each start would wait ten seconds for their withdrawals.
const NO_WITHDRAWAL_WAIT: &str = "\n[withdrawal]\nstart_wait = \"0s\"\n";

/// The hub, its consortium and what drives them.
pub(crate) struct HubUnderTest {
    pub(crate) programs: Programs,
    pub(crate) topology: Topology,
    pub(crate) runtime: Runtime,
    initial_data: PathBuf,
    daemon: Option<Daemon>,
}

impl HubUnderTest {
    /// Founds the consortium in a directory, or takes the one that an earlier run left there.
    pub(crate) fn found_or_reuse_consortium(story: &StepReporter, directory: &Path) -> Result<Self> {
        // Its disk is under test, not its token.
        let programs = Programs::locate_without_token()?;
        let runtime = Runtime::new().context("cannot start the async runtime")?;
        let root = directory.join("network");
        let newborn = directory.join("newborn");
        let topology = match Topology::load(&root) {
            Ok(topology) if topology.consortium.is_some() => topology,
            _ => create_consortium(story, &programs, directory, &root, &newborn)?,
        };
        Ok(Self { programs, topology, runtime, initial_data: newborn, daemon: None })
    }

    pub(crate) fn site(&self) -> &HubSite {
        &self.topology.hubs[0]
    }

    pub(crate) fn hub(&self) -> Hub<'_> {
        Hub::new(&self.programs, self.site())
    }

    /// Points a hub's data directory at `folder`. Each kind of test has its own.
    pub(crate) fn link_data_directory(&self, site: &HubSite, folder: &Path) -> Result<()> {
        let data = data_directory(site);
        if data.is_symlink() {
            std::fs::remove_file(&data)?;
        }
        symlink(folder, &data).with_context(|| format!("cannot make `{}`", data.display()))
    }

    /// Copies a hub's initial data directory into `folder`.
    pub(crate) fn copy_initial_data(&self, site: &HubSite, folder: &Path) -> Result<()> {
        copy_directory(&self.initial_data.join(&site.country), folder)
    }

    /// Makes `folder` the hub's data directory, and fills it with the initial data unless it exists.
    pub(crate) fn prepare_data_directory(&self, site: &HubSite, folder: &Path) -> Result<()> {
        if !folder.exists() {
            self.copy_initial_data(site, folder)?;
        }
        self.link_data_directory(site, folder)
    }

    /// Puts the hub's data in `folder`. A run that resumes after `finished_rounds` keeps it; a new one starts afresh.
    pub(crate) fn reset_or_reuse_data_directory(&self, folder: &Path, finished_rounds: usize) -> Result<()> {
        if finished_rounds == 0 && folder.exists() {
            std::fs::remove_dir_all(folder)?;
        }
        self.prepare_data_directory(self.site(), folder)
    }

    /// Starts the process and does not wait for it.
    pub(crate) fn spawn_without_waiting(&mut self, environment: &[(&str, &OsStr)]) -> Result<()> {
        ensure!(self.daemon.is_none(), "the hub runs already");
        let hub = self.hub();
        let mut command =
            hub.configure_command(self.programs.daemon_command("cresset", DaemonLifetime::Story), &["run"]);
        command.envs(environment.iter().copied());
        self.daemon = Some(Daemon::start(&mut command, &hub.site.log_file())?);
        Ok(())
    }

    /// Starts the hub and waits until it serves its log and has signed it; returns how long that took.
    pub(crate) fn start_and_time_readiness(&mut self) -> Result<Duration> {
        let began = Instant::now();
        self.spawn_without_waiting(&[])?;
        self.wait_until_serving()?;
        Ok(began.elapsed())
    }

    /// Waits until the hub shows a signed head.
    fn wait_until_serving(&mut self) -> Result<()> {
        if self.wait_until_ready_or_exited(|log| log.note.is_some())? {
            return Ok(());
        }
        let status = self.exit_status()?.map_or_else(String::new, |status| status.to_string());
        bail!("{}", network::describe_failure(self.site(), &format!("ended with {status}")))
    }

    /// Waits until the log satisfies `is_ready`. Returns false if the hub exits first.
    pub(crate) fn wait_until_ready_or_exited(&mut self, is_ready: impl Fn(&Log) -> bool) -> Result<bool> {
        let answered = poll_until_some("the hub to serve its log", START_DEADLINE, || {
            if self.exit_status()?.is_some() {
                return Ok(Some(false));
            }
            let log = self.with_connection(async |client| client.get::<Log>("/v1/log?limit=0").await)?;
            Ok(is_ready(&log).then_some(true))
        });
        answered.with_context(|| network::describe_failure(self.site(), "does not start"))
    }

    pub(crate) fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        self.daemon.as_mut().context("the hub was not started")?.exit_status()
    }

    /// Kills the hub, or reaps it if it has exited.
    pub(crate) fn kill(&mut self) -> Result<()> {
        self.daemon.take().context("the hub was not started")?.kill()
    }

    pub(crate) fn stop(&mut self) -> Result<()> {
        self.daemon.take().context("the hub was not started")?.stop()
    }

    /// Asks the running hub over a new connection.
    pub(crate) fn with_connection<T>(
        &self,
        question: impl AsyncFnOnce(&mut ControlConnection) -> Result<T>,
    ) -> Result<T> {
        self.runtime.block_on(async { question(&mut ControlConnection::connect(self.site()).await?).await })
    }

    pub(crate) fn start_clients(&self, name: &str, clock: Clock) -> Clients {
        Clients::start(self.runtime.handle(), self.site(), name, clock)
    }

    /// Waits until the hub accepts publishes again, adding the responses to `observations`. Returns false if it exits.
    pub(crate) fn publish_until_recovered_or_exited(
        &mut self,
        name: &str,
        observations: &mut ClientObservations,
        deadline: Duration,
    ) -> Result<bool> {
        let mut attempt = 0;
        poll_until_some("the hub to take publishes again", deadline, || {
            if self.exit_status()?.is_some() {
                return Ok(Some(false));
            }
            attempt += 1;
            // Reconnect each time, because the hub may have restarted internally.
            let clients = self.start_clients(&format!("{name} look {attempt}"), Box::new(|| 0));
            let works = clients.wait_until("publishes", LOOK, |observations| observations.promises.len() >= RECOVERED);
            observations.merge(clients.stop_and_collect_observations(self.runtime.handle())?);
            works.map(|()| Some(true))
        })
    }

    /// Checks that the hub still has every leaf, head and object acknowledged up to `until`.
    pub(crate) fn check_nothing_lost(
        &self,
        replica: &mut Replica,
        observations: &ClientObservations,
        until: u64,
    ) -> Result<()> {
        // Leaves that were queued or pending at the crash are signed shortly after the restart.
        poll_until_some("every acknowledged leaf in the signed log", SIGN_DEADLINE, || {
            self.check_log_against_observations(replica, observations, until)
        })?;
        self.check_objects_are_served(observations, until)
    }

    /// Updates `replica`, and checks it against what clients saw up to `until`. Returns `None` while leaves are unsigned.
    fn check_log_against_observations(
        &self,
        replica: &mut Replica,
        observations: &ClientObservations,
        until: u64,
    ) -> Result<Option<()>> {
        self.with_connection(async |client| {
            replica.fetch_and_check_leaves(client).await?;
            replica.check_observations(observations, until)?;
            let log = client.get::<Log>("/v1/log?limit=0").await?;
            Ok((log.signed_size() == Some(log.size)).then_some(()))
        })
    }

    /// Checks that the hub serves every object acknowledged up to `until`.
    fn check_objects_are_served(&self, observations: &ClientObservations, until: u64) -> Result<()> {
        self.with_connection(async |client| {
            for promise in observations.promises.iter().filter(|promise| promise.moment <= until) {
                replica::check_object_is_served(client, promise).await?;
            }
            Ok(())
        })
    }
}

/// Founds a consortium in `root`, and moves the hubs' initial data to `newborn`, from where each test copies it.
fn create_consortium(
    story: &StepReporter,
    programs: &Programs,
    directory: &Path,
    root: &Path,
    newborn: &Path,
) -> Result<Topology> {
    // An interrupted founding may have left files behind.
    for leftover in [root, newborn].into_iter().filter(|path| path.exists()) {
        std::fs::remove_dir_all(leftover)?;
    }
    std::fs::create_dir_all(directory).with_context(|| format!("cannot create `{}`", directory.display()))?;

    let mut topology = Topology::create(root, HUBS, OFFICERS)?;
    let founded = founding::found_consortium(story, programs, &topology, None)?;
    prepare_initial_data_templates(&topology, newborn)?;

    topology.consortium = Some(founded.consortium);
    topology.save()?;
    Ok(topology)
}

/// Prepares each hub to start without its peers, and moves its data into the new directory `newborn`.
fn prepare_initial_data_templates(topology: &Topology, newborn: &Path) -> Result<()> {
    std::fs::create_dir(newborn)?;
    for site in &topology.hubs {
        disable_startup_waits(site)?;
        let home = newborn.join(&site.country);
        std::fs::rename(data_directory(site), &home)?;
        disk::remove_unconfirmed_roster_marker(&home)?;
    }
    Ok(())
}

/// Configures a hub to sign and serve without waiting for its peers.
fn disable_startup_waits(site: &HubSite) -> Result<()> {
    let config = std::fs::read_to_string(site.config_file())?;
    ensure!(config.contains(GATE_WAIT.0), "the configuration of test hubs has changed");
    std::fs::write(site.config_file(), config.replace(GATE_WAIT.0, GATE_WAIT.1) + NO_WITHDRAWAL_WAIT)?;
    Ok(())
}

fn data_directory(site: &HubSite) -> PathBuf {
    site.directory.join("data")
}

/// Copies a tree of directories and files, with the files' permissions.
pub(crate) fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(to)?;
    for entry in std::fs::read_dir(from).with_context(|| format!("cannot read `{}`", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            std::fs::copy(entry.path(), &target).with_context(|| format!("cannot copy `{}`", target.display()))?;
        }
    }
    Ok(())
}
