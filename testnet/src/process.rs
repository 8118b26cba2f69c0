//! Child processes: programs that run to their end, and daemons that end with this process.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::mpsc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};

use crate::eventually::poll_until_some;
use crate::full_disk::FillableDisk;
use crate::preload::ShiftedClock;

/// How long a program may run that is not a daemon.
const COMMAND_DEADLINE: Duration = Duration::from_secs(900);
/// The hub's unit of systemd.
const SERVICE: &str = include_str!("../../deploy/systemd/cresset.service");
/// Where distributions install SoftHSM2.
const SOFTHSM: [&str; 3] =
    ["/usr/lib/softhsm/libsofthsm2.so", "/usr/lib64/pkcs11/libsofthsm2.so", "/usr/local/lib/softhsm/libsofthsm2.so"];
/// How long a daemon may take to end after SIGTERM.
pub(crate) const STOP_DEADLINE: Duration = Duration::from_secs(60);

/// Whether a daemon ends with this process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DaemonLifetime {
    /// The daemon is killed when this process exits.
    Story,
    /// The daemon keeps running (`cresset-testnet up`).
    Detached,
}

/// The programs under test.
#[derive(Clone, Debug)]
pub(crate) struct Programs {
    directory: PathBuf,
    /// The PKCS#11 module of the demonstration's tokens; `None` keeps all keys in files.
    pub(crate) softtoken: Option<PathBuf>,
    /// A fake clock for the daemons.
    pub(crate) clock: Option<ShiftedClock>,
    /// A disk for the daemons that the test can fill.
    pub(crate) disk: Option<FillableDisk>,
    /// Whether a daemon writes its allocator's totals to its log when it ends.
    pub(crate) reports_allocations: bool,
}

impl Programs {
    /// Finds the programs beside this one (or in `CRESSET_BIN`) and the softtoken in `CRESSET_SOFTTOKEN`.
    pub(crate) fn locate() -> Result<Self> {
        let programs = Self::locate_without_token()?;
        let softtoken = std::env::var_os("CRESSET_SOFTTOKEN").map(PathBuf::from).filter(|path| path.is_file());
        let softtoken =
            softtoken.context("software token not found\nhint: make softtoken, or set CRESSET_SOFTTOKEN")?;
        Ok(Self { softtoken: Some(softtoken), ..programs })
    }

    /// For demonstrations, which run anywhere: the module in `CRESSET_SOFTTOKEN`, else SoftHSM2, else keys in files.
    pub(crate) fn locate_with_optional_token() -> Result<Self> {
        if std::env::var_os("CRESSET_SOFTTOKEN").is_some() {
            return Self::locate();
        }
        let softtoken = SOFTHSM.iter().map(PathBuf::from).find(|module| module.is_file());
        Ok(Self { softtoken, ..Self::locate_without_token()? })
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Whether they are where Cargo puts the unoptimised programs, whose code is larger than the shipped one.
    pub(crate) fn are_unoptimised(&self) -> bool {
        self.directory.ends_with("debug")
    }

    /// Finds the programs, and keeps keys in files instead of tokens.
    pub(crate) fn locate_without_token() -> Result<Self> {
        let beside = || Some(std::env::current_exe().ok()?.parent()?.to_owned());
        let directory = std::env::var_os("CRESSET_BIN").map(PathBuf::from).or_else(beside);
        let directory = directory.context("cannot locate the programs\nhint: set CRESSET_BIN")?;
        Self::from_directory(&directory)
    }

    /// The programs of a directory, with keys in files.
    pub(crate) fn from_directory(directory: &Path) -> Result<Self> {
        let directory = std::path::absolute(directory)?;
        for program in ["cresset", "cresset-pki", "cresset-audit"] {
            if !directory.join(program).is_file() {
                bail!(
                    "`{program}` is not in `{}`\nhint: make build, or install all of Cresset's programs",
                    directory.display()
                );
            }
        }
        Ok(Self { directory, softtoken: None, clock: None, disk: None, reports_allocations: false })
    }

    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(self.directory.join(program));
        command.stdin(Stdio::null());
        command.envs(self.clock.iter().filter(|clock| clock.is_for_all_programs).flat_map(ShiftedClock::environment));
        command
    }

    pub(crate) fn daemon_command(&self, program: &str, lifetime: DaemonLifetime) -> Command {
        let mut command = match lifetime {
            DaemonLifetime::Story => command_killed_with_parent(&self.directory.join(program)),
            DaemonLifetime::Detached => self.command(program),
        };
        command.envs(parse_service_environment());
        command.envs(self.reports_allocations.then_some(("MALLOC_CONF", "stats_print:true,stats_print_opts:gdablxeh")));
        command.envs(self.clock.iter().flat_map(ShiftedClock::environment));
        if let Some(disk) = &self.disk {
            disk.attach_to(&mut command);
        }
        command
    }
}

/// The environment variables of the packaged systemd unit.
fn parse_service_environment() -> impl Iterator<Item = (&'static str, &'static str)> {
    let settings = SERVICE.lines().filter_map(|line| line.strip_prefix("Environment="));
    settings.flat_map(str::split_whitespace).filter_map(|setting| setting.split_once('='))
}

/// Builds a command that is killed when this process dies, if `setpriv` is installed, so that an interrupted run leaves no orphans.
pub(crate) fn command_killed_with_parent(program: &Path) -> Command {
    let setpriv = Path::new("/usr/bin/setpriv");
    let mut command = Command::new(if setpriv.is_file() { setpriv } else { program });
    if setpriv.is_file() {
        command.args(["--pdeathsig", "KILL", "--"]).arg(program);
    }
    command.stdin(Stdio::null());
    command
}

/// The same command in the network namespace of another process.
pub(crate) fn command_in_namespace(holder: u32, command: &Command) -> Command {
    let mut entered = Command::new("nsenter");
    entered.arg(format!("--net=/proc/{holder}/ns/net")).arg("--").arg(command.get_program()).args(command.get_args());
    entered.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?)))).stdin(Stdio::null());
    entered
}

/// Runs a command, and fails unless its exit code is in `accepted`.
pub(crate) fn run_expecting_exit_codes(command: &mut Command, accepted: &[i32]) -> Result<Output> {
    let line = format_command_line(command);
    let output = capture_output(command).with_context(|| format!("cannot run {line}"))?;
    match output.status.code() {
        Some(code) if accepted.contains(&code) => Ok(output),
        _ => bail!("{line}\nended with {}\n{}", output.status, String::from_utf8_lossy(&output.stderr).trim_end()),
    }
}

/// Runs a command to its end, and kills it after [`COMMAND_DEADLINE`].
pub(crate) fn capture_output(command: &mut Command) -> Result<Output> {
    capture_output_within(command, COMMAND_DEADLINE)
}

/// Runs a command to its end, and kills it after `deadline`.
pub(crate) fn capture_output_within(command: &mut Command, deadline: Duration) -> Result<Output> {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let process = Pid::from_child(&child);
    // A thread waits, because polling would add its pause to each of the thousands of commands in a run.
    let (sender, ended) = mpsc::channel();
    std::thread::spawn(move || sender.send(child.wait_with_output()));
    let Ok(output) = ended.recv_timeout(deadline) else {
        kill_process(process, Signal::KILL)?;
        bail!("the command timed out after {} s", deadline.as_secs());
    };
    Ok(output?)
}

/// A command as people would type it, without its environment.
fn format_command_line(command: &Command) -> String {
    let parts = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = parts.map(|part| part.to_string_lossy().into_owned()).collect();
    format!("`{}`", words.join(" "))
}

/// A running daemon. Dropping it kills the process, so that nothing is left behind.
#[derive(Debug)]
pub(crate) struct Daemon {
    child: Child,
}

impl Daemon {
    /// Starts a daemon that logs into a file (appended).
    pub(crate) fn start(command: &mut Command, log: &Path) -> Result<Self> {
        let log = File::options().create(true).append(true).open(log).with_context(|| format!("{}", log.display()))?;
        // Use a separate process group, so that Ctrl-C does not shut the daemons down gracefully.
        command.process_group(0).stdout(log.try_clone()?).stderr(log);
        let child = command.spawn().context("cannot start the daemon")?;
        Ok(Self { child })
    }

    /// Like [`Self::start`], and waits until the daemon listens on a loopback port.
    pub(crate) fn start_listening(command: &mut Command, log: &Path, port: u16) -> Result<Self> {
        let mut daemon = Self::start(command, log)?;
        poll_until_some("the daemon to listen", COMMAND_DEADLINE, || {
            let is_listening = std::net::TcpStream::connect(("127.0.0.1", port)).is_ok();
            Ok((is_listening || daemon.exit_status()?.is_some()).then_some(()))
        })?;
        if let Some(status) = daemon.exit_status()? {
            bail!("the daemon ended with {status}; see {}", log.display());
        }
        Ok(daemon)
    }

    pub(crate) fn pid(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn exit_status(&mut self) -> Result<Option<ExitStatus>> {
        Ok(self.child.try_wait()?)
    }

    /// SIGTERM, then waits for an orderly end.
    pub(crate) fn stop(mut self) -> Result<()> {
        if let Some(pid) = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw) {
            kill_process(pid, Signal::TERM)?;
        }
        poll_until_some("the daemon to end", STOP_DEADLINE, || Ok(self.child.try_wait()?.map(drop)))
    }

    /// SIGKILL: what a crash looks like.
    pub(crate) fn kill(mut self) -> Result<()> {
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Lets the daemon outlive this process (`cresset-testnet up`).
    pub(crate) fn detach(self) -> u32 {
        let pid = self.child.id();
        std::mem::forget(self);
        pid
    }
}

impl From<Child> for Daemon {
    fn from(child: Child) -> Self {
        Self { child }
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        // Nothing can be done about a failure here; the process is gone or not ours any more.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
