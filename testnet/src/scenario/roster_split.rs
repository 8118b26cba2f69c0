//! One officer signs two chains of rosters. The hubs name the conflict, and the hub that was split off returns.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::digest::roster_digest;

use super::diagnosis::wait_for_command_output;
use crate::network::Network;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, fixture, founding};

const AUSTRIA: usize = 0;
/// The hub that gets the rival chain.
const SPLIT_HUB: usize = 2;
const HUBS: usize = 3;
const OFFICERS: usize = 3;
const DEADLINE: Duration = Duration::from_secs(120);
/// Deep enough that the hubs have to search for the first difference.
const NEWEST_VERSION: u64 = 5;
/// The exit code of a command that waits for a second user.
const PENDING: i32 = 3;
const CONFLICT: &str = "roster conflict: version 2 was signed twice";

pub(crate) fn run_roster_split_scenario(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    let consortium = founding::found_consortium(&story, &programs, &topology, None)?.consortium;
    let mut network = Network::start_connected(&programs, &topology)?;

    let chain = story.run_step("Officers 1 and 2 sign one chain, and officers 1 and 3 another", || {
        let chain = extend_chain(&programs, &topology, &consortium, 2)?;
        let rival = sign_rival_chain(&programs, &topology, &consortium)?;
        import_apart(&mut network, &chain, &rival)?;
        Ok(chain)
    })?;
    story.run_step("Both sides name the conflict", || check_alarms(&mut network))?;
    story.run_step("The hub that was split off returns", || return_to_chain(&mut network, &chain))?;
    story.run_step("The logs are audited", || {
        network.wait_until_synchronised()?;
        let mut bundles = Vec::new();
        for hub in network.hubs() {
            let bundle = hub.site.directory.join("bundle");
            hub.export_bundle(&bundle)?;
            bundles.push(bundle);
        }

        let replay = audit::run_audit_replay(&programs, &bundles, &consortium, None)?;
        let is_valid = ["WITNESSED", "SIGNED-ONLY"].contains(&replay.verdict.to_uppercase().as_str());
        ensure!(is_valid, "the verdict is {}:{}", replay.verdict, replay.format_findings());
        Ok(())
    })?;
    network.stop_all()
}

/// Renews the roster from `first` up to the newest version, and returns the chain's file.
fn extend_chain(programs: &Programs, topology: &Topology, consortium: &str, first: u64) -> Result<PathBuf> {
    for version in first..=NEWEST_VERSION {
        founding::renew_roster(programs, topology, consortium, version)?;
    }
    Ok(founding::roster_file(topology, NEWEST_VERSION))
}

/// The first officer loses the files that prevent a second signature, and the third has seen no version after 1.
fn sign_rival_chain(programs: &Programs, topology: &Topology, consortium: &str) -> Result<PathBuf> {
    for name in ["signing-journal.cbor", "newest-roster.cbor"] {
        std::fs::remove_file(topology.officers[0].join(name))?;
    }

    let mut rival = Topology { root: topology.root.join("rival"), ..topology.clone() };
    rival.officers.swap(1, 2);
    std::fs::create_dir(&rival.root)?;
    std::fs::copy(founding::roster_file(topology, 1), founding::roster_file(&rival, 1))?;

    founding::issue_roster_with_role(programs, &rival, consortium, 2, (&topology.hubs[SPLIT_HUB], "csirts-network"))?;
    extend_chain(programs, &rival, consortium, 3)
}

/// Gives each side its chain while it cannot reach the other.
fn import_apart(network: &mut Network<'_>, chain: &Path, rival: &Path) -> Result<()> {
    network.stop_hub(SPLIT_HUB)?;
    for hub in 0..SPLIT_HUB {
        network.hub(hub).import_roster(chain)?;
        network.stop_hub(hub)?;
    }

    network.start_stopped_hub(SPLIT_HUB)?;
    network.hub(SPLIT_HUB).import_roster(rival)?;
    (0..SPLIT_HUB).try_for_each(|hub| network.start_stopped_hub(hub))
}

fn check_alarms(network: &mut Network<'_>) -> Result<()> {
    let split_domain = network.hub(SPLIT_HUB).site.domain.clone();
    let split_hub_named = format!("both were signed by officer-1; on another chain: {split_domain}");
    wait_for_command_output(network, AUSTRIA, "status", 0, &split_hub_named)?;
    wait_for_command_output(network, SPLIT_HUB, "status", 0, "both were signed by officer-1; on another chain: ")?;
    (0..HUBS).try_for_each(|hub| wait_for_command_output(network, hub, "doctor", 1, CONFLICT))
}

/// Follows "A roster conflict" in `docs/guides/emergencies.md`.
fn return_to_chain(network: &mut Network<'_>, chain: &Path) -> Result<()> {
    if rustix::process::geteuid().is_root() {
        switch_as_two_users(network, chain)?;
    } else {
        // Only root can act as a second user, so take the way for a hub that does not start.
        network.stop_hub(SPLIT_HUB)?;
        std::fs::copy(chain, network.hub(SPLIT_HUB).site.data_directory().join("roster/chain.cbor"))?;
        network.start_stopped_hub(SPLIT_HUB)?;
    }
    network.wait_until_connected()?;

    for (origin, holder) in [(AUSTRIA, SPLIT_HUB), (SPLIT_HUB, AUSTRIA)] {
        let hub = network.hub(origin);
        let (uuid, file) = fixture::write_small(&hub.site.directory, &format!("after-the-split-{origin}"))?;
        hub.publish(&file, &["--lane", "urgent"])?;
        network.wait_for(holder, "an event", DEADLINE, |hub| Ok(hub.fetch_object(&uuid)?.map(drop)))?;
    }

    // The alarm stays while the first officer has the same keys.
    wait_for_command_output(network, AUSTRIA, "status", 0, "both were signed by officer-1; call the officers")
}

fn switch_as_two_users(network: &Network<'_>, chain: &Path) -> Result<()> {
    let newest = RosterFile::from_bytes(&std::fs::read(chain)?)?.rosters.pop().context("the chain is empty")?;
    let digest = roster_digest(&newest.body).to_string();
    let arguments = ["roster", "switch", chain.to_str().context("the path is not UTF-8")?, "--digest", &digest];

    // One user is not enough, however often they ask.
    let hub = network.hub(SPLIT_HUB);
    hub.run_cli(&arguments, &[PENDING])?;
    hub.run_cli(&arguments, &[PENDING])?;

    let mut as_nobody = Command::new("setpriv");
    as_nobody.args(["--reuid", "65534", "--inh-caps=+dac_override", "--ambient-caps=+dac_override"]);
    as_nobody.arg(hub.command(&[]).get_program());
    run_expecting_exit_codes(&mut hub.configure_command(as_nobody, &arguments), &[0]).map(drop)
}
