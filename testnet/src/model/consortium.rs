//! Founds the consortium once, and gives each sequence a copy of its stopped hubs.

use std::path::{Path, PathBuf};

use anyhow::Result;

use super::clock::TestClock;
use super::copies::PullingServer;
use super::hubs::{Clients, GROUP, Hubs};
use super::polling::PollingClient;
use super::step::Member;
use crate::disk;
use crate::founding::{self, GroupPlan};
use crate::misp::client::Client;
use crate::network::Network;
use crate::officers::Officers;
use crate::process::{DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::Topology;

/// Portugal is not a founder: a step may admit it later.
pub(super) const FOUNDERS: [Member; 3] = [Member::At, Member::Lu, Member::Ee];

/// What the hubs run on.
pub(super) struct Platform {
    pub(super) programs: Programs,
    /// The programs of LU.
    pub(super) recipient: Programs,
    /// The address of a PostgreSQL server; else hubs use the embedded store.
    pub(super) postgres: Option<String>,
    pub(super) clock: TestClock,
    directory: PathBuf,
    founded: Option<Consortium>,
}

/// Founders that have their accounts, have met, and are stopped.
#[derive(Clone)]
pub(super) struct Consortium {
    pub(super) topology: Topology,
    pub(super) id: String,
    pub(super) clients: Clients,
    /// The accounts of the clients that poll AT and LU.
    pub(super) pollers: [Client; 2],
    /// The account of the MISP server that pulls from LU.
    pub(super) puller: Client,
    stopped_at: i64,
}

impl Platform {
    /// Starts a clock in `directory`, and puts all programs on it.
    pub(super) fn new(
        directory: &Path,
        mut programs: Programs,
        mut recipient: Programs,
        postgres: Option<String>,
    ) -> Result<Self> {
        let clock = TestClock::start(directory)?;
        programs.clock = Some(clock.shifted.clone());
        recipient.clock = Some(clock.shifted.clone());
        Ok(Self { programs, recipient, postgres, clock, directory: directory.to_owned(), founded: None })
    }

    /// Where the hubs of every sequence run, since their configurations have full paths.
    pub(super) fn hubs_directory(&self) -> PathBuf {
        self.directory.join("hubs")
    }

    /// Fills [`Self::hubs_directory`] with hubs that have not met any step.
    pub(super) fn provide_consortium(&mut self) -> Result<Consortium> {
        let original = self.directory.join("founded");
        if let Some(consortium) = &self.founded {
            disk::copy_directory(&original, &self.hubs_directory())?;
            self.clock.shifted.set_to(consortium.stopped_at + 1)?;
            return Ok(consortium.clone());
        }

        // A copy would lack what is in PostgreSQL.
        let consortium = self.found_consortium()?;
        if self.postgres.is_none() {
            disk::copy_directory(&self.hubs_directory(), &original)?;
            self.founded = Some(consortium.clone());
        }
        Ok(consortium)
    }

    fn found_consortium(&self) -> Result<Consortium> {
        let mut topology = Topology::create_for_countries(&self.hubs_directory(), &["AT", "LU", "EE", "PT"], 1)?;
        for site in &mut topology.hubs {
            site.postgres = Vec::from_iter(self.postgres.clone());
        }

        let founders = Topology { hubs: topology.hubs[..FOUNDERS.len()].to_vec(), ..topology.clone() };
        let group = GroupPlan { name: GROUP, members: &["AT", "LU"] };
        let id =
            founding::found_consortium(&StepReporter::silent(), &self.programs, &founders, Some(group))?.consortium;

        let mut network = Network::new_stopped(&self.programs, &topology, DaemonLifetime::Story);
        network.set_programs(Member::Lu as usize, &self.recipient);
        let officers = Officers { programs: &self.programs, topology: &topology, consortium: &id, version: 1 };
        let mut hubs = Hubs::new(network, officers, &self.clock, Clients::new())?;
        for member in FOUNDERS {
            hubs.start_hub_with_accounts(member)?;
        }
        hubs.wait_until_connected()?;

        let pollers = [PollingClient::add_account(&hubs, Member::At)?, PollingClient::add_account(&hubs, Member::Lu)?];
        let puller = PullingServer::add_account(&hubs.hub(Member::Lu))?;
        hubs.network.stop_all()?;

        let clients = hubs.into_clients();
        Ok(Consortium { topology, id, clients, pollers, puller, stopped_at: self.clock.shifted.now()? })
    }
}
