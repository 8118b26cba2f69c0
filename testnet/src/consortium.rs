//! A running test consortium, with helpers for transfers to partner consortia.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::answers::ShowOutput;
use crate::hub::Hub;
use crate::network::Network;
use crate::officers::Officers;
use crate::process::{Programs, run_expecting_exit_codes};
use crate::story::StepReporter;
use crate::topology::Topology;
use crate::{audit, founding};

/// Timeout for a transfer between consortia.
pub(crate) const DEADLINE: Duration = Duration::from_secs(90);
/// The hub of a consortium that is its bridge; the first one is an ordinary member.
pub(crate) const BRIDGE: usize = 1;
pub(crate) const MEMBER: usize = 0;
/// The account whose view a bridge sends.
pub(crate) const BRIDGE_ACCOUNT: &str = "bridge";
/// Exit code of `cresset-audit`: everything verifies, but other hubs have not confirmed the newest leaves yet.
const SIGNED_ONLY: i32 = 10;

pub(crate) struct Consortium<'a> {
    /// What its partners call it.
    pub(crate) name: &'static str,
    pub(crate) id: String,
    pub(crate) network: Network<'a>,
    /// The binaries that its officers and auditor use.
    pub(crate) programs: &'a Programs,
    topology: &'a Topology,
    version: u64,
}

/// Lays out a consortium with a single officer in a directory of its own.
pub(crate) fn create_topology(directory: &Path, name: &str, countries: &[&str]) -> Result<Topology> {
    Topology::create_for_countries(&directory.join(name), countries, 1)
}

impl<'a> Consortium<'a> {
    pub(crate) fn create_and_start(name: &'static str, programs: &'a Programs, topology: &'a Topology) -> Result<Self> {
        let id = founding::found_consortium(&StepReporter::silent(), programs, topology, None)?.consortium;
        Self::start_founded(name, id, programs, topology)
    }

    /// Starts the hubs of a consortium that has its first roster.
    pub(crate) fn start_founded(
        name: &'static str,
        id: String,
        programs: &'a Programs,
        topology: &'a Topology,
    ) -> Result<Self> {
        let network = Network::start_connected(programs, topology)?;
        Ok(Self { name, id, network, programs, topology, version: 1 })
    }

    pub(crate) fn hub(&self, n: usize) -> Hub<'a> {
        self.network.hub(n)
    }

    pub(crate) fn officers(&self) -> Officers<'_> {
        Officers { programs: self.programs, topology: self.topology, consortium: &self.id, version: self.version }
    }

    /// The file of the roster in force.
    pub(crate) fn roster_path(&self) -> PathBuf {
        founding::roster_file(self.topology, self.version)
    }

    /// Gives all hubs a roster with these options of `cresset-pki roster next`.
    pub(crate) fn change_roster(&mut self, options: &[String]) -> Result<()> {
        self.version += 1;
        let options = Vec::from_iter(options.iter().map(String::as_str));
        let chain = founding::change_roster(self.programs, self.topology, &self.id, self.version, &options)?;
        self.network.hubs().try_for_each(|hub| hub.import_roster(&chain))
    }

    /// Returns the `roster next` options that add a partner and assign `hub` to it.
    pub(crate) fn prepare_partner_agreement_options(
        &self,
        (name, id): (&str, &str),
        hub: usize,
        ceiling: &str,
    ) -> Result<Vec<String>> {
        let agreement = self.topology.root.join(format!("agreement-{name}.txt"));
        std::fs::write(&agreement, format!("The agreement of {} with {name}.\n", self.name))?;
        let until = jiff::ZonedDateTime::now().date().checked_add(jiff::Span::new().years(1))?;
        let settings = [
            ("partner", id.to_owned()),
            ("partner-hub", self.hub(hub).site.country.clone()),
            ("agreement", agreement.display().to_string()),
            ("ceiling", ceiling.to_owned()),
            ("until", until.to_string()),
        ];
        Ok(settings.map(|(option, value)| format!("--{option}={name}={value}")).into())
    }

    /// Makes the hub [`BRIDGE`] the bridge to these partners, for TLP:GREEN. It sends nothing yet.
    pub(crate) fn appoint_bridge(&mut self, partners: &[(&str, &str)]) -> Result<()> {
        let mut options = vec![format!("--roles={}=bridge", self.hub(BRIDGE).site.country)];
        for partner in partners {
            options.extend(self.prepare_partner_agreement_options(*partner, BRIDGE, "green")?);
        }
        self.change_roster(&options)?;
        add_read_only_account(self.hub(BRIDGE), BRIDGE_ACCOUNT, "--kind organisation")
    }

    /// Restarts a hub, so that it reads its configuration.
    pub(crate) fn restart_hub(&mut self, n: usize) -> Result<()> {
        self.network.stop_hub(n)?;
        self.network.start_stopped_hub(n)?;
        self.network.wait_until_connected()
    }

    /// Waits until a hub serves an object.
    pub(crate) fn wait_for_object(&mut self, n: usize, uuid: &str) -> Result<ShowOutput> {
        self.network.wait_for(n, &format!("object {uuid}"), DEADLINE, |hub| hub.fetch_object(uuid))
    }

    /// Waits until no hub serves an object.
    pub(crate) fn wait_for_withdrawal(&mut self, uuid: &str) -> Result<()> {
        self.network.running_hubs().into_iter().try_for_each(|n| self.wait_for_withdrawal_at(n, uuid))
    }

    /// Waits until hub `n` no longer serves an object.
    pub(crate) fn wait_for_withdrawal_at(&mut self, n: usize, uuid: &str) -> Result<()> {
        let is_gone = |hub: Hub<'_>| Ok(hub.fetch_object(uuid)?.is_none().then_some(()));
        self.network.wait_for(n, &format!("the withdrawal of {uuid}"), DEADLINE, is_gone)
    }

    /// Exports the bundles of all hubs into a new directory.
    pub(crate) fn export_hub_bundles(&mut self, folder: &str) -> Result<Vec<PathBuf>> {
        self.network.wait_until_synchronised()?;
        let directory = self.topology.root.join(folder);
        std::fs::create_dir(&directory)?;
        let export = |hub: Hub<'_>| {
            let bundle = directory.join(hub.site.country.to_lowercase());
            hub.export_bundle(&bundle).map(|_| bundle)
        };
        self.network.hubs().map(export).collect()
    }

    /// Replays bundles with these options. Heartbeats confirm logs once a minute, and nothing here waits for them.
    pub(crate) fn check_bundles_pass_audit(
        &self,
        bundles: &[PathBuf],
        options: &[&str],
    ) -> Result<audit::AuditRunResult> {
        let replay = audit::run_audit_replay_with_options(self.programs, bundles, &self.id, options)?;
        let name = self.name;
        let verdict = &replay.verdict;
        ensure!(
            [0, SIGNED_ONLY].contains(&replay.code),
            "the bundles of {name} are {verdict}:{}",
            replay.format_findings()
        );
        Ok(replay)
    }
}

/// Adds an account that only reads, with these options of `cresset account add`.
pub(crate) fn add_read_only_account(hub: Hub<'_>, name: &str, options: &str) -> Result<()> {
    let arguments = ["account", "add", name, "--organisation", "National CERT"];
    hub.run_cli(&Vec::from_iter(arguments.into_iter().chain(options.split(' '))), &[0]).map(drop)
}

/// Configures a hub to import transfers from `directory`. Returns the transfer key file.
pub(crate) fn configure_incoming_transfer(hub: Hub<'_>, partner: &str, directory: &Path) -> Result<PathBuf> {
    std::fs::create_dir_all(directory)?;
    let key = hub.site.directory.join("transfer.key");
    run_expecting_exit_codes(hub.command(&["transfer", "key", "--out"]).arg(&key), &[0])?;
    hub.site.append_config(&format!("[[transfer_in]]\npartner = {partner:?}\ndirectory = {directory:?}"))?;
    Ok(key)
}

/// Configures a transfer of what an account may read.
pub(crate) fn configure_outgoing_transfer(
    hub: Hub<'_>,
    name: &str,
    account: &str,
    key: &Path,
    directory: &Path,
) -> Result<()> {
    std::fs::create_dir_all(directory)?;
    hub.site.append_config(&format!(
        "[[transfer_out]]\nname = {name:?}\naccount = {account:?}\nkey_file = {key:?}\ndirectory = {directory:?}"
    ))
}

/// Configures one direction between two bridges. They share its directory, so nothing has to move the files.
pub(crate) fn link_bridges(from: &Consortium<'_>, to: &Consortium<'_>) -> Result<()> {
    let directory = to.topology.root.join(format!("from-{}", from.name));
    let key = configure_incoming_transfer(to.hub(BRIDGE), from.name, &directory)?;
    configure_outgoing_transfer(from.hub(BRIDGE), to.name, BRIDGE_ACCOUNT, &key, &directory)
}

/// The status of the incoming transfer from `partner`.
pub(crate) fn fetch_incoming_transfer_status(hub: Hub<'_>, partner: &str) -> Result<Value> {
    find_transfer_status(hub, "incoming", partner)
}

pub(crate) fn fetch_outgoing_transfer_status(hub: Hub<'_>, name: &str) -> Result<Value> {
    find_transfer_status(hub, "outgoing", name)
}

fn find_transfer_status(hub: Hub<'_>, direction: &str, name: &str) -> Result<Value> {
    let status: Value = hub.run_json(&["transfer", "status"])?;
    let found = status[direction].as_array().into_iter().flatten().find(|one| one["target"]["name"] == name);
    found.cloned().with_context(|| format!("{} has no {direction} transfer `{name}`", hub.site.name))
}
