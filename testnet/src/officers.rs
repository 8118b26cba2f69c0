//! Officer commands that suspend, reinstate and remove hubs.

use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::founding::{TestPkiAdmin, keyholder_file};
use crate::process::{Programs, run_expecting_exit_codes as run_program};
use crate::topology::{HubSite, Topology};

/// The officers of a founded consortium.
pub(crate) struct Officers<'a> {
    pub(crate) programs: &'a Programs,
    pub(crate) topology: &'a Topology,
    pub(crate) consortium: &'a str,
    /// Newest version of the roster.
    pub(crate) version: u64,
}

impl Officers<'_> {
    pub(crate) fn suspend(&self, officer: usize, hub: &HubSite, file: &Path) -> Result<()> {
        let mut command = self.programs.command("cresset-pki");
        command.args(["suspend", &hub.country, "--reason", "exercise"]);
        self.sign_statement(officer, command, file)
    }

    /// Lifts a suspension, as the officer who issued it.
    pub(crate) fn reinstate(&self, officer: usize, suspension: &Path, file: &Path) -> Result<()> {
        let mut command = self.programs.command("cresset-pki");
        command.arg("reinstate").arg(suspension);
        self.sign_statement(officer, command, file)
    }

    /// Removes a hub from the roster. Returns the roster file.
    pub(crate) fn remove_hub_from_roster(&mut self, hub: &HubSite) -> Result<PathBuf> {
        self.change_status("--remove", hub)
    }

    /// Signs the next roster with this option of `roster next` for a hub. Returns the roster file.
    pub(crate) fn change_status(&mut self, option: &str, hub: &HubSite) -> Result<PathBuf> {
        let next = self.version + 1;
        let body = self.topology.root.join(format!("roster-{next}.body.cbor"));
        let mut command = self.programs.command("cresset-pki");
        command.args(["roster", "next", option, &hub.country, "--out"]).arg(&body);
        let office = self.pki_admin();
        run_program(office.add_roster_arguments(&mut command, self.version, self.consortium), &[0])?;
        office.sign_and_assemble_roster(&body, next, self.consortium)?;
        let chain = office.roster_path(next);
        self.version = next;
        Ok(chain)
    }

    fn sign_statement(&self, officer: usize, mut command: std::process::Command, file: &Path) -> Result<()> {
        let holder = &self.topology.officers[officer];
        command.arg("--officer").arg(keyholder_file(holder)).arg("--out").arg(file);
        let office = self.pki_admin();
        office
            .run_with_holder_token(holder, office.add_roster_arguments(&mut command, self.version, self.consortium))
            .map(drop)
    }

    fn pki_admin(&self) -> TestPkiAdmin<'_> {
        TestPkiAdmin { programs: self.programs, topology: self.topology }
    }
}
