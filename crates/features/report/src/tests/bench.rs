//! A hub with a report service, and invented events.

use std::sync::Arc;
use std::time::Duration;

use cresset_alerts::AlertService;
use cresset_analysis::exploited::ExploitedListStore;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::{TestGateway, TestPermission};
use cresset_hub::access::Principal;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::{LinkedCount, Report, ReportRequest, ReportService};

pub(super) const WAIT: Duration = Duration::from_secs(600);
pub(super) const ENERGY: &str = "misp-galaxy:sector=\"Energy\"";
pub(super) const ACTOR: &str = "misp-galaxy:threat-actor=\"Grey Heron\"";

pub(super) struct Bench {
    pub(super) hub: TestGateway,
    pub(super) reports: Arc<ReportService>,
    pub(super) reader: Principal,
    pub(super) key: String,
}

impl Bench {
    pub(super) async fn start() -> Self {
        let mut hub = TestGateway::start().await;
        let key = hub.account(AccountKind::Person, &[TestPermission::Cleared]);
        let reader = hub.context.accounts.snapshot().all().next().unwrap().principal();
        let reports = reports(&hub.context);
        hub.mount(reports.clone());
        Self { hub, reports, reader, key }
    }

    pub(super) async fn publish(&self, number: u8, title: &str, tags: &[&str], attributes: Vec<Value>) {
        publish(&self.hub.context, event(&self.hub.context, number, title, tags, attributes), to_luxembourg()).await;
    }

    pub(super) async fn report(&self, request: ReportRequest) -> Report {
        self.reports.build_report(self.reader.clone(), &request, WAIT).await.unwrap()
    }

    /// Returns the report in all output formats.
    pub(super) async fn bytes(&self, request: ReportRequest) -> String {
        let report = self.report(request).await;
        let event = String::from_utf8(report.to_misp_event(1).unwrap_or_default()).unwrap();
        format!("{}\n{}\n{event}", json!(report), report.render_html().unwrap())
    }

    pub(super) async fn listed(&self, figure: &LinkedCount) -> Vec<String> {
        let listing = self.hub.get(&self.key, &format!("/report/objects?{}", figure.query)).await.json();
        listing["objects"].as_array().unwrap().iter().map(|it| it["title"].as_str().unwrap().to_owned()).collect()
    }

    /// Loads a catalogue in which each CVE id is a flaw of the product `Ferrytec Gate`.
    pub(super) fn exploit(&self, ids: &[&str]) {
        let entry =
            |id| json!({ "cveID": id, "vendorProject": "Ferrytec", "product": "Gate", "dateAdded": "2024-04-01" });
        let kev = json!({ "catalogVersion": "2024.04.01", "dateReleased": "2024-04-01T00:00:00.000Z", "count": ids.len(),
            "vulnerabilities": Vec::from_iter(ids.iter().map(entry)) });
        let import = || ExploitedListStore::new(&self.hub.context).import(kev.to_string().as_bytes(), false).map(drop);
        cresset_tasks::block_in_place(import).unwrap();
    }

    pub(super) fn withdraw(&self, number: u8, class: Class) {
        let order = LocalWithdrawalRequest { uuid: uuid(number), class, reason: "wrong".into(), by: "test".into() };
        cresset_tasks::block_in_place(|| self.hub.context.withdrawals.withdraw(&order)).unwrap();
    }
}

pub(super) fn reports(context: &GatewayContext) -> Arc<ReportService> {
    Arc::new(ReportService::new(context, Arc::new(AlertService::new(context))))
}

pub(super) fn uuid(number: u8) -> ObjectUuid {
    ObjectUuid([1, 2, 3, 4, 0, 0, 0x40, 0, 0x80, 0, 0, 0, 0, 0, 0, number])
}

pub(super) fn domain(name: &str, tags: &[&str]) -> Value {
    json!({ "type": "domain", "value": format!("{name}.ferry-login.net"), "to_ids": true, "Tag": named(tags) })
}

pub(super) fn vulnerability(id: &str) -> Value {
    json!({ "type": "vulnerability", "value": id, "to_ids": false })
}

fn named(tags: &[&str]) -> Vec<Value> {
    tags.iter().map(|name| json!({ "name": name })).collect()
}

pub(super) fn event(
    context: &GatewayContext,
    number: u8,
    title: &str,
    tags: &[&str],
    attributes: Vec<Value>,
) -> Vec<u8> {
    let event = json!({ "Event": {
        "uuid": uuid(number).hyphenated(), "info": title, "distribution": "3", "Attribute": attributes,
        "timestamp": context.hub.now().0.to_string(), "Tag": named(tags),
    }});
    event.to_string().into_bytes()
}

pub(super) fn to_luxembourg() -> PublishQuery {
    PublishQuery { to: Some("LU".to_owned()), hold_s: Some(0), ..PublishQuery::default() }
}

pub(super) async fn publish(context: &GatewayContext, document: Vec<u8>, query: PublishQuery) {
    context.publisher.publish(Some(1_001), document, query).await.unwrap();
}

pub(super) fn shared() -> ReportRequest {
    ReportRequest { shared: true, ..ReportRequest::default() }
}

pub(super) fn up_to(tlp: &str) -> ReportRequest {
    ReportRequest { max_tlp: Some(tlp.to_owned()), ..ReportRequest::default() }
}
