//! Rotates every key and then the token of a publishing hub, and takes the issuing CA offline while certificates are due.

mod new_token;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use cresset_test_support::ports;

use crate::audit;
use crate::founding::{self, FoundedConsortiumIds};
use crate::hub::Hub;
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::{Daemon, DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};
use crate::torture::clients::{ClientObservations, Clients};

const HUBS: usize = 5;
const OFFICERS: usize = 3;
/// The hub whose keys change.
const AUSTRIA: usize = 0;
/// The hub that gets each roster first, and hands it on.
const LUXEMBOURG: usize = 1;
/// Delay between the new roster and the switch to the new log keys.
const CHANGEOVER: &str = "20s";
const CHANGE_DEADLINE: Duration = Duration::from_secs(180);
/// Acknowledged objects before the first and after each change.
const OBJECTS_BESIDE: usize = 20;
/// Objects that are looked for at each hub; the leaves of all are compared.
const SEARCHES: usize = 20;
/// Lowest exit code of an audit that failed verification.
const FAULT_MIN: i32 = 20;
/// Certificates live 90 days and are renewed from day 59: the issuing CA is away from a day before that, for eight days.
const AWAY_FROM: i64 = 58;
const AWAY_DAYS: i64 = 8;

/// The kinds of key in rotation order, each with the log message that marks the end of its rotation.
const CHANGES: [(&str, &str); 4] = [
    ("log", "old log keys are destroyed"),
    ("encryption", "key-epoch/encryption"),
    ("authentication", "the former authentication key is destroyed"),
    ("tls", "the issuing desk gave a new certificate"),
];
const TLS_KEY_DESTROYED: &str = "the former TLS key is destroyed";
const IN_USE: &str = "the certificate is in use";
const NEW_CERTIFICATE: &str = "the issuing desk gave a new certificate";

/// End-to-end test of key changes during operation. While clients publish at Austria's hub, it replaces all its
/// keys, moves to another token (key storage device), and outlasts an outage of the certificate authority. Nothing
/// may be refused or lost, and the logs must still pass an audit.
pub(crate) fn run_key_renewal_scenario(directory: &Path) -> Result<()> {
    let mut programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;

    // A clock that the test can move forward lets certificates fall due without waiting.
    let clock = ShiftedClock::create(directory)?;
    programs.clock = Some(clock.clone());
    let story = StepReporter::new();
    println!("New keys: Austria's hub changes every key that it has, while it publishes.");

    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let mut scenario = RenewalScenario::start_with_issuing_service(&programs, &topology, &founded)?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;

    // Clients publish throughout these three steps, and record what the hub acknowledged.
    let mut observations = story.run_step("Austria publishes, and its keys change", || {
        scenario.rotate_all_keys(&story, &mut network, &runtime)
    })?;
    let during_move = story.run_step("Austria moves to another token", || {
        scenario.move_to_another_token(&story, &mut network, &runtime)
    })?;
    observations.merge(during_move);
    let during_outage = story.run_step("The issuing CA is away for 8 days, and certificates are due", || {
        scenario.publish_through_ca_outage(&story, &mut network, &runtime, &clock)
    })?;
    observations.merge(during_outage);

    // Everything that was acknowledged must still be there.
    story.run_step("Nothing is lost", || check_hubs_hold_acknowledged_data(&story, &mut network, &observations))?;
    story.run_step("A certificate is revoked, and a roster overrules that", || {
        scenario.test_revocation_and_roster_override(&mut network)
    })?;
    story.run_step("The audit", || export_and_audit_all_hubs(&story, &programs, directory, &founded, &mut network))?;
    network.stop_all()
}

/// The officers and the issuing service.
struct RenewalScenario<'a> {
    programs: &'a Programs,
    topology: &'a Topology,
    consortium: &'a str,
    version: u64,
    port: u16,
    desk: Option<Daemon>,
}

impl<'a> RenewalScenario<'a> {
    fn start_with_issuing_service(
        programs: &'a Programs,
        topology: &'a Topology,
        founded: &'a FoundedConsortiumIds,
    ) -> Result<Self> {
        let port = ports::reserve_free_port()?;
        let mut office = Self { programs, topology, consortium: &founded.consortium, version: 1, port, desk: None };
        office.start_issuing_service()?;
        topology.hubs.iter().try_for_each(|site| configure_issuing_service_address(site, port))?;
        Ok(office)
    }

    fn start_issuing_service(&mut self) -> Result<()> {
        self.desk = Some(founding::start_issuing_service(
            self.programs,
            self.topology,
            self.consortium,
            self.port,
            DaemonLifetime::Story,
        )?);
        Ok(())
    }

    /// Rotates each kind of key in turn while clients publish, and returns what the clients saw.
    fn rotate_all_keys(
        &mut self,
        story: &StepReporter,
        network: &mut Network<'_>,
        runtime: &tokio::runtime::Runtime,
    ) -> Result<ClientObservations> {
        let clients = Clients::start(runtime.handle(), &self.topology.hubs[AUSTRIA], "renewal", Box::new(|| 0));
        wait_for_more_acknowledged_publishes(&clients)?;

        for (keys, end_message) in CHANGES {
            let began = Instant::now();
            self.rotate_keys(network, keys, end_message)?;
            wait_for_more_acknowledged_publishes(&clients)?;
            let seconds = began.elapsed().as_secs_f64();
            story.print_text(&format!("{keys}: {seconds:.0} s from the request to the end of the change."));
        }

        self.drop_old_tls_key(network, 2)?;
        wait_for_more_acknowledged_publishes(&clients)?;
        check_publishing_was_uninterrupted(story, clients.stop_and_collect_observations(runtime.handle())?)
    }

    fn rotate_keys(&mut self, network: &mut Network<'_>, keys: &str, end_message: &str) -> Result<()> {
        let request = self.topology.hubs[AUSTRIA].directory.join(format!("{keys}.renewal.cbor"));
        let before = count_in_log(&network.hub(AUSTRIA), end_message)?;
        network.hub(AUSTRIA).request_key_renewal(keys, &request)?;
        self.add_renewal_to_roster(network, &request)?;
        wait_for_log_count(network, AUSTRIA, end_message, before + 1)
    }

    /// Retires the old TLS key with a request that lists only the new one, once the new certificate is in use.
    fn drop_old_tls_key(&mut self, network: &mut Network<'_>, in_use: usize) -> Result<()> {
        let before = count_in_log(&network.hub(AUSTRIA), TLS_KEY_DESTROYED)?;
        let request = self.topology.hubs[AUSTRIA].directory.join("tls-only.renewal.cbor");
        wait_for_log_count(network, AUSTRIA, IN_USE, in_use)?;
        network.hub(AUSTRIA).request_certificate_renewal(&request)?;
        self.add_renewal_to_roster(network, &request)?;
        wait_for_log_count(network, AUSTRIA, TLS_KEY_DESTROYED, before + 1)
    }

    /// Austria is given a list with Luxembourg's certificates, and refuses them until the officers sign any next version.
    fn test_revocation_and_roster_override(&mut self, network: &mut Network<'_>) -> Result<()> {
        let programs = self.programs;
        let topology = self.topology;
        let luxembourg = &topology.hubs[LUXEMBOURG].domain;
        let list = founding::revoke_hub_certificates(programs, topology, self.consortium, self.version, luxembourg)?;
        network.hub(AUSTRIA).import_revocations(&list)?;

        let wait = |network: &mut Network<'_>, what: &str, peers: usize| {
            network
                .wait_for(AUSTRIA, what, CHANGE_DEADLINE, |hub| Ok((hub.fetch_status()?.peers == peers).then_some(())))
        };
        wait(network, "Luxembourg to be refused", HUBS - 2)?;

        self.version += 1;
        let chain = founding::renew_roster(programs, topology, self.consortium, self.version)?;
        network.hub(AUSTRIA).import_roster(&chain)?;
        wait(network, "Luxembourg to be back", HUBS - 1)
    }

    fn add_renewal_to_roster(&mut self, network: &mut Network<'_>, request: &Path) -> Result<()> {
        self.version += 1;
        let programs = self.programs;
        let topology = self.topology;
        let chain = founding::add_renewed_keys(programs, topology, self.consortium, self.version, request, CHANGEOVER)?;
        network.hub(LUXEMBOURG).import_roster(&chain)
    }

    /// Advances the clock day by day with the issuing service stopped. Hubs must stay connected and keep publishing.
    fn simulate_ca_outage_and_recovery(
        &mut self,
        network: &mut Network<'_>,
        clock: &ShiftedClock,
        clients: &Clients,
    ) -> Result<()> {
        let known: Vec<usize> = network.hubs().map(|hub| count_in_log(&hub, NEW_CERTIFICATE)).collect::<Result<_>>()?;
        clock.set_offset_days(AWAY_FROM)?;
        wait_for_more_acknowledged_publishes(clients)?;

        self.desk.take().context("the issuing service is not running")?.stop()?;
        for day in 1..=AWAY_DAYS {
            clock.set_offset_days(AWAY_FROM + day)?;
            wait_for_more_acknowledged_publishes(clients)?;
            network.wait_until_connected()?;
        }

        check_no_new_certificates(network, &known)?;
        self.start_issuing_service()?;
        (0..HUBS).try_for_each(|n| wait_for_log_count(network, n, NEW_CERTIFICATE, known[n] + 1))?;
        wait_for_more_acknowledged_publishes(clients)
    }

    /// Takes the issuing CA away while clients publish, and checks that they do not notice.
    fn publish_through_ca_outage(
        &mut self,
        story: &StepReporter,
        network: &mut Network<'_>,
        runtime: &tokio::runtime::Runtime,
        clock: &ShiftedClock,
    ) -> Result<ClientObservations> {
        let clients = Clients::start(runtime.handle(), &self.topology.hubs[AUSTRIA], "away", Box::new(|| 0));
        self.simulate_ca_outage_and_recovery(network, clock, &clients)?;
        check_publishing_was_uninterrupted(story, clients.stop_and_collect_observations(runtime.handle())?)
    }
}

/// Checks that each hub has still logged only its `known` number of new certificates.
fn check_no_new_certificates(network: &Network<'_>, known: &[usize]) -> Result<()> {
    for (hub, known) in network.hubs().zip(known) {
        let count = count_in_log(&hub, NEW_CERTIFICATE)?;
        ensure!(count == *known, "a certificate was issued while the issuing service was stopped");
    }
    Ok(())
}

fn configure_issuing_service_address(site: &HubSite, port: u16) -> Result<()> {
    let mut config = std::fs::File::options().append(true).open(site.config_file())?;
    Ok(write!(config, "\n[certificate]\ndesk = \"127.0.0.1:{port}\"\n")?)
}

fn wait_for_log_count(network: &mut Network<'_>, n: usize, message: &str, times: usize) -> Result<()> {
    network.wait_for(n, &format!("`{message}`"), CHANGE_DEADLINE, |hub| {
        Ok((count_in_log(&hub, message)? >= times).then_some(()))
    })
}

/// Counts the occurrences of `message` in a hub's service log.
fn count_in_log(hub: &Hub<'_>, message: &str) -> Result<usize> {
    Ok(std::fs::read_to_string(hub.site.log_file())?.matches(message).count())
}

fn wait_for_more_acknowledged_publishes(clients: &Clients) -> Result<()> {
    let before = Cell::new(None);
    clients.wait_until("further objects", CHANGE_DEADLINE, |heard| {
        let before = before.get().unwrap_or_else(|| {
            before.set(Some(heard.promises.len()));
            heard.promises.len()
        });
        heard.promises.len() >= before + OBJECTS_BESIDE
    })
}

fn check_publishing_was_uninterrupted(
    story: &StepReporter,
    observations: ClientObservations,
) -> Result<ClientObservations> {
    story.print_text(&format!(
        "Meanwhile {} objects were acknowledged and {} refused.",
        observations.promises.len(),
        observations.refused
    ));
    ensure!(
        observations.refused == 0 && observations.unanswered == 0,
        "publishing was interrupted: {:?}",
        observations.refusal
    );
    Ok(observations)
}

/// Checks that every hub has every acknowledged leaf.
pub(super) fn check_hubs_hold_acknowledged_data(
    story: &StepReporter,
    network: &mut Network<'_>,
    observations: &ClientObservations,
) -> Result<()> {
    network.wait_until_synchronised()?;
    for hub in network.hubs() {
        check_hub_has_acknowledged_data(hub, observations)?;
    }
    story.print_text(&format!(
        "Every leaf of all {} objects is in all {HUBS} copies of the log.",
        observations.promises.len()
    ));
    Ok(())
}

/// Checks that a hub has every acknowledged leaf, and finds a sample of the objects.
fn check_hub_has_acknowledged_data(hub: Hub<'_>, observations: &ClientObservations) -> Result<()> {
    let held: BTreeSet<String> = hub.fetch_all_leaves("AT")?.into_iter().map(|leaf| leaf.leaf_hash).collect();
    for promise in &observations.promises {
        let hashes = promise.leaves.iter().filter_map(|leaf| leaf.hash.as_ref());
        let lost = hashes.filter(|hash| !held.contains(*hash)).count();
        ensure!(lost == 0, "{} lacks {lost} leaves of an acknowledged object", hub.site.name);
    }

    // From before, during and after the changes.
    for promise in observations.promises.iter().step_by(observations.promises.len() / SEARCHES + 1) {
        ensure!(hub.count_search_hits(&promise.value)? > 0, "{} does not find an acknowledged object", hub.site.name);
    }
    Ok(())
}

/// Lets an auditor judge the bundles of all hubs.
pub(super) fn export_and_audit_all_hubs(
    story: &StepReporter,
    programs: &Programs,
    directory: &Path,
    founded: &FoundedConsortiumIds,
    network: &mut Network<'_>,
) -> Result<()> {
    network.wait_until_synchronised()?;
    let mut bundles = Vec::new();
    for hub in network.hubs() {
        let bundle = directory.join(format!("bundle-{}", hub.site.country.to_lowercase()));
        hub.export_bundle(&bundle)?;
        bundles.push(bundle);
    }

    let replay = audit::run_audit_replay(programs, &bundles, &founded.consortium, None)?;
    ensure!(replay.code < FAULT_MIN, "the audit verdict is {}:{}", replay.verdict, replay.format_findings());
    story.print_text(&format!("{}: every signature verifies under the keys of its time.", replay.verdict));
    Ok(())
}
