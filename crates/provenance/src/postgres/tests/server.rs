//! A PostgreSQL server of a test's own, which it may reconfigure and stop.

use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use postgres::{Client, Config, NoTls};
use tempfile::TempDir;

use crate::postgres::Settings;
use crate::test_backend::{database, eventually};

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

pub(super) struct Server {
    dir: TempDir,
    programs: PathBuf,
    pub(super) port: u16,
    process: Option<Child>,
}

impl Server {
    /// Listens on a socket only. Reports a skip if PostgreSQL is not installed.
    pub(super) fn start() -> Option<Self> {
        let versions = std::fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let Some(programs) = versions.map(|v| v.path().join("bin")).filter(|bin| bin.join("initdb").exists()).max()
        else {
            cresset_test_support::report_skip_or_panic("postgres", "PostgreSQL (Debian's package `postgresql`)");
            return None;
        };
        let mut server = Self::new(programs);
        server.run(
            "initdb",
            &["--no-sync", "--no-locale", "--auth=trust", "--username=postgres", "--wal-segsize=1", "data"],
        );
        server.launch(&[]);
        server.connect("postgres").batch_execute("CREATE ROLE cresset LOGIN").unwrap();
        server.connect("postgres").batch_execute("CREATE DATABASE cresset OWNER cresset").unwrap();
        Some(server)
    }

    /// A synchronous standby of this server.
    pub(super) fn add_standby(&self) -> Self {
        let mut standby = Self::new(self.programs.clone());
        let from = ["--host", self.host(), "--username=postgres"];
        standby.run("pg_basebackup", &[&from[..], &["--no-sync", "--checkpoint=fast", "-R", "--pgdata=data"]].concat());
        standby.launch(&[]);
        self.set("synchronous_standby_names", "*");
        self.wait_for("SELECT FROM pg_stat_replication WHERE sync_state = 'sync'");
        standby
    }

    fn new(programs: PathBuf) -> Self {
        let dir = tempfile::tempdir().unwrap();
        if is_root() {
            std::os::unix::fs::chown(dir.path(), Some(NOBODY), Some(NOBODY)).unwrap();
        }
        Self { dir, programs, port: 5432, process: None }
    }

    pub(super) fn launch(&mut self, options: &[&str]) {
        let mut command = self.command("postgres");
        command.args(["-D", "data", "-k", self.host(), "-p", &self.port.to_string(), "-h", "", "-B", "16MB"]);
        self.process = Some(command.args(options).stderr(Stdio::null()).spawn().unwrap());
        eventually("the server is up", || self.config("postgres").connect(NoTls).ok());
    }

    /// Stops the server abruptly, as in a crash.
    pub(super) fn stop(&mut self) {
        if let Some(mut process) = self.process.take() {
            drop(self.command("pg_ctl").args(["stop", "--no-wait", "--mode=immediate", "--pgdata=data"]).status());
            drop(process.wait());
        }
    }

    pub(super) fn host(&self) -> &str {
        self.dir.path().to_str().unwrap()
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir.path().join("data")
    }

    /// Writes a file of the data directory that only the server may read.
    pub(super) fn write(&self, name: &str, content: &str) {
        let path = self.data().join(name);
        std::fs::write(&path, content).unwrap();
        std::fs::set_permissions(&path, PermissionsExt::from_mode(0o600)).unwrap();
        std::os::unix::fs::chown(&path, is_root().then_some(NOBODY), None).unwrap();
    }

    pub(super) fn settings(&self) -> Settings {
        Settings { database: database(&[self.host()]), key_database: None, single_server: true }
    }

    /// Runs a statement as the superuser, and returns the number of rows.
    pub(super) fn sql(&self, statement: &str) -> u64 {
        self.connect("cresset").execute(statement, &[]).unwrap()
    }

    pub(super) fn wait_for(&self, query: &str) {
        eventually(query, || (self.sql(query) > 0).then_some(()));
    }

    pub(super) fn set(&self, setting: &str, value: &str) {
        self.sql(&format!("ALTER SYSTEM SET {setting} = '{value}'"));
        self.sql("SELECT pg_reload_conf()");
        self.wait_for(&format!("SELECT WHERE current_setting('{setting}') = '{value}'"));
    }

    pub(super) fn connect(&self, database: &str) -> Client {
        self.config(database).connect(NoTls).unwrap()
    }

    fn config(&self, database: &str) -> Config {
        let mut config = Config::new();
        config.host(self.host()).port(self.port).user("postgres").dbname(database);
        config
    }

    fn run(&self, program: &str, arguments: &[&str]) {
        let output = self.command(program).args(arguments).output().unwrap();
        assert!(output.status.success(), "{program}: {}", String::from_utf8_lossy(&output.stderr));
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.programs.join(program));
        command.current_dir(self.dir.path()).env_clear().stdout(Stdio::null());
        if is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop();
    }
}

fn is_root() -> bool {
    Path::new("/proc/self").metadata().unwrap().uid() == 0
}
