//! `cresset account`: manages the accounts of the HTTPS API and the console.

mod table;

use std::path::PathBuf;

use clap::{ArgGroup, Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, Output, Table, files};
use cresset_constituents::commands::fetch_previews_and_print_registration;
use cresset_gateway::accounts::{
    AccountKind, AccountList, AccountOrganisation, AccountQuery, AccountRequest, AccountRole, AccountSummary,
    AssetChange, AssetLists, AssetRequest, LastUse, OrganisationAssets, StixVersion,
};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_interop::assets::{ASSET_FILE_BYTES_MAX, read_file};

use super::{AssetsQuery, CHANGE_ASSETS, SHOW_ASSETS};
use crate::activity::{AccountActivityArguments, show_account_activity};

pub use self::table::{ExportArguments, ImportArguments};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset account add misp --kind organisation --organisation \"CERT Example\" --publishes",
    "cresset account list",
    "cresset account activity soc@grid.example --since 30d",
    "cresset account list --search grid --limit 50",
    "cresset account assets grid-soc --network 198.51.100.0/24 --domain grid.example",
    "cresset account email grid-soc soc@grid.example",
    "cresset account locale grid-soc --language de --time-zone Europe/Vienna",
    "cresset account import constituents.csv --dry-run",
    "cresset account export --out constituents.csv",
    "cresset account key misp --days 90",
    "cresset account grant misp alerts",
    "cresset account revoke misp alerts",
    "cresset account disable misp",
    "cresset account enable misp",
    "cresset account remove misp",
];

/// Maximum size of a PEM certificate chain.
const CERTIFICATE_BYTES_MAX: usize = 32 << 10;

#[derive(Debug, Subcommand)]
pub enum AccountCommand {
    /// Add an account. Its API key is printed only once.
    Add(AccountAddArguments),
    /// List the accounts and what each may see.
    List(AccountListArguments),
    /// List the addresses that used an account, and the objects that it read and wrote.
    Activity(AccountActivityArguments),
    /// Show or change a constituent's networks, domains and products. It sees victim data only for these assets.
    Assets(AssetsArguments),
    /// Set the address for an account's notifications.
    Email {
        /// Name or id of the account.
        account: String,
        /// The e-mail address.
        #[arg(required_unless_present = "clear")]
        address: Option<String>,
        /// Remove the address.
        #[arg(long, conflicts_with = "address")]
        clear: bool,
    },
    /// Set the language and time zone of an account's page, mails and situation report.
    Locale {
        /// Name or id of the account.
        account: String,
        /// The language: en, de, fr, or one that you have added.
        #[arg(long, value_name = "TAG", required_unless_present_any = ["time_zone", "clear"])]
        language: Option<String>,
        /// The time zone, such as Europe/Vienna.
        #[arg(long, value_name = "ZONE")]
        time_zone: Option<String>,
        /// Return to English and UTC, except for what the other options set.
        #[arg(long)]
        clear: bool,
    },
    /// Create and update constituents' accounts from a CSV file. One invalid row cancels the import.
    Import(ImportArguments),
    /// Write the constituents' accounts as CSV, without their keys.
    Export(ExportArguments),
    /// Create a new API key. Older keys stay valid for two weeks.
    Key {
        /// Name or id of the account.
        account: String,
        /// Days until the key expires.
        #[arg(long, default_value_t = 365)]
        days: u64,
        /// Revoke the older keys now, for example because one was lost.
        #[arg(long)]
        at_once: bool,
        /// Make the new key read-only.
        #[arg(long)]
        read_only: bool,
    },
    /// Give an account a role.
    Grant(AccountRoleArguments),
    /// Remove a role from an account.
    Revoke(AccountRoleArguments),
    /// Disable an account.
    Disable(AccountArguments),
    /// Enable a disabled account.
    Enable(AccountArguments),
    /// Delete an account with its name and keys.
    Remove(AccountArguments),
}

#[derive(Debug, Args)]
pub struct AccountAddArguments {
    /// Name of the person or system.
    pub(crate) name: String,
    /// Type of account.
    #[arg(long, value_enum)]
    pub(crate) kind: AccountKind,
    /// Name of its organisation.
    #[arg(long, value_name = "NAME")]
    organisation: String,
    /// The organisation's UUID in MISP [default: a new one].
    #[arg(long, value_name = "UUID")]
    organisation_uuid: Option<String>,
    /// Sector under NIS2, for example `energy`.
    #[arg(long)]
    sector: Option<String>,
    /// Its organisation is a public body.
    #[arg(long)]
    public_body: bool,
    /// The constituent has a need to know, and may read TLP:AMBER.
    #[arg(long)]
    need_to_know: bool,
    /// The person may read TLP:RED. Each such read is logged.
    #[arg(long)]
    cleared: bool,
    /// Sharing groups whose content it may read, by name or id.
    #[arg(long, value_name = "GROUP,..", value_delimiter = ',')]
    group: Vec<String>,
    /// Publish its events in this hub's name without review. Only for your own organisation.
    #[arg(long)]
    publishes: bool,
    /// Let it submit events for an operator to publish or refuse (`cresset review contribution`).
    #[arg(long)]
    contributes: bool,
    /// Let it manage its organisation's accounts over HTTPS. Only for constituents.
    #[arg(long)]
    administers: bool,
    /// Give a system the alert role (people always have it): acknowledge alerts, and with --publishes clear and relay them.
    #[arg(long)]
    alerts: bool,
    /// The account is for an AI assistant. It may call only the MCP endpoint, which never serves TLP:RED or TLP:AMBER+STRICT.
    #[arg(long)]
    assistant: bool,
    /// Give an account that writes what all others have: the time of arrival as MISP's `timestamp`, so that a poll misses nothing.
    #[arg(long)]
    arrival_times: bool,
    /// Serve all STIX objects over TAXII in this version [default: the version of each object].
    #[arg(long, value_enum, value_name = "VERSION")]
    stix_version: Option<StixVersion>,
    /// The language of its page, mails and situation report: en, de, fr, or one that you have added [default: en].
    #[arg(long, value_name = "TAG")]
    language: Option<String>,
    /// The time zone of those, such as Europe/Vienna [default: UTC].
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Its subject at the identity provider in [national.oidc], to log in with OIDC tokens.
    #[arg(long)]
    subject: Option<String>,
    /// Make the key read-only.
    #[arg(long)]
    read_only: bool,
    /// PEM client certificate that also authenticates this account.
    #[arg(long, value_name = "FILE")]
    certificate: Option<PathBuf>,
    /// Days until the key expires.
    #[arg(long, default_value_t = 365)]
    days: u64,
}

#[derive(Debug, Args)]
pub struct AccountListArguments {
    /// Only accounts with this text in a name, sector, e-mail address or product, or with this address or domain in their assets.
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Only accounts of this type.
    #[arg(long, value_enum)]
    kind: Option<AccountKind>,
    /// Only enabled accounts whose last key expires within DAYS days.
    #[arg(long, value_name = "DAYS")]
    expiring: Option<u64>,
    /// List at most N accounts.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Continue at a cursor that an earlier call printed.
    #[arg(long, value_name = "CURSOR")]
    cursor: Option<usize>,
}

#[derive(Debug, Args)]
pub struct AccountArguments {
    /// Name or id of the account.
    account: String,
}

#[derive(Clone, Debug, Args)]
pub struct AccountRoleArguments {
    /// Name or id of the account.
    account: String,
    /// The role.
    #[arg(value_enum)]
    role: AccountRole,
}

/// Runs a `cresset account` subcommand against the running hub, and prints its result. Accounts are the people and
/// systems that may use the hub's HTTPS API or web console.
pub fn run_account_command(client: &ControlClient, command: &AccountCommand, output: Output) -> CommandResult {
    // The first five subcommands have their own handlers. The others change one account, so each only picks a request
    // and the words that confirm it, as in "NAME is added".
    let (request, confirmation) = match command {
        AccountCommand::List(arguments) => return list_accounts(client, arguments, output),
        AccountCommand::Activity(arguments) => return show_account_activity(client, arguments, output),
        AccountCommand::Assets(arguments) => return show_or_change_assets(client, arguments, output),
        AccountCommand::Import(arguments) => return table::import_accounts(client, arguments, output),
        AccountCommand::Export(arguments) => return table::export_accounts(client, arguments, output),
        AccountCommand::Add(arguments) => (build_add_request(arguments)?, "is added"),
        AccountCommand::Email { account, address, clear } => (
            AccountRequest::Email { account: account.clone(), email: address.clone() },
            if *clear { "has no e-mail address" } else { "has this e-mail address now" },
        ),
        AccountCommand::Locale { account, language, time_zone, clear } => (
            AccountRequest::Locale {
                account: account.clone(),
                language: language.clone(),
                time_zone: time_zone.clone(),
                clear: *clear,
            },
            "has this language and time zone now",
        ),
        &AccountCommand::Key { ref account, days, at_once, read_only } => {
            (AccountRequest::Key { account: account.clone(), days, at_once, read_only }, "has a new key")
        }
        AccountCommand::Grant(AccountRoleArguments { account, role }) => {
            (AccountRequest::Grant { account: account.clone(), role: *role }, "has the alert role")
        }
        AccountCommand::Revoke(AccountRoleArguments { account, role }) => {
            (AccountRequest::Revoke { account: account.clone(), role: *role }, "does not have the alert role any more")
        }
        AccountCommand::Disable(AccountArguments { account }) => {
            (AccountRequest::Disable { account: account.clone() }, "is disabled: its calls are refused from now on")
        }
        AccountCommand::Enable(AccountArguments { account }) => {
            (AccountRequest::Enable { account: account.clone() }, "is enabled")
        }
        AccountCommand::Remove(AccountArguments { account }) => {
            (AccountRequest::Remove { account: account.clone() }, "is removed, including its name and keys")
        }
    };

    let answer = client.call(super::CHANGE, &request)?;
    output.print_success(&answer, |answer| render_account_change(confirmation, answer))
}

/// Turns the arguments of `cresset account add` into the request for the hub. If the account is to sign in with a
/// client certificate, reads that from its file or from standard input, which is the only step that can fail.
fn build_add_request(arguments: &AccountAddArguments) -> Result<AccountRequest, CommandError> {
    let certificate = match &arguments.certificate {
        Some(path) => Some(files::read_file_or_stdin(path, CERTIFICATE_BYTES_MAX)?),
        None => None,
    };

    // Some information may only be passed to those who need to know it. The hub's own organisation applies that rule
    // internally, so its systems and people always get the `need_to_know` permission.
    let is_own_organisation = matches!(arguments.kind, AccountKind::Organisation | AccountKind::Person);

    Ok(AccountRequest::Add {
        name: arguments.name.clone(),
        kind: arguments.kind,
        organisation: AccountOrganisation {
            name: arguments.organisation.clone(),
            uuid: arguments.organisation_uuid.clone(),
            sector: arguments.sector.clone(),
            public_body: arguments.public_body,
        },
        cleared: arguments.cleared,
        need_to_know: arguments.need_to_know || is_own_organisation,
        groups: arguments.group.clone(),
        certificate: certificate.map(|pem| String::from_utf8_lossy(&pem).into_owned()),
        publishes: arguments.publishes,
        contributes: arguments.contributes,
        administers: arguments.administers,
        alerts: arguments.alerts,
        assistant: arguments.assistant,
        arrival_times: arguments.arrival_times,
        stix_version: arguments.stix_version,
        language: arguments.language.clone(),
        time_zone: arguments.time_zone.clone(),
        subject: arguments.subject.clone(),
        read_only: arguments.read_only,
        days: arguments.days,
    })
}

fn render_account_change(confirmation: &str, answer: &AccountList) -> String {
    let Some(account) = answer.accounts.first() else { return String::new() };
    let mut text = format!("Account {} ({}) {confirmation}.\n", account.id, escape_untrusted(&account.name));
    if let Some(key) = &answer.key {
        let end = account.keys_end.last().map_or_default(|end| format_utc_time(*end));
        text.push_str(&format!(
            "\n  {key}\n\nThis key is valid until {end}. It is shown once: the hub stores only its hash.\n"
        ));
    }
    if account.kind == AccountKind::Constituent && account.need_to_know && account.assets.is_none() {
        let id = &account.id;
        text.push_str(&format!(
            "\nIt sees no victims until you register its assets with `cresset account assets {id}`.\n"
        ));
    }
    text
}

fn list_accounts(client: &ControlClient, arguments: &AccountListArguments, output: Output) -> CommandResult {
    let AccountListArguments { search, kind, expiring, limit, cursor } = arguments;
    let offset = cursor.unwrap_or(0);
    let query = AccountQuery { search: search.clone(), kind: *kind, expiring_days: *expiring, offset, limit: *limit };
    let answer = client.call(super::LIST, &query)?;

    let is_filtered = search.is_some() || kind.is_some() || expiring.is_some();
    output.print_success(&answer, |answer| render_account_page(answer, offset, is_filtered))
}

/// Renders one page of accounts with a hint to the next, or says why the page is empty.
fn render_account_page(answer: &AccountList, skipped: usize, is_filtered: bool) -> String {
    match (answer.accounts.len(), answer.total) {
        (0, None | Some(0)) if is_filtered => "No account matches.\n".to_owned(),
        (0, None | Some(0)) => "There are no accounts yet. Add one with `cresset account add`.\n".to_owned(),
        (0, Some(total)) => format!("This page is empty: the list ends with account {total}.\n"),
        (count, Some(total)) if skipped + count < total => {
            let first = skipped + 1;
            let last = skipped + count;
            format!(
                "{}\nAccounts {first} to {last} of {total}. For more, use --cursor {last}.\n",
                render_accounts(answer)
            )
        }
        _ => render_accounts(answer),
    }
}

fn format_account_kind(kind: AccountKind) -> String {
    format!("{kind:?}").to_lowercase()
}

fn render_accounts(answer: &AccountList) -> String {
    let mut table =
        Table::with_heading(0, &["account", "name", "organisation", "kind", "keys expire", "last use", "rights"]);
    for account in &answer.accounts {
        let kind = format_account_kind(account.kind);
        let end = account.keys_end.iter().max().map_or_default(|end| format_utc_time(*end));
        let end = account.disabled.map_or(end, |since| format!("disabled {}", format_utc_time(since)));
        let used = account.last_use.as_ref().map_or_else(|| "-".to_owned(), format_last_use);
        table.add_row([
            &account.id,
            &account.name,
            &account.organisation.name,
            &kind,
            &end,
            &used,
            &format_rights(account),
        ]);
    }

    let mut refusals = Table::new(4);
    for account in &answer.accounts {
        if let Some(last) = &account.last_refused {
            refusals.add_row([&account.id, &account.name, &format_last_use(last)]);
        }
    }
    table.render() + &refusals.render_section("Last refused, because the account was disabled or its key had ended")
}

fn format_last_use(last: &LastUse) -> String {
    format!("{} {}", format_utc_time(last.at), last.address.as_deref().unwrap_or("-"))
}

/// Summarises an account: the strictest TLP level that it may read, its groups, permissions and roles.
fn format_rights(account: &AccountSummary) -> String {
    let tlp = match account.kind {
        AccountKind::Organisation if account.assistant => "TLP:AMBER",
        AccountKind::Person if account.cleared => "TLP:RED",
        AccountKind::Person | AccountKind::Organisation => "TLP:AMBER+STRICT",
        AccountKind::Constituent if account.need_to_know => "TLP:AMBER",
        AccountKind::Constituent => "TLP:GREEN",
        // These accounts read no threat intelligence.
        AccountKind::Officer => return "nothing".to_owned(),
        AccountKind::Auditor => return "access log".to_owned(),
    };

    let groups = &account.groups;
    let groups = if groups.is_empty() {
        String::new()
    } else {
        format!("; groups {}", Vec::from_iter(groups.clone()).join(", "))
    };

    let writes = match (account.publishes, account.contributes) {
        (true, _) => "; publishes",
        (false, true) => "; contributes",
        (false, false) => "",
    };
    let administers = if account.administers { "; administers" } else { "" };
    let alerts = if account.alerts { "; alerts" } else { "" };
    let assistant = if account.assistant { "; assistant" } else { "" };
    let assets = account.assets.map_or_default(|count| format!("; {}", pluralise_count(count, "asset")));
    let times = if account.arrival_times && !writes.is_empty() { "; arrival times" } else { "" };
    let stix = if account.stix_version == Some(StixVersion::V21) { "; STIX 2.1" } else { "" };
    let language = account.language.as_ref().map_or_default(|tag| format!("; language {tag}"));
    let zone = account.time_zone.as_ref().map_or_default(|zone| format!("; {zone}"));

    format!("{tlp}{groups}{writes}{alerts}{administers}{assistant}{assets}{times}{stix}{language}{zone}")
}

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("entries").multiple(true).args(["network", "domain", "product", "file"])))]
pub struct AssetsArguments {
    /// Name or id of any account of the constituent.
    account: String,
    /// A network, an address, a range such as 198.51.100.10-198.51.100.20, or an autonomous system such as AS64500.
    #[arg(long, value_name = "NETWORK,..", value_delimiter = ',')]
    network: Vec<String>,
    /// A domain, with its subdomains.
    #[arg(long, value_name = "DOMAIN,..", value_delimiter = ',')]
    domain: Vec<String>,
    /// A CPE name, a package URL, or words such as "Fortinet FortiOS 7.2.4". Repeat it for several.
    #[arg(long)]
    product: Vec<String>,
    /// A file with an asset on each line, or CSV with the columns networks, domains and products.
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Remove the given assets instead of adding them.
    #[arg(long, requires = "entries", conflicts_with = "replace")]
    remove: bool,
    /// Keep only the given assets.
    #[arg(long, requires = "entries")]
    replace: bool,
    /// Remove all assets. The organisation then sees no victims.
    #[arg(long, conflicts_with_all = ["entries", "remove", "replace"])]
    clear: bool,
}

/// Shows a constituent's assets, after changing them if the arguments ask for that.
fn show_or_change_assets(client: &ControlClient, arguments: &AssetsArguments, output: Output) -> CommandResult {
    let account = &arguments.account;
    let assets = collect_assets(arguments)?;
    let registered = if arguments.remove { Vec::new() } else { assets.products.clone() };

    let answer: OrganisationAssets = match determine_requested_asset_change(arguments, &assets) {
        Some(change) => {
            client.call(CHANGE_ASSETS, &AssetRequest { order: change, account: account.clone(), assets })?
        }
        None => client.call(SHOW_ASSETS, &AssetsQuery { account: account.clone() })?,
    };
    fetch_previews_and_print_registration(client, output, &answer, render_assets(&answer), &registered)
}

/// Joins the assets on the command line with those in the file that it names.
fn collect_assets(arguments: &AssetsArguments) -> Result<AssetLists, CommandError> {
    let AssetsArguments { network, domain, product, file, .. } = arguments;
    let mut assets = AssetLists { networks: network.clone(), domains: domain.clone(), products: product.clone() };
    if let Some(path) = file {
        let listed = read_file(files::read_file_or_stdin(path, ASSET_FILE_BYTES_MAX)?)
            .map_err(|error| CommandError::input_error(path, error.to_string(), error.hint))?;
        let listed = AssetLists::from_assets(Some(&listed));
        assets.networks.extend(listed.networks);
        assets.domains.extend(listed.domains);
        assets.products.extend(listed.products);
    }
    Ok(assets)
}

/// Returns the change that the arguments ask for, or `None` if they only ask to see the assets.
fn determine_requested_asset_change(arguments: &AssetsArguments, assets: &AssetLists) -> Option<AssetChange> {
    if arguments.clear {
        Some(AssetChange::Clear)
    } else if arguments.remove {
        Some(AssetChange::Remove)
    } else if arguments.replace {
        Some(AssetChange::Replace)
    } else if arguments.file.is_some() || *assets != AssetLists::default() {
        Some(AssetChange::Add)
    } else {
        None
    }
}

fn render_assets(answer: &OrganisationAssets) -> String {
    let mut table = Table::new(2);
    answer.assets.entries().for_each(|(kind, _, text)| table.add_row([kind.name(), text]));
    let count = answer.assets.entries().count();
    let sees = match (answer.need_to_know, count) {
        (false, _) => "This account sees no victims, because it has no need to know.",
        (true, 0) => "This account sees no victims until you register its assets.",
        (true, _) => "This account sees victim data only for these assets.",
    };
    let name = escape_untrusted(&answer.organisation);
    let accounts = pluralise_count(answer.accounts, "account");
    format!("{name} ({accounts}) has {}. {sees}\n{}", pluralise_count(count, "asset"), table.render())
}
