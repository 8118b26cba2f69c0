//! The `cresset` command line: arguments and dispatch.

mod backup;
mod backup_check;
mod config;
mod doctor;
mod enrol;
mod error;
mod export;
mod fsck;
mod help;
mod hub_deadlines;
mod init;
mod keys;
mod known_feeds;
mod migrate;
mod owner;
mod recover;
mod run;
mod signer;
mod version;
#[cfg(test)]
mod withdrawal_tests;

use std::path::{Path, PathBuf};
use std::process::ExitCode as ProcessExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{ExitCode, Output};
use cresset_control::export::commands::ExportArguments;
use cresset_control::log::commands::{LogArguments, LogCommand};
use cresset_control::recovery::commands::GateCommand;
use cresset_control::renewal::commands::CrlCommand;
use cresset_control::roster::commands::RosterCommand;
use cresset_control::withdrawals::types::WithdrawRequest;
use cresset_control::{
    accounts, activity, benign, console, contacts, contributions, history, impact, leaving, legal_holds, list, log,
    marking, objects, orders, plans, policy, publish, recovery, renewal, review, roster, search, sites, status,
    subject, withdrawals,
};
use cresset_hub::activity::record_offline_action;
use cresset_protocol::log::events::ActionKind;

use self::config::ConfigCommand;
use self::enrol::EnrolCommand;
use self::error::{NodeCommandResult, NodeError};
use self::help::HELP;
use self::owner::{load_config_for_writing, refuse_running_as_root};
use crate::config::{Config, DEFAULT_PATH};
use crate::features::Features;
use crate::telemetry::{self, LogFormat};

/// The entry point of the `cresset` program: parses the command line, sets up logging, runs the command and returns
/// its exit code. With `--json`, results and errors are both printed as JSON for scripts.
pub fn main() -> ProcessExitCode {
    if let Some(code) = crate::parser::serve_or_install() {
        return code;
    }

    let cli: Cli = cresset_cli::parse_arguments_or_exit(&HELP);
    match cli.command {
        Some(Command::Recover(_)) if cli.log_format.is_none() && cli.verbose == 0 => telemetry::init_error_logging(),
        _ => telemetry::init_logging(cli.log_format, cli.verbose),
    }
    let output = Output { json: cli.json };

    // Handled here and not by the argument parser, so that the version can be printed as JSON too.
    if cli.version {
        version::print_version(output);
        return ExitCode::Ok.into();
    }

    // Without a command, a person gets the help text, and a script an error in JSON.
    let Some(command) = &cli.command else {
        if cli.json {
            NodeError::NoCommand.print(true);
        } else {
            eprintln!("{}", HELP.add_help_and_completions(Cli::command()).render_help());
        }
        return ExitCode::Usage.into();
    };

    // A command prints its own results. Errors are printed here, each kind with its own exit code.
    match dispatch_command(command, &cli.config, output) {
        Ok(code) => code.into(),
        Err(error) => {
            error.print(cli.json);
            error.exit_code().into()
        }
    }
}

/// Share cyber threat intelligence with the other hubs of your consortium.
#[derive(Debug, Parser)]
#[command(name = "cresset", disable_version_flag = true, max_term_width = 100)]
pub(crate) struct Cli {
    /// Configuration file.
    #[arg(long, global = true, value_name = "FILE", default_value = DEFAULT_PATH)]
    pub(crate) config: PathBuf,
    /// Print results and errors as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Log format [default: human at a terminal, otherwise json].
    #[arg(long, global = true, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<LogFormat>,
    /// Log more detail; give it twice for everything.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print the versions of the program, protocol, store and cipher suite.
    #[arg(long, short = 'V')]
    pub(crate) version: bool,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create the configuration file and the data directory.
    Init(init::InitArguments),
    /// Join a consortium.
    #[command(subcommand)]
    Enrol(EnrolCommand),
    /// Run the hub.
    Run(run::RunArguments),
    /// Run a token's PKCS#11 module in a separate process. The hub starts this itself.
    #[command(hide = true)]
    Signer,
    /// Share events, advisories, indicator lists, rules or any file with other hubs.
    Publish(publish::commands::PublishArguments),
    /// List everything that waits for a person, take an item, or leave a note for the next shift.
    Inbox(cresset_control::inbox::commands::InboxArguments),
    /// Warn other hubs, acknowledge their alerts, and ask for information.
    #[command(subcommand)]
    Alert(cresset_alerts::commands::AlertCommand),
    /// Work with other hubs on a joint case.
    #[command(subcommand)]
    Case(cresset_alerts::commands::CaseCommand),
    /// Add a note to an object, and read the notes on it.
    #[command(subcommand)]
    Note(cresset_alerts::commands::NoteCommand),
    /// Share and fetch large files, such as imagery and packet captures.
    #[command(subcommand)]
    Attachment(cresset_attachments::commands::AttachmentCommand),
    /// Withdraw a published object from every hub.
    Withdraw(WithdrawRequest),
    /// List withdrawals, and what each hub has done with its copy.
    Withdrawals(withdrawals::commands::WithdrawalsArguments),
    /// Protect objects from destruction, on a legal ground.
    #[command(subcommand)]
    LegalHold(legal_holds::commands::LegalHoldCommand),
    /// Show or approve a release plan.
    #[command(subcommand)]
    Plan(plans::commands::PlanCommand),
    /// List and decide items that need a person's review.
    #[command(subcommand)]
    Review(review::commands::ReviewCommand),
    /// List content that is held for a missing or unclear label.
    Held,
    /// Explain a document's TLP and other labels; works offline.
    Marking(marking::MarkingArguments),
    /// Find objects by words, or by an address, network, domain, URL or hash.
    Search(search::commands::arguments::SearchArguments),
    /// Show who reported a value, tag or topic, and what it is seen with.
    Lookup(cresset_analysis::commands::lookup::LookupArguments),
    /// List the objects that share values, actors, campaigns or malware with a given object.
    Related(cresset_analysis::commands::related::RelatedArguments),
    /// Learn which hubs hold a value, without showing it to them.
    #[command(subcommand)]
    Match(cresset_matching::commands::MatchCommand),
    /// List the constituents that an object concerns, or the objects that concern one.
    Concerns(cresset_constituents::commands::ConcernsArguments),
    /// Write the situation report, or share it with other hubs.
    Report(cresset_report::commands::ReportArguments),
    /// Keep benign values out of block lists and detection streams.
    #[command(subcommand)]
    Benign(benign::commands::BenignCommand),
    /// Show the earlier objects that this hub gives to new members or gets as one, and approve a group's TLP:AMBER.
    History(history::commands::HistoryArguments),
    /// Declare your country's sites so that no hub blocks them, and review those of others.
    #[command(subcommand)]
    Sites(sites::commands::SitesCommand),
    /// Load and look up vulnerabilities that are known to be exploited (CISA KEV, EUVD).
    #[command(subcommand)]
    Exploited(cresset_analysis::commands::exploited::ExploitedCommand),
    /// Load ATT&CK and MISP galaxies, which tell who actors, malware and techniques are.
    #[command(subcommand)]
    Reference(cresset_analysis::commands::reference::ReferenceCommand),
    /// List the objects that arrived or were published, newest first.
    List(list::commands::ListArguments),
    /// Show an object with its content and its place in the log.
    Show(objects::commands::ShowArguments),
    /// Read, check or export the signed log of a hub.
    Log(LogArguments),
    /// List the other hubs with their connection and replication state.
    Peers,
    /// Block, unblock or quarantine a hub.
    #[command(subcommand)]
    Peer(orders::commands::PeerCommand),
    /// Stop or resume all sharing (emergency stop).
    #[command(subcommand)]
    Release(orders::commands::ReleaseCommand),
    /// Find, erase or correct a person's data, and list who received it.
    #[command(subcommand)]
    Subject(subject::commands::SubjectCommand),
    /// Summarise what a hub received from you, for example after a breach.
    Impact(impact::commands::ImpactArguments),
    /// Show or set the emergency contacts of the hubs.
    Contacts(contacts::commands::ContactsArguments),
    /// Leave the consortium permanently and erase other hubs' data.
    Leave(leaving::commands::LeaveArguments),
    /// Check, adopt and explain the rules for sharing.
    #[command(subcommand)]
    Policy(policy::commands::arguments::PolicyCommand),
    /// List the recorded operator actions: who, when and why.
    Orders(orders::commands::OrdersArguments),
    /// Check the record of who read, wrote and changed what.
    #[command(subcommand)]
    Activity(activity::commands::ActivityCommand),
    /// Show the state of this hub.
    Status,
    /// Manage HTTPS accounts for MISP servers, scripts and people.
    #[command(subcommand)]
    Account(accounts::commands::AccountCommand),
    /// Sign in to the web console.
    #[command(subcommand)]
    Console(console::commands::ConsoleCommand),
    /// Synchronise with the MISP servers in the configuration.
    #[command(subcommand)]
    Misp(cresset_misp::commands::MispCommand),
    /// Check the mail and webhook channels in the configuration.
    #[command(subcommand)]
    Notify(cresset_notify::commands::NotifyCommand),
    /// Poll the TAXII collections in the configuration.
    #[command(subcommand)]
    Taxii(cresset_taxii::commands::TaxiiCommand),
    /// Show or replace the key with which this hub signs CSAF advisories.
    #[command(subcommand)]
    Csaf(cresset_csaf::commands::CsafCommand),
    /// Watch the streams of indicators to OpenSearch, Elasticsearch and syslog.
    #[command(subcommand)]
    Siem(cresset_siem::commands::SiemCommand),
    /// Show the sources of the block lists, and accept or reject a sudden growth.
    #[command(subcommand)]
    Blocklist(cresset_feeds::commands::BlocklistCommand),
    /// Export the data that an account may read as Parquet tables.
    #[command(subcommand)]
    Lake(cresset_lake::commands::LakeCommand),
    /// Exchange files with another consortium, over a bridge or an air gap.
    #[command(subcommand)]
    Transfer(cresset_transfer::commands::TransferCommand),
    /// Publish or reject documents that accounts have submitted.
    #[command(subcommand)]
    Contribution(contributions::commands::ContributionCommand),
    /// Print the OpenAPI 3.1 description of the HTTPS API.
    Openapi,
    /// Import or approve a roster (the signed list of members).
    #[command(subcommand)]
    Roster(RosterCommand),
    /// Import a certificate revocation list.
    #[command(subcommand)]
    Crl(CrlCommand),
    /// List hubs whose log forked, and export the proof.
    Evidence(log::evidence::EvidenceArguments),
    /// Override the start-up check that protects a restored log.
    #[command(subcommand)]
    Gate(GateCommand),
    /// Request a new log after this hub's log was lost or forked.
    NextGeneration(recovery::commands::NextGenerationArguments),
    /// Request new keys and a new certificate.
    Renew(renewal::commands::RenewArguments),
    /// List every key of this hub: algorithm, custody, lifetime, and how to replace it.
    Keys(keys::KeysArguments),
    /// Show which requests and roster proposals wait for which officers.
    Proposals,
    /// Bring a hub back after the loss of its disk or its token.
    Recover(recover::RecoverArguments),
    /// Export the logs as a signed bundle for an auditor.
    Export(ExportArguments),
    /// Make an incremental backup, or verify earlier ones. The hub may keep running.
    Backup(backup::BackupArguments),
    /// Restore a backup into an empty data directory.
    Restore(backup::RestoreArguments),
    /// Move a stopped hub between its data directory and PostgreSQL.
    Migrate(migrate::MigrateArguments),
    /// Check token, clock, disk, ports and roster, and suggest fixes.
    Doctor,
    /// Check the configuration file, and list the feeds that it can name.
    #[command(subcommand)]
    Config(ConfigCommand),
}

/// Runs the handler of a `cresset` subcommand, and returns its exit code. `config` is the path of the configuration
/// file. Each arm loads it only if needed, since commands such as `init` must work without one.
fn dispatch_command(command: &Command, config: &Path, output: Output) -> NodeCommandResult {
    let outcome = match command {
        // These work on the hub's own files and keys. They already have this crate's error type, so they return directly.
        Command::Init(arguments) => return init::run_init_command(config, arguments, output),
        Command::Config(ConfigCommand::Check) => return config::validate_and_print_config(config, output),
        Command::Config(ConfigCommand::Feeds) => return known_feeds::list_known_feeds(config, output),
        Command::Doctor => return doctor::run_and_print_checks(config, output),
        Command::Keys(arguments) => return keys::print_inventory(&Config::load(config)?, arguments, output),
        Command::Enrol(command) => return enrol::run_enrol_command(&load_config_for_writing(config)?, command, output),
        Command::Run(arguments) => return run::run_hub_daemon(config, load_config_for_writing(config)?, arguments),
        Command::Migrate(arguments) => {
            return run_and_record(config, "migrate", |config| migrate::run_migrate_command(config, arguments, output));
        }
        Command::Signer => return signer::run_signer_process(),
        Command::Recover(arguments) => {
            let order = if arguments.new_token { "recover --new-token" } else { "recover" };
            return run_and_record(config, order, |config| {
                recover::recover_hub_or_request_welcome(config, arguments, output)
            });
        }
        Command::Backup(arguments) if arguments.verify => {
            return backup_check::verify_backups(config, arguments, output);
        }
        Command::Backup(arguments) => return backup::run_backup(&Config::load(config)?, arguments, output),
        Command::Restore(arguments) => {
            return backup::run_restore(&load_config_for_writing(config)?, arguments, output);
        }

        // Nearly all others talk to the running hub through its control socket. First: sharing, withdrawal and
        // review.
        Command::Publish(arguments) => {
            let config = Config::load(config)?;
            let client = ControlClient::new(&config.api.socket);
            publish::commands::run_publish_command(&client, arguments, config.hub.publish.unread_text, output)
        }
        Command::Alert(command) => {
            cresset_alerts::commands::run_alert_command(&new_control_client(config)?, command, output)
        }
        Command::Case(command) => {
            cresset_alerts::commands::run_case_command(&new_control_client(config)?, command, output)
        }
        Command::Note(command) => {
            cresset_alerts::commands::run_note_command(&new_control_client(config)?, command, output)
        }
        Command::Attachment(command) => {
            cresset_attachments::commands::run_attachment_command(&new_control_client(config)?, command, output)
        }
        Command::Withdraw(arguments) => {
            withdrawals::commands::withdraw(&new_control_client(config)?, arguments, output)
        }
        Command::Withdrawals(arguments) => {
            withdrawals::commands::run_withdrawals_command(&new_control_client(config)?, arguments, output)
        }
        Command::LegalHold(command) => {
            legal_holds::commands::run_legal_hold_command(&new_control_client(config)?, command, output)
        }
        Command::Plan(command) => plans::commands::show_or_approve_plan(&new_control_client(config)?, command, output),
        Command::Review(command) => review::commands::run_review_command(&new_control_client(config)?, command, output),
        Command::Inbox(arguments) => {
            cresset_control::inbox::commands::run_inbox_command(&new_control_client(config)?, arguments, output)
        }
        Command::Held => review::commands::show_held_content(&new_control_client(config)?, output),
        Command::Marking(arguments) => marking::show_file_markings(arguments, output),

        // Finding and analysing.
        Command::List(arguments) => {
            list::commands::list_or_follow_objects(&new_control_client(config)?, arguments, output)
        }
        Command::Search(arguments) => {
            search::commands::run_search_command(&new_control_client(config)?, arguments, output)
        }
        Command::Lookup(arguments) => {
            cresset_analysis::commands::lookup::run_lookup_command(&new_control_client(config)?, arguments, output)
        }
        Command::Related(arguments) => {
            cresset_analysis::commands::related::run_related_command(&new_control_client(config)?, arguments, output)
        }
        Command::Match(command) => cresset_matching::commands::run(&new_control_client(config)?, command, output),
        Command::Concerns(arguments) => {
            cresset_constituents::commands::run_concerns_command(&new_control_client(config)?, arguments, output)
        }
        Command::Report(arguments) => {
            cresset_report::commands::run_report_command(&new_control_client(config)?, arguments, output)
        }
        Command::History(arguments) => {
            history::commands::run_history_command(&new_control_client(config)?, arguments, output)
        }
        Command::Sites(command) => sites::commands::run_sites_command(&new_control_client(config)?, command, output),
        Command::Benign(command) => benign::commands::run_benign_command(&new_control_client(config)?, command, output),
        Command::Reference(command) => {
            cresset_analysis::commands::reference::run_reference_command(&new_control_client(config)?, command, output)
        }
        Command::Exploited(command) => {
            cresset_analysis::commands::exploited::run_exploited_command(&new_control_client(config)?, command, output)
        }
        Command::Show(arguments) => objects::commands::show_object(&new_control_client(config)?, arguments, output),

        // Operating the hub.
        Command::Log(LogArguments { command: Some(command), .. }) => match command {
            LogCommand::Fsck(arguments) => return fsck::run_fsck_command(&Config::load(config)?, arguments, output),
            LogCommand::ExportTiles(arguments) => {
                log::static_log::export_tiles(&new_control_client(config)?, arguments, output)
            }
            LogCommand::Prove(arguments) => log::static_log::write_proof(&new_control_client(config)?, arguments),
        },
        Command::Log(arguments) => log::commands::show_log(&new_control_client(config)?, arguments, output),
        Command::Peers => status::commands::show_peers(&new_control_client(config)?, output),
        Command::Peer(command) => orders::commands::run_peer_command(&new_control_client(config)?, command, output),
        Command::Release(command) => {
            orders::commands::run_release_command(&new_control_client(config)?, command, output)
        }
        Command::Subject(command) => {
            subject::commands::run_subject_command(&new_control_client(config)?, command, output)
        }
        Command::Impact(arguments) => {
            impact::commands::show_impact_report(&new_control_client(config)?, arguments, output)
        }
        Command::Contacts(arguments) => {
            contacts::commands::run_contacts_command(&new_control_client(config)?, arguments, output)
        }
        Command::Leave(arguments) => {
            leaving::commands::run_leave_command(&new_control_client(config)?, arguments, output)
        }

        // Some policy commands work offline, so the client is created only on demand.
        Command::Policy(command) => {
            return policy::commands::run_policy_command(command, || new_control_client(config), output);
        }
        Command::Orders(arguments) => {
            orders::commands::list_operator_actions(&new_control_client(config)?, arguments, output)
        }
        Command::Activity(command) => {
            activity::commands::run_activity_command(&new_control_client(config)?, command, output)
        }
        Command::Status => status::commands::show_status(&new_control_client(config)?, output),

        // Accounts and connected systems.
        Command::Account(command) => {
            accounts::commands::run_account_command(&new_control_client(config)?, command, output)
        }
        Command::Console(command) => {
            console::commands::create_sign_in_link(&new_control_client(config)?, command, output)
        }
        Command::Contribution(command) => {
            contributions::commands::run_contribution_command(&new_control_client(config)?, command, output)
        }
        Command::Notify(command) => cresset_notify::commands::run(&new_control_client(config)?, command, output),
        Command::Siem(command) => cresset_siem::commands::run(&new_control_client(config)?, command, output),
        Command::Blocklist(command) => cresset_feeds::commands::run(&new_control_client(config)?, command, output),
        Command::Lake(command) => cresset_lake::commands::run(&new_control_client(config)?, command, output),
        Command::Transfer(command) => {
            cresset_transfer::commands::run_transfer_command(&new_control_client(config)?, command, output)
        }
        Command::Csaf(command) => cresset_csaf::commands::run(&new_control_client(config)?, command, output),
        Command::Taxii(command) => cresset_taxii::commands::run(&new_control_client(config)?, command, output),
        Command::Misp(command) => cresset_misp::commands::run(&new_control_client(config)?, command, output),
        Command::Openapi => {
            output.print_success(&Features::describe_api(), |api| api.to_pretty_json().unwrap_or_default())
        }

        // Membership and audit.
        Command::Roster(RosterCommand::Import { file }) => {
            roster::commands::import_officer_file(&new_control_client(config)?, file, output)
        }
        Command::Roster(RosterCommand::Consent(arguments)) => {
            roster::commands::consent_to_roster(&new_control_client(config)?, arguments, output)
        }
        Command::Roster(RosterCommand::Switch(arguments)) => {
            roster::commands::switch_chain(&new_control_client(config)?, arguments, output)
        }
        Command::Crl(CrlCommand::Import { file }) => {
            renewal::commands::import_revocation_list(&new_control_client(config)?, file, output)
        }
        Command::Evidence(arguments) => {
            log::evidence::show_and_save_evidence(&new_control_client(config)?, arguments, output)
        }
        Command::Gate(GateCommand::Open(arguments)) => {
            recovery::commands::approve_signing_override(&new_control_client(config)?, arguments, output)
        }
        Command::NextGeneration(arguments) => {
            recovery::commands::request_next_generation(&new_control_client(config)?, arguments, output)
        }
        Command::Proposals => cresset_proposals::commands::run(&new_control_client(config)?, output),
        Command::Renew(arguments) => {
            renewal::commands::request_key_renewal(&new_control_client(config)?, arguments, output)
        }
        Command::Export(arguments) => {
            return export::run_export(&Config::load(config)?, arguments, output);
        }
    };

    Ok(outcome?)
}

/// Runs a command that changes a stopped hub, and records it for `cresset orders` unless it fails.
fn run_and_record(config: &Path, order: &str, run: impl FnOnce(&Config) -> NodeCommandResult) -> NodeCommandResult {
    let config = load_config_for_writing(config)?;
    let code = run(&config)?;
    record_offline_action(&config.hub, ActionKind::OtherChange, order.to_owned());
    Ok(code)
}

fn new_control_client(config: &Path) -> Result<ControlClient, NodeError> {
    Ok(ControlClient::new(&Config::load(config)?.api.socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_coherent() {
        HELP.add_help_and_completions(Cli::command()).debug_assert();
    }

    #[test]
    fn every_since_takes_the_same_forms() {
        let mut commands = vec![Cli::command()];
        let mut options = 0;
        while let Some(command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            let Some(since) = command.get_arguments().find(|it| it.get_long() == Some("since")) else { continue };
            let alone =
                clap::Command::new("test").arg(clap::Arg::new("since").value_parser(since.get_value_parser().clone()));
            for form in ["7d", "2026", "2026-12", "2026-12-01", "2026-12-01T08:00:00Z", "1790000000"] {
                assert!(alone.clone().try_get_matches_from(["test", form]).is_ok(), "{} {form}", command.get_name());
            }
            options += 1;
        }
        assert!(options >= 6);
    }

    #[test]
    fn every_command_has_a_group_and_an_example_that_parses() {
        assert_eq!(HELP.find_problems(&Cli::command()), [""; 0]);
    }
}
