//! Versions of an event that is large enough to be stored in chunks. Each replaces a few scattered values of the one before.

use serde_json::Value;

use crate::fixture;

const FIRST_VERSION: u64 = 1_790_000_000;
/// With their tags, these are more units than a hub stores as one value.
const VALUES: u64 = 150;
/// A value stays for so many versions.
const LIFETIME: u64 = 50;

/// The UUID and document of a version. Its first attribute is that of [`fixture::small`].
pub(super) fn build_edition(name: &str, number: u32) -> (String, Value) {
    let (uuid, mut event) = fixture::small(name);
    let version = FIRST_VERSION + u64::from(number);
    let mut attributes = vec![event["Event"]["Attribute"][0].take()];
    attributes.extend(
        values_of_version(&uuid, version).map(|value| fixture::attribute(&value, &value, &FIRST_VERSION.to_string())),
    );
    event["Event"]["Attribute"] = attributes.into();
    event["Event"]["timestamp"] = version.to_string().into();
    (uuid, event)
}

/// Whether a document has exactly the changing values of its version.
pub(super) fn has_expected_values(uuid: &str, version: u64, event: &Value) -> bool {
    let attributes = event["Event"]["Attribute"].as_array().into_iter().flatten().skip(1);
    attributes.map(|attribute| attribute["value"].as_str().unwrap_or_default()).eq(values_of_version(uuid, version))
}

fn values_of_version(uuid: &str, version: u64) -> impl Iterator<Item = String> {
    (0..VALUES).map(move |slot| format!("v{slot}-{}.{uuid}.example.org", (version + slot) / LIFETIME))
}
