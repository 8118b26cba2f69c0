//! An unpacked release: its files in a scratch directory, a clock set to the time of freezing, and its hub.

use std::collections::BTreeMap;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use serde::{Deserialize, Serialize};

use super::http::Session;
use super::increments;
use super::partners::{self, MockConnectorServers, ROOT_PLACEHOLDER};
use crate::eventually::poll_until_some;
use crate::founding::{change_roster, newest_roster_version};
use crate::hub::Hub;
use crate::network::describe_failure;
use crate::postgres::Server;
use crate::preload::ShiftedClock;
use crate::process::{Daemon, DaemonLifetime, Programs, run_expecting_exit_codes};
use crate::topology::{COUNTRIES, HubSite, Topology};

/// The files of a release. An archive keeps the modes of key files and empty directories, which Git does not.
/// Unlike gzip, xz finds what the hubs' copies of each other's logs have in common.
pub(super) const ARCHIVE: &str = "files.tar.xz";
/// The archive name used by release 0.1.0.
const GZIP_ARCHIVE: &str = "files.tar.gz";
/// [`FrozenReleaseManifest`] as JSON, inside the archive.
pub(super) const MANIFEST: &str = "frozen.json";
/// Officers of the archived consortium.
pub(super) const OFFICERS: usize = 3;
const START_DEADLINE: Duration = Duration::from_secs(60);
const FIRST_KILL: Duration = Duration::from_millis(20);
const KILLS_WHILE_SERVING: usize = 2;

/// Metadata about a frozen release's files.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct FrozenReleaseManifest {
    /// POSIX seconds at which the hubs were stopped.
    pub(super) time: i64,
    /// What `{name}` stands for in calls: the consortium id, account keys, and the ids and cursors that clients were given.
    pub(super) variables: BTreeMap<String, String>,
}

/// The files of a release in a directory, with a configuration for each hub whose data they hold.
pub(crate) struct UnpackedRelease {
    /// The hubs, on free ports. They are on a network of their own, so they do not dial the roster's endpoints, which are ports of
    /// the machine that froze the release.
    pub(crate) topology: Topology,
    /// The programs, on a clock that starts at the time of freezing: then no roster, certificate or account key has expired.
    pub(crate) programs: Programs,
    frozen: FrozenReleaseManifest,
}

impl UnpackedRelease {
    /// Unpacks the archive of a release's directory into `root`.
    pub(crate) fn unpack_and_configure(programs: &Programs, release: &Path, root: &Path) -> Result<Self> {
        std::fs::create_dir_all(root)?;
        let archive = find_archive(release).with_context(|| format!("`{}` has no {ARCHIVE}", release.display()))?;
        run_expecting_exit_codes(
            Command::new("tar").arg("-xf").arg(archive).arg("--no-same-owner").current_dir(root),
            &[0],
        )?;
        replace_in_settings(root, ROOT_PLACEHOLDER, &root.to_string_lossy())?;

        // At the time of freezing, no roster, certificate or key has expired.
        let frozen: FrozenReleaseManifest = serde_json::from_slice(&std::fs::read(root.join(MANIFEST))?)?;
        let clock = ShiftedClock::create(root)?.enable_for_all_programs();
        clock.set_to(frozen.time)?;
        let mut programs = programs.clone();
        programs.clock = Some(clock);

        let topology = Self::create_topology(root, &frozen)?;
        Ok(Self { topology, programs, frozen })
    }

    /// Creates a topology for its free ports, and replaces its directories by those unpacked in `root`.
    fn create_topology(root: &Path, frozen: &FrozenReleaseManifest) -> Result<Topology> {
        let has_data = |(country, _): &&(&str, &str)| root.join(country.to_lowercase()).join("data").exists();
        let mut topology =
            Topology::create(&root.join("site"), COUNTRIES.iter().take_while(has_data).count(), OFFICERS)?;

        let point_into_archive = |folder: &mut PathBuf| *folder = root.join(folder.file_name().unwrap_or_default());
        root.clone_into(&mut topology.root);
        topology.consortium = frozen.variables.get("consortium").cloned();
        topology.officers.iter_mut().for_each(point_into_archive);
        point_into_archive(&mut topology.root_authority);
        point_into_archive(&mut topology.issuing_authority);

        for site in &mut topology.hubs {
            point_into_archive(&mut site.directory);
            configure_isolated_hub(site)?;
        }
        Ok(topology)
    }

    /// What `{name}` stands for in calls, if the release has that variable.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.frozen.variables.get(name).map(String::as_str)
    }
}

/// Writes the configuration of an unpacked hub. No peer is reachable, so it waits for none at start-up.
fn configure_isolated_hub(site: &mut HubSite) -> Result<()> {
    "unpacked".clone_into(&mut site.network);
    site.postgres.clear();
    site.write_config(&None)?;

    let config = std::fs::read_to_string(site.config_file())?.replace("gate_wait_s = 20", "gate_wait_s = 0");
    std::fs::write(site.config_file(), config + "\n[withdrawal]\nstart_wait = \"0s\"\n")?;
    Ok(())
}

/// The environment in which transcript calls run.
pub(super) struct Workspace {
    pub(super) root: PathBuf,
    pub(super) frozen: FrozenReleaseManifest,
    /// The hub that calls go to.
    pub(super) site: HubSite,
    pub(super) session: Option<Session>,
    programs: Programs,
    /// The officers of an unpacked release, without the first hub.
    topology: Option<Topology>,
    // Dropped in this order: the hub ends before its servers.
    daemon: Option<Daemon>,
    partners: Option<MockConnectorServers>,
    postgres: Option<Server>,
}

impl Workspace {
    /// For a hub that is configured already. `programs` must have a clock.
    pub(super) fn new(
        programs: Programs,
        root: &Path,
        site: HubSite,
        frozen: FrozenReleaseManifest,
        partners: Option<MockConnectorServers>,
    ) -> Self {
        Self {
            root: root.to_owned(),
            frozen,
            site,
            session: None,
            programs,
            topology: None,
            daemon: None,
            partners,
            postgres: None,
        }
    }

    /// A fresh copy of a release, with its first hub and the servers that this hub's connectors call.
    pub(super) fn unpack(programs: &Programs, release: &Path, root: &Path) -> Result<Self> {
        let UnpackedRelease { mut topology, programs, frozen } =
            UnpackedRelease::unpack_and_configure(programs, release, root)?;
        ensure!(!topology.hubs.is_empty(), "the archive holds no data directory");
        let site = topology.hubs.remove(0);
        let has_connectors = root.join(partners::CONNECTORS).exists();
        let partners =
            if has_connectors { Some(MockConnectorServers::start_and_configure_hub(root, &site, None)?) } else { None };
        Ok(Self { topology: Some(topology), ..Self::new(programs, root, site, frozen, partners) })
    }

    pub(super) fn mock_servers(&self) -> Result<&MockConnectorServers> {
        self.partners.as_ref().context("this release has no connectors")
    }

    /// Starts a PostgreSQL server, restores a dump into it if one is given, and makes it the hub's back end.
    pub(super) fn move_to_postgres(&mut self, dump: Option<&str>) -> Result<()> {
        let server = Server::start(&self.root.with_extension("postgres"))?;
        if let Some(dump) = dump {
            server.restore(&self.root.join(dump))?;
        }
        self.site.append_config(&server.storage_config_section())?;
        self.postgres = Some(server);
        Ok(())
    }

    pub(super) fn postgres(&self) -> Result<&Server> {
        self.postgres.as_ref().context("no PostgreSQL server runs")
    }

    /// One of the programs, in the workspace and on its clock.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = self.programs.command(program);
        command.current_dir(&self.root);
        command
    }

    /// Starts the hub, and waits until it answers; with `signing`, until it may also sign.
    pub(super) fn start_hub(&mut self, signing: bool) -> Result<()> {
        let hub = Hub::new(&self.programs, &self.site);
        let mut daemon = self.spawn_hub()?;
        let started = poll_until_some("the hub to start", START_DEADLINE, || match daemon.exit_status()? {
            Some(_) => Ok(Some(false)),
            None => Ok((hub.fetch_status()?.gate == "open" || !signing).then_some(true)),
        });
        if !started.with_context(|| describe_failure(&self.site, "does not start"))? {
            bail!("{}", describe_failure(&self.site, "has ended"));
        }

        // An archive's backup is a copy from elsewhere, so the operator has this step after restoring it.
        if hub.waits_for_operator()? {
            hub.confirm_restore()?;
        }
        self.daemon = Some(daemon);
        Ok(())
    }

    /// The upgrade step for a release before 0.4.0: the archived officers give the running hub a roster with wire version 3.
    pub(super) fn raise_wire_version(&self) -> Result<()> {
        let topology = self.topology.as_ref().context("only an unpacked release has an old wire version")?;
        let consortium = topology.consortium.as_deref().context("the archive names no consortium")?;
        let version = newest_roster_version(topology)? + 1;
        let roster = change_roster(&self.programs, topology, consortium, version, &["--wire-version=3"])?;
        Hub::new(&self.programs, &self.site).import_roster(&roster)
    }

    /// Kills the starting hub a little later each time, until [`KILLS_WHILE_SERVING`] kills have landed while it
    /// serves and indexes. Returns the number of kills.
    pub(super) fn kill_repeatedly_during_startup(&self) -> Result<usize> {
        let mut lifetime = FIRST_KILL;
        let mut kills = 0;
        let mut while_serving = 0;
        while while_serving < KILLS_WHILE_SERVING {
            let was_serving = self.start_and_kill_after(lifetime)?;
            while_serving += usize::from(was_serving);
            lifetime = lifetime.mul_f64(1.25);
            kills += 1;
        }
        Ok(kills)
    }

    /// Starts the hub and kills it after `lifetime`. Returns whether it was serving by then.
    fn start_and_kill_after(&self, lifetime: Duration) -> Result<bool> {
        let mut daemon = self.spawn_hub()?;
        std::thread::sleep(lifetime);
        if daemon.exit_status()?.is_some() || lifetime > START_DEADLINE {
            bail!("{}", describe_failure(&self.site, "does not start after a kill"));
        }

        let is_serving = UnixStream::connect(self.site.control_socket_path()).is_ok();
        daemon.kill()?;
        Ok(is_serving)
    }

    fn spawn_hub(&self) -> Result<Daemon> {
        let hub = Hub::new(&self.programs, &self.site);
        let mut command =
            hub.configure_command(self.programs.daemon_command("cresset", DaemonLifetime::Story), &["run"]);
        Daemon::start(&mut command, &self.site.log_file())
    }

    pub(super) fn stop_hub(&mut self) -> Result<()> {
        self.daemon.take().context("the hub is not running")?.stop()
    }
}

/// The archive in a release's directory, if there is one.
pub(super) fn find_archive(release: &Path) -> Option<PathBuf> {
    [ARCHIVE, GZIP_ARCHIVE].into_iter().map(|name| release.join(name)).find(|archive| archive.exists())
}

/// Replaces a text in the files below a directory that hold absolute paths: TOML files, and the audit export's position.
pub(super) fn replace_in_settings(root: &Path, from: &str, to: &str) -> Result<()> {
    for file in crate::audit::list_files_recursively(root)? {
        if file.extension().is_some_and(|extension| extension == "toml") || file.ends_with(increments::POSITION) {
            std::fs::write(&file, std::fs::read_to_string(&file)?.replace(from, to))?;
        }
    }
    Ok(())
}
