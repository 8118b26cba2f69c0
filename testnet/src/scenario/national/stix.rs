//! OASIS's own programs read the STIX bundles that PyMISP gets from a hub.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::{Events, PythonClientRunner, add_reader_with_expectations, skip_check_unless_required};
use crate::fixture;
use crate::story::StepReporter;

const READS: (&str, &str) = ("stix_reads.py", include_str!("../../../clients/stix_reads.py"));
/// Path of the STIX schemas in the test data. The validator's package does not include them.
const SCHEMAS: &str = "corpus/stix21/json-schemas/schemas";

/// Who reads, with which options of `cresset account add`, and the layers that it sees.
const READERS: [(&str, &str, &[&str]); 3] = [
    ("stix@hub.example", "--kind organisation", &["clear", "green", "group", "amber", "strict"]),
    ("stix-analyst@hub.example", "--kind person --cleared", &["clear", "green", "group", "amber", "strict", "red"]),
    ("stix@shop.example", "--kind constituent", &["clear", "green"]),
];

pub(super) fn test_reading_stix_bundles(
    story: &StepReporter,
    client: &PythonClientRunner<'_>,
    events: &Events,
) -> Result<()> {
    let schemas = std::env::var_os("CRESSET_TEST_DATA").map(PathBuf::from).unwrap_or_default().join(SCHEMAS);
    if !schemas.is_dir() {
        return skip_check_unless_required("the schemas of STIX 2.1", "data");
    }

    let accounts =
        READERS.iter().map(|(name, options, sees)| add_reader_with_expectations(&client.hub, name, options, sees));
    let plan = json!({
        "accounts": accounts.collect::<Result<Vec<Value>>>()?,
        "event": events.layered,
        "values": fixture::LAYERS.map(fixture::layer_value),
        "schemas": schemas,
    });

    let StixScriptOutput { accounts, objects } = client.run_script(READS, plan)?;
    ensure!(accounts == READERS.len() && objects > 0, "{accounts} accounts read {objects} objects");
    story.print_text(&format!(
        "{accounts} accounts, {objects} objects of everything at the hub: valid, complete, and marked."
    ));
    Ok(())
}

#[derive(Debug, Deserialize)]
struct StixScriptOutput {
    accounts: usize,
    objects: usize,
}
