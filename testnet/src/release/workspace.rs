//! An unpacked release: its files in a scratch directory, a clock set to the time of freezing, and its hub.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};

use crate::eventually::eventually;
use crate::hub::Hub;
use crate::network::explain;
use crate::preload::ShiftedClock;
use crate::process::{Daemon, Lifetime, Programs, run};
use crate::topology::HubSite;

/// The files of a release. An archive keeps the modes of key files and empty directories, which Git does not.
pub(super) const ARCHIVE: &str = "files.tar.gz";
/// [`Frozen`] as JSON, inside the archive.
pub(super) const MANIFEST: &str = "frozen.json";
/// Stands for the directory of the archive's files in its TOML files.
pub(super) const ROOT_PLACEHOLDER: &str = "@ROOT@";
const START_DEADLINE: Duration = Duration::from_secs(60);

/// What calls need to know about the files.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Frozen {
    /// POSIX seconds at which the hub was stopped.
    pub(super) time: i64,
    /// What `{name}` stands for in calls: the consortium id, and account ids and keys.
    pub(super) variables: BTreeMap<String, String>,
}

pub(super) struct Workspace {
    pub(super) root: PathBuf,
    pub(super) frozen: Frozen,
    /// The archived hub, on free ports.
    pub(super) site: HubSite,
    programs: Programs,
    daemon: Option<Daemon>,
}

impl Workspace {
    pub(super) fn unpack(programs: &Programs, release: &Path, root: &Path) -> Result<Self> {
        std::fs::create_dir_all(root)?;
        run(Command::new("tar").arg("-xzf").arg(release.join(ARCHIVE)).arg("--no-same-owner").current_dir(root), &[0])?;
        replace_in_toml(root, ROOT_PLACEHOLDER, &root.to_string_lossy())?;
        let frozen: Frozen = serde_json::from_slice(&std::fs::read(root.join(MANIFEST))?)?;
        // Rosters, certificates and account keys expire; at the time of freezing they never do.
        let clock = ShiftedClock::create(root)?;
        clock.set_to(frozen.time)?;
        let mut programs = programs.clone();
        programs.clock = Some(clock);

        let mut site = HubSite::create(&root.join("site"), "AT", "Austria")?;
        site.directory = root.join("at");
        // The roster's endpoints are ports of the machine that froze it: a hub on another network does not dial them.
        "offline".clone_into(&mut site.network);
        site.write_config(&None)?;
        let config = std::fs::read_to_string(site.config())?;
        std::fs::write(site.config(), config.replace("gate_wait_s = 20", "gate_wait_s = 0"))?;
        Ok(Self { root: root.to_owned(), frozen, site, programs, daemon: None })
    }

    /// One of the programs, in the workspace and on its clock.
    pub(super) fn command(&self, program: &str) -> Command {
        let mut command = self.programs.command(program);
        command.current_dir(&self.root).envs(self.programs.clock.iter().flat_map(ShiftedClock::environment));
        command
    }

    /// Starts the hub, and waits until it answers; with `signing`, until it may also sign.
    pub(super) fn start(&mut self, signing: bool) -> Result<()> {
        let hub = Hub::new(&self.programs, &self.site);
        let mut command = hub.prepare(self.programs.daemon_command("cresset", Lifetime::Story), &["run"]);
        let mut daemon = Daemon::start(&mut command, &self.site.log())?;
        let started = eventually("the hub to start", START_DEADLINE, || match daemon.ended()? {
            Some(_) => Ok(Some(false)),
            None => Ok((hub.status()?.gate == "open" || !signing).then_some(true)),
        });
        if !started.with_context(|| explain(&self.site, "does not start"))? {
            bail!("{}", explain(&self.site, "has ended"));
        }
        self.daemon = Some(daemon);
        Ok(())
    }

    pub(super) fn stop(&mut self) -> Result<()> {
        self.daemon.take().context("the hub does not run")?.stop()
    }
}

/// Replaces a text in every TOML file below a directory.
pub(super) fn replace_in_toml(root: &Path, from: &str, to: &str) -> Result<()> {
    for file in crate::audit::files_below(root)? {
        if file.extension().is_some_and(|extension| extension == "toml") {
            std::fs::write(&file, std::fs::read_to_string(&file)?.replace(from, to))?;
        }
    }
    Ok(())
}
