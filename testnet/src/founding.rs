//! Founding a consortium and enrolling its hubs, with the programs and the files that officers would exchange.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::pki_admin::request_file;
pub(crate) use crate::pki_admin::{GroupPlan, TestPkiAdmin, keyholder_file, roster_file};
use crate::process::{Daemon, DaemonLifetime, Programs, run_expecting_exit_codes};
use crate::story::StepReporter;
use crate::token;
use crate::topology::{HubSite, Topology};

/// A founded consortium with all hubs enrolled.
#[derive(Clone, Debug)]
pub(crate) struct FoundedConsortiumIds {
    pub(crate) consortium: String,
    /// Hexadecimal id of the group that was asked for.
    pub(crate) group: Option<String>,
}

/// Creates the consortium and enrols its hubs, without starting them.
pub(crate) fn found_consortium(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    group: Option<GroupPlan<'_>>,
) -> Result<FoundedConsortiumIds> {
    let office = TestPkiAdmin { programs, topology };
    let consortium = story.run_step("Create a consortium", || office.create_tokens_and_found_consortium(story))?;
    let hubs = topology.hubs.iter().map(|site| site.name.as_str()).collect::<Vec<_>>().join(", ");
    let group = story.run_step(&format!("Enrol {hubs}"), || office.enrol_all(story, &consortium, group))?;
    Ok(FoundedConsortiumIds { consortium, group })
}

/// Admits a hub to a founded consortium, with further options of `roster next`. Returns the roster file.
pub(crate) fn admit_hub(
    office: &TestPkiAdmin<'_>,
    site: &HubSite,
    consortium: &str,
    version: u64,
    options: &[&str],
) -> Result<PathBuf> {
    office.initialise_hub_and_request_enrolment(site, consortium)?;
    let mut files = vec![format!("--request={}", request_file(site).display())];
    let approvals = office.review_and_approve_requests(std::slice::from_ref(site), consortium, version - 1)?;
    files.extend(approvals.iter().map(|approval| format!("--approval={}", approval.display())));
    let options = Vec::from_iter(files.iter().map(String::as_str).chain(options.iter().copied()));
    let roster = change_roster(office.programs, office.topology, consortium, version, &options)?;
    office.issue_welcome_and_finish_enrolment(site, consortium, version)?;
    Ok(roster)
}

/// Drafts, signs and assembles a version of the roster, and returns the chain's file.
fn issue_next_roster(office: &TestPkiAdmin<'_>, consortium: &str, version: u64, options: &[&OsStr]) -> Result<PathBuf> {
    let body = office.topology.root.join(format!("roster-{version}.body.cbor"));
    let mut next = office.programs.command("cresset-pki");
    next.args(["roster", "next"]).args(options).arg("--out").arg(&body);
    run_expecting_exit_codes(office.add_roster_arguments(&mut next, version - 1, consortium), &[0])?;
    office.sign_and_assemble_roster(&body, version, consortium)?;
    Ok(office.roster_path(version))
}

/// Adds the next generation of a hub's log to the roster. Returns the roster file.
pub(crate) fn add_log_generation(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    request: &Path,
) -> Result<PathBuf> {
    issue_next_roster(
        &TestPkiAdmin { programs, topology },
        consortium,
        version,
        &["--generation".as_ref(), request.as_os_str()],
    )
}

/// Adds a hub's new keys to the roster. Returns the roster file.
pub(crate) fn add_renewed_keys(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    request: &Path,
    changeover: &str,
) -> Result<PathBuf> {
    issue_next_roster(
        &TestPkiAdmin { programs, topology },
        consortium,
        version,
        &["--changeover".as_ref(), changeover.as_ref(), "--renewal".as_ref(), request.as_os_str()],
    )
}

/// Replaces a hub's welcome bundle with one for its renewal request, under a roster version.
pub(crate) fn reissue_welcome_bundle(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    site: &HubSite,
    request: &Path,
) -> Result<()> {
    let welcome =
        TestPkiAdmin { programs, topology }.issue_welcome_bundle(site, consortium, version, request, "renewed")?;
    std::fs::rename(welcome, site.directory.join("welcome.cbor")).context("cannot replace the welcome bundle")
}

/// Renews the roster without other changes. Returns the roster file.
pub(crate) fn renew_roster(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
) -> Result<PathBuf> {
    issue_next_roster(&TestPkiAdmin { programs, topology }, consortium, version, &["--renew".as_ref()])
}

/// Assigns a role to a hub. Returns the roster file.
pub(crate) fn issue_roster_with_role(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    (site, role): (&HubSite, &str),
) -> Result<PathBuf> {
    change_roster(programs, topology, consortium, version, &["--roles", &format!("{}={role}", site.country)])
}

/// Runs `cresset-pki roster next` with `options` and signs the result. Returns the roster file.
pub(crate) fn change_roster(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    options: &[&str],
) -> Result<PathBuf> {
    change_roster_with_signing_options(programs, topology, consortium, version, options, &[])
}

/// Like [`change_roster`], with further options for `roster sign`.
pub(crate) fn change_roster_with_signing_options(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    options: &[&str],
    signing_options: &[&str],
) -> Result<PathBuf> {
    let office = TestPkiAdmin { programs, topology };
    let body = topology.root.join(format!("roster-{version}.body.cbor"));
    let mut next = programs.command("cresset-pki");
    next.args(["roster", "next"]).args(options).arg("--out").arg(&body);
    next.arg("--officer").arg(keyholder_file(&topology.officers[0]));
    office.run_with_holder_token(
        &topology.officers[0],
        office.add_roster_arguments(&mut next, version - 1, consortium),
    )?;
    office.sign_with_options_and_assemble_roster(&body, version, consortium, signing_options)?;
    Ok(office.roster_path(version))
}

/// Revokes a hub's certificates. Returns the CRL file.
pub(crate) fn revoke_hub_certificates(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    version: u64,
    hub: &str,
) -> Result<PathBuf> {
    let office = TestPkiAdmin { programs, topology };
    let mut command = programs.command("cresset-pki");
    command.args(["crl", "--revoke", hub, "--reason", "key-compromise"]);
    command.arg("--issuing").arg(keyholder_file(&topology.issuing_authority));
    command.arg("--ceremony").arg(office.ceremony_directory());
    office.run_with_holder_token(
        &topology.issuing_authority,
        office.add_roster_arguments(&mut command, version, consortium),
    )?;
    Ok(office.ceremony_directory().join("issuing.crl"))
}

/// Starts the issuing service, which gets roster versions after the first from the hubs.
pub(crate) fn start_issuing_service(
    programs: &Programs,
    topology: &Topology,
    consortium: &str,
    port: u16,
    lifetime: DaemonLifetime,
) -> Result<Daemon> {
    let office = TestPkiAdmin { programs, topology };
    let mut command = programs.daemon_command("cresset-pki", lifetime);
    command.arg("desk").arg("--issuing").arg(keyholder_file(&topology.issuing_authority));
    command.arg("--ceremony").arg(office.ceremony_directory()).arg("--roster").arg(office.roster_path(1));
    command.args(["--consortium", consortium, "--listen", &format!("127.0.0.1:{port}")]);
    token::set_token_environment(&mut command, &token::configuration_file(&topology.issuing_authority));
    Daemon::start_listening(&mut command, &topology.issuing_authority.join("desk.log"), port)
}

/// The last version that has a [`roster_file`].
pub(crate) fn newest_roster_version(topology: &Topology) -> Result<u64> {
    (1..).take_while(|version| roster_file(topology, *version).exists()).last().context("there is no roster file")
}
