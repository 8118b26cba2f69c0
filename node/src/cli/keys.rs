//! `cresset hub keys`: the cryptographic inventory of this hub, also as a bill of materials (CBOM) in CycloneDX 1.6.

use std::collections::BTreeMap;

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{Output, Table};
use cresset_cli::deadlines::Deadline;
use cresset_cli::keys::{Algorithm, Custody, HUB_KEYS, HubKey, Lifetime, Primitive, Replacement};
use cresset_control::status::STATUS;
use cresset_crypto::Verifier;
use cresset_hub::state::clock::system_clock;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::PqCustody;
use cresset_token::KeyStoreConfig;
use serde::Serialize;
use serde_json::{Value, json};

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
    let store = KeyStoreKind::new(&config.hub.keys, hub.pq);
    let keys = HUB_KEYS.iter().map(|key| InventoryEntry::new(key, store, &deadlines)).collect();
    let inventory = Inventory { hub: hub.domain.clone(), keys };

    if arguments.cbom {
        return Ok(output.print_success(&build_cbom(&inventory, now), |cbom| format!("{cbom:#}"))?);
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

const HUB_REFERENCE: &str = "hub";

/// Builds the document: a component for each key and each algorithm, and which of them uses which.
fn build_cbom(inventory: &Inventory, now: UnixSeconds) -> Value {
    let used = inventory.keys.iter().flat_map(|key| key.algorithms);
    let algorithms = BTreeMap::from_iter(used.map(|algorithm| (algorithm.name, algorithm)));
    let mut components = Vec::from_iter(inventory.keys.iter().map(build_key_component));
    components.extend(algorithms.into_values().map(build_algorithm_component));

    let keys = Vec::from_iter(inventory.keys.iter().map(format_key_reference));
    let mut dependencies = vec![json!({ "ref": HUB_REFERENCE, "dependsOn": keys })];
    for key in &inventory.keys {
        let algorithms = Vec::from_iter(key.algorithms.iter().map(format_algorithm_reference));
        dependencies.push(json!({ "ref": format_key_reference(key), "dependsOn": algorithms }));
    }

    let hub = json!({
        "type": "application",
        "bom-ref": HUB_REFERENCE,
        "name": "cresset",
        "version": env!("CARGO_PKG_VERSION"),
        "description": inventory.hub,
    });
    json!({
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": { "timestamp": format_utc_time(now.0), "component": hub },
        "components": components,
        "dependencies": dependencies,
    })
}

fn build_key_component(key: &InventoryEntry) -> Value {
    let is_symmetric = key.algorithms.iter().all(|algorithm| {
        matches!(algorithm.primitive, Primitive::Ae | Primitive::BlockCipher | Primitive::Mac | Primitive::Hash)
    });
    let mut material = BTreeMap::from([
        ("type", json!(if is_symmetric { "secret-key" } else { "private-key" })),
        ("securedBy", json!({ "mechanism": key.custody })),
    ]);

    // The field has room for one algorithm. The dependencies name both halves of a hybrid key.
    if let [algorithm] = key.algorithms {
        material.insert("algorithmRef", json!(format_algorithm_reference(algorithm)));
    }
    if let Some(due) = key.due {
        material.insert("expirationDate", json!(format_utc_time(due)));
    }

    let replaced_by = match key.replacement {
        Replacement::Operator(_) => "operator",
        Replacement::Hub(_) => "hub",
        Replacement::Nobody(_) => "nobody",
    };
    json!({
        "type": "cryptographic-asset",
        "bom-ref": format_key_reference(key),
        "name": key.name,
        "description": key.purpose,
        "cryptoProperties": { "assetType": "related-crypto-material", "relatedCryptoMaterialProperties": material },
        "properties": [
            { "name": "cresset:lifetime", "value": key.lifetime },
            { "name": "cresset:replacement:by", "value": replaced_by },
            { "name": "cresset:replacement:how", "value": key.replacement.text() },
        ],
    })
}

fn build_algorithm_component(algorithm: &Algorithm) -> Value {
    let properties = json!({ "primitive": algorithm.primitive, "nistQuantumSecurityLevel": algorithm.quantum_level });
    json!({
        "type": "cryptographic-asset",
        "bom-ref": format_algorithm_reference(algorithm),
        "name": algorithm.name,
        "cryptoProperties": { "assetType": "algorithm", "algorithmProperties": properties },
    })
}

fn format_key_reference(key: &InventoryEntry) -> String {
    format!("key/{}", key.name)
}

fn format_algorithm_reference(algorithm: &Algorithm) -> String {
    format!("algorithm/{}", algorithm.name)
}

/// The keys of one hub.
#[derive(Debug, Serialize)]
struct Inventory {
    /// The hub's domain.
    hub: String,
    keys: Vec<InventoryEntry>,
}

#[derive(Debug, Serialize)]
struct InventoryEntry {
    name: &'static str,
    purpose: &'static str,
    algorithms: &'static [Algorithm],
    custody: &'static str,
    lifetime: String,
    /// When an operator must have replaced it, in POSIX seconds.
    due: Option<u64>,
    replacement: Replacement,
}

/// What holds the hub's signing keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyStoreKind {
    Files,
    Token,
    TokenWithoutMlDsa,
}

impl KeyStoreKind {
    /// `listed` is what the roster says about the hub's post-quantum keys.
    fn new(config: &KeyStoreConfig, listed: PqCustody) -> Self {
        match config {
            KeyStoreConfig::File(_) => Self::Files,
            KeyStoreConfig::Pkcs11(_) if listed == PqCustody::Token => Self::Token,
            KeyStoreConfig::Pkcs11(_) => Self::TokenWithoutMlDsa,
        }
    }
}

impl InventoryEntry {
    fn new(key: &HubKey, store: KeyStoreKind, deadlines: &[Deadline]) -> Self {
        let own_deadlines = deadlines.iter().filter(|deadline| deadline.kind.key() == Some(key));
        let lifetime = match key.lifetime {
            Lifetime::Days(days) => format!("{days} days"),
            Lifetime::Described(text) => text.to_owned(),
        };

        Self {
            name: key.name,
            purpose: key.purpose,
            algorithms: key.algorithms,
            custody: describe_custody(key.custody, store),
            lifetime,
            due: own_deadlines.map(|deadline| deadline.at).min(),
            replacement: key.replacement,
        }
    }
}

fn describe_custody(custody: Custody, store: KeyStoreKind) -> &'static str {
    match custody {
        Custody::Token | Custody::TokenWithMlDsa if store == KeyStoreKind::Files => "in unencrypted key files",
        Custody::TokenWithMlDsa if store == KeyStoreKind::TokenWithoutMlDsa => {
            "ML-DSA in a file that the token wraps, as the roster states; any other part on the token"
        }
        Custody::Token | Custody::TokenWithMlDsa => "on the token",
        Custody::Wrapped => "on disk under the wrapping key, and in memory",
        Custody::Store => "in the store, under the key-encryption key",
        Custody::Elsewhere(place) => place,
    }
}
