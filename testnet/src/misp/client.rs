//! A client of a hub's MISP API that makes the same calls as a MISP server.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use reqwest::{Client as Http, Method, RequestBuilder, StatusCode};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};
use serde::Deserialize;

use crate::hub::Hub;

const ARRIVAL_DEADLINE: Duration = Duration::from_secs(600);
/// What a MISP 2.5 server asks for with each event that it pulls, as recorded.
pub(super) const PULLED: &str = "deleted[]:0/deleted[]:1/excludeGalaxy:1/includeEventCorrelations:0/includeFeedCorrelations:0/\
                      includeWarninglistHits:0/excludeLocalTags:1";

/// An account at a hub; by default one of its own organisation that publishes.
#[derive(Clone)]
pub(crate) struct Client {
    pub(crate) url: String,
    pub(crate) key: String,
    pub(super) http: Http,
    tls: ClientConfig,
}

#[derive(Deserialize)]
struct NewAccountOutput {
    key: String,
}

impl Client {
    pub(crate) fn create_default_account(hub: &Hub<'_>) -> Result<Self> {
        Self::create_account(hub, "misp.example", "--kind organisation --publishes")
    }

    /// Adds an account with these options of `cresset account add`.
    pub(crate) fn create_account(hub: &Hub<'_>, name: &str, options: &str) -> Result<Self> {
        Self::create_account_in_organisation(hub, "CERT Example", name, options)
    }

    /// Like [`Self::create_account`], for an account of this organisation.
    pub(crate) fn create_account_in_organisation(
        hub: &Hub<'_>,
        organisation: &str,
        name: &str,
        options: &str,
    ) -> Result<Self> {
        let mut arguments = vec!["--json", "account", "add", name, "--organisation", organisation];
        arguments.extend(options.split_whitespace());
        let added: NewAccountOutput = serde_json::from_slice(&hub.run_cli(&arguments, &[0])?.stdout)?;
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(hub.site.api_certificate_path())?)?;
        let provider = rustls::crypto::aws_lc_rs::default_provider();
        let tls = ClientConfig::builder_with_provider(provider.into()).with_safe_default_protocol_versions()?;
        let tls = tls.with_root_certificates(roots).with_no_client_auth();
        let http = Http::builder().use_preconfigured_tls(tls.clone()).no_proxy().build()?;
        Ok(Self { url: format!("https://127.0.0.1:{}", hub.site.national_port), key: added.key, http, tls })
    }

    /// A client of another account, which shares this one's connections.
    pub(crate) fn clone_with_key(&self, key: &str) -> Self {
        Self { url: self.url.clone(), key: key.to_owned(), http: self.http.clone(), tls: self.tls.clone() }
    }

    /// The same account on new connections.
    pub(crate) fn clone_with_new_connections(&self) -> Result<Self> {
        let http = Http::builder().use_preconfigured_tls(self.tls.clone()).no_proxy().build()?;
        Ok(Self { http, ..self.with_key(self.key.clone()) })
    }

    /// Another account at the same hub, on the same connections.
    pub(crate) fn with_key(&self, key: String) -> Self {
        Self { url: self.url.clone(), key, http: self.http.clone(), tls: self.tls.clone() }
    }

    pub(crate) fn build_authenticated_request(&self, method: Method, target: &str) -> RequestBuilder {
        let request = self.http.request(method, format!("{}/{target}", self.url));
        request.header("Authorization", &self.key).header("Content-Type", "application/json")
    }

    pub(crate) async fn get(&self, target: &str) -> Result<Vec<u8>> {
        send_expecting_success(target, self.build_authenticated_request(Method::GET, target)).await
    }

    pub(crate) async fn post(&self, target: &str, body: String) -> Result<Vec<u8>> {
        send_expecting_success(target, self.build_authenticated_request(Method::POST, target).body(body)).await
    }

    pub(crate) async fn push_event(&self, event: String) -> Result<Vec<u8>> {
        self.post("events/add/metadata:1", event).await
    }

    /// Fetches an event, as soon as it is there.
    pub(crate) async fn fetch_event_when_available(&self, uuid: &str) -> Result<Vec<u8>> {
        let target = format!("events/view/{uuid}/{PULLED}");
        let began = Instant::now();
        loop {
            // No sleep is needed: the hub waits briefly before it returns 404.
            let answer = self.build_authenticated_request(Method::GET, &target).send().await?;
            if answer.status() != StatusCode::NOT_FOUND {
                return Ok(answer.error_for_status()?.bytes().await?.into());
            }
            ensure!(began.elapsed() < ARRIVAL_DEADLINE, "the event {uuid} does not arrive");
        }
    }
}

async fn send_expecting_success(target: &str, request: RequestBuilder) -> Result<Vec<u8>> {
    let answer = request.send().await?;
    let status = answer.status();
    let body = answer.bytes().await?;
    ensure!(status.is_success(), "{target}: {status} {}", String::from_utf8_lossy(&body));
    Ok(body.into())
}
