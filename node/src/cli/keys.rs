//! `cresset hub keys`: the cryptographic inventory of this hub.

mod cbom;
mod inventory;

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{Output, Table};
use cresset_cli::keys::Replacement;
use cresset_control::status::STATUS;
use cresset_crypto::Verifier;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::text::format_utc_time;

use self::inventory::{Inventory, InventoryEntry, KeyStoreKind};
use crate::cli::error::{NodeCommandResult, NodeError};
use crate::cli::hub_deadlines;
use crate::config::Config;

#[derive(Debug, Args)]
pub(crate) struct KeysArguments {
    /// Print a cryptographic bill of materials in CycloneDX 1.6.
    #[arg(long)]
    cbom: bool,
}

/// Prints the inventory. It needs neither the token nor a running hub.
pub(super) fn print_inventory(config: &Config, arguments: &KeysArguments, output: Output) -> NodeCommandResult {
    let now = system_clock()();
    let data_dir = DataDir::from_backend(&crate::storage::open_for_reading(&config.hub)?, &config.hub);
    let me = data_dir.load_manifest()?.value().hub;
    let roster = data_dir.load_roster_chain(now, &Verifier)?.effective();
    let hub = roster.hub(&me).ok_or(NodeError::NotEnrolled)?;

    let status = ControlClient::new(&config.api.socket).call(STATUS, &()).ok();
    let deadlines = hub_deadlines::load_deadlines(config, &data_dir, status.as_ref(), now);
    let inventory = Inventory::new(&hub.domain, KeyStoreKind::new(&config.hub.keys, hub.pq), &deadlines);

    if arguments.cbom {
        return Ok(output.print_success(&cbom::build_cbom(&inventory, now), |cbom| format!("{cbom:#}"))?);
    }
    Ok(output.print_success(&inventory, format_inventory)?)
}

fn format_inventory(inventory: &Inventory) -> String {
    let entries: String = inventory.keys.iter().map(format_entry).collect();
    format!("The keys of {}\n{entries}", inventory.hub)
}

fn format_entry(key: &InventoryEntry) -> String {
    let algorithms = Vec::from_iter(key.algorithms.iter().map(|algorithm| algorithm.name));
    let mut table = Table::new(2);
    table.add_row(["purpose", key.purpose]);
    table.add_row(["algorithm", &algorithms.join(" + ")]);
    table.add_row(["kept", key.custody]);
    table.add_row(["lifetime", &key.lifetime]);
    if let Some(due) = key.due {
        table.add_row(["due", &format_utc_time(due)]);
    }

    let replacement = match key.replacement {
        Replacement::Nobody(consequence) => format!("NEVER: {consequence}"),
        Replacement::Hub(occasion) => format!("automatically: {occasion}"),
        steps => steps.text().to_owned(),
    };
    table.add_row(["replaced", &replacement]);
    format!("\n{}\n{}", key.name, table.render())
}
