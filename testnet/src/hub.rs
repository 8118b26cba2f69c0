//! One hub, driven through the `cresset` command line.

use std::path::Path;
use std::process::{Command, Output};

use anyhow::{Context, Result};
use serde::de::DeserializeOwned;

use crate::answers::{
    Evidence, EvidenceItem, ExportOutput, Fsck, Leaf, ListOutput, ListOutputEntry, Log, Peer, Peers, PublishOutput,
    RecoverOutput, SearchCommandJson, ShowOutput, Status,
};
use crate::process::{Programs, capture_output, run_expecting_exit_codes};
use crate::token;
use crate::topology::HubSite;

/// Exit code: durable, not yet signed.
pub(crate) const PENDING: i32 = 3;
/// Exit code: not found.
pub(crate) const NOT_FOUND: i32 = 5;
/// Exit code: the daemon does not answer.
const UNREACHABLE: i32 = 8;
/// Exit code: verification failed, or the repair needs a backup.
pub(crate) const INTEGRITY: i32 = 9;
/// Leaves asked for at a time.
const LEAVES_PER_CALL: u64 = 256;

/// A hub's command line.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Hub<'a> {
    pub(crate) programs: &'a Programs,
    pub(crate) site: &'a HubSite,
}

#[derive(Clone, Debug)]
pub(crate) enum PublishOutcome {
    /// Exit code 0 or 3: the object is durable.
    Acknowledged(PublishOutput),
    /// Any other result: the object may or may not be stored.
    Refused,
}

impl<'a> Hub<'a> {
    pub(crate) fn new(programs: &'a Programs, site: &'a HubSite) -> Self {
        Self { programs, site }
    }

    /// Builds `cresset --config ... ARGUMENTS`, with the environment for the hub's token.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.configure_command(self.programs.command("cresset"), arguments)
    }

    /// Adds configuration, arguments and token to a bare command.
    pub(crate) fn configure_command(&self, mut command: Command, arguments: &[&str]) -> Command {
        command.arg("--config").arg(self.site.config_file()).args(arguments);
        token::set_token_environment(&mut command, &token::configuration_file(&self.site.directory));
        command
    }

    pub(crate) fn run_cli(&self, arguments: &[&str], accepted: &[i32]) -> Result<Output> {
        run_expecting_exit_codes(&mut self.command(arguments), accepted).with_context(|| self.error_context())
    }

    /// Whether the daemon responds, even with an error.
    pub(crate) fn is_responding(&self) -> Result<bool> {
        Ok(capture_output(&mut self.command(&["status"]))?.status.code() != Some(UNREACHABLE))
    }

    pub(crate) fn fetch_status(&self) -> Result<Status> {
        self.run_json(&["status"])
    }

    pub(crate) fn fetch_peers(&self) -> Result<Vec<Peer>> {
        Ok(self.run_json::<Peers>(&["peer", "list"])?.peers)
    }

    /// Logs that this hub knows to have signed two histories.
    pub(crate) fn fetch_fork_evidence(&self) -> Result<Vec<EvidenceItem>> {
        Ok(self.run_json::<Evidence>(&["audit", "evidence"])?.evidence)
    }

    /// Publishes a file, and fails unless it is acknowledged.
    pub(crate) fn publish(&self, file: &Path, options: &[&str]) -> Result<PublishOutput> {
        let output = run_expecting_exit_codes(&mut self.build_publish_command(file, options), &[0, PENDING])
            .with_context(|| self.error_context())?;
        parse_json_output(&output)
    }

    /// Publishes a file, tolerating a rejection or a crash of the hub.
    pub(crate) fn try_publish(&self, file: &Path, options: &[&str]) -> Result<PublishOutcome> {
        let output = capture_output(&mut self.build_publish_command(file, options))?;
        match output.status.code() {
            Some(0 | PENDING) => Ok(PublishOutcome::Acknowledged(parse_json_output(&output)?)),
            _ => Ok(PublishOutcome::Refused),
        }
    }

    /// The object as this hub holds it; `None` if it does not.
    pub(crate) fn fetch_object(&self, uuid: &str) -> Result<Option<ShowOutput>> {
        let output = self.run_cli(&["--json", "show", uuid], &[0, NOT_FOUND])?;
        if output.status.success() { parse_json_output(&output).map(Some) } else { Ok(None) }
    }

    /// The newest thousand objects that the hub serves.
    pub(crate) fn list_newest_objects(&self) -> Result<Vec<ListOutputEntry>> {
        Ok(self.run_json::<ListOutput>(&["list", "--limit", "1000"])?.objects)
    }

    /// How many objects with this value the hub holds.
    pub(crate) fn count_search_hits(&self, value: &str) -> Result<usize> {
        let output = self.run_cli(&["--json", "search", value], &[0, NOT_FOUND])?;
        if output.status.success() {
            Ok(parse_json_output::<SearchCommandJson>(&output)?.values.iter().map(|value| value.objects.len()).sum())
        } else {
            Ok(0)
        }
    }

    /// Size and root of this hub's copy of a log.
    pub(crate) fn fetch_log_size_and_root(&self, origin: &str) -> Result<(u64, String)> {
        let log: Log = self.run_json(&["log", origin, "--limit", "1"])?;
        Ok((log.size, log.root))
    }

    /// Every leaf of this hub's copy of a log.
    pub(crate) fn fetch_all_leaves(&self, origin: &str) -> Result<Vec<Leaf>> {
        let mut leaves: Vec<Leaf> = Vec::new();
        loop {
            let from = leaves.last().map_or(0, |leaf| leaf.index + 1).to_string();
            let log: Log = self.run_json(&["log", origin, "--from", &from, "--limit", &LEAVES_PER_CALL.to_string()])?;
            let done = log.leaves.is_empty();
            leaves.extend(log.leaves);
            if done || leaves.len() as u64 >= log.size {
                return Ok(leaves);
            }
        }
    }

    pub(crate) fn export_bundle(&self, directory: &Path) -> Result<ExportOutput> {
        let mut command = self.command(&["--json", "audit", "export"]);
        parse_json_output(
            &run_expecting_exit_codes(command.arg(directory), &[0]).with_context(|| self.error_context())?,
        )
    }

    pub(crate) fn run_fsck(&self) -> Result<Fsck> {
        parse_json_output(&self.run_cli(&["--json", "log", "fsck"], &[0, INTEGRITY])?)
    }

    /// Repairs the database of a stopped hub.
    pub(crate) fn repair_database(&self) -> Result<Fsck> {
        parse_json_output(&self.run_cli(&["--json", "log", "fsck", "--repair"], &[0, INTEGRITY])?)
    }

    /// Backs up a running hub.
    pub(crate) fn backup(&self, directory: &Path) -> Result<()> {
        run_expecting_exit_codes(self.command(&["hub", "backup"]).arg(directory), &[0]).map(drop)
    }

    /// Restores the newest backup into a data directory without a database.
    pub(crate) fn restore_backup(&self, directory: &Path) -> Result<()> {
        run_expecting_exit_codes(self.command(&["hub", "restore"]).arg(directory), &[0]).map(drop)
    }

    /// Brings back a hub whose data directory is gone.
    pub(crate) fn recover(&self) -> Result<RecoverOutput> {
        let mut command = self.command(&["--json", "hub", "recover"]);
        command.arg("--recovery-key").arg(self.site.directory.join("recovery.key"));
        command.arg("--welcome").arg(self.site.directory.join("welcome.cbor"));
        // Exit code 3 means a partial recovery; the output lists what is missing.
        parse_json_output(&run_expecting_exit_codes(&mut command, &[0, PENDING]).with_context(|| self.error_context())?)
    }

    /// Whether account keys and releases wait, as they do after a restore without a current journal.
    pub(crate) fn waits_for_operator(&self) -> Result<bool> {
        Ok(self.run_text(&["--json", "status"])?.contains("account keys and releases wait for an operator"))
    }

    /// Checks that the hub waits for an operator after a restore, and ends that.
    pub(crate) fn confirm_restore(&self) -> Result<()> {
        anyhow::ensure!(self.waits_for_operator()?, "the hub has no current journal, and does not wait");
        self.run_text(&["sharing", "start", "--reason", "checked after the restore"]).map(drop)
    }

    /// Asks for the next generation of its log after a fork.
    pub(crate) fn request_next_generation(&self, request: &Path) -> Result<()> {
        let mut command = self.command(&["hub", "next-generation", "--reason", "forked", "-o"]);
        run_expecting_exit_codes(command.arg(request), &[0]).with_context(|| self.error_context())?;
        Ok(())
    }

    /// Writes a renewal request for one kind of key. New encryption keys take effect immediately.
    pub(crate) fn request_key_renewal(&self, keys: &str, request: &Path) -> Result<()> {
        let mut command = self.command(&["hub", "renew", "--keys", keys, "--at-once", "-o"]);
        command.arg(request).arg("--recovery-out").arg(self.site.directory.join("recovery.supplement"));
        run_expecting_exit_codes(&mut command, &[0]).with_context(|| self.error_context())?;
        Ok(())
    }

    /// Writes a renewal request that keeps the current keys.
    pub(crate) fn request_certificate_renewal(&self, request: &Path) -> Result<()> {
        let mut command = self.command(&["hub", "renew", "--certificate-only", "-o"]);
        run_expecting_exit_codes(command.arg(request), &[0]).with_context(|| self.error_context())?;
        Ok(())
    }

    pub(crate) fn import_revocations(&self, file: &Path) -> Result<()> {
        run_expecting_exit_codes(self.command(&["roster", "crl", "import"]).arg(file), &[0])
            .with_context(|| self.error_context())?;
        Ok(())
    }

    pub(crate) fn import_roster(&self, file: &Path) -> Result<()> {
        run_expecting_exit_codes(self.command(&["roster", "import"]).arg(file), &[0])
            .with_context(|| self.error_context())?;
        Ok(())
    }

    fn build_publish_command(&self, file: &Path, options: &[&str]) -> Command {
        let mut command = self.command(&["--json", "publish"]);
        command.arg(file).args(options);
        command
    }

    /// Runs a command and returns its text output.
    pub(crate) fn run_text(&self, arguments: &[&str]) -> Result<String> {
        Ok(String::from_utf8_lossy(&self.run_cli(arguments, &[0])?.stdout).into_owned())
    }

    /// Runs a command with `--json` and parses its output.
    pub(crate) fn run_json<T: DeserializeOwned>(&self, arguments: &[&str]) -> Result<T> {
        let arguments: Vec<&str> = std::iter::once("--json").chain(arguments.iter().copied()).collect();
        parse_json_output(&self.run_cli(&arguments, &[0])?)
    }

    fn error_context(&self) -> String {
        format!("{} (log file {})", self.site.name, self.site.log_file().display())
    }
}

fn parse_json_output<T: DeserializeOwned>(output: &Output) -> Result<T> {
    serde_json::from_slice(&output.stdout).context("unexpected JSON output")
}
