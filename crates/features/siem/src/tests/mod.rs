//! Streams of a real hub to mock servers. `testnet/cluster/siem` runs them against real ones.

mod detection;
mod formats;
mod mock_search;
mod search;
mod splunk;
mod syslog;

use cresset_gateway::accounts::AccountKind;
use cresset_gateway::connector::ConnectorHandle;
use cresset_gateway::fixture::TestGateway;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::stream::SiemStream;
use crate::{SiemConfig, SiemError, SiemGateway, StreamStatus};

const OPEN: [&str; 2] = ["tlp:green", "PAP:GREEN"];

/// A hub with the account `a client`.
async fn start_hub() -> TestGateway {
    let hub = TestGateway::start().await;
    hub.account(AccountKind::Organisation, &[]);
    hub
}

fn config(settings: Value) -> SiemConfig {
    let mut all = json!({ "name": "soc", "account": "a client", "networks": ["127.0.0.0/8"] });
    all.as_object_mut().unwrap().extend(settings.as_object().unwrap().clone());
    serde_json::from_value(all).unwrap()
}

/// The stream of the activity record to the target of `config`. Another one on the same hub simulates a restart.
fn activity_stream(hub: &TestGateway, config: SiemConfig) -> crate::activity_stream::ActivityStream {
    let config = SiemConfig { content: crate::StreamContent::Activity, account: String::new(), ..config };
    SiemGateway::new(&hub.context, &[config]).create_activity_streams().remove(0).1
}

fn uuid(number: u8) -> String {
    format!("0b1c2d3e-0000-4000-8000-{number:012}")
}

/// A MISP event with domains.
fn event(number: u8, version: u64, domains: &[&str], tags: &[&str]) -> Value {
    let tags = Vec::from_iter(tags.iter().map(|name| json!({ "name": name })));
    let attribute =
        |domain| json!({ "type": "domain", "category": "Network activity", "value": domain, "to_ids": true });
    let attributes = Vec::from_iter(domains.iter().map(attribute));
    json!({ "Event": { "uuid": uuid(number), "timestamp": version.to_string(), "info": "x", "Tag": tags, "Attribute": attributes } })
}

async fn publish(hub: &TestGateway, event: Value) {
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
}

fn withdraw(hub: &TestGateway, number: u8, class: Class) {
    let uuid = ObjectUuid::parse_hyphenated(&uuid(number)).unwrap();
    let order = LocalWithdrawalRequest { uuid, class, reason: "a test".into(), by: "an operator".into() };
    cresset_tasks::block_in_place(|| hub.context.withdrawals.withdraw(&order)).unwrap();
}

/// A stream that the test drives step by step. Creating another on the same hub simulates a restart.
struct SteppedStream {
    gateway: SiemGateway,
    handle: ConnectorHandle,
    stream: SiemStream,
}

impl SteppedStream {
    fn new(hub: &TestGateway, config: &SiemConfig) -> Self {
        let gateway = SiemGateway::new(&hub.context, std::slice::from_ref(config));
        let (handle, stream) = gateway.create_streams().remove(0);
        Self { gateway, handle, stream }
    }

    fn status(&self) -> StreamStatus {
        self.gateway.status().streams.remove(0)
    }

    /// Records the outcome as the runner does.
    async fn step(&mut self) -> Result<bool, SiemError> {
        let outcome = self.stream.sync_next_page().await;
        let recorded = outcome.as_ref().map(drop).map_err(SiemError::to_connector_failure);
        let _ = self.handle.run_operator_command(std::future::ready(recorded)).await;
        outcome
    }

    /// Steps until nothing is left to do, or until a failure.
    async fn settle(&mut self) -> Result<(), SiemError> {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(300);
        while self.step().await? || self.status().comparing {
            assert!(std::time::Instant::now() < deadline, "{:?}", self.status());
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        Ok(())
    }
}
