//! Commands for the hubs that `up` left running: `status`, `hub`, `roster` and `down`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Subcommand;
use rustix::process::{Pid, Signal, kill_process};

use crate::eventually::poll_until_some;
use crate::hub::Hub;
use crate::network::Network;
use crate::process::{DaemonLifetime, Programs, STOP_DEADLINE};
use crate::topology::{HubSite, Topology, absolute_path};
use crate::{description, founding};

/// What to do with one hub.
#[derive(Debug, Subcommand)]
pub(crate) enum DetachedHubAction {
    /// Shut the hub down gracefully, and wait until it has exited.
    Stop,
    /// Kill the hub with SIGKILL, as in a crash.
    Kill,
    /// Start the hub (and the issuing service, if it is stopped), and wait until it responds.
    Start,
    /// Restart the hub.
    Restart,
    /// Append to the hub's configuration, and reload it if the hub is running.
    Configure {
        /// The lines to append.
        toml: String,
    },
    /// Prepare a second machine for the hub, with the same token, an empty disk and other ports. Starts nothing.
    AddMachine {
        /// Directory of that machine; must not exist.
        directory: PathBuf,
    },
}

/// Stops, starts or reconfigures the hub of `country` in a test network that `cresset-testnet up` left running in
/// `directory`. Prints the hub's description as JSON, for scripts.
pub(crate) fn run_hub_action(directory: &Path, country: &str, action: &DetachedHubAction) -> Result<()> {
    // The topology is the saved description of the network, and a site is one hub's entry in it.
    let mut topology = Topology::load(&absolute_path(directory)?)?;
    let index = find_hub_index(&topology, directory, country)?;
    let mut site = topology.hubs[index].clone();

    match action {
        DetachedHubAction::Stop => stop_hub(&mut site, Signal::TERM)?,
        DetachedHubAction::Kill => stop_hub(&mut site, Signal::KILL)?,
        DetachedHubAction::Start => start_hub_and_issuing_service(&mut topology, &mut site)?,
        DetachedHubAction::Restart => {
            stop_hub(&mut site, Signal::TERM)?;
            start_hub_and_issuing_service(&mut topology, &mut site)?;
        }
        DetachedHubAction::Configure { toml } => append_config_and_reload(&site, toml)?,
        DetachedHubAction::AddMachine { directory } => {
            // The network does not record the added machine, so there is nothing to save.
            println!("{:#}", description::describe_hub(&site.create_second_machine_site(absolute_path(directory)?)?));
            return Ok(());
        }
    }

    // Later commands need the new process id.
    topology.hubs[index] = site;
    topology.save()?;
    println!("{:#}", description::describe_hub(&topology.hubs[index]));
    Ok(())
}

/// Finds the hub of a country, whose code may be in either case.
fn find_hub_index(topology: &Topology, directory: &Path, country: &str) -> Result<usize> {
    let index = topology.hubs.iter().position(|site| site.country.eq_ignore_ascii_case(country));
    index.with_context(|| format!("the network in `{}` has no hub `{country}`", directory.display()))
}

/// Appends to a hub's configuration. SIGHUP makes a running hub reload it.
fn append_config_and_reload(site: &HubSite, toml: &str) -> Result<()> {
    site.append_config(toml)?;
    if let Some(process) = find_hub_process(site) {
        kill_process(process, Signal::HUP)?;
    }
    Ok(())
}

/// Has the officers sign the next version of the roster, and gives it to the hubs that run.
pub(crate) fn issue_and_import_next_roster(directory: &Path, options: &[String]) -> Result<()> {
    // The officers' configurations name their tokens.
    let programs = Programs::locate_without_token()?;
    let topology = Topology::load(&absolute_path(directory)?)?;
    let consortium = topology.consortium.as_deref().context("the consortium was never founded")?;
    let mut version = 1;
    while founding::roster_file(&topology, version).exists() {
        version += 1;
    }
    let options: Vec<&str> = options.iter().map(String::as_str).collect();
    let roster = founding::change_roster(&programs, &topology, consortium, version, &options)?;
    for site in topology.hubs.iter().filter(|site| find_hub_process(site).is_some()) {
        Hub::new(&programs, site).import_roster(&roster)?;
    }
    println!("Roster version {version} is in force.");
    Ok(())
}

/// Stops every hub and the issuing service, and removes the network unless it is to be kept.
pub(crate) fn tear_down_network(directory: &Path, keep: bool) -> Result<()> {
    let mut topology = Topology::load(&absolute_path(directory)?)?;
    for site in topology.hubs.iter_mut().filter(|site| site.pid.is_some()) {
        stop_hub(site, Signal::TERM)?;
        println!("{} stopped.", site.name);
    }
    if let Some(desk) = find_issuing_service_process(&topology) {
        kill_process(desk, Signal::TERM)?;
        poll_until_some("the issuing service to end", STOP_DEADLINE, || Ok(has_ended(desk).then_some(())))?;
    }
    topology.save()?;
    if !keep {
        std::fs::remove_dir_all(&topology.root)
            .with_context(|| format!("cannot remove `{}`", topology.root.display()))?;
    }
    Ok(())
}

/// Prints a line for each hub.
pub(crate) fn print_status(directory: &Path) -> Result<()> {
    let programs = Programs::locate_without_token()?;
    let topology = Topology::load(&absolute_path(directory)?)?;
    for site in &topology.hubs {
        match Hub::new(&programs, site).fetch_status() {
            Ok(status) => println!(
                "{:<12} {} peers, {} leaves, {} objects, gate {}",
                site.name, status.peers, status.size, status.objects, status.gate
            ),
            Err(_) => println!("{:<12} does not answer (log file: {})", site.name, site.log_file().display()),
        }
    }
    Ok(())
}

fn start_hub_and_issuing_service(topology: &mut Topology, site: &mut HubSite) -> Result<()> {
    ensure!(find_hub_process(site).is_none(), "{} is already running", site.name);
    // The hub's configuration names its token.
    let programs = Programs::locate_without_token()?;
    if let (Some(port), Some(consortium), None) =
        (topology.desk_port, &topology.consortium, find_issuing_service_process(topology))
    {
        let desk = founding::start_issuing_service(&programs, topology, consortium, port, DaemonLifetime::Detached)?;
        topology.desk_pid = Some(desk.detach());
        topology.save()?;
    }
    let alone = Topology { hubs: vec![site.clone()], ..topology.clone() };
    site.pid = Network::start(&programs, &alone, DaemonLifetime::Detached)?.detach().pop().flatten();
    Ok(())
}

fn stop_hub(site: &mut HubSite, signal: Signal) -> Result<()> {
    if let Some(process) = find_hub_process(site) {
        kill_process(process, signal)?;
        poll_until_some("the daemon to end", STOP_DEADLINE, || Ok(has_ended(process).then_some(())))
            .with_context(|| format!("{} does not stop", site.name))?;
    }
    site.pid = None;
    Ok(())
}

fn find_hub_process(site: &HubSite) -> Option<Pid> {
    find_process_with_config(site.pid?, &site.config_file())
}

fn find_issuing_service_process(topology: &Topology) -> Option<Pid> {
    find_process_with_config(topology.desk_pid?, &founding::keyholder_file(&topology.issuing_authority))
}

/// The process, if its command line names this configuration. Process ids are reused.
fn find_process_with_config(pid: u32, config: &Path) -> Option<Pid> {
    let line = std::fs::read(format!("/proc/{pid}/cmdline")).ok()?;
    let is_ours = String::from_utf8_lossy(&line).split('\0').any(|argument| Path::new(argument) == config);
    if !is_ours {
        return None;
    }

    Pid::from_raw(i32::try_from(pid).ok()?)
}

/// Ports and file locks are free only when the last thread has ended. A zombie that nobody reaps holds none.
fn has_ended(process: Pid) -> bool {
    let Ok(threads) = std::fs::read_dir(format!("/proc/{}/task", process.as_raw_nonzero())) else { return true };
    let mut states = threads.flatten().filter_map(|thread| std::fs::read_to_string(thread.path().join("status")).ok());
    states.all(|status| status.contains("State:\tZ"))
}
