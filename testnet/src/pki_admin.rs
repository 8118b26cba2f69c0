//! The steps that officers and certificate authorities perform with `cresset-pki`: ceremony, approval, signing and issuing.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use anyhow::{Context, Result};
use serde::Deserialize;

use crate::hub::Hub;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::story::StepReporter;
use crate::token;
use crate::topology::{HubSite, NETWORK, Topology, keystore_toml};

/// Name of every test consortium.
const NAME: &str = "Demonstration consortium";

/// A sharing group to create: its name and the countries of its members.
#[derive(Clone, Copy, Debug)]
pub(crate) struct GroupPlan<'a> {
    pub(crate) name: &'a str,
    pub(crate) members: &'a [&'a str],
}

/// The officers' side, with all their tokens on this machine.
pub(crate) struct TestPkiAdmin<'a> {
    pub(crate) programs: &'a Programs,
    pub(crate) topology: &'a Topology,
}

impl TestPkiAdmin<'_> {
    /// Officers whose signatures make a roster valid: the smallest majority.
    fn quorum(&self) -> usize {
        self.topology.officers.len() / 2 + 1
    }

    /// Creates the tokens of both certificate authorities and of the officers, and founds the consortium. Returns
    /// its id.
    pub(crate) fn create_tokens_and_found_consortium(&self, story: &StepReporter) -> Result<String> {
        let all_tokens = self.create_ceremony_tokens()?;
        let mut command = self.build_ceremony_command()?;
        run_expecting_exit_codes(token::set_token_environment(&mut command, &all_tokens), &[0])?;

        let id_file = self.ceremony_directory().join("consortium.id");
        let text = std::fs::read_to_string(&id_file).with_context(|| format!("`{}` is missing", id_file.display()))?;
        let id = text.trim().to_owned();
        self.report_ceremony(story, &id);
        Ok(id)
    }

    /// Creates a token for each authority and officer. Returns the configuration file that lists them all.
    fn create_ceremony_tokens(&self) -> Result<PathBuf> {
        let authorities = [&self.topology.root_authority, &self.topology.issuing_authority];
        let holders: Vec<&Path> =
            authorities.into_iter().chain(&self.topology.officers).map(PathBuf::as_path).collect();
        for directory in &holders {
            let label = directory.file_name().unwrap_or_default().to_string_lossy();
            token::configure_and_initialise_token(self.programs, directory, &label)?;
            self.write_keyholder_config(directory, &label)?;
        }

        // The ceremony is one process that uses every token.
        let all_tokens = self.topology.root.join("ceremony-tokens.conf");
        token::write_configuration(&all_tokens, &holders)?;
        Ok(all_tokens)
    }

    /// Builds the command that founds the consortium.
    fn build_ceremony_command(&self) -> Result<Command> {
        let mut command = self.programs.command("cresset-pki");
        command.args(["ceremony", "found", "--name", NAME, "--quorum", &self.quorum().to_string()]);
        // Release 0.5.0 would start at version 1.
        command.arg("--wire-version=3");
        command.arg("--root").arg(keyholder_file(&self.topology.root_authority));
        command.arg("--issuing").arg(keyholder_file(&self.topology.issuing_authority));
        for officer in &self.topology.officers {
            command.arg("--officer").arg(keyholder_file(officer));
        }
        command.arg("--out").arg(self.ceremony_directory());
        Ok(command)
    }

    /// Prints what the ceremony has created.
    fn report_ceremony(&self, story: &StepReporter, id: &str) {
        let place = if self.programs.softtoken.is_some() { "on its own PKCS#11 token" } else { "in files" };
        story.print_text(&format!(
            "The consortium has a root CA, an issuing CA and {} officers, {} of whom must sign each list of members (the \
             roster). Each key was generated {place}, for both ECDSA P-384 and ML-DSA.",
            self.topology.officers.len(),
            self.quorum()
        ));
        story.print_text(&format!("consortium id {id}"));
    }

    /// Takes every hub through request, approval and admission. Returns the id of the sharing group, if there is
    /// one.
    pub(crate) fn enrol_all(
        &self,
        story: &StepReporter,
        consortium: &str,
        group: Option<GroupPlan<'_>>,
    ) -> Result<Option<String>> {
        for site in &self.topology.hubs {
            self.initialise_hub_and_request_enrolment(site, consortium)
                .with_context(|| format!("cannot create the enrolment request of {}", site.name))?;
        }
        story.print_text("Each hub generates its keys and signs an enrolment request with them.");

        let approvals = self.review_and_approve_requests(&self.topology.hubs, consortium, 0)?;
        story.print_text(&format!("{} officers review and approve each request.", self.quorum()));

        let group_id = self.write_first_roster(consortium, &approvals, group)?;
        for site in &self.topology.hubs {
            self.issue_welcome_and_finish_enrolment(site, consortium, 1)
                .with_context(|| format!("{} cannot be admitted", site.name))?;
        }
        self.report_first_roster(story, group);
        Ok(group_id)
    }

    /// Prints what roster version 1 contains.
    fn report_first_roster(&self, story: &StepReporter, group: Option<GroupPlan<'_>>) {
        story.print_text(&format!(
            "Roster version 1 lists {} hubs and is signed by {} officers. Each hub receives its certificate in a bundle \
             that only it can decrypt.",
            self.topology.hubs.len(),
            self.quorum()
        ));

        if let Some(group) = group {
            story.print_text(&format!(
                "The roster also defines the sharing group `{}` ({}). The group is encrypted, so other hubs see neither its \
                 members nor its size.",
                group.name,
                group.members.join(" and ")
            ));
        }
    }

    pub(crate) fn initialise_hub_and_request_enrolment(&self, site: &HubSite, consortium: &str) -> Result<()> {
        token::configure_and_initialise_token(self.programs, &site.directory, &site.domain)?;
        site.write_config(&self.programs.softtoken)?;
        let hub = Hub::new(self.programs, site);
        hub.run_cli(&["hub", "init", "--consortium", consortium], &[0])?;

        let act = site.directory.join("designation-act.txt");
        std::fs::write(&act, format!("{} designates {} as its national hub.\n", site.name, site.domain))
            .context("cannot write the designation act")?;

        run_expecting_exit_codes(&mut self.build_enrolment_command(hub, &act), &[0])?;
        Ok(())
    }

    /// Builds the command with which a hub asks to join, giving the designation `act` as evidence.
    fn build_enrolment_command(&self, hub: Hub<'_>, act: &Path) -> Command {
        let site = hub.site;
        let mut command =
            hub.command(&["hub", "enrol", "request", "--country", &site.country, "--domain", &site.domain]);
        let own = (site.port, site.network.clone());
        for (port, network) in std::iter::once(&own).chain(&site.elsewhere) {
            command.args(["--endpoint", &format!("{}:{port}@{network}", site.address())]);
        }

        command.arg("--evidence").arg(act);
        command.arg("--recovery-key-out").arg(site.directory.join("recovery.key"));
        command.arg("--founding").arg(self.roster_path(0)).arg("-o").arg(request_file(site));
        command
    }

    pub(crate) fn review_and_approve_requests(
        &self,
        sites: &[HubSite],
        consortium: &str,
        version: u64,
    ) -> Result<Vec<PathBuf>> {
        let mut approvals = Vec::new();
        for site in sites {
            let mut review = self.programs.command("cresset-pki");
            review.arg("review").arg(request_file(site));
            run_expecting_exit_codes(self.add_roster_arguments(&mut review, version, consortium), &[0])
                .with_context(|| format!("the request of {} does not pass review", site.name))?;
            for (n, officer) in self.topology.officers.iter().take(self.quorum()).enumerate() {
                let approval = site.directory.join(format!("approval-{}.cbor", n + 1));
                let mut command = self.programs.command("cresset-pki");
                command.arg("approve").arg(request_file(site)).arg("--officer").arg(keyholder_file(officer));
                command.arg("--out").arg(&approval);
                self.run_with_holder_token(officer, self.add_roster_arguments(&mut command, version, consortium))?;
                approvals.push(approval);
            }
        }
        Ok(approvals)
    }

    /// Writes roster version 1 with every hub and the group. Returns the group's id.
    fn write_first_roster(
        &self,
        consortium: &str,
        approvals: &[PathBuf],
        group: Option<GroupPlan<'_>>,
    ) -> Result<Option<String>> {
        let body = self.topology.root.join("roster-1.body.cbor");
        let mut next = self.build_first_roster_command(&body, approvals, group);
        let written = run_expecting_exit_codes(self.add_roster_arguments(&mut next, 0, consortium), &[0])?;

        self.sign_and_assemble_roster(&body, 1, consortium)?;
        match group {
            Some(_) => Ok(Some(parse_group_id(&written)?)),
            None => Ok(None),
        }
    }

    /// Builds the command that drafts the first roster into the file `body`.
    fn build_first_roster_command(&self, body: &Path, approvals: &[PathBuf], group: Option<GroupPlan<'_>>) -> Command {
        let mut next = self.programs.command("cresset-pki");
        next.args(["--json", "roster", "next", "--out"]).arg(body);
        for site in &self.topology.hubs {
            next.arg("--request").arg(request_file(site));
        }
        for approval in approvals {
            next.arg("--approval").arg(approval);
        }
        if let Some(group) = group {
            next.arg("--group").arg(format!("{}={}", group.name, group.members.join(",")));
        }
        if let Some(port) = self.topology.desk_port {
            next.arg("--desk").arg(format!("127.0.0.1:{port}@{NETWORK}"));
        }
        next
    }

    /// Has a quorum of officers sign `body`, and appends it to the roster chain.
    pub(crate) fn sign_and_assemble_roster(&self, body: &Path, version: u64, consortium: &str) -> Result<()> {
        self.sign_with_options_and_assemble_roster(body, version, consortium, &[])
    }

    /// Like [`Self::sign_and_assemble_roster`], with further `options` for `roster sign`.
    pub(crate) fn sign_with_options_and_assemble_roster(
        &self,
        body: &Path,
        version: u64,
        consortium: &str,
        options: &[&str],
    ) -> Result<()> {
        let before = version - 1;
        let mut assemble = self.programs.command("cresset-pki");
        assemble.args(["roster", "assemble"]).arg(body).arg("--out").arg(self.roster_path(version));
        for (n, officer) in self.topology.officers.iter().take(self.quorum()).enumerate() {
            let signature = self.topology.root.join(format!("roster-{version}.signature-{}.cbor", n + 1));
            let mut sign = self.programs.command("cresset-pki");
            sign.args(["roster", "sign", "--yes"]).arg(body).arg("--officer").arg(keyholder_file(officer));
            sign.args(options).arg("--out").arg(&signature);
            self.run_with_holder_token(officer, self.add_roster_arguments(&mut sign, before, consortium))?;
            assemble.arg("--signature").arg(&signature);
        }
        run_expecting_exit_codes(self.add_roster_arguments(&mut assemble, before, consortium), &[0])?;
        Ok(())
    }

    pub(crate) fn issue_welcome_and_finish_enrolment(
        &self,
        site: &HubSite,
        consortium: &str,
        version: u64,
    ) -> Result<()> {
        let welcome = self.issue_welcome_bundle(site, consortium, version, &request_file(site), "welcome")?;
        let mut finish = Hub::new(self.programs, site).command(&["hub", "enrol", "finish"]);
        run_expecting_exit_codes(finish.arg(&welcome), &[0])?;
        Ok(())
    }

    /// Certificate and welcome bundle for what a hub sent, under a roster version.
    pub(crate) fn issue_welcome_bundle(
        &self,
        site: &HubSite,
        consortium: &str,
        version: u64,
        request: &Path,
        name: &str,
    ) -> Result<PathBuf> {
        let welcome = site.directory.join(format!("{name}.cbor"));
        let mut issue = self.programs.command("cresset-pki");
        issue.arg("issue").arg("--issuing").arg(keyholder_file(&self.topology.issuing_authority));
        issue.arg("--ceremony").arg(self.ceremony_directory()).arg("--request").arg(request);
        issue.arg("--certificate").arg(site.directory.join(format!("{name}.pem"))).arg("--welcome").arg(&welcome);
        self.run_with_holder_token(
            &self.topology.issuing_authority,
            self.add_roster_arguments(&mut issue, version, consortium),
        )?;
        Ok(welcome)
    }

    pub(crate) fn run_with_holder_token(&self, holder: &Path, command: &mut Command) -> Result<Output> {
        run_expecting_exit_codes(token::set_token_environment(command, &token::configuration_file(holder)), &[0])
    }

    pub(crate) fn add_roster_arguments<'c>(
        &self,
        command: &'c mut Command,
        version: u64,
        consortium: &str,
    ) -> &'c mut Command {
        command.arg("--roster").arg(self.roster_path(version)).args(["--consortium", consortium])
    }

    fn write_keyholder_config(&self, directory: &Path, label: &str) -> Result<()> {
        let role = if label.starts_with("officer") { format!("role = \"{label}\"\n\n") } else { String::new() };
        let text = format!("{role}[keystore]\n{}", keystore_toml(directory, &self.programs.softtoken, label));
        std::fs::write(keyholder_file(directory), text).context("cannot write a key holder's configuration")
    }

    pub(crate) fn ceremony_directory(&self) -> PathBuf {
        self.topology.root.join("ceremony")
    }

    pub(crate) fn roster_path(&self, version: u64) -> PathBuf {
        match version {
            0 => self.ceremony_directory().join("roster.cbor"),
            _ => roster_file(self.topology, version),
        }
    }
}

/// The chain file that ends with a version.
pub(crate) fn roster_file(topology: &Topology, version: u64) -> PathBuf {
    topology.root.join(format!("roster-{version}.cbor"))
}

/// The id of the new group, from the changes that `roster next` names.
fn parse_group_id(written: &Output) -> Result<String> {
    #[derive(Deserialize)]
    struct RosterNextOutput {
        changes: Vec<String>,
    }
    let written: RosterNextOutput =
        serde_json::from_slice(&written.stdout).context("unexpected output of `roster next --json`")?;
    let id = written.changes.iter().find_map(|change| change.strip_prefix("+ sharing group "));
    Ok(id.context("the new roster has no sharing group")?.trim().to_owned())
}

pub(crate) fn keyholder_file(directory: &Path) -> PathBuf {
    directory.join("keyholder.toml")
}

pub(crate) fn request_file(site: &HubSite) -> PathBuf {
    site.directory.join("request.cbor")
}
