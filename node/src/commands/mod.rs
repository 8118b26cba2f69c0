//! One module per command. A command prints its answer and says with which code the process ends.

mod account;
mod backup;
mod brake;
mod config;
mod consent;
mod contacts;
mod contribution;
mod documents;
mod enrol;
mod error;
mod evidence;
mod files;
mod fsck;
mod gate;
mod generation;
mod impact;
mod init;
mod leaving;
mod marking;
mod misp;
mod plan;
mod policy;
mod publish;
mod query;
mod recover;
mod renew;
mod review;
mod run;
mod search;
mod signer;
mod static_log;
pub(crate) mod version;

use std::future::Future;
use std::path::Path;

use crate::cli::{
    Command, ConfigCommand, CrlCommand, EnrolCommand, GateCommand, LogArguments, LogCommand, RosterCommand,
};
use crate::client::{Client, Query};
use crate::config::Config;
use crate::control::export::{ExportAnswer, ExportRequest};
use crate::control::roster::RosterAnswer;
use crate::doctor;
use crate::exit_code::ExitCode;
use crate::gateways::Gateways;
use crate::output::{Output, views};

pub(crate) use self::error::CommandError;
pub(crate) use self::impact::moment;

/// How a command ends.
pub(crate) type Outcome = Result<ExitCode, CommandError>;

/// Runs a command.
pub(crate) fn run(command: &Command, config: &Path, output: Output) -> Outcome {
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
        Command::Peer(command) => brake::peer(&client(config)?, command, output),
        Command::Release(command) => brake::release(&client(config)?, command, output),
        Command::Impact(arguments) => impact::run(&client(config)?, arguments, output),
        Command::Contacts(arguments) => contacts::run(&client(config)?, arguments, output),
        Command::Leave(arguments) => leaving::run(&client(config)?, arguments, output),
        Command::Policy(command) => policy::run(command, config, output),
        Command::Orders => brake::orders(&client(config)?, output),
        Command::Status => query::status(&client(config)?, output),
        Command::Account(command) => account::run(&client(config)?, command, output),
        Command::Contribution(command) => contribution::run(&client(config)?, command, output),
        Command::Misp(command) => misp::run(&client(config)?, command, output),
        Command::Openapi => {
            output.print(&Gateways::describe(), |document| document.to_pretty_json().unwrap_or_default());
            Ok(ExitCode::Ok)
        }
        Command::Roster(RosterCommand::Import(arguments)) => import(&client(config)?, &arguments.file, output),
        Command::Roster(RosterCommand::Consent(arguments)) => consent::run(&client(config)?, arguments, output),
        Command::Crl(CrlCommand::Import(arguments)) => renew::import_list(&client(config)?, &arguments.file, output),
        Command::Evidence(arguments) => evidence::run(&client(config)?, arguments, output),
        Command::Gate(GateCommand::Open(arguments)) => gate::open(&client(config)?, arguments, output),
        Command::NextGeneration(arguments) => generation::next(&client(config)?, arguments, output),
        Command::Renew(arguments) => renew::run(&client(config)?, arguments, output),
        Command::Recover(arguments) => recover::run(&Config::load(config)?, arguments, output),
        Command::Backup(arguments) => backup::backup(&Config::load(config)?, arguments, output),
        Command::Restore(arguments) => backup::restore(&Config::load(config)?, arguments, output),
        Command::Export(arguments) => export(&client(config)?, &arguments.directory, arguments.generation, output),
    }
}

fn client(config: &Path) -> Result<Client, CommandError> {
    Ok(Client::new(&Config::load(config)?.api.socket))
}

fn import(client: &Client, file: &Path, output: Output) -> Outcome {
    let bytes = files::read(file, cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX)?;
    let answer: RosterAnswer = block_on(client.post("/v1/roster", Query::default(), bytes))?;
    output.print(&answer, views::roster);
    Ok(ExitCode::Ok)
}

fn export(client: &Client, directory: &Path, generation: Option<u32>, output: Output) -> Outcome {
    // The daemon has another working directory than the person who asks.
    let absolute = std::path::absolute(directory).map_err(|source| CommandError::file(directory, source))?;
    let request = ExportRequest { directory: absolute.to_string_lossy().into_owned(), generation };
    let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
    let answer: ExportAnswer = block_on(client.post("/v1/export", Query::default(), body))?;
    output.print(&answer, views::export);
    Ok(ExitCode::Ok)
}

/// Runs one conversation with the daemon.
pub(crate) fn block_on<T, E>(future: impl Future<Output = Result<T, E>>) -> Result<T, CommandError>
where
    CommandError: From<E>,
{
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(CommandError::Runtime)?;
    Ok(runtime.block_on(future)?)
}
