//! `cresset reference`: catalogues of actors, malware and techniques, and this hub's own aliases.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output, Table, files};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use crate::exploited::ImportQuery;
use crate::reference;
use crate::reference::{AliasAction, AliasRequest, FILE_BYTES_MAX, ReferenceImportResponse, ReferenceStatus};

/// The subcommands of `cresset reference`.
#[derive(Debug, Subcommand)]
pub enum ReferenceCommand {
    /// Load a STIX bundle of ATT&CK, whole or partial, or the clusters of a MISP galaxy.
    Import {
        /// The file; `-` reads standard input.
        file: PathBuf,
        /// Accept a catalogue that is older than the loaded one, or lacks many of its entries.
        #[arg(long)]
        force: bool,
    },
    /// List the loaded catalogues, and the aliases that operators have added or rejected.
    List,
    /// Remove a catalogue.
    Remove {
        /// Its name in `cresset reference list`.
        name: String,
    },
    /// Add or reject another name of an actor, malware or campaign.
    #[command(subcommand)]
    Alias(AliasCommand),
}

/// The subcommands of `cresset reference alias`.
#[derive(Debug, Subcommand)]
pub enum AliasCommand {
    /// Let a name mean this entity, and no other. Every account of this hub can see it.
    Add(AliasArguments),
    /// Stop a catalogue's alias from meaning this entity.
    Reject(AliasArguments),
    /// Take back `add` or `reject`.
    Reset(AliasArguments),
}

/// An entity and an alias.
#[derive(Debug, Args)]
pub struct AliasArguments {
    /// The entity, such as `actor:APT28`.
    #[arg(value_name = "KIND:NAME")]
    topic: String,
    /// The other name.
    alias: String,
}

/// Runs `cresset reference`.
pub fn run_reference_command(client: &ControlClient, command: &ReferenceCommand, output: Output) -> CommandResult {
    let status = match command {
        ReferenceCommand::Import { file, force } => {
            let file = files::read_file_or_stdin(file, FILE_BYTES_MAX)?;
            return output.print_success(
                &client.upload(reference::IMPORT, &ImportQuery { force: *force }, file)?,
                format_import_result,
            );
        }
        ReferenceCommand::List => client.call(reference::STATUS, &())?,
        ReferenceCommand::Remove { name } => client.call(reference::REMOVE.at(name), &())?,
        ReferenceCommand::Alias(command) => client.call(reference::DECIDE_ALIAS, &build_alias_request(command))?,
    };
    output.print_success(&status, format_status)
}

/// Converts `cresset reference alias` to its request.
fn build_alias_request(command: &AliasCommand) -> AliasRequest {
    let (action, AliasArguments { topic, alias }) = match command {
        AliasCommand::Add(arguments) => (AliasAction::Add, arguments),
        AliasCommand::Reject(arguments) => (AliasAction::Reject, arguments),
        AliasCommand::Reset(arguments) => (AliasAction::Reset, arguments),
    };
    AliasRequest { topic: topic.clone(), alias: alias.clone(), action }
}

fn format_import_result(
    ReferenceImportResponse { catalogue, complete, added, removed }: &ReferenceImportResponse,
) -> String {
    let what = if *complete { "Loaded" } else { "Merged the file into" };
    let version =
        catalogue.version.as_deref().map_or_default(|version| format!(", version {}", escape_untrusted(version)));
    format!("{what} {}{version}: {} entries, {added} new, {removed} removed.\n", catalogue.name, catalogue.entries)
}

fn format_status(status: &ReferenceStatus) -> String {
    let mut catalogues = Table::with_heading(0, &["catalogue", "version", "entries", "changed"]);
    for entry in &status.catalogues {
        catalogues.add_row([
            &entry.name,
            entry.version.as_deref().unwrap_or("-"),
            &entry.entries.to_string(),
            &format_utc_time(entry.loaded),
        ]);
    }
    let mut aliases = Table::new(4);
    for entry in &status.aliases {
        aliases.add_row([&entry.topic, if entry.added { "is also" } else { "is not" }, &entry.alias]);
    }
    let none = "No catalogue is loaded. Load ATT&CK or a MISP galaxy with `cresset reference import FILE`.\n";
    let catalogues = if status.catalogues.is_empty() { none.to_owned() } else { catalogues.render() };
    catalogues + &aliases.render_section("Operators' aliases")
}
