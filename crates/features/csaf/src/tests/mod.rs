mod fetching;
mod providing;
mod vendor;

use std::sync::Arc;

use cresset_gateway::fixture::TestGateway;
use serde_json::{Value, json};

use crate::{CsafGateway, ProviderConfig};

/// The sample, which has a TLP:RED note, under another ID and label.
fn advisory(id: &str, label: &str) -> Value {
    let mut advisory: Value =
        serde_json::from_str(include_str!("../../../../../testnet/samples/advisory.json")).unwrap();
    advisory["document"]["tracking"]["id"] = json!(id);
    advisory["document"]["distribution"]["tlp"]["label"] = json!(label);
    advisory
}

/// Returns the next revision of an advisory.
fn revised(mut advisory: Value) -> Value {
    let tracking = &mut advisory["document"]["tracking"];
    let revision = json!({ "date": "2026-09-15T08:00:00Z", "number": "2", "summary": "Second release." });
    tracking["revision_history"].as_array_mut().unwrap().push(revision);
    tracking["version"] = json!("2");
    tracking["current_release_date"] = json!("2026-09-15T08:00:00Z");
    advisory
}

async fn provider(public: bool) -> TestGateway {
    mounted(TestGateway::start().await, public)
}

fn mounted(mut hub: TestGateway, public: bool) -> TestGateway {
    hub.mount(Arc::new(CsafGateway::new(
        &hub.context,
        ProviderConfig { public, ..ProviderConfig::default() },
        Vec::new(),
    )));
    hub
}
