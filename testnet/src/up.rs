//! `cresset-testnet up`: founds a network and leaves its hubs running.

use std::path::PathBuf;

use anyhow::{Context, Result};
use clap::Args;
use cresset_test_support::ports;

use crate::accounts::Account;
use crate::founding::{self, GroupPlan};
use crate::network::Network;
use crate::preload::ShiftedClock;
use crate::process::{DaemonLifetime, Programs};
use crate::story::StepReporter;
use crate::topology::{Topology, absolute_path, default_directory};
use crate::{description, fixture, month, samples, token};

/// The smallest number of officers for which a quorum is not everyone.
const OFFICERS: usize = 3;

/// Options of the `up` command.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of hubs.
    #[arg(long, default_value_t = 3)]
    hubs: usize,
    /// The hubs' countries, separated by commas, in place of --hubs.
    #[arg(long, value_name = "CODES", value_delimiter = ',', conflicts_with_all = ["hubs", "month"])]
    countries: Vec<String>,
    /// Directory of the network; must not exist.
    #[arg(long, value_name = "DIRECTORY", default_value_os_t = default_directory())]
    dir: PathBuf,
    /// Name of the sharing group, which has every hub in it.
    #[arg(long, value_name = "NAME", default_value = "demo")]
    group: String,
    /// Add accounts at every hub and publish a sample event.
    #[arg(long)]
    samples: bool,
    /// Generate a month of fictional history in all formats. Needs a C compiler.
    #[arg(long)]
    month: bool,
    /// Keep all keys in files, even if a PKCS#11 token is available.
    #[arg(long)]
    keys_in_files: bool,
    /// Add this account at every hub, as in "soc@bank.example --kind constituent". Can be repeated.
    #[arg(long = "account", value_name = "NAME OPTIONS")]
    accounts: Vec<Account>,
    /// Print the hubs, their addresses and API keys as JSON. Progress goes to standard error.
    #[arg(long)]
    json: bool,
}

/// Runs `cresset-testnet up`, which gives a developer a working consortium on one machine. Creates its keys and
/// member list, starts the hubs, and adds demonstration data if asked. Leaves everything running in the background,
/// and prints how to use it.
pub(crate) fn found_and_start_network(options: &Options) -> Result<()> {
    // Find the programs, and lay out the network's directories and ports (its topology).
    let mut programs = locate_programs(options)?;
    let mut topology = create_topology(options)?;
    let desk_port = ports::reserve_free_port()?;
    topology.desk_port = Some(desk_port);

    // A month of invented traffic needs a clock that starts in the past.
    programs.clock = if options.month { Some(month::create_clock_at_month_start(&topology.root)?) } else { None };

    // With `--json`, standard output is reserved for the result.
    let story = if options.json { StepReporter::on_stderr() } else { StepReporter::new() };
    let (consortium, group) = create_consortium_with_group(&story, &programs, &topology, &options.group)?;
    let group_uuid = fixture::hyphenated(&group)?;
    story.print_text(&format!("The sharing group has the UUID {group_uuid}."));
    topology.consortium = Some(consortium.clone());
    add_consoles(&mut topology)?;

    // The "desk" is the service that renews the hubs' certificates.
    let desk = founding::start_issuing_service(&programs, &topology, &consortium, desk_port, DaemonLifetime::Detached)?;
    topology.desk_pid = Some(desk.pid());

    // The network borrows `topology`, so process ids and API keys go into a copy.
    let mut running = topology.clone();
    let mut network = story.run_step("Start the hubs", || {
        start_hubs_and_add_accounts(&story, &programs, &topology, &mut running, options)
    })?;

    // Add the demonstration data that was asked for.
    if let Some(clock) = &programs.clock {
        appoint_warning_recipient(&programs, &topology, &network, &consortium)?;
        generate_month_of_traffic(&story, &mut network, clock, &group)?;
    }
    if options.samples {
        story.run_step("Add accounts and an event", || {
            add_sample_accounts_and_event(&story, &mut network, &topology, &mut running, &group)
        })?;
    }

    // From here on, the daemons outlive this process.
    running.save()?;
    network.detach();
    desk.detach();

    print_network(&programs, &running, options, &group_uuid);
    Ok(())
}

fn locate_programs(options: &Options) -> Result<Programs> {
    if options.keys_in_files { Programs::locate_without_token() } else { Programs::locate_with_optional_token() }
}

/// Gives each hub a web console, and records its port.
fn add_consoles(topology: &mut Topology) -> Result<()> {
    for site in &mut topology.hubs {
        site.console_port = Some(site.add_console()?);
    }
    Ok(())
}

/// Prints the running network as JSON for scripts, or as next steps for a person.
fn print_network(programs: &Programs, running: &Topology, options: &Options, group_uuid: &str) {
    if options.json {
        println!("{:#}", description::describe_network(running, &options.group, group_uuid));
    } else {
        print_next_steps(programs, running, options);
    }
}

/// Founds the consortium with a sharing group of all hubs, and returns the ids of both.
fn create_consortium_with_group(
    story: &StepReporter,
    programs: &Programs,
    topology: &Topology,
    name: &str,
) -> Result<(String, String)> {
    let members: Vec<&str> = topology.hubs.iter().map(|site| site.country.as_str()).collect();
    let founded = founding::found_consortium(story, programs, topology, Some(GroupPlan { name, members: &members }))?;
    Ok((founded.consortium, founded.group.context("the roster has no group")?))
}

/// Gives the second hub, if there is one, the role to which early warnings go.
fn appoint_warning_recipient(
    programs: &Programs,
    topology: &Topology,
    network: &Network<'_>,
    consortium: &str,
) -> Result<()> {
    let Some(site) = topology.hubs.get(1) else { return Ok(()) };
    let roster = founding::issue_roster_with_role(programs, topology, consortium, 2, (site, "csirts-network"))?;
    network.hubs().try_for_each(|hub| hub.import_roster(&roster))
}

fn generate_month_of_traffic(
    story: &StepReporter,
    network: &mut Network<'_>,
    clock: &ShiftedClock,
    group: &str,
) -> Result<()> {
    story.run_step("Share a month of invented traffic", || month::generate_traffic(network, clock, group))
}

/// Adds the sample accounts, whose keys go into `running`, and publishes the sample event.
fn add_sample_accounts_and_event(
    story: &StepReporter,
    network: &mut Network<'_>,
    topology: &Topology,
    running: &mut Topology,
    group: &str,
) -> Result<()> {
    add_accounts(network, running, &Account::samples())?;
    story.print_text(
        "Every hub has the accounts misp, analyst and hospital. Their API keys are NAME.key in its directory.",
    );
    samples::publish_sample_event(story, network, topology, group)
}

/// Starts the hubs and adds their accounts. Records process ids and API keys in `running`.
fn start_hubs_and_add_accounts<'a>(
    story: &StepReporter,
    programs: &'a Programs,
    topology: &'a Topology,
    running: &mut Topology,
    options: &Options,
) -> Result<Network<'a>> {
    let mut network = Network::start(programs, topology, DaemonLifetime::Detached)?;

    // Saved now, so that `down` finds the hubs if the rest is interrupted.
    for (n, site) in running.hubs.iter_mut().enumerate() {
        site.pid = network.pid(n);
    }
    running.save()?;

    network.wait_until_connected()?;
    add_accounts(&network, running, &[&Account::staff()[..], &options.accounts].concat())?;
    for site in &topology.hubs {
        story.print_text(&format!("{}: cresset --config {}", site.name, site.config_file().display()));
    }
    Ok(network)
}

fn create_topology(options: &Options) -> Result<Topology> {
    let root = absolute_path(&options.dir)?;
    if options.countries.is_empty() {
        return Topology::create(&root, options.hubs, OFFICERS);
    }

    let countries = Vec::from_iter(options.countries.iter().map(String::as_str));
    Topology::create_for_countries(&root, &countries, OFFICERS)
}

fn print_next_steps(programs: &Programs, topology: &Topology, options: &Options) {
    println!("\nTry:\n    export PATH={}:$PATH", programs.directory().display());
    for line in samples::suggest_commands(topology, options.samples) {
        println!("    {line}");
    }
    println!("`doctor` opens the token, so prefix that command with {}.", token::format_token_environment_variables());
    println!("Stop and remove everything: cresset-testnet down --dir {}", topology.root.display());
}

fn add_accounts(network: &Network<'_>, running: &mut Topology, accounts: &[Account]) -> Result<()> {
    for (hub, site) in network.hubs().zip(&mut running.hubs) {
        for account in accounts {
            site.accounts.insert(account.name.clone(), account.create_and_save_key(hub)?);
        }
    }
    Ok(())
}
