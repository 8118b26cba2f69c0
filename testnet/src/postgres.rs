//! A PostgreSQL server for one test. It listens on a socket in its own directory only.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};

use crate::eventually::poll_until_some;
use crate::process::{Daemon, command_killed_with_parent, run_expecting_exit_codes};

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;
const START_DEADLINE: Duration = Duration::from_secs(60);

/// The directory of the newest installed PostgreSQL.
pub(crate) fn find_newest_program_directory() -> Option<PathBuf> {
    let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
    versions.map(|version| version.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max()
}

pub(crate) struct Server {
    programs: PathBuf,
    directory: PathBuf,
    daemon: Option<Daemon>,
}

impl Server {
    /// Starts a server with the user and the database `cresset`, in a new directory.
    pub(crate) fn start(directory: &Path) -> Result<Self> {
        let programs = find_newest_program_directory().context("PostgreSQL is missing\nhint: .ci/setup postgresql")?;
        std::fs::create_dir(directory)?;
        if rustix::process::geteuid().is_root() {
            std::os::unix::fs::chown(directory, Some(NOBODY), Some(NOBODY))?;
        }

        let mut server = Self { programs, directory: directory.to_owned(), daemon: None };
        let options = ["--no-sync", "--no-locale", "--auth=trust", "--username=cresset", "--wal-segsize=1", "data"];
        run_expecting_exit_codes(server.unprivileged_command("initdb").args(options), &[0])?;

        let mut command = server.unprivileged_command("postgres");
        command.args(["-D", "data", "-h", "", "-B", "16MB", "-N", "200", "-k"]).arg(directory);
        server.daemon = Some(Daemon::start(&mut command, &directory.join("log"))?);
        poll_until_some("PostgreSQL", START_DEADLINE, || {
            run_expecting_exit_codes(server.client_command("createdb").arg("cresset"), &[0]).map(Some)
        })?;
        Ok(server)
    }

    /// Its entry in a hub's list of `hosts`.
    pub(crate) fn address(&self) -> String {
        self.directory.display().to_string()
    }

    /// The `[storage]` section of a hub in this server.
    pub(crate) fn storage_config_section(&self) -> String {
        format!(
            "[storage]\nbackend = \"postgres\"\nsingle_server = true\nadvertise = \"127.0.0.1\"\n\n[storage.database]\nhosts = [{:?}]\n",
            self.directory
        )
    }

    pub(crate) fn dump(&self, file: &Path) -> Result<()> {
        // Uncompressed, so that it can be searched for paths; the archive is compressed as a whole.
        let options = ["--format=custom", "--compress=0", "--dbname=cresset", "--file"];
        run_expecting_exit_codes(self.client_command("pg_dump").args(options).arg(file), &[0]).map(drop)
    }

    pub(crate) fn restore(&self, file: &Path) -> Result<()> {
        run_expecting_exit_codes(
            self.client_command("pg_restore").args(["--single-transaction", "--dbname=cresset"]).arg(file),
            &[0],
        )
        .map(drop)
    }

    fn client_command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.arg("--username=cresset").arg("--host").arg(&self.directory);
        command
    }

    fn unprivileged_command(&self, program: &str) -> Command {
        let mut command = command_killed_with_parent(&self.programs.join(program));
        if rustix::process::geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command.current_dir(&self.directory);
        command
    }
}

impl Drop for Server {
    /// Unlike a killed server, a stopped one frees its shared memory. If this fails, dropping the daemon kills it.
    fn drop(&mut self) {
        let _ = run_expecting_exit_codes(
            self.unprivileged_command("pg_ctl").args(["stop", "--no-wait", "--mode=immediate", "--pgdata=data"]),
            &[0],
        );
        let _ = self.daemon.take().map(Daemon::stop);
    }
}
