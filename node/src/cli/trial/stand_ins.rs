//! The trial's hubs, which `cresset-testnet stand-ins` runs for as long as its standard input is open.

use std::io::{self, BufRead, BufReader, PipeReader, Read};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use super::TrialError;

/// Dropping it waits until the hubs have ended and their files are deleted.
pub(super) struct StandIns(Child);

/// What the program prints: the path of our hub's configuration, or an error.
pub(super) struct Startup(BufReader<PipeReader>);

impl StandIns {
    /// `config` is added to the configuration of our hub.
    pub(super) fn start(country: &str, partners: &[String], config: &str) -> Result<(Self, Startup), TrialError> {
        let program = std::env::current_exe()?.with_file_name("cresset-testnet");
        let (printed, writer) = io::pipe()?;
        let mut command = Command::new(&program);
        command.args(["stand-ins", "--configure", config, "--", country]).args(partners);
        command.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer);

        // These would hand the events to other programs, or to a database server.
        command.env_remove("CRESSET_BIN").env_remove("CRESSET_TESTNET_POSTGRES");
        // In this process group, Ctrl-C would end it before it has cleaned up.
        let child = command.process_group(0).spawn().map_err(|error| TrialError::Program(program, error))?;
        Ok((Self(child), Startup(BufReader::new(printed))))
    }
}

impl Drop for StandIns {
    fn drop(&mut self) {
        // `wait` closes the child's input first. It fails only if the child is gone.
        let _ = self.0.wait();
    }
}

impl Startup {
    pub(super) fn wait_for_config(mut self) -> Result<PathBuf, TrialError> {
        let mut text = String::new();
        self.0.read_line(&mut text)?;
        if text.starts_with('/') {
            return Ok(text.trim_end().into());
        }

        self.0.read_to_string(&mut text)?;
        Err(TrialError::Startup(text.trim_start_matches("error: ").to_owned()))
    }
}
