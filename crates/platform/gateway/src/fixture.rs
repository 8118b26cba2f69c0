//! A hub with accounts and the real router, for testing a gateway in its own crate. It needs a multi-threaded runtime.

#[cfg(test)]
mod tests;

mod markings_fixture;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::request::Builder;
use axum::http::{HeaderMap, Request, StatusCode, header};
use cresset_hub::access::DefaultPap;
use cresset_hub::config::HubConfig;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::startup::HubServices;
use cresset_hub::startup::fixture::{TestHub, replicate, until_signed};
use cresset_interop::Formats;
use cresset_interop::assets::read_file;
use parking_lot::Mutex;
use serde_json::Value;
use tower::ServiceExt;

use crate::accounts::{
    AccountAdmin, AccountKind, AccountOrganisation, AccountRequest, Accounts, AssetChange, AssetLists, AssetRequest,
    StixVersion,
};
use crate::feature::HubFeature;
use crate::services::GatewayContext;

/// The Unix user of the operator.
const OPERATOR: u32 = 1_001;

/// A permission of a test account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TestPermission {
    /// Reads TLP:RED, if it is a person.
    Cleared,
    /// Reads TLP:AMBER.
    NeedToKnow,
    /// Publishes without review.
    Publishes,
    /// Submits for review.
    Contributes,
    /// Has the alert role.
    Alerts,
    /// Its key is read-only.
    ReadOnly,
    /// May call only the routes for assistants.
    Assistant,
    /// Gets arrival times in MISP's API.
    ArrivalTimes,
    /// Gets all STIX objects as STIX 2.1.
    Stix21,
}

/// A complete response.
#[derive(Debug)]
pub struct TestResponse {
    pub status: StatusCode,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl TestResponse {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body, which must be JSON.
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Returns a header's value. Panics if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).unwrap_or_else(|| panic!("no header {name}: {self:?}")).to_str().unwrap()
    }
}

/// Hub AT in a roster of AT, EE and LU.
pub struct TestGateway {
    /// The context for constructing the gateways under test.
    pub context: GatewayContext,
    router: Router,
    gateways: Vec<Arc<dyn HubFeature>>,
    peers: Mutex<Vec<HubServices>>,
    /// The hub's services and its clock.
    pub hub: TestHub,
    directory: PathBuf,
}

impl TestGateway {
    /// Starts a hub with the default configuration and formats.
    pub async fn start() -> Self {
        Self::configured(|_| ()).await
    }

    /// Starts a hub with a modified configuration.
    pub async fn configured(configure: impl FnOnce(&mut HubConfig)) -> Self {
        Self::of(TestHub::start(configure).await)
    }

    /// Starts a hub with custom formats.
    pub async fn start_with(formats: Formats) -> Self {
        Self::of(TestHub::start_with(formats).await)
    }

    /// Starts the hub again on the same files. Gateways must be dropped before, and mounted again.
    pub async fn restart(self) -> Self {
        let Self { context, router, gateways, hub, .. } = self;
        drop((context, router, gateways));
        Self::of(hub.restart().await)
    }

    /// Like [`Self::restart`], on the database of [`TestHub::back_up`].
    pub async fn restore(self) -> Self {
        let Self { context, router, gateways, hub, .. } = self;
        drop((context, router, gateways));
        let hub = hub.restore(|_| ()).await;
        hub.services.log.writer.override_gate();
        until_signed(&hub.services.log).await;
        Self::of(hub)
    }

    fn of(hub: TestHub) -> Self {
        let directory = hub.config.data_dir.join("national");
        let accounts = Arc::new(Accounts::open(&directory).unwrap());
        let context = GatewayContext::new(&hub.services, accounts, DefaultPap::default());
        context.protect_constituents_assets();
        let router = crate::build_api_router(&context, None, &[]);
        Self { context, router, gateways: Vec::new(), peers: Mutex::default(), hub, directory }
    }

    /// Adds a gateway's routes. Its background work is not started.
    pub fn mount(&mut self, gateway: Arc<dyn HubFeature>) {
        self.gateways.push(gateway);
        self.router = crate::build_api_router(&self.context, None, &self.gateways);
    }

    /// The directory for the files of gateways, inside the data directory.
    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// The hub's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.hub.config.data_dir.clone()
    }

    /// The files of the data directory that contain a text.
    pub fn files_containing(&self, text: &str) -> Vec<PathBuf> {
        let mut found = Vec::new();
        let mut pending = vec![self.data_dir()];
        let has_text = |bytes: Vec<u8>| bytes.windows(text.len()).any(|window| window == text.as_bytes());
        while let Some(path) = pending.pop() {
            match std::fs::read_dir(&path) {
                Ok(entries) => pending.extend(entries.flatten().map(|entry| entry.path())),
                Err(_) if std::fs::read(&path).is_ok_and(has_text) => found.push(path),
                Err(_) => {}
            }
        }
        found
    }

    /// Adds an account of `CERT Example`; returns its key.
    pub fn account(&self, kind: AccountKind, rights: &[TestPermission]) -> String {
        self.account_of("CERT Example", kind, rights)
    }

    /// Adds an account of an organisation; returns its key.
    pub fn account_of(&self, organisation: &str, kind: AccountKind, rights: &[TestPermission]) -> String {
        let request = AccountRequest::Add {
            name: "a client".into(),
            kind,
            organisation: AccountOrganisation {
                name: organisation.into(),
                uuid: None,
                sector: None,
                public_body: false,
            },
            cleared: rights.contains(&TestPermission::Cleared),
            need_to_know: rights.contains(&TestPermission::NeedToKnow),
            groups: Vec::new(),
            certificate: None,
            publishes: rights.contains(&TestPermission::Publishes),
            contributes: rights.contains(&TestPermission::Contributes),
            administers: false,
            alerts: rights.contains(&TestPermission::Alerts),
            assistant: rights.contains(&TestPermission::Assistant),
            arrival_times: rights.contains(&TestPermission::ArrivalTimes),
            stix_version: rights.contains(&TestPermission::Stix21).then_some(StixVersion::V21),
            language: None,
            time_zone: None,
            subject: None,
            read_only: rights.contains(&TestPermission::ReadOnly),
            days: 365,
        };
        let admin = AccountAdmin::new(self.context.accounts.clone(), self.context.hub.clone());
        admin.apply_and_log_account_change(OPERATOR, request).unwrap().key.unwrap()
    }

    /// Replaces the assets of a constituent that has an account. Each entry is a network, a domain or a product; none clears them.
    pub fn set_assets(&self, organisation: &str, entries: &[&str]) {
        let accounts = self.context.accounts.snapshot();
        let account = accounts.all().find(|it| it.is_constituent() && it.organisation.name == organisation).unwrap();
        let request = AssetRequest {
            order: if entries.is_empty() { AssetChange::Clear } else { AssetChange::Replace },
            account: account.id.to_string(),
            assets: AssetLists::from_assets(Some(&read_file(entries.join("\n").into_bytes()).unwrap())),
        };
        let admin = AccountAdmin::new(self.context.accounts.clone(), self.context.hub.clone());
        admin.change_assets(OPERATOR, &request).unwrap();
    }

    pub fn remove_accounts_of(&self, organisation: &str) {
        let accounts = &self.context.accounts;
        for account in accounts.snapshot().all().filter(|account| account.organisation.name == organisation) {
            accounts.remove(&account.id).unwrap();
        }
    }

    /// Publishes as the operator, at once and addressed to LU.
    pub async fn publish(&self, media_type: &str, document: impl Into<Vec<u8>>) -> PublishResponse {
        let media_type = Some(media_type.to_owned());
        let to = Some("LU".to_owned());
        let query = PublishQuery { media_type, to, hold_s: Some(0), ..PublishQuery::default() };
        self.publish_with(document, query).await.unwrap()
    }

    /// Publishes as the operator.
    pub async fn publish_with(
        &self,
        document: impl Into<Vec<u8>>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        self.context.publisher.publish(Some(OPERATOR), document.into(), query).await
    }

    /// Starts the peer hub EE or LU, and replicates this hub's releases to it. Call at most once per country.
    pub async fn peer(&self, country: &str) -> GatewayContext {
        let peer = self.hub.start_peer(country, self.hub.services.catalog.formats.clone()).await;
        cresset_tasks::block_in_place(|| replicate(&self.hub.services, &peer));
        let context = GatewayContext::new(&peer, self.context.accounts.clone(), DefaultPap::default());
        self.peers.lock().push(peer);
        context
    }

    /// Sends a `GET` with an API key. An empty key sends no credential.
    pub async fn get(&self, key: &str, target: &str) -> TestResponse {
        self.send(with_key(Request::get(target), key).body(Body::empty()).unwrap()).await
    }

    /// `POST` with a key.
    pub async fn post(&self, key: &str, target: &str, content_type: &str, body: impl Into<Body>) -> TestResponse {
        let request = with_key(Request::post(target), key).header(header::CONTENT_TYPE, content_type);
        self.send(request.body(body.into()).unwrap()).await
    }

    /// Sends an arbitrary request through the router.
    pub async fn send(&self, request: Request<Body>) -> TestResponse {
        let (parts, body) = self.router.clone().oneshot(request).await.unwrap().into_parts();
        let body = axum::body::to_bytes(body, usize::MAX).await.unwrap();
        TestResponse { status: parts.status, headers: parts.headers, body }
    }
}

fn with_key(request: Builder, key: &str) -> Builder {
    if key.is_empty() { request } else { request.header(header::AUTHORIZATION, key) }
}
