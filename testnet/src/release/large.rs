//! Events that are just large enough to be stored in chunks, and whose updates travel as patches.

use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

use crate::fixture;

/// A hub cuts a view into chunks from 256 units on.
const ATTRIBUTES: usize = 260;
const TIME: usize = 1_790_000_000;
/// The name of each event, and the number of its versions.
const EVENTS: [(&str, usize); 3] = [("own", 4), ("received", 2), ("draft", 1)];

/// Writes each version of each event to `large-NAME-VERSION.json`.
pub(super) fn write_events(inputs: &Path) -> Result<()> {
    for (name, versions) in EVENTS {
        for version in 1..=versions {
            std::fs::write(
                inputs.join(format!("large-{name}-{version}.json")),
                build_event(name, version).to_string(),
            )?;
        }
    }
    Ok(())
}

/// Each version drops the first attribute and appends one, so it needs the chunks of all earlier versions.
fn build_event(name: &str, version: usize) -> Value {
    let attributes = (version..version + ATTRIBUTES).map(|number| {
        let value = format!("n{number}.{name}.large.example.org");
        let mut attribute = fixture::attribute(&value, &value, &TIME.to_string());
        // Keeps the values out of the block lists, which transcripts pin whole.
        attribute["to_ids"] = json!(false);
        attribute
    });

    let mut event = fixture::small(&format!("large {name}")).1;
    event["Event"]["info"] = json!(format!("Large event `{name}` (fictional)"));
    event["Event"]["timestamp"] = json!((TIME + version).to_string());
    event["Event"]["published"] = json!(name != "draft");
    event["Event"]["Attribute"] = attributes.collect();
    event
}
