//! The command line.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, Result, bail};
use clap::{Args, Parser, Subcommand, ValueEnum};
use cresset_sim::command::{self as simulate, SimulateArgs};
use cresset_test_support::ports;

use crate::detached;
use crate::full_size;
use crate::load;
use crate::model::{self, ModelOptions};
use crate::release::{self, ReleaseCommand};
use crate::scenario::{
    attachments, clock_and_disk, dead_token, desk, diagnosis, disk_loss, early_warning, files, firewalls, first_light,
    fork, formats, health, history, large, long_chain, matching, members, national, policy, policy_examples, renewal,
    restore, restrictions, ring, roster_split, standing, ten_years, token_faults, transfer_ring, transfers, trial,
    upgrade, withdrawal,
};
use crate::stand_ins;
use crate::topology::{absolute_path, default_directory};
use crate::torture::{self, Plan as TorturePlan, Torture};
use crate::up;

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
    /// Create a consortium, enrol hubs and leave them running.
    Up(up::Options),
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
    /// Stop, start or configure a hub created by `up`, and print its description as JSON.
    Hub {
        /// The hub's country, such as AT.
        country: String,
        #[command(subcommand)]
        action: detached::DetachedHubAction,
        /// Directory of the network.
        #[arg(long, global = true, value_name = "DIRECTORY", default_value_os_t = default_directory())]
        dir: PathBuf,
    },
    /// Sign a new roster version for a network created by `up`, and import it at the running hubs.
    Roster {
        /// Directory of the network.
        #[arg(long, value_name = "DIRECTORY", default_value_os_t = default_directory())]
        dir: PathBuf,
        /// The changes, as options of `cresset-pki roster next`.
        #[arg(last = true, required = true, value_name = "OPTIONS")]
        options: Vec<String>,
    },
    /// Run the hubs of `cresset trial` until standard input ends, and then delete them.
    StandIns(stand_ins::Options),
    /// Print free loopback ports, reserved against other tests on this machine.
    Ports {
        /// Number of ports.
        #[arg(value_parser = clap::value_parser!(u16).range(1..=1000))]
        count: u16,
    },
    /// Run an end-to-end scenario on a new network.
    Scenario(ScenarioArgs),
    /// Take real hubs through changes, disturbances and restrictions, and compare what they serve with a reference model.
    Model {
        #[command(flatten)]
        options: ModelOptions,
        /// Directory of the networks; a new temporary one by default.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
    },
    /// Inject crashes or storage faults repeatedly, and check the result each time.
    Torture {
        /// The kind of fault.
        torture: Torture,
        /// Number of rounds.
        #[arg(long, default_value_t = 20)]
        rounds: usize,
        /// Random seed for the timing and location of faults.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        /// Number of hubs. `kill` also accepts 3, and then kills one of three connected hubs (about 8 s per round).
        #[arg(long, default_value_t = 1)]
        hubs: usize,
        /// Directory of the network; a new temporary one by default. An interrupted run resumes there.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Benchmark real hubs, and measure other software and hardware limits for comparison.
    Load {
        #[command(flatten)]
        options: load::Options,
        /// Write the results to a JSON file.
        #[arg(long, value_name = "FILE")]
        figures: Option<PathBuf>,
        /// Directory of the network; a new temporary one by default.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Run real hubs in network namespaces with delay, loss and partitions, while one floods. Needs root.
    FullSize {
        #[command(flatten)]
        options: full_size::FullSizeOptions,
        /// Directory of the network; a new temporary one by default.
        #[arg(long, value_name = "DIRECTORY")]
        dir: Option<PathBuf>,
        /// Keep the files.
        #[arg(long)]
        keep: bool,
    },
    /// Run the writers, sync engines and heartbeats of many hubs over simulated disks and networks that fail.
    Simulate(SimulateArgs),
    /// Freeze a release, or check the current programs against a frozen one.
    #[command(subcommand)]
    Release(ReleaseCommand),
}

#[derive(Debug, Args)]
struct ScenarioArgs {
    /// The scenario to run.
    scenario: Scenario,
    /// Directory of the network; a new temporary one by default.
    #[arg(long, value_name = "DIRECTORY")]
    dir: Option<PathBuf>,
    /// Keep the files: bundles, logs, tokens.
    #[arg(long)]
    keep: bool,
    /// Random seed for the timing of faults.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of hubs in the `fork` scenario.
    #[arg(long, default_value_t = 10)]
    hubs: usize,
    /// Repetitions of each fault in `restore` and `token-faults`.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
    /// Size of the file in `attachments`, in MiB. The run needs three times as much room.
    #[arg(long, default_value_t = 96, value_parser = clap::value_parser!(u64).range(64..65_536))]
    mib: u64,
    /// Number of attributes of each event in `large`.
    #[arg(long, default_value_t = 200_000, value_parser = clap::value_parser!(u32).range(2..=200_000))]
    attributes: u32,
    /// Number of roster versions in `long-chain`. Each takes about 12 MB of disk.
    #[arg(long, default_value_t = 800, value_parser = clap::value_parser!(u64).range(11..=4_000))]
    versions: u64,
    /// How many of those versions change the quorum. A hub verifies each such version when it starts.
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(0..=10))]
    quorum_changes: u64,
    /// Parts of `restore` or `bridged`, separated by commas; all by default. An unknown name lists them.
    #[arg(long, value_name = "PARTS", value_delimiter = ',')]
    only: Vec<String>,
    /// Directory with the programs that `upgrade` starts from; the current ones by default. They must be of release
    /// 0.5.0 or later. In `bridged`, the partner runs them. In `dead-token`, they enrol
    /// the hubs, and one peer keeps them.
    #[arg(long, value_name = "DIRECTORY")]
    from: Option<PathBuf>,
    /// Directory with the frozen releases whose data `upgrade` and `adoption` open; testnet/releases by default.
    #[arg(long, value_name = "DIRECTORY")]
    releases: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scenario {
    /// Three hubs share an event under TLP, lose a hub, survive a crash, and are audited.
    FirstLight,
    /// Two nodes sign with one key in a partitioned network; once it heals, every hub proves the fork.
    Fork,
    /// The consortium policy changes, and a hub adopts and reverts a national policy, while all hubs publish.
    Policy,
    /// Each example policy of the manual is adopted at a running hub, and changes what it releases or serves.
    PolicyExamples,
    /// A hub changes its log keys, encryption key and certificate while it publishes.
    Renewal,
    /// Ten years on a shifted clock, with rotations, a late member, a new root and outages. Counts commands and files.
    TenYears,
    /// Hubs lose disks, fences and directories, and recover by following the recovery guide.
    Restore,
    /// A hub loses its whole disk and comes back from backup, token and recovery file, on tokens with and without ML-DSA.
    DiskLoss,
    /// A hub loses its token and its disk, and returns on an empty token as the same member.
    DeadToken,
    /// A hub's token hangs, fails, returns wrong signatures and crashes while the hub publishes.
    TokenFaults,
    /// Officers suspend, reinstate and remove hubs; measures how soon the other hubs react.
    Standing,
    /// Hubs exchange contact details; a coordinator and an auditor take part without a log.
    Members,
    /// Hubs that join late get the earlier objects of a group or of the consortium, and the auditor lists them.
    History,
    /// PyMISP reads a hub as its own organisation, a cleared person and constituents; each sees its share and no trace of the rest.
    National,
    /// Five hubs with interconnected MISP servers: every event arrives everywhere once, without loops.
    Ring,
    /// An event of 200,000 attributes goes in at one hub, over three hops, and out at the fourth; none needs 256 MiB.
    Large,
    /// Operators handle delayed publishes, plan approvals, open questions and the review queue.
    Desk,
    /// What operators are told about absent hubs, queued releases, a wrong clock and an expired roster.
    Diagnosis,
    /// A clock jump destroys nothing, and a full disk stops no restriction.
    ClockAndDisk,
    /// One officer signs two chains of rosters; the hubs name the conflict, and the one that was split off returns.
    RosterSplit,
    /// A hub joins 27 hubs that have many roster versions, restarts and passes the chain on, in bounded memory.
    LongChain,
    /// Readiness while an HSM is locked or signs wrongly, and backups that are verified and pruned.
    Health,
    /// Two hubs that only dial, one of them through Squid, exchange TLP:RED and an attachment through a carrier.
    Firewalls,
    /// Ordinary files at two hubs: a feed directory, the operator's label, and an event that turns TLP:RED.
    Files,
    /// `cresset trial` counts as a real publish does, only reads MISP, and leaves nothing behind.
    Trial,
    /// A large file survives crashes of both hubs, works with curl and tus, and is unreadable after withdrawal.
    Attachments,
    /// A sample of every format and the test corpus cross two hubs; no TLP:RED part does.
    Formats,
    /// Events cross a bridge and an air gap, redacted and with a verified origin, while files are lost and hubs killed.
    Transfers,
    /// Withdrawal, erasure, suspension and restore have the same effect on both sides of a bridge.
    Bridged,
    /// Three consortia with bridges to each other: every event arrives once, without loops.
    TransferRing,
    /// Private matching, with offline hubs, approvals, quotas and an audit.
    Matching,
    /// A rolling upgrade of three publishing hubs, and an upgrade from each frozen release, with audits.
    Upgrade,
    /// The consortium of release 0.3.0 adopts the issuing service, carried proposals, history and a new root.
    Adoption,
    /// Personal data is withdrawn; it stays gone at a hub that was away and at hubs restored from older backups.
    Withdrawal,
    /// Restrictions made after a backup survive a restore, or the operator is told to repeat them.
    Restrictions,
    /// An alert is delivered by mail and webhook, acknowledged, and forwarded to the CSIRTs network; the audit shows the times.
    EarlyWarning,
}

pub(crate) fn main() -> ExitCode {
    match run_subcommand(Cli::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Runs one subcommand of `cresset-testnet`, the developers' tool for running several hubs on one machine. Most
/// tests work in a scratch directory, which is removed on success unless `keep` is set. Those that have no such
/// option pass `false`.
fn run_subcommand(command: Command) -> Result<()> {
    match command {
        // Commands that manage a network of hubs running in the background.
        Command::Up(options) => up::found_and_start_network(&options),
        Command::Down { dir, keep } => detached::tear_down_network(&dir, keep),
        Command::Status { dir } => detached::print_status(&dir),
        Command::Hub { country, action, dir } => detached::run_hub_action(&dir, &country, &action),
        Command::Roster { dir, options } => detached::issue_and_import_next_roster(&dir, &options),
        Command::StandIns(options) => stand_ins::run_until_input_ends(&options),
        Command::Ports { count } => reserve_and_print_ports(count),

        // Tests and benchmarks, which set up what they need themselves.
        Command::Scenario(arguments) => run_scenario(arguments),
        Command::Model { options, dir } => {
            run_in_scratch_directory(dir, "model", false, |directory| model::run(directory, &options))
        }
        Command::Torture { torture, rounds, seed, hubs, dir, keep } => {
            run_in_scratch_directory(dir, "torture", keep, |directory| {
                run_torture(torture, hubs, &TorturePlan { directory, rounds, seed })
            })
        }
        Command::Load { options, figures, dir, keep } => run_in_scratch_directory(dir, "load", keep, |directory| {
            run_benchmarks_and_save_results(directory, &options, figures.as_deref())
        }),
        Command::FullSize { options, dir, keep } => run_in_scratch_directory(dir, "full-size", keep, |directory| {
            full_size::run_full_size_test(directory, &options)
        }),
        Command::Simulate(arguments) => simulate::run_simulation_command(&arguments),
        Command::Release(command) => {
            run_in_scratch_directory(None, "release", false, |scratch| release::run_release_command(&command, scratch))
        }
    }
}

/// Runs a torture test on as many hubs as asked, if it supports that number.
fn run_torture(torture: Torture, hubs: usize, plan: &TorturePlan<'_>) -> Result<()> {
    match (torture, hubs) {
        (_, 1) => torture::run_on_one_hub(torture, plan),
        (Torture::Kill, 3) => torture::run_three_hub_kill_test(plan),
        _ => bail!("--hubs must be 1; only `torture kill` also accepts 3"),
    }
}

/// Runs the benchmarks, and writes their results to the file `figures` if one is given.
fn run_benchmarks_and_save_results(directory: &Path, options: &load::Options, figures: Option<&Path>) -> Result<()> {
    let measured = load::run_benchmarks(directory, options)?;
    let Some(file) = figures else { return Ok(()) };
    let json = serde_json::to_vec_pretty(&measured)?;
    std::fs::write(file, json).with_context(|| format!("cannot write `{}`", file.display()))
}

/// Runs the chosen scenario, an end-to-end test with real hubs, and passes it the options that apply to it. It
/// works in `dir`, or in a temporary directory named after it, which is removed on success unless `keep` is set.
fn run_scenario(arguments: ScenarioArgs) -> Result<()> {
    let ScenarioArgs {
        scenario,
        dir,
        keep,
        seed,
        hubs,
        rounds,
        mib,
        attributes,
        versions,
        quorum_changes,
        only,
        from,
        releases,
    } = arguments;

    match scenario {
        Scenario::FirstLight => run_in_scratch_directory(dir, "first-light", keep, |directory| {
            first_light::run_introductory_demo(directory, seed)
        }),
        Scenario::Fork => {
            run_in_scratch_directory(dir, "fork", keep, |directory| fork::run_fork_scenario(directory, hubs))
        }
        Scenario::Policy => run_in_scratch_directory(dir, "policy", keep, policy::run_policy_change_scenario),
        Scenario::PolicyExamples => run_in_scratch_directory(dir, "policy-examples", keep, policy_examples::run),
        Scenario::TenYears => run_in_scratch_directory(dir, "ten-years", keep, ten_years::run_ten_year_scenario),
        Scenario::Renewal => run_in_scratch_directory(dir, "renewal", keep, renewal::run_key_renewal_scenario),
        Scenario::Restore => {
            let only = parse_parts_or_exit(&only);
            run_in_scratch_directory(dir, "restore", keep, |directory| {
                restore::run_restore_scenario(directory, rounds, seed, &only)
            })
        }
        Scenario::DiskLoss => run_in_scratch_directory(dir, "disk-loss", keep, disk_loss::run_disk_loss_scenario),
        Scenario::DeadToken => run_in_scratch_directory(dir, "dead-token", keep, |directory| {
            dead_token::run_dead_token_scenario(directory, from.as_deref())
        }),
        Scenario::TokenFaults => run_in_scratch_directory(dir, "token-faults", keep, |directory| {
            token_faults::run_token_fault_scenario(directory, rounds)
        }),
        Scenario::Withdrawal => run_in_scratch_directory(dir, "withdrawal", keep, withdrawal::run_withdrawal_scenario),
        Scenario::Restrictions => {
            run_in_scratch_directory(dir, "restrictions", keep, restrictions::run_restrictions_scenario)
        }
        Scenario::Health => run_in_scratch_directory(dir, "health", keep, health::run_health_scenario),
        Scenario::RosterSplit => {
            run_in_scratch_directory(dir, "roster-split", keep, roster_split::run_roster_split_scenario)
        }
        Scenario::LongChain => run_in_scratch_directory(dir, "long-chain", keep, |directory| {
            long_chain::run_long_chain_scenario(directory, versions, quorum_changes)
        }),
        Scenario::ClockAndDisk => {
            run_in_scratch_directory(dir, "clock-and-disk", keep, clock_and_disk::run_clock_and_disk_scenario)
        }
        Scenario::Diagnosis => {
            run_in_scratch_directory(dir, "diagnosis", keep, diagnosis::run_fault_diagnosis_scenario)
        }
        Scenario::Firewalls => run_in_scratch_directory(dir, "firewalls", keep, firewalls::run_firewall_scenario),
        Scenario::EarlyWarning => {
            run_in_scratch_directory(dir, "early-warning", keep, early_warning::run_early_warning_scenario)
        }
        Scenario::Desk => run_in_scratch_directory(dir, "desk", keep, desk::run_operator_tasks_scenario),
        Scenario::Files => run_in_scratch_directory(dir, "files", keep, files::run_file_publishing_scenario),
        Scenario::Trial => run_in_scratch_directory(dir, "trial", keep, trial::run_trial_scenario),
        Scenario::Attachments => run_in_scratch_directory(dir, "attachments", keep, |directory| {
            attachments::run_attachment_scenario(directory, mib)
        }),
        Scenario::Formats => run_in_scratch_directory(dir, "formats", keep, formats::run_formats_scenario),
        Scenario::Standing => run_in_scratch_directory(dir, "standing", keep, |directory| {
            standing::run_membership_scenario(directory, seed)
        }),
        Scenario::History => run_in_scratch_directory(dir, "history", keep, history::run_late_admission_scenario),
        Scenario::Members => {
            run_in_scratch_directory(dir, "members", keep, members::run_contacts_and_associates_scenario)
        }
        Scenario::National => run_in_scratch_directory(dir, "national", keep, national::run_national_api_scenario),
        Scenario::Ring => run_in_scratch_directory(dir, "ring", keep, ring::run_misp_ring_scenario),
        Scenario::Large => run_in_scratch_directory(dir, "large", keep, |directory| {
            large::run_large_event_scenario(directory, attributes as usize)
        }),
        Scenario::Transfers => run_in_scratch_directory(dir, "transfers", keep, |directory| {
            transfers::run_file_transfer_scenario(directory, seed)
        }),

        // `only` selects parts of the scenario. The partner consortium runs the programs in `from`.
        Scenario::Bridged => {
            let only = parse_parts_or_exit(&only);
            run_in_scratch_directory(dir, "bridged", keep, |directory| {
                transfers::bridged::run_bridged_restrictions_scenario(directory, &only, from.as_deref())
            })
        }
        Scenario::TransferRing => {
            run_in_scratch_directory(dir, "transfer-ring", keep, transfer_ring::run_bridge_ring_scenario)
        }
        Scenario::Matching => run_in_scratch_directory(dir, "matching", keep, matching::run_private_matching_scenario),
        Scenario::Adoption => run_in_scratch_directory(dir, "adoption", keep, |directory| {
            ten_years::adoption::run_old_consortium_scenario(directory, releases.as_deref())
        }),
        Scenario::Upgrade => run_in_scratch_directory(dir, "upgrade", keep, |directory| {
            upgrade::run_upgrade_scenario(directory, from.as_deref(), releases.as_deref())
        }),
    }
}

fn reserve_and_print_ports(count: u16) -> Result<()> {
    let taken: Vec<String> = (0..count).map(|_| Ok(ports::reserve_free_port()?.to_string())).collect::<Result<_>>()?;
    println!("{}", taken.join(" "));
    Ok(())
}

/// Parses `--only`, whose values depend on the scenario. An unknown one ends the program like any other usage error.
fn parse_parts_or_exit<P: ValueEnum>(names: &[String]) -> Vec<P> {
    let refuse = |name: &str| -> P {
        let known = P::value_variants().iter().filter_map(|part| Some(part.to_possible_value()?.get_name().to_owned()));
        let message = format!("invalid part `{name}`; this scenario has {}\n", Vec::from_iter(known).join(", "));
        clap::Error::raw(clap::error::ErrorKind::InvalidValue, message).exit()
    };
    names.iter().map(|name| P::from_str(name, false).unwrap_or_else(|_| refuse(name))).collect()
}

/// Gives a test a scratch directory, runs it as `work`, and cleans up. Without `directory`, a temporary path is
/// made from `name` and the process id; `work` creates it. The directory is removed on success unless `keep` is
/// set, and is always kept on failure.
fn run_in_scratch_directory(
    directory: Option<PathBuf>,
    name: &str,
    keep: bool,
    work: impl FnOnce(&Path) -> Result<()>,
) -> Result<()> {
    let directory = match directory {
        Some(directory) => absolute_path(&directory)?,
        None => std::env::temp_dir().join(format!("cresset-{name}-{}", std::process::id())),
    };

    let is_new = !directory.exists();
    match work(&directory) {
        Ok(()) if keep => println!("\nEverything is kept in {}.", directory.display()),
        Ok(()) => {
            std::fs::remove_dir_all(&directory).with_context(|| format!("cannot remove `{}`", directory.display()))?
        }

        // Point to the files for diagnosis, but only if this run created the directory.
        Err(error) if is_new && directory.exists() => {
            bail!("{error:#}\nnote: logs and data are kept in {}", directory.display())
        }
        Err(error) => return Err(error),
    }
    Ok(())
}
