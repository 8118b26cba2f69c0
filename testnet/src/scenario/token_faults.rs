//! Injects token failures while a hub publishes. The hub must resume signing, send no invalid signature, and lose nothing
//! acknowledged.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};

use super::renewal;
use crate::eventually::poll_until_some;
use crate::founding;
use crate::network::Network;
use crate::process::{Programs, run_expecting_exit_codes as run_program};
use crate::story::StepReporter;
use crate::topology::{HubSite, Topology};
use crate::torture::clients::{ClientObservations, Clients};

/// Source of a PKCS#11 proxy module that injects the failures.
const SHIM: &str = include_str!("../../shim/failing_token.c");
const HUBS: usize = 3;
const OFFICERS: usize = 3;
/// The hub whose token fails.
const AUSTRIA: usize = 0;
/// How soon after the end of a fault the next head should be signed. It is printed, not asserted: machines differ.
const RECOVERY_TARGET_S: u64 = 5;
/// Timeout for signing to resume.
const PATIENCE: Duration = Duration::from_secs(60);
/// Acknowledged objects before the first and after the last fault.
const OBJECTS_BESIDE: usize = 20;
/// The log message for a peer that sent invalid data.
const ACCUSATION: &str = "a peer broke the protocol";

/// A token failure: its keyword for the shim, its description, and its duration (zero if instantaneous).
struct InjectedTokenFault {
    keyword: &'static str,
    title: &'static str,
    duration: Duration,
}

const FAULTS: [InjectedTokenFault; 7] = [
    InjectedTokenFault { keyword: "sessions", title: "every session is closed", duration: Duration::ZERO },
    InjectedTokenFault { keyword: "logout", title: "the token is logged out", duration: Duration::ZERO },
    InjectedTokenFault { keyword: "crash", title: "the module crashes its process", duration: Duration::ZERO },
    InjectedTokenFault { keyword: "flip", title: "each signature has a wrong bit", duration: Duration::from_secs(5) },
    InjectedTokenFault { keyword: "fail", title: "every call fails", duration: Duration::from_secs(10) },
    InjectedTokenFault { keyword: "away", title: "the token is pulled out", duration: Duration::from_secs(20) },
    InjectedTokenFault { keyword: "hang", title: "no call returns", duration: Duration::from_secs(30) },
];

/// Makes Austria's token fail in each way `rounds` times while clients publish, and checks that nothing is lost or
/// invalid.
pub(crate) fn run_token_fault_scenario(directory: &Path, rounds: usize) -> Result<()> {
    let programs = Programs::locate()?;
    let topology = Topology::create(directory, HUBS, OFFICERS)?;
    let story = StepReporter::new();
    println!("A token that fails in seven ways, in a hub that publishes.");

    let founded = founding::found_consortium(&story, &programs, &topology, None)?;
    let token = FailingToken::install(&topology.hubs[AUSTRIA], &programs)?;
    let mut network = story.run_step("Start the hubs", || Network::start_connected(&programs, &topology))?;

    let title = format!("Austria publishes, and its token fails {} times", rounds * FAULTS.len());
    let observations = story.run_step(&title, || publish_through_faults(&story, &mut network, &token, rounds))?;

    story.run_step("Nothing is lost", || {
        renewal::check_hubs_hold_acknowledged_data(&story, &mut network, &observations)
    })?;
    story.run_step("Nothing wrong has left the hub", || {
        check_no_protocol_violation_logged(&network)?;
        renewal::export_and_audit_all_hubs(&story, &programs, directory, &founded, &mut network)
    })?;

    network.stop_all()
}

/// Checks that no hub has logged a breach of the protocol.
fn check_no_protocol_violation_logged(network: &Network<'_>) -> Result<()> {
    for hub in network.hubs() {
        let log = std::fs::read_to_string(hub.site.log_file())?;
        ensure!(!log.contains(ACCUSATION), "{} was sent something that does not verify", hub.site.name);
    }
    Ok(())
}

/// Injects each fault `rounds` times while clients publish, and checks that none of their calls is refused or unanswered.
fn publish_through_faults(
    story: &StepReporter,
    network: &mut Network<'_>,
    token: &FailingToken,
    rounds: usize,
) -> Result<ClientObservations> {
    let runtime = tokio::runtime::Runtime::new().context("cannot start the async runtime")?;
    let clients = Clients::start(runtime.handle(), network.hub(AUSTRIA).site, "faults", Box::new(|| 0));
    clients.wait_until("the first objects", PATIENCE, |observations| observations.promises.len() >= OBJECTS_BESIDE)?;

    let rows = inject_all_faults(network, token, rounds)?;
    wait_for_more_acknowledged_objects(&clients)?;
    let observations = clients.stop_and_collect_observations(runtime.handle())?;

    story.print_table(&rows);
    check_all_publishes_acknowledged(story, &observations)?;
    Ok(observations)
}

/// Injects each fault `rounds` times, and returns a table of the times to recover.
fn inject_all_faults(network: &mut Network<'_>, token: &FailingToken, rounds: usize) -> Result<Vec<Vec<String>>> {
    let mut rows = vec![["fault", "lasted", "signs again after"].map(str::to_owned).to_vec()];
    for _ in 0..rounds {
        for fault in &FAULTS {
            let recovery = token
                .inject_fault_and_time_recovery(fault, network)
                .with_context(|| format!("when {}", fault.title))?;
            rows.push(vec![
                fault.title.to_owned(),
                format!("{} s", fault.duration.as_secs()),
                format!("{:.1} s (target: {RECOVERY_TARGET_S} s)", recovery.as_secs_f64()),
            ]);
        }
    }
    Ok(rows)
}

/// Prints what the clients saw, and checks that every call was acknowledged.
fn check_all_publishes_acknowledged(story: &StepReporter, observations: &ClientObservations) -> Result<()> {
    story.print_text(&format!(
        "Meanwhile {} objects were acknowledged, {} refused, and {} calls stayed without an answer.",
        observations.promises.len(),
        observations.refused,
        observations.unanswered
    ));
    let is_uninterrupted = observations.refused == 0 && observations.unanswered == 0;
    ensure!(is_uninterrupted, "publishing was interrupted: {:?}", observations.refusal);
    Ok(())
}

/// Waits until the hub has acknowledged [`OBJECTS_BESIDE`] more objects than now.
fn wait_for_more_acknowledged_objects(clients: &Clients) -> Result<()> {
    let count = std::cell::Cell::new(0);
    clients.wait_until("their count", PATIENCE, |observations| {
        count.set(observations.promises.len());
        true
    })?;

    clients.wait_until("objects after the last fault", PATIENCE, |observations| {
        observations.promises.len() >= count.get() + OBJECTS_BESIDE
    })
}

/// Compiles the module that injects the failures in `directory`, and returns the library's path.
fn compile_token_fault_injector(directory: &Path) -> Result<PathBuf> {
    let source = directory.join("failing_token.c");
    let library = directory.join("failing_token.so");
    std::fs::write(&source, SHIM)?;

    let mut compiler = Command::new("cc");
    compiler.args(["-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(&source);
    run_program(&mut compiler, &[0]).context("cannot build the failing token\nhint: a C compiler is needed")?;
    Ok(library)
}

/// The file through which the shim is told what to do.
pub(super) struct FailingToken {
    fault_file: PathBuf,
}

impl FailingToken {
    /// Builds the shim and puts it between a hub and its token.
    pub(super) fn install(site: &HubSite, programs: &Programs) -> Result<Self> {
        let module = programs.softtoken.as_ref().context("the hub's keys are in files")?;
        let directory = site.directory.join("failing-token");
        std::fs::create_dir(&directory)?;

        let library = compile_token_fault_injector(&directory)?;
        symlink(module, directory.join("module.so"))?;

        let config = std::fs::read_to_string(site.config_file())?;
        let real = module.display().to_string();
        let failing = library.display().to_string();
        ensure!(config.contains(&real), "the configuration of test hubs has changed");
        std::fs::write(site.config_file(), config.replace(&real, &failing))?;
        Ok(Self { fault_file: directory.join("fault") })
    }

    /// Makes the token fail in the way that the shim calls `keyword`.
    pub(super) fn start_fault(&self, keyword: &str) -> Result<()> {
        // Rename atomically, so that the shim never reads a partial keyword.
        let draft = self.fault_file.with_extension("draft");
        std::fs::write(&draft, keyword)?;
        Ok(std::fs::rename(&draft, &self.fault_file)?)
    }

    pub(super) fn end_fault(&self) -> Result<()> {
        Ok(std::fs::remove_file(&self.fault_file)?)
    }

    pub(super) fn has_counted_failed_login(&self) -> bool {
        self.fault_file.with_file_name("failed-logins").exists()
    }

    /// Injects a failure, and returns the time from its end until the hub signs again.
    fn inject_fault_and_time_recovery(
        &self,
        fault: &InjectedTokenFault,
        network: &mut Network<'_>,
    ) -> Result<Duration> {
        let peers = network.hub(AUSTRIA).fetch_status()?.peers;
        self.start_fault_and_wait(fault)?;

        // The hub must keep answering, and keep its connections, while its token fails.
        let status = network.hub(AUSTRIA).fetch_status().context("the hub does not answer meanwhile")?;
        ensure!(status.peers == peers, "of {peers} connections {} are left", status.peers);

        let ended = Instant::now();
        if !fault.duration.is_zero() {
            ensure!(status.signed_size < status.size, "the fault did not reach the hub");
            self.end_fault()?;
        }

        network.wait_for(AUSTRIA, "Austria to sign again", PATIENCE, |hub| {
            Ok((hub.fetch_status()?.signed_size > status.signed_size).then_some(()))
        })?;
        Ok(ended.elapsed())
    }

    /// Writes the file that makes the token fail, and waits until the fault has happened or has lasted its time.
    fn start_fault_and_wait(&self, fault: &InjectedTokenFault) -> Result<()> {
        let began = Instant::now();

        self.start_fault(fault.keyword)?;

        // The shim deletes the file of an instantaneous fault; any other lasts until the caller deletes it.
        if fault.duration.is_zero() {
            poll_until_some("the fault to happen", PATIENCE, || Ok((!self.fault_file.exists()).then_some(())))
        } else {
            poll_until_some("the fault to pass", fault.duration + PATIENCE, || {
                Ok((began.elapsed() >= fault.duration).then_some(()))
            })
        }
    }
}
