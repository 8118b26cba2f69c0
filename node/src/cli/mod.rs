//! The command line of `cresset`: what can be asked, and where each question goes.

mod account;
mod backup;
mod client;
mod config;
mod consent;
mod contacts;
mod contribution;
mod doctor;
mod documents;
mod enrol;
mod error;
mod evidence;
mod exit_code;
mod export;
mod files;
mod fsck;
mod gate;
mod generation;
mod impact;
mod init;
mod leaving;
mod marking;
mod misp;
mod orders;
mod output;
mod plan;
mod policy;
mod publish;
mod query;
mod recover;
mod renew;
mod review;
mod roster;
mod run;
mod search;
mod signer;
mod static_log;
mod version;

use std::future::Future;
use std::path::{Path, PathBuf};
use std::process::ExitCode as ProcessExitCode;

use clap::{CommandFactory, Parser, Subcommand};

use self::account::AccountCommand;
use self::backup::{BackupArguments, RestoreArguments};
use self::client::Client;
use self::config::ConfigCommand;
use self::contacts::ContactsArguments;
use self::contribution::ContributionCommand;
use self::enrol::EnrolCommand;
use self::error::CommandError;
use self::evidence::EvidenceArguments;
use self::exit_code::ExitCode;
use self::export::ExportArguments;
use self::gate::GateCommand;
use self::generation::NextGenerationArguments;
use self::impact::ImpactArguments;
use self::init::InitArguments;
use self::leaving::LeaveArguments;
use self::marking::MarkingArguments;
use self::misp::MispCommand;
use self::orders::{PeerCommand, ReleaseCommand};
use self::output::Output;
use self::plan::PlanCommand;
use self::policy::arguments::PolicyCommand;
use self::publish::PublishArguments;
use self::query::{LogArguments, LogCommand, ShowArguments};
use self::recover::RecoverArguments;
use self::renew::{CrlCommand, RenewArguments};
use self::review::ReviewCommand;
use self::roster::RosterCommand;
use self::search::SearchArguments;
use crate::config::{Config, DEFAULT_PATH};
use crate::gateways::Gateways;
use crate::telemetry::{self, LogFormat};

/// Runs the command that the process was started with.
pub fn main() -> ProcessExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            // Help goes to stdout with 0, a mistake to stderr with 2. Nobody is left to tell if that pipe is closed.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::Usage.into() } else { ExitCode::Ok.into() };
        }
    };
    telemetry::start(cli.log_format, cli.verbose);
    let output = Output { json: cli.json };
    if cli.version {
        version::run(output);
        return ExitCode::Ok.into();
    }
    let Some(command) = &cli.command else {
        eprintln!("{}", Cli::command().render_help());
        return ExitCode::Usage.into();
    };
    match run(command, &cli.config, output) {
        Ok(code) => code.into(),
        Err(error) => {
            error.print();
            error.exit_code().into()
        }
    }
}

/// A hub: share cyber threat intelligence with the hubs of your consortium.
#[derive(Debug, Parser)]
#[command(name = "cresset", about, disable_version_flag = true, max_term_width = 100)]
pub(crate) struct Cli {
    /// Configuration file.
    #[arg(long, global = true, value_name = "FILE", default_value = DEFAULT_PATH)]
    pub(crate) config: PathBuf,
    /// Print one JSON document instead of text.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// How log lines look; people at a terminal get text, everything else JSON.
    #[arg(long, global = true, value_enum, value_name = "FORMAT")]
    pub(crate) log_format: Option<LogFormat>,
    /// Log more; twice for everything.
    #[arg(long, short, global = true, action = clap::ArgAction::Count)]
    pub(crate) verbose: u8,
    /// Print the versions of program, protocol, store and suite.
    #[arg(long, short = 'V')]
    pub(crate) version: bool,
    #[command(subcommand)]
    pub(crate) command: Option<Command>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Write a commented configuration and make the data directory.
    Init(InitArguments),
    /// Join a consortium.
    #[command(subcommand)]
    Enrol(EnrolCommand),
    /// Run the hub.
    Run,
    /// Keep a token's module away from the hub's own process. The hub starts this itself.
    #[command(hide = true)]
    Signer,
    /// Share a document, or see with --dry-run what would be shared with whom.
    Publish(PublishArguments),
    /// Plans of a release: what one would do, and a second person's approval.
    #[command(subcommand)]
    Plan(PlanCommand),
    /// What waits for a person: objects of other hubs that were not taken, and own units that nobody gets yet.
    #[command(subcommand)]
    Review(ReviewCommand),
    /// What is held only because it is unlabelled or unclear, by source, with a request to send.
    Held,
    /// Say how the labels of a document are read, element by element. Needs no running hub.
    Marking(MarkingArguments),
    /// Find out which objects brought a value (an address, a network, a domain, a URL, a hash), in any spelling.
    Search(SearchArguments),
    /// Show an object: its units, its native form, where it stands.
    Show(ShowArguments),
    /// Read a log: this hub's own, or the mirror of another's; look for damage.
    Log(LogArguments),
    /// The other hubs: connection, mirror, lag.
    Peers,
    /// Have nothing to do with another hub, at once and until further notice.
    #[command(subcommand)]
    Peer(PeerCommand),
    /// Stop everything that this hub gives out, at once and until further notice.
    #[command(subcommand)]
    Release(ReleaseCommand),
    /// What this hub released to another, by marking and personal data: for the day on which that one is compromised.
    Impact(ImpactArguments),
    /// Whom to call at each hub, at any hour.
    Contacts(ContactsArguments),
    /// Leave the consortium for good: destroy what this hub holds of others, say so in its log, and end the log.
    Leave(LeaveArguments),
    /// The rules that decide what this hub releases: write them, put them in force, see what they decided and why.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// What people ordered here that only people may decide: who, when and why.
    Orders,
    /// How this hub is doing.
    Status,
    /// Who may call the national side: MISP servers, scripts and persons behind this hub.
    #[command(subcommand)]
    Account(AccountCommand),
    /// MISP servers that this hub exchanges events with: what their organisations publish, and what they may see.
    #[command(subcommand)]
    Misp(MispCommand),
    /// Events that accounts of the national side handed in for you to publish or refuse.
    #[command(subcommand)]
    Contribution(ContributionCommand),
    /// Print the description of the national side's API, for other programs (OpenAPI 3.1).
    Openapi,
    /// The roster of members.
    #[command(subcommand)]
    Roster(RosterCommand),
    /// The issuing CA's list of revoked certificates.
    #[command(subcommand)]
    Crl(CrlCommand),
    /// Logs that signed two histories, with the proof that anybody can verify.
    Evidence(EvidenceArguments),
    /// The start-up gate, which keeps a restored hub from forking its log.
    #[command(subcommand)]
    Gate(GateCommand),
    /// Ask the officers for the next generation of this hub's log, after it was lost or forked.
    NextGeneration(NextGenerationArguments),
    /// Ask the officers for new keys and a new certificate.
    Renew(RenewArguments),
    /// Bring a hub back whose data directory is gone: its log from peers, private openings from backups.
    Recover(RecoverArguments),
    /// Write an audit bundle into a new directory.
    Export(ExportArguments),
    /// Back the hub up, also while it runs; later backups in the same directory add only what is new.
    Backup(BackupArguments),
    /// Bring a backup back into an empty data directory: objects, accounts and wrapped keys.
    Restore(RestoreArguments),
    /// Check token, clock, disk, ports, roster and daemon, and say what to do.
    Doctor,
    /// The configuration file.
    #[command(subcommand)]
    Config(ConfigCommand),
}

/// How a command ends.
pub(crate) type Outcome = Result<ExitCode, CommandError>;

/// Runs a command.
fn run(command: &Command, config: &Path, output: Output) -> Outcome {
    match command {
        Command::Init(arguments) => init::run(config, arguments, output),
        Command::Config(ConfigCommand::Check) => config::check(config, output),
        Command::Doctor => doctor::run(config, output),
        Command::Enrol(EnrolCommand::Request(arguments)) => enrol::request(&Config::load(config)?, arguments, output),
        Command::Enrol(EnrolCommand::Finish(arguments)) => enrol::finish(&Config::load(config)?, arguments, output),
        Command::Run => run::run(&Config::load(config)?),
        Command::Signer => signer::run(),
        Command::Publish(arguments) => publish::run(&client(config)?, arguments, output),
        Command::Plan(command) => plan::run(&client(config)?, command, output),
        Command::Review(command) => review::run(&client(config)?, command, output),
        Command::Held => review::held(&client(config)?, output),
        Command::Marking(arguments) => marking::run(arguments, output),
        Command::Search(arguments) => search::run(&client(config)?, arguments, output),
        Command::Show(arguments) => query::show(&client(config)?, arguments, output),
        Command::Log(LogArguments { command: Some(command), .. }) => match command {
            LogCommand::Fsck(arguments) => fsck::run(&Config::load(config)?, arguments, output),
            LogCommand::ExportTiles(arguments) => static_log::export(&client(config)?, arguments, output),
            LogCommand::Prove(arguments) => static_log::prove(&client(config)?, arguments),
        },
        Command::Log(arguments) => query::log(&client(config)?, arguments, output),
        Command::Peers => query::peers(&client(config)?, output),
        Command::Peer(command) => orders::peer(&client(config)?, command, output),
        Command::Release(command) => orders::release(&client(config)?, command, output),
        Command::Impact(arguments) => impact::run(&client(config)?, arguments, output),
        Command::Contacts(arguments) => contacts::run(&client(config)?, arguments, output),
        Command::Leave(arguments) => leaving::run(&client(config)?, arguments, output),
        Command::Policy(command) => policy::run(command, config, output),
        Command::Orders => orders::orders(&client(config)?, output),
        Command::Status => query::status(&client(config)?, output),
        Command::Account(command) => account::run(&client(config)?, command, output),
        Command::Contribution(command) => contribution::run(&client(config)?, command, output),
        Command::Misp(command) => misp::run(&client(config)?, command, output),
        Command::Openapi => {
            output.print(&Gateways::describe(), |document| document.to_pretty_json().unwrap_or_default());
            Ok(ExitCode::Ok)
        }
        Command::Roster(RosterCommand::Import(arguments)) => roster::import(&client(config)?, &arguments.file, output),
        Command::Roster(RosterCommand::Consent(arguments)) => consent::run(&client(config)?, arguments, output),
        Command::Crl(CrlCommand::Import(arguments)) => renew::import_list(&client(config)?, &arguments.file, output),
        Command::Evidence(arguments) => evidence::run(&client(config)?, arguments, output),
        Command::Gate(GateCommand::Open(arguments)) => gate::open(&client(config)?, arguments, output),
        Command::NextGeneration(arguments) => generation::next(&client(config)?, arguments, output),
        Command::Renew(arguments) => renew::run(&client(config)?, arguments, output),
        Command::Recover(arguments) => recover::run(&Config::load(config)?, arguments, output),
        Command::Backup(arguments) => backup::backup(&Config::load(config)?, arguments, output),
        Command::Restore(arguments) => backup::restore(&Config::load(config)?, arguments, output),
        Command::Export(arguments) => export::run(&client(config)?, &arguments.directory, arguments.generation, output),
    }
}

fn client(config: &Path) -> Result<Client, CommandError> {
    Ok(Client::new(&Config::load(config)?.api.socket))
}

/// Runs one conversation with the daemon.
pub(crate) fn block_on<T, E>(future: impl Future<Output = Result<T, E>>) -> Result<T, CommandError>
where
    CommandError: From<E>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(CommandError::Runtime)?;
    Ok(runtime.block_on(future)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_coherent() {
        Cli::command().debug_assert();
    }
}
