//! Calls the handler of each command.

use std::path::Path;

use clap::CommandFactory;
use cresset_api::Output;
use cresset_api::client::ControlClient;
use cresset_control::log::commands::{LogArguments, LogCommand};
use cresset_control::recovery::commands::GateCommand;
use cresset_control::renewal::commands::CrlCommand;
use cresset_control::roster::commands::RosterCommand;
use cresset_control::{
    accounts, activity, benign, console, contacts, contributions, history, impact, leaving, legal_holds, list, log,
    marking, objects, orders, plans, policy, publish, recovery, renewal, review, roster, search, sites, status,
    subject, withdrawals,
};
use cresset_hub::activity::record_offline_action;
use cresset_protocol::log::events::ActionKind;

use super::arguments::{Cli, Command};
use super::command_list::{CommandList, list_commands};
use super::config::ConfigCommand;
use super::error::{NodeCommandResult, NodeError};
use super::owner::load_config_for_writing;
use super::{
    backup, backup_check, config, doctor, enrol, export, fsck, init, keys, known_feeds, migrate, recover, run, signer,
};
use crate::config::Config;
use crate::features::Features;

/// Runs the handler of a `cresset` subcommand, and returns its exit code. `config` is the path of the configuration
/// file. Each arm loads it only if needed, since commands such as `init` must work without one.
pub(super) fn dispatch_command(command: &Command, config: &Path, output: Output) -> NodeCommandResult {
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
        Command::Commands => output.print_success(&list_commands(Cli::command()), CommandList::render),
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
            publish::commands::run_publish_command(&client, arguments, output)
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
        Command::Inbox(arguments) => {
            cresset_control::inbox::commands::run_inbox_command(&new_control_client(config)?, arguments, output)
        }
        Command::Review(command) => review::commands::run_review_command(&new_control_client(config)?, command, output),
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
