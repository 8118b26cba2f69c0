//! Generates the large events, and checks the received copies.

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::fixture;

/// In the redacted event, one attribute in this many is withheld.
const KEPT_ONE_IN: usize = 1_000;
/// Fields that each MISP server assigns locally.
const LOCAL_FIELDS: [&str; 2] = ["id", "event_id"];

/// How an event travels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LargeEventCase {
    /// The first hub fetches it from a MISP server, the last one gives it to another.
    Fetched,
    /// A MISP server pushes it, another one pulls.
    Whole,
    /// Some attributes are withheld.
    Redacted,
}

impl LargeEventCase {
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Fetched => "fetched and given by the hubs",
            Self::Whole => "all TLP:GREEN",
            Self::Redacted => "some TLP:RED and some for review",
        }
    }

    pub(super) fn uuid(self) -> String {
        fixture::uuid_of(self.description())
    }

    pub(super) fn build_document(self, size: usize) -> String {
        let (_, mut event) = fixture::small(self.description());
        // A title that names a stricter label would hold the whole event for review.
        event["Event"]["info"] = json!("Large event (fictional)");
        event["Event"]["Attribute"] = json!([]);
        let attributes: Vec<String> = (0..size).map(|n| self.build_attribute(n).to_string()).collect();
        event.to_string().replacen(r#""Attribute":[]"#, &format!(r#""Attribute":[{}]"#, attributes.join(",")), 1)
    }

    /// Checks that the response has exactly the releasable attributes, unchanged. Returns their number.
    pub(super) fn check_response(self, size: usize, response: &[u8]) -> Result<usize> {
        let response: LargeEventResponse<'_> = serde_json::from_slice(response)?;
        let mut missing: BTreeSet<usize> = (0..size).filter(|n| !self.is_withheld(*n)).collect();
        for text in &response.event.attribute {
            let received: Value = serde_json::from_str(text.get())?;
            let n = received["comment"].as_str().and_then(|comment| comment.strip_prefix("sample ")?.parse().ok());
            let n = n.filter(|n| missing.remove(n)).with_context(|| format!("unexpected attribute: {received}"))?;

            let sent = self.build_attribute(n);
            let mut fields =
                sent.as_object().into_iter().flatten().filter(|(key, _)| !LOCAL_FIELDS.contains(&key.as_str()));
            ensure!(fields.all(|(key, value)| received.get(key) == Some(value)), "{sent} came out as {received}");
        }

        ensure!(missing.is_empty(), "{} attributes did not come", missing.len());
        Ok(response.event.attribute.len())
    }

    fn is_withheld(self, n: usize) -> bool {
        self == Self::Redacted && n.is_multiple_of(KEPT_ONE_IN)
    }

    /// With the 19 fields that a MISP 2.5 server writes.
    fn build_attribute(self, n: usize) -> Value {
        let uuid = fixture::uuid_of(&format!("{}/{n}", self.description()));
        let mut attribute = json!({
            "id": n.to_string(), "event_id": "4711", "object_id": "0", "object_relation": null, "uuid": uuid,
            "type": "domain", "category": "Network activity", "value": format!("h{n}.x{}.example.org", &uuid[..8]),
            "comment": format!("sample {n}"), "to_ids": true, "timestamp": "1790000000", "distribution": "5", "sharing_group_id": "0",
            "deleted": false, "disable_correlation": false, "first_seen": null, "last_seen": null, "Galaxy": [], "ShadowAttribute": [],
        });
        if self.is_withheld(n) {
            let label = if n.is_multiple_of(2 * KEPT_ONE_IN) { "tlp:red" } else { "tlp:purple" };
            attribute["Tag"] = json!([{ "name": label }]);
        }
        attribute
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct LargeEventResponse<'a> {
    #[serde(borrow)]
    event: Content<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Content<'a> {
    #[serde(borrow)]
    attribute: Vec<&'a RawValue>,
}
