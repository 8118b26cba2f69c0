//! `cresset peer contacts`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, Output, Table, files};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::limits::CONTACTS_BYTES_MAX;
use serde::Deserialize;

use super::{ContactCopyQuery, ContactEntry, ContactsRequest, ContactsResponse, HubContacts};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset peer contacts",
    "cresset peer contacts state contacts.toml",
    "cresset peer contacts renew",
    "cresset peer contacts erase",
    "cresset peer contacts copy --to coordinator -o contacts.enc",
];

#[derive(Debug, Args)]
pub struct ContactsArguments {
    #[command(subcommand)]
    pub command: Option<ContactsCommand>,
}

#[derive(Debug, Subcommand)]
pub enum ContactsCommand {
    /// Set this hub's contacts and send them to all hubs. Replaces the previous ones.
    State {
        /// TOML file with a `[[contact]]` for each person or team.
        file: PathBuf,
    },
    /// Confirm that this hub's contacts are still correct.
    Renew,
    /// Erase this hub's contacts, here and at every other hub.
    Erase,
    /// Export all contacts, encrypted for an associate member who may read them.
    Copy {
        /// Name of the associate in the roster.
        #[arg(long, value_name = "NAME")]
        to: String,
        /// Where to write the file.
        #[arg(long, short, value_name = "FILE")]
        out: PathBuf,
    },
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ContactsFile {
    contact: Vec<ContactEntry>,
}

pub fn run_contacts_command(client: &ControlClient, arguments: &ContactsArguments, output: Output) -> CommandResult {
    let answer = match &arguments.command {
        None => client.call(super::LIST, &())?,
        Some(ContactsCommand::State { file }) => {
            client.call(super::CHANGE, &ContactsRequest::State { contacts: read_contacts_file(file)? })?
        }
        Some(ContactsCommand::Renew) => client.call(super::CHANGE, &ContactsRequest::Renew)?,
        Some(ContactsCommand::Erase) => client.call(super::CHANGE, &ContactsRequest::Erase)?,
        Some(ContactsCommand::Copy { to, out }) => return export_for_associate(client, to, out, output),
    };
    output.print_success(&answer, render_contacts)
}

fn read_contacts_file(path: &Path) -> Result<Vec<ContactEntry>, CommandError> {
    let text = files::read_file_or_stdin(path, CONTACTS_BYTES_MAX)?;
    let file: Result<ContactsFile, _> = toml::from_str(&String::from_utf8_lossy(&text));
    let file = file.map_err(|source| CommandError::Contacts { path: path.to_owned(), source: Box::new(source) })?;
    Ok(file.contact)
}

fn export_for_associate(client: &ControlClient, to: &str, out: &Path, output: Output) -> CommandResult {
    let answer = client.call(super::COPY, &ContactCopyQuery { to: to.to_owned() })?;
    files::write_decoded_hex(out, &answer.file)?;
    output.print_success(&answer, |answer| {
        format!(
            "Contacts of {} hubs, encrypted to `{}`, are in {}. The recipient opens them with `cresset-pki associate open`.\n",
            answer.hubs,
            escape_untrusted(&answer.to),
            out.display()
        )
    })
}

fn render_contacts(answer: &ContactsResponse) -> String {
    let mut text: String = answer.hubs.iter().map(render_hub_contacts).collect();
    if answer.hubs.is_empty() {
        text.push_str("No hub has published contacts.\n");
    }
    if answer.waiting > 0 {
        text.push_str(&format!("This hub's newest contacts are on their way to {} hubs.\n", answer.waiting));
    }
    text
}

fn render_hub_contacts(hub: &HubContacts) -> String {
    let mut table = Table::new(2);
    for ContactEntry { role, name, phones, emails, hours, languages } in &hub.contacts {
        let reached = [phones.as_slice(), emails].concat().join(", ");
        table.add_row([role, name, hours, &languages.join(" "), &reached]);
    }
    format!(
        "{} {}, confirmed {}\n{}",
        hub.country,
        escape_untrusted(&hub.domain),
        format_utc_time(hub.confirmed),
        table.render()
    )
}
