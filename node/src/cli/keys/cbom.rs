//! The inventory as a cryptographic bill of materials (CBOM) in CycloneDX 1.6.

use std::collections::BTreeMap;

use cresset_cli::keys::{Algorithm, Primitive, Replacement};
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::UnixSeconds;
use serde_json::{Value, json};

use super::inventory::{Inventory, InventoryEntry};

const HUB_REFERENCE: &str = "hub";

/// Builds the document: a component for each key and each algorithm, and which of them uses which.
pub(super) fn build_cbom(inventory: &Inventory, now: UnixSeconds) -> Value {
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
