//! Key holders with a directory each, and the count of what they and the operators do.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::hub::Hub;
use crate::process::{Programs, run_expecting_exit_codes};

/// More than any command asks.
const CONFIRMATIONS: usize = 32;

/// An officer or the holder of a CA.
pub(super) struct Person {
    pub(super) role: &'static str,
    pub(super) directory: PathBuf,
}

impl Person {
    pub(super) fn new(role: &'static str, directory: PathBuf) -> Result<Self> {
        fs::create_dir_all(&directory)?;
        Ok(Self { role, directory })
    }

    /// The packet that this person's last command wrote.
    pub(super) fn packet_path(&self) -> PathBuf {
        self.directory.join(format!("exchange/{}.packet", self.role))
    }
}

/// Runs and counts commands, and copies and counts the files that change hands. Everything that people read goes into a transcript.
pub(super) struct Work<'a> {
    programs: &'a Programs,
    confirmations: PathBuf,
    transcript: File,
    commands: Cell<usize>,
    files: Cell<usize>,
}

impl<'a> Work<'a> {
    pub(super) fn new(programs: &'a Programs, directory: &Path) -> Result<Self> {
        let confirmations = directory.join("confirmations");
        fs::write(&confirmations, "yes\n".repeat(CONFIRMATIONS))?;
        let transcript = File::create(directory.join("transcript.txt"))?;
        Ok(Self { programs, confirmations, transcript, commands: Cell::new(0), files: Cell::new(0) })
    }

    /// Runs `cresset-pki` as a person who confirms every question.
    pub(super) fn run_pki(&self, person: &Person, line: &str) -> Result<()> {
        let mut command = self.programs.command("cresset-pki");
        command.stdin(File::open(&self.confirmations)?);
        self.run_and_record_command(command, &person.directory, line).map(drop)
    }

    /// Hands a person a file, which they give to `cresset-pki VERB FILE OPTIONS`.
    pub(super) fn run_pki_with_file(&self, person: &Person, verb: &str, file: &Path, options: &str) -> Result<()> {
        let name = self.deliver_file(file, &person.directory)?;
        self.run_pki(person, &format!("{verb} {name} {options}"))
    }

    /// Sets up a person's working directory from a packet.
    pub(super) fn init_working_directory(&self, person: &Person, packet: &Path, options: &str) -> Result<()> {
        self.run_pki_with_file(person, "init", packet, &format!("--role {} --key-files {options}", person.role))
    }

    /// Each person after the first continues with the packet of the one before.
    pub(super) fn pass_packet(&self, people: &[&Person]) -> Result<()> {
        people.windows(2).try_for_each(|pair| self.run_pki_with_file(pair[1], "continue", &pair[0].packet_path(), ""))
    }

    /// Runs `cresset` as a hub's operator, and returns its output.
    pub(super) fn run_as_operator(&self, hub: Hub<'_>, line: &str) -> Result<Vec<u8>> {
        self.run_and_record_command(hub.command(&[]), &hub.site.directory, line)
    }

    /// Copies a file to somebody else's directory, and returns its name.
    pub(super) fn deliver_file(&self, file: &Path, directory: &Path) -> Result<String> {
        self.files.set(self.files.get() + 1);
        let name = file.file_name().context("the file has no name")?;
        fs::copy(file, directory.join(name)).with_context(|| format!("cannot hand over `{}`", file.display()))?;
        Ok(name.to_string_lossy().into_owned())
    }

    pub(super) fn count_command(&self) {
        self.commands.set(self.commands.get() + 1);
    }

    /// Checks and describes the work since the last call.
    pub(super) fn check_and_describe_task_effort(
        &self,
        task: &str,
        commands_max: usize,
        files_max: usize,
    ) -> Result<String> {
        let commands = self.commands.take();
        let files = self.files.take();
        let summary = format!("{task}: commands {commands}, files {files}");
        ensure!(
            commands <= commands_max && files <= files_max,
            "{summary}; the limits are {commands_max} and {files_max}"
        );
        Ok(summary)
    }

    fn run_and_record_command(&self, mut command: Command, directory: &Path, line: &str) -> Result<Vec<u8>> {
        self.count_command();
        let mut transcript = &self.transcript;
        writeln!(transcript, "\n{}$ {line}", directory.display())?;
        let output = run_expecting_exit_codes(command.current_dir(directory).args(line.split_whitespace()), &[0])?;
        transcript.write_all(&output.stderr)?;
        transcript.write_all(&output.stdout)?;
        Ok(output.stdout)
    }
}
