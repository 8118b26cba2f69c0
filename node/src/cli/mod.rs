//! The `cresset` command line: parses the arguments, runs the command, and prints its error.

mod arguments;
mod backup;
mod config;
mod doctor;
mod enrol;
mod error;
mod export;
mod fsck;
mod hub_deadlines;
mod init;
mod join;
mod keys;
mod migrate;
mod owner;
mod recover;
mod run;
mod signer;
#[cfg(test)]
mod tests;
mod trial;
#[cfg(test)]
mod withdrawal_tests;

use std::path::Path;
use std::process::ExitCode as ProcessExitCode;

use clap::CommandFactory;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, ExitCode, Output};
use cresset_control::log::{LogArguments, LogCommand};
use cresset_control::recovery::GateCommand;
use cresset_control::renewal::CrlCommand;
use cresset_control::roster::RosterCommand as ChainCommand;
use cresset_control::{
    accounts, activity, benign, console, contacts, contributions, history, impact, inbox, leaving, legal_holds, list,
    log, marking, objects, orders, plans, policy, publish, recovery, renewal, review, roster, search, sites, status,
    subject, withdrawals,
};
use cresset_hub::activity::record_offline_action;
use cresset_network::transport::SUPPORTED_VERSIONS;
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::suite::Suite;
use cresset_provenance::SCHEMA_VERSION;
use serde::Serialize;

use self::arguments::{
    AccountCommand, AuditCommand, BlocklistCommand, Cli, Command, ConnectorCommand, HELP, HubCommand, ObjectCommand,
    PeerCommand, PolicyCommand, ReferenceCommand, ReviewCommand, RosterCommand, SharingCommand,
};
use self::config::ConfigCommand;
use self::error::{NodeCommandResult, NodeError};
use self::owner::load_config_for_writing;
use crate::config::Config;
use crate::features::Features;
use crate::telemetry;

/// The entry point of the `cresset` program: parses the command line, sets up logging, runs the command and returns
/// its exit code. With `--json`, results and errors are both printed as JSON for scripts.
pub fn main() -> ProcessExitCode {
    if let Some(code) = crate::parser::serve_or_install() {
        return code;
    }

    let cli = cresset_cli::parse_arguments_or_exit::<Cli>(&HELP);
    match cli.command {
        Some(Command::Hub(HubCommand::Recover(_))) if cli.log_format.is_none() && cli.verbose == 0 => {
            telemetry::init_error_logging()
        }
        _ => telemetry::init_logging(cli.log_format, cli.verbose),
    }
    let output = Output { json: cli.json, verbose: cli.verbose > 0 };

    // Handled here and not by the argument parser, so that the version can be printed as JSON too.
    if cli.version {
        print_version(output);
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

#[derive(Debug, Serialize)]
struct VersionReport {
    version: &'static str,
    /// Lowest and highest wire version that this program speaks.
    protocol: u16,
    protocol_max: u16,
    schema: u32,
    suite: &'static str,
}

fn print_version(output: Output) {
    let version = VersionReport {
        version: env!("CARGO_PKG_VERSION"),
        protocol: SUPPORTED_VERSIONS.min,
        protocol_max: SUPPORTED_VERSIONS.max,
        schema: SCHEMA_VERSION,
        suite: Suite::Hybrid2026.name(),
    };
    output.print(&version, |VersionReport { version, protocol, protocol_max, schema, suite }| {
        format!("cresset {version} (protocol {protocol} to {protocol_max}, schema {schema}, suite {suite})\n")
    });
}

/// Runs the handler of a `cresset` subcommand, and returns its exit code. `config` is the path of the configuration
/// file. Each arm loads it only if needed, since commands such as `hub init` must work without one.
fn dispatch_command(command: &Command, config: &Path, output: Output) -> NodeCommandResult {
    let client = || new_control_client(config);
    let outcome = match command {
        // These work, at least in part, without the running hub. They already have this crate's error type.
        Command::Run(arguments) => return run::run_hub_daemon(config, load_config_for_writing(config)?, arguments),
        Command::Trial(arguments) => return Ok(trial::run_trial(arguments, output)?),
        Command::Signer => return signer::run_signer_process(),
        Command::Doctor => return doctor::run_and_print_checks(config, output),
        Command::Hub(command) => return dispatch_hub(command, config, output),
        Command::Log(arguments) => return dispatch_log(arguments, config, output),
        Command::Audit(command) => return dispatch_audit(command, config, output),
        Command::Connector(command) => return dispatch_connector(command, config, output),
        Command::Policy(PolicyCommand::Rules(command)) => {
            return policy::commands::run_policy_command(command, client, output);
        }
        Command::Policy(PolicyCommand::Marking(arguments)) => marking::show_file_markings(arguments, output),

        // The others talk to it through its control socket. First: finding and analysing.
        Command::List(arguments) => list::commands::list_or_follow_objects(&client()?, arguments, output),
        Command::Search(arguments) => search::commands::run_search_command(&client()?, arguments, output),
        Command::Lookup(arguments) => {
            cresset_analysis::commands::lookup::run_lookup_command(&client()?, arguments, output)
        }
        Command::Show(arguments) => objects::commands::show_object(&client()?, arguments, output),
        Command::Object(command) => dispatch_object(&client()?, command, output),
        Command::Match(command) => cresset_matching::commands::run(&client()?, command, output),
        Command::Report(arguments) => cresset_report::commands::run_report_command(&client()?, arguments, output),

        // Responding.
        Command::Inbox(arguments) => inbox::commands::run_inbox_command(&client()?, arguments, output),
        Command::Alert(command) => cresset_alerts::commands::run_alert_command(&client()?, command, output),
        Command::Case(command) => cresset_alerts::commands::run_case_command(&client()?, command, output),
        Command::Sharing(SharingCommand::Switch(command)) => orders::run_release_command(&client()?, command, output),
        Command::Sharing(SharingCommand::History(arguments)) => {
            history::run_history_command(&client()?, arguments, output)
        }

        // Sharing.
        Command::Publish(arguments) => publish::commands::run_publish_command(&client()?, arguments, output),
        Command::Review(command) => dispatch_review(&client()?, command, output),
        Command::Withdraw(arguments) => withdrawals::commands::withdraw(&client()?, arguments, output),
        Command::Subject(command) => subject::commands::run_subject_command(&client()?, command, output),
        Command::Transfer(command) => cresset_transfer::commands::run_transfer_command(&client()?, command, output),

        // Accounts and connected tools.
        Command::Account(AccountCommand::Manage(command)) => {
            accounts::commands::run_account_command(&client()?, command, output)
        }
        Command::Account(AccountCommand::Console(command)) => console::create_sign_in_link(&client()?, command, output),
        Command::Blocklist(command) => dispatch_blocklist(&client()?, command, output),
        Command::Reference(ReferenceCommand::Catalogues(command)) => {
            cresset_analysis::commands::reference::run_reference_command(&client()?, command, output)
        }
        Command::Reference(ReferenceCommand::Exploited(command)) => {
            cresset_analysis::commands::exploited::run_exploited_command(&client()?, command, output)
        }

        // Operating the hub.
        Command::Status => status::commands::show_status(&client()?, output),
        Command::Peer(command) => dispatch_peer(&client()?, command, output),
        Command::Roster(command) => dispatch_roster(&client()?, command, output),
    };

    Ok(outcome?)
}

fn dispatch_hub(command: &HubCommand, config: &Path, output: Output) -> NodeCommandResult {
    let client = || new_control_client(config);
    match command {
        HubCommand::Init(arguments) => init::run_init_command(config, arguments, output),
        HubCommand::Join(arguments) => join::join_consortium(&load_config_for_writing(config)?, arguments, output),
        HubCommand::Enrol(command) => enrol::run_enrol_command(&load_config_for_writing(config)?, command, output),
        HubCommand::Config(ConfigCommand::Check) => config::validate_and_print_config(config, output),
        HubCommand::Config(ConfigCommand::Feeds) => config::list_known_feeds(config, output),
        HubCommand::Keys(arguments) => keys::print_inventory(&Config::load(config)?, arguments, output),
        HubCommand::Backup(arguments) if arguments.verify => backup::verify_backups(config, arguments, output),
        HubCommand::Backup(arguments) => backup::run_backup(&Config::load(config)?, arguments, output),
        HubCommand::Restore(arguments) => backup::run_restore(&load_config_for_writing(config)?, arguments, output),
        HubCommand::Migrate(arguments) => {
            run_and_record(config, "migrate", |config| migrate::run_migrate_command(config, arguments, output))
        }
        HubCommand::Recover(arguments) => {
            let order = if arguments.new_token { "recover --new-token" } else { "recover" };
            run_and_record(config, order, |config| recover::recover_hub_or_request_welcome(config, arguments, output))
        }

        HubCommand::Renew(arguments) => Ok(renewal::request_key_renewal(&client()?, arguments, output)?),
        HubCommand::Gate(GateCommand::Open(arguments)) => {
            Ok(recovery::run_gate_command(&client()?, arguments, output)?)
        }
        HubCommand::NextGeneration(arguments) => {
            Ok(recovery::run_next_generation_command(&client()?, arguments, output)?)
        }
        HubCommand::Leave(arguments) => Ok(leaving::run_leave_command(&client()?, arguments, output)?),
    }
}

fn dispatch_log(arguments: &LogArguments, config: &Path, output: Output) -> NodeCommandResult {
    let client = || new_control_client(config);
    let outcome = match &arguments.command {
        Some(LogCommand::Fsck(arguments)) => return fsck::run_fsck_command(&Config::load(config)?, arguments, output),
        Some(LogCommand::ExportTiles(arguments)) => log::run_export_tiles_command(&client()?, arguments, output),
        Some(LogCommand::Prove(arguments)) => log::write_proof(&client()?, arguments),
        None => log::show_log(&client()?, arguments, output),
    };
    Ok(outcome?)
}

fn dispatch_audit(command: &AuditCommand, config: &Path, output: Output) -> NodeCommandResult {
    let client = || new_control_client(config);
    let outcome = match command {
        AuditCommand::Export(arguments) => return export::run_export(&Config::load(config)?, arguments, output),
        AuditCommand::Evidence(arguments) => log::show_and_save_evidence(&client()?, arguments, output),
        AuditCommand::Orders(arguments) => orders::list_operator_actions(&client()?, arguments, output),
        AuditCommand::Activity(command) => activity::run_activity_command(&client()?, command, output),
    };
    Ok(outcome?)
}

fn dispatch_connector(command: &ConnectorCommand, config: &Path, output: Output) -> NodeCommandResult {
    let client = || new_control_client(config);
    let outcome = match command {
        ConnectorCommand::Misp(command) => cresset_misp::commands::run(&client()?, command, output),
        ConnectorCommand::Taxii(command) => cresset_taxii::commands::run(&client()?, command, output),
        ConnectorCommand::Csaf(command) => cresset_csaf::commands::run(&client()?, command, output),
        ConnectorCommand::Siem(command) => cresset_siem::commands::run(&client()?, command, output),
        ConnectorCommand::Lake(command) => cresset_lake::commands::run(&client()?, command, output),
        ConnectorCommand::Notify(command) => cresset_notify::commands::run(&client()?, command, output),
        ConnectorCommand::Openapi => {
            output.print_success(&Features::describe_api(), |api| api.to_pretty_json().unwrap_or_default())
        }
    };
    Ok(outcome?)
}

fn dispatch_object(client: &ControlClient, command: &ObjectCommand, output: Output) -> CommandResult {
    match command {
        ObjectCommand::Related(arguments) => {
            cresset_analysis::commands::related::run_related_command(client, arguments, output)
        }
        ObjectCommand::Concerns(arguments) => {
            cresset_constituents::commands::run_concerns_command(client, arguments, output)
        }
        ObjectCommand::Note(command) => cresset_alerts::commands::run_note_command(client, command, output),
        ObjectCommand::Attachment(command) => {
            cresset_attachments::commands::run_attachment_command(client, command, output)
        }
        ObjectCommand::Withdrawals(arguments) => {
            withdrawals::commands::run_withdrawals_command(client, arguments, output)
        }
        ObjectCommand::LegalHold(command) => legal_holds::run_legal_hold_command(client, command, output),
    }
}

fn dispatch_review(client: &ControlClient, command: &ReviewCommand, output: Output) -> CommandResult {
    match command {
        ReviewCommand::Cases(command) => review::run_review_command(client, command, output),
        ReviewCommand::Held => review::show_held_content(client, output),
        ReviewCommand::Waiting => publish::commands::list_waiting_publishes(client, output),
        ReviewCommand::Contribution(command) => contributions::run_contribution_command(client, command, output),
        ReviewCommand::Plan(command) => plans::show_or_approve_plan(client, command, output),
    }
}

fn dispatch_blocklist(client: &ControlClient, command: &BlocklistCommand, output: Output) -> CommandResult {
    match command {
        BlocklistCommand::Sources(command) => cresset_feeds::commands::run(client, command, output),
        BlocklistCommand::Benign(command) => benign::run_benign_command(client, command, output),
        BlocklistCommand::Sites(command) => sites::run_sites_command(client, command, output),
    }
}

fn dispatch_peer(client: &ControlClient, command: &PeerCommand, output: Output) -> CommandResult {
    match command {
        PeerCommand::Restrict(command) => orders::run_peer_command(client, command, output),
        PeerCommand::List => status::commands::show_peers(client, output),
        PeerCommand::Impact(arguments) => impact::show_impact_report(client, arguments, output),
        PeerCommand::Contacts(arguments) => contacts::run_contacts_command(client, arguments, output),
    }
}

fn dispatch_roster(client: &ControlClient, command: &RosterCommand, output: Output) -> CommandResult {
    match command {
        RosterCommand::Chain(ChainCommand::Import { file }) => roster::import_officer_file(client, file, output),
        RosterCommand::Chain(ChainCommand::Consent(arguments)) => roster::consent_to_roster(client, arguments, output),
        RosterCommand::Chain(ChainCommand::Switch(arguments)) => roster::switch_chain(client, arguments, output),
        RosterCommand::Crl(CrlCommand::Import { file }) => renewal::run_crl_command(client, file, output),
    }
}

/// Runs a command that changes a stopped hub, and records it for `cresset audit orders` unless it fails.
fn run_and_record(config: &Path, order: &str, run: impl FnOnce(&Config) -> NodeCommandResult) -> NodeCommandResult {
    let config = load_config_for_writing(config)?;
    let code = run(&config)?;
    record_offline_action(&config.hub, ActionKind::OtherChange, order.to_owned());
    Ok(code)
}

fn new_control_client(config: &Path) -> Result<ControlClient, NodeError> {
    Ok(ControlClient::new(&Config::load(config)?.api.socket))
}
