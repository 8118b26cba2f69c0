//! `cresset account assets`.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, Output, Table, files};
use cresset_constituents::commands::fetch_previews_and_print_registration;
use cresset_gateway::accounts::{AssetChange, AssetLists, AssetRequest, OrganisationAssets};
use cresset_hub::text::escape_untrusted;
use cresset_interop::assets::{ASSET_FILE_BYTES_MAX, read_file};

use crate::accounts::{AssetsQuery, CHANGE_ASSETS, SHOW_ASSETS};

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
pub(super) fn show_or_change_assets(
    client: &ControlClient,
    arguments: &AssetsArguments,
    output: Output,
) -> CommandResult {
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
