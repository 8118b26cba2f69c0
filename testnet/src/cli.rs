//! The command line.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Parser, Subcommand, ValueEnum};
use cresset_test_support::ports;

use crate::console;
use crate::founding;
use crate::full_size;
use crate::hub::Hub;
use crate::load;
use crate::month;
use crate::network::Network;
use crate::process::{self, Lifetime, Programs};
use crate::release::{self, ReleaseCommand};
use crate::samples;
use crate::scenario::{
    desk, disk_loss, early_warning, files, first_light, fork, formats, large, members, national, policy,
    policy_examples, renewal, restore, ring, standing, token_faults, upgrade, withdrawal,
};
use crate::sim::command::{self as simulate, Simulate};
use crate::story::Story;
use crate::token;
use crate::topology::Topology;
use crate::torture::{self, Plan as TorturePlan, Torture};

/// Officers of every test network: the smallest number with a quorum below it.
const OFFICERS: usize = 3;

/// Real and simulated networks of hubs on this machine, for demonstrations and tests.
///
/// With CRESSET_TESTNET_POSTGRES=HOST:PORT, real hubs keep their state in that PostgreSQL server (user cresset, database postgres).
#[derive(Debug, Parser)]
#[command(name = "cresset-testnet", version, about, propagate_version = true)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Found a consortium, enrol hubs and leave them running.
    Up {
        /// Hubs.
        #[arg(long, default_value_t = 3)]
        hubs: usize,
        /// Directory of the network; must not exist.
        #[arg(long, value_name = "DIRECTORY", default_value_os_t = default_directory())]
        dir: PathBuf,
        /// Name of the sharing group, which has every hub in it.
        #[arg(long, value_name = "NAME", default_value = "demo")]
        group: String,
        /// Add accounts at every hub and publish a sample event.
        #[arg(long)]
        samples: bool,
        /// Begin a month ago, and fill that month with invented traffic in all formats. Needs a C compiler.
        #[arg(long)]
        month: bool,
    },
    /// Stop the hubs that `up` left running and remove the network.
    Down {
        /// Directory of the network.
        #[arg(long, value_name = "DIRECTORY", default_value_os_t = default_directory())]
        dir: PathBuf,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Show the hubs that `up` left running.
    Status {
        /// Directory of the network.
        #[arg(long, value_name = "DIRECTORY", default_value_os_t = default_directory())]
        dir: PathBuf,
    },
    /// Print loopback ports that are free and that no other test on this machine gets.
    Ports {
        /// How many.
        #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
        count: u16,
    },
    /// Run a story from nothing to its end.
    Scenario {
        /// Which.
        scenario: Scenario,
        /// Directory of the network; a new temporary one if absent.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files: bundles, logs, tokens.
        #[arg(long)]
        keep: bool,
        /// Seed of the moments at which things break.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Hubs of the fork scenario.
        #[arg(long, default_value_t = 10)]
        hubs: usize,
        /// How often each accident of `restore` and each fault of `token-faults` happens.
        #[arg(long, default_value_t = 1)]
        rounds: usize,
        /// Parts of `restore`, separated by commas; all if absent.
        #[arg(long, value_name = "PARTS", value_delimiter = ',')]
        only: Vec<restore::Part>,
        /// Directory with the programs that `upgrade` starts from; the current ones if absent.
        #[arg(long, value_name = "DIRECTORY")]
        from: Option<PathBuf>,
    },
    /// Break things until something gives.
    Torture {
        /// How.
        torture: Torture,
        /// Times.
        #[arg(long, default_value_t = 20)]
        rounds: usize,
        /// Seed of moments, places and hubs.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// `kill` only: 3 for one of three connected hubs, driven through the command line (some 8 s a round).
        #[arg(long, default_value_t = 1)]
        hubs: usize,
        /// Directory of the network; a new temporary one if absent. An interrupted run goes on there.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Benchmark real hubs, beside peers and limits measured in the same run.
    Load {
        #[command(flatten)]
        options: load::Options,
        /// Write the figures as JSON into a file.
        #[arg(long, value_name = "FILE")]
        figures: Option<PathBuf>,
        /// Directory of the network; a new temporary one if absent.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Run real hubs in network namespaces with delay, loss and partitions, while one floods. Needs root.
    FullSize {
        #[command(flatten)]
        options: full_size::Options,
        /// Directory of the network; a new temporary one if absent.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Run the writers, sync engines and heartbeats of many hubs over simulated disks and networks that fail.
    Simulate(Simulate),
    /// Freeze a release, or check the current programs against a frozen one.
    #[command(subcommand)]
    Release(ReleaseCommand),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scenario {
    /// Three hubs share an event under TLP, lose a hub, survive a crash, and are audited.
    FirstLight,
    /// A hub runs twice with one key in a divided network; when it heals, everybody has the proof within seconds.
    Fork,
    /// Officers agree on another policy, a hub adopts one of its own and takes it back, while all publish.
    Policy,
    /// Each example policy of the manual is adopted at a running hub, and changes what it releases or serves.
    PolicyExamples,
    /// A hub changes its log keys, encryption key and certificate while it publishes.
    Renewal,
    /// Hubs lose disks, fences, directories and their way; each comes back by the steps of the recovery guide.
    Restore,
    /// A hub loses its whole disk and comes back from backup, token and recovery file, on tokens with and without ML-DSA.
    DiskLoss,
    /// A hub's token hangs, fails, lies and crashes while the hub publishes.
    TokenFaults,
    /// Officers suspend, reinstate and remove hubs; how soon does every other hub act on it?
    Standing,
    /// Hubs tell each other whom to call; a coordinator and an auditor take part without a log.
    Members,
    /// PyMISP reads a hub as its own organisation, a cleared person and constituents; each sees its share and no trace of the rest.
    National,
    /// Five hubs with a MISP server each, and links between those: every event arrives everywhere once, then there is silence.
    Ring,
    /// An event of 200,000 attributes goes in at one hub, over three hops, and out at the fourth; none needs 256 MiB.
    Large,
    /// Publishes on hold, approved plans, open questions and a review queue, as operators deal with them.
    Desk,
    /// Ordinary files at two hubs: a feed folder, the operator's label, and an event that turns TLP:RED.
    Files,
    /// A sample of every format and the test corpus cross two hubs; no TLP:RED part does.
    Formats,
    /// Three hubs are upgraded one by one while all publish; nothing acknowledged is lost, and the audit is clean.
    Upgrade,
    /// Personal data is withdrawn; it stays gone at a hub that was away and at hubs restored from older backups.
    Withdrawal,
    /// An alert rings by mail and webhook, is acknowledged, and goes on to the CSIRTs network; the audit shows the times.
    EarlyWarning,
}

pub(crate) fn main() -> ExitCode {
    match run(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(command: Command) -> Result<()> {
    match command {
        Command::Up { hubs, dir, group, samples, month } => up(hubs, &dir, &group, Content { samples, month }),
        Command::Down { dir, keep } => down(&dir, keep),
        Command::Status { dir } => status(&dir),
        Command::Ports { count } => print_ports(count),
        Command::Scenario { scenario: Scenario::FirstLight, dir, keep, seed, .. } => {
            in_directory(dir, "first-light", keep, |directory| first_light::run(directory, seed))
        }
        Command::Scenario { scenario: Scenario::Fork, dir, keep, hubs, .. } => {
            in_directory(dir, "fork", keep, |directory| fork::run(directory, hubs))
        }
        Command::Scenario { scenario: Scenario::Policy, dir, keep, .. } => {
            in_directory(dir, "policy", keep, policy::run)
        }
        Command::Scenario { scenario: Scenario::PolicyExamples, dir, keep, .. } => {
            in_directory(dir, "policy-examples", keep, policy_examples::run)
        }
        Command::Scenario { scenario: Scenario::Renewal, dir, keep, .. } => {
            in_directory(dir, "renewal", keep, renewal::run)
        }
        Command::Scenario { scenario: Scenario::Restore, dir, keep, seed, rounds, only, .. } => {
            in_directory(dir, "restore", keep, |directory| restore::run(directory, rounds, seed, &only))
        }
        Command::Scenario { scenario: Scenario::DiskLoss, dir, keep, .. } => {
            in_directory(dir, "disk-loss", keep, disk_loss::run)
        }
        Command::Scenario { scenario: Scenario::TokenFaults, dir, keep, rounds, .. } => {
            in_directory(dir, "token-faults", keep, |directory| token_faults::run(directory, rounds))
        }
        Command::Scenario { scenario: Scenario::Withdrawal, dir, keep, .. } => {
            in_directory(dir, "withdrawal", keep, withdrawal::run)
        }
        Command::Scenario { scenario: Scenario::EarlyWarning, dir, keep, .. } => {
            in_directory(dir, "early-warning", keep, early_warning::run)
        }
        Command::Scenario { scenario: Scenario::Desk, dir, keep, .. } => in_directory(dir, "desk", keep, desk::run),
        Command::Scenario { scenario: Scenario::Files, dir, keep, .. } => in_directory(dir, "files", keep, files::run),
        Command::Scenario { scenario: Scenario::Formats, dir, keep, .. } => {
            in_directory(dir, "formats", keep, formats::run)
        }
        Command::Scenario { scenario: Scenario::Standing, dir, keep, seed, .. } => {
            in_directory(dir, "standing", keep, |directory| standing::run(directory, seed))
        }
        Command::Scenario { scenario: Scenario::Members, dir, keep, .. } => {
            in_directory(dir, "members", keep, members::run)
        }
        Command::Scenario { scenario: Scenario::National, dir, keep, .. } => {
            in_directory(dir, "national", keep, national::run)
        }
        Command::Scenario { scenario: Scenario::Ring, dir, keep, .. } => in_directory(dir, "ring", keep, ring::run),
        Command::Scenario { scenario: Scenario::Large, dir, keep, .. } => in_directory(dir, "large", keep, large::run),
        Command::Scenario { scenario: Scenario::Upgrade, dir, keep, from, .. } => {
            in_directory(dir, "upgrade", keep, |directory| upgrade::run(directory, from.as_deref()))
        }
        Command::Torture { torture, rounds, seed, hubs, dir, keep } => {
            in_directory(dir, "torture", keep, |directory| {
                let plan = TorturePlan { directory, rounds, seed };
                match (torture, hubs) {
                    (_, 1) => torture::one_hub(torture, &plan),
                    (Torture::Kill, 3) => torture::kill_among_three(&plan),
                    _ => bail!("only `torture kill` knows --hubs 3, and no other number"),
                }
            })
        }
        Command::Load { options, figures, dir, keep } => in_directory(dir, "load", keep, |directory| {
            let measured = load::run(directory, &options)?;
            let Some(file) = figures else { return Ok(()) };
            let json = serde_json::to_vec_pretty(&measured)?;
            std::fs::write(&file, json).with_context(|| format!("cannot write `{}`", file.display()))
        }),
        Command::FullSize { options, dir, keep } => {
            in_directory(dir, "full-size", keep, |directory| full_size::run(directory, &options))
        }
        Command::Simulate(arguments) => simulate::run(&arguments),
        Command::Release(command) => in_directory(None, "release", false, |scratch| release::run(&command, scratch)),
    }
}

/// What `up` puts into the hubs.
#[derive(Clone, Copy)]
struct Content {
    samples: bool,
    month: bool,
}

fn up(hubs: usize, directory: &Path, group: &str, content: Content) -> Result<()> {
    let mut programs = Programs::with_any_token()?;
    let mut topology = Topology::create(&absolute(directory)?, hubs, OFFICERS)?;
    programs.clock = content.month.then(|| month::clock(&topology.root)).transpose()?;
    let story = Story::new();
    let members: Vec<&str> = topology.hubs.iter().map(|site| site.country.as_str()).collect();
    let group = founding::GroupPlan { name: group, members: &members };
    let founded = founding::found(&story, &programs, &topology, Some(group))?;
    let group = founded.group.context("the roster has no group")?;
    story.say(&format!("The sharing group has the UUID {}.", crate::fixture::hyphenated(&group)?));
    topology.hubs.iter().try_for_each(console::configure)?;
    let mut network = story.step("Start the hubs", || {
        let mut network = Network::start(&programs, &topology, Lifetime::Detached)?;
        network.wait_until_connected()?;
        for hub in network.hubs() {
            console::add_accounts(hub)?;
            story.say(&format!("{}: cresset --config {}", hub.site.name, hub.site.config().display()));
        }
        Ok(network)
    })?;
    // Saved now, so that `down` finds the hubs if the rest is interrupted.
    let mut running = topology.clone();
    running.hubs.iter_mut().enumerate().for_each(|(n, site)| site.pid = network.pid(n));
    running.save()?;
    if let Some(clock) = &programs.clock {
        story.step("Share a month of invented traffic", || month::pass(&mut network, clock, &group))?;
    }
    if content.samples {
        story.step("Add accounts and an event", || samples::add(&story, &mut network, &topology, &group))?;
    }
    let pids = network.detach();
    topology.hubs.iter_mut().zip(pids).for_each(|(site, pid)| site.pid = pid);
    topology.consortium = Some(founded.consortium);
    topology.save()?;
    println!("\nTry:\n    export PATH={}:$PATH", programs.directory().display());
    samples::suggestions(&topology, content.samples).iter().for_each(|line| println!("    {line}"));
    println!("`doctor` opens the token, and needs {} in front.", token::environment_hint());
    println!("Stop and remove everything: cresset-testnet down --dir {}", topology.root.display());
    Ok(())
}

fn down(directory: &Path, keep: bool) -> Result<()> {
    let mut topology = Topology::load(&absolute(directory)?)?;
    for site in &mut topology.hubs {
        if let Some(pid) = site.pid.take() {
            process::stop_detached(pid, &site.config()).with_context(|| format!("{} does not stop", site.name))?;
            println!("{} stopped.", site.name);
        }
    }
    topology.save()?;
    if !keep {
        std::fs::remove_dir_all(&topology.root)
            .with_context(|| format!("cannot remove `{}`", topology.root.display()))?;
    }
    Ok(())
}

fn status(directory: &Path) -> Result<()> {
    let programs = Programs::with_keys_in_files()?;
    let topology = Topology::load(&absolute(directory)?)?;
    for site in &topology.hubs {
        match Hub::new(&programs, site).status() {
            Ok(status) => println!(
                "{:<12} {} peers, {} leaves, {} objects, gate {}",
                site.name, status.peers, status.size, status.objects, status.gate
            ),
            Err(_) => println!("{:<12} does not answer (log file: {})", site.name, site.log().display()),
        }
    }
    Ok(())
}

fn print_ports(count: u16) -> Result<()> {
    let taken: Vec<String> = (0..count).map(|_| Ok(ports::take()?.to_string())).collect::<Result<_>>()?;
    println!("{}", taken.join(" "));
    Ok(())
}

/// Runs a story in a directory, and removes it unless it is to be kept or the story failed.
fn in_directory(
    directory: Option<PathBuf>,
    name: &str,
    keep: bool,
    story: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let directory = match directory {
        Some(directory) => absolute(&directory)?,
        None => std::env::temp_dir().join(format!("cresset-{name}-{}", std::process::id())),
    };
    let fresh = !directory.exists();
    match story(&directory) {
        Ok(()) if keep => println!("\nEverything is kept in {}.", directory.display()),
        Ok(()) => {
            std::fs::remove_dir_all(&directory).with_context(|| format!("cannot remove `{}`", directory.display()))?
        }
        Err(error) if fresh && directory.exists() => {
            bail!("{error:#}\nnote: logs and data are kept in {}", directory.display())
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

fn default_directory() -> PathBuf {
    std::env::temp_dir().join("cresset-testnet")
}

fn absolute(path: &Path) -> Result<PathBuf> {
    std::path::absolute(path).with_context(|| format!("`{}` is no path", path.display()))
}
