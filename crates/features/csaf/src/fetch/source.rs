//! Another provider: its metadata, its keys, and verified downloads.

use std::collections::HashMap;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, SHA512, digest};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, Method, StatusCode};
use cresset_gateway::connector::parse_retry_after;
use cresset_gateway::outbound::{EgressSettings, OutboundClient, OutboundError, OutboundResponse};
use cresset_interop::csaf::DOCUMENT_BYTES_MAX;
use data_encoding::HEXLOWER_PERMISSIVE;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::{Origin, Url};

use super::error::FetchError::{self, Invalid};
use super::error::Result;
use super::locations::{Distribution, ListedAdvisory, resolve_link};
use crate::config::SourceConfig;
use crate::openpgp::{self, Certificate};

/// Largest metadata or key file, and largest hash or signature file.
pub(super) const METADATA_BYTES_MAX: usize = 1 << 20;
const SIGNATURE_BYTES_MAX: usize = 64 << 10;
/// Maximum servers and OpenPGP keys per provider.
const SERVERS_MAX: usize = 16;
const KEYS_MAX: usize = 16;
const REDIRECTS_MAX: usize = 5;
/// After this many consecutive unanswered requests to a third-party server, its other files fail without waiting for a timeout.
const MISSES_MAX: usize = 8;

#[derive(Default, Deserialize)]
#[serde(default)]
struct ProviderMetadata {
    distributions: Vec<Distribution>,
    public_openpgp_keys: Vec<ListedKey>,
}

#[derive(Deserialize)]
struct ListedKey {
    fingerprint: Option<String>,
    url: String,
}

/// A client for another CSAF provider, used for one fetch run.
pub(super) struct RemoteProvider<'a> {
    config: &'a SourceConfig,
    authorization: Option<HeaderValue>,
    servers: Mutex<HashMap<(Origin, bool), OutboundClient>>,
    misses: Mutex<HashMap<Origin, usize>>,
    certificates: Vec<Certificate>,
    pub(super) url: Url,
    pub(super) distributions: Vec<Distribution>,
}

impl<'a> RemoteProvider<'a> {
    /// Prepares to fetch security advisories from a provider, such as a vendor: downloads its metadata file and the
    /// OpenPGP keys with which its advisories will be verified. Fails without a usable key, unless `allow_unsigned`
    /// is set.
    pub(super) async fn fetch_metadata_and_keys(config: &'a SourceConfig) -> Result<Self> {
        // A URL without a path names a server, which keeps its metadata at the well-known location.
        let is_server = config.url.path() == "/";
        let url = resolve_link(&config.url, if is_server { ".well-known/csaf/provider-metadata.json" } else { "" })?;

        // For a provider that requires a login, the key file holds the `Authorization` header.
        let authorization = match &config.key_file {
            Some(path) => Some(read_authorization(path)?),
            None => None,
        };

        // Downloading needs a provider value, so start with one that has no keys or locations yet.
        let mut source = Self {
            config,
            authorization,
            servers: Mutex::default(),
            misses: Mutex::default(),
            certificates: Vec::new(),
            url,
            distributions: Vec::new(),
        };

        // The metadata says where the advisories are, and which keys sign them.
        let metadata: ProviderMetadata = source.download_json(&source.url, METADATA_BYTES_MAX).await?;
        source.distributions = metadata.distributions;
        source.load_keys(&metadata.public_openpgp_keys).await?;
        Ok(source)
    }

    /// Downloads the listed OpenPGP keys. One usable key is enough; if there is none, the last error explains why.
    async fn load_keys(&mut self, keys: &[ListedKey]) -> Result<()> {
        let mut cause = "its metadata lists none".to_owned();
        for key in keys.iter().take(KEYS_MAX) {
            match self.fetch_certificates(key).await {
                Ok(certificates) => self.certificates.extend(certificates.into_iter().take(KEYS_MAX)),
                Err(error) if error.is_throttled() => return Err(error),
                Err(error) => {
                    tracing::warn!(provider = self.config.name, %error, "ignoring an unusable OpenPGP key of a provider");
                    cause = error.to_string();
                }
            }
        }

        if self.certificates.is_empty() && !self.config.allow_unsigned {
            return Err(Invalid(format!("the provider has no usable OpenPGP key: {cause}")));
        }
        Ok(())
    }

    async fn fetch_certificates(&self, key: &ListedKey) -> Result<Vec<Certificate>> {
        let url = resolve_link(&self.url, &key.url)?;
        let file = self.download(&url, METADATA_BYTES_MAX).await?;
        let mut certificates = Certificate::read_all(&file).map_err(|error| Invalid(format!("{url}: {error}")))?;

        let pinned = &self.config.fingerprints;
        certificates.retain(|certificate| {
            let is_named = |text: &String| text.replace(' ', "").eq_ignore_ascii_case(&certificate.fingerprint);
            key.fingerprint.iter().all(is_named) && (pinned.is_empty() || pinned.iter().any(is_named))
        });

        if certificates.is_empty() {
            return Err(Invalid(format!("the key at {url} is not the one that the metadata or `fingerprints` names")));
        }
        Ok(certificates)
    }

    pub(super) async fn download_and_verify(&self, file: &ListedAdvisory, now: u64) -> Result<Vec<u8>> {
        let document = self.download(&file.url, DOCUMENT_BYTES_MAX).await?;

        match self.download_first_existing(&file.hashes).await? {
            Some(checksum) => check_hash(&document, &checksum)?,
            None => self.require_unsigned_allowed("hash")?,
        }

        match self.download_first_existing(std::slice::from_ref(&file.signature)).await? {
            Some(signature) => {
                openpgp::verify(&document, &signature, &self.certificates, now)
                    .map_err(|error| Invalid(error.to_string()))?;
            }
            None => self.require_unsigned_allowed("signature")?,
        }
        Ok(document)
    }

    /// Refuses an advisory that lacks `what`, its hash or signature, unless the operator allows that.
    fn require_unsigned_allowed(&self, what: &str) -> Result<()> {
        if self.config.allow_unsigned {
            return Ok(());
        }
        Err(Invalid(format!("it has no {what}; set `allow_unsigned = true` to accept such advisories")))
    }

    async fn download_first_existing(&self, urls: &[Url]) -> Result<Option<Vec<u8>>> {
        for url in urls {
            match self.download(url, SIGNATURE_BYTES_MAX).await {
                // Object stores return 403 for a missing file.
                Err(FetchError::Status { status: 403 | 404, .. }) => {}
                file => return file.map(Some),
            }
        }
        Ok(None)
    }

    pub(super) async fn download_json<T: DeserializeOwned>(&self, url: &Url, bytes_max: usize) -> Result<T> {
        serde_json::from_slice(&self.download(url, bytes_max).await?).map_err(|error| {
            Invalid(format!("{url} is not valid CSAF JSON (line {}, column {})", error.line(), error.column()))
        })
    }

    /// Downloads a file, following redirects. The API key and client certificate are sent only to the configured server.
    pub(super) async fn download(&self, url: &Url, bytes_max: usize) -> Result<Vec<u8>> {
        let configured_origin = self.url.origin();
        let mut target = url.clone();
        let mut is_from_home = false;
        for _ in 0..=REDIRECTS_MAX {
            if target.scheme() != "https" {
                return Err(Invalid(format!("{url} leads to an address without HTTPS")));
            }

            let response = self.send_request(&target, is_from_home, bytes_max).await?;
            if response.status == StatusCode::OK {
                return Ok(response.body);
            }

            // Only redirects by the configured server extend its `networks` and `ca` settings to another origin.
            let next = resolve_link(&target, extract_redirect_location_or_fail(url, &response)?)?;
            is_from_home = target.origin() == configured_origin || (is_from_home && next.origin() == target.origin());
            target = next;
        }

        Err(Invalid(format!("{url} redirects more than {REDIRECTS_MAX} times")))
    }

    /// Sends one GET request, and counts how often in a row the server has not answered.
    async fn send_request(&self, target: &Url, is_from_home: bool, bytes_max: usize) -> Result<OutboundResponse> {
        let is_configured_server = target.origin() == self.url.origin();

        // Do not wait for yet another timeout of a third-party server.
        let misses = self.misses.lock().get(&target.origin()).copied().unwrap_or_default();
        if misses >= MISSES_MAX && !is_configured_server {
            return Err(Invalid(format!("{} does not answer", target.origin().ascii_serialization())));
        }

        let server = self.get_or_create_client(target.origin(), is_from_home)?;
        let path = target.path().trim_start_matches('/');
        let mut request = server.build_request_with_query(Method::GET, path, target.query());
        if is_configured_server && let Some(key) = &self.authorization {
            request = request.header(AUTHORIZATION, key);
        }

        let response = server.send_allowing_redirect(request, bytes_max).await;
        let is_unanswered = matches!(response, Err(OutboundError::Connection(_) | OutboundError::Timeout));
        self.misses.lock().insert(target.origin(), if is_unanswered { misses + 1 } else { 0 });
        Ok(response?)
    }

    /// Returns a client for `origin`. Third-party servers must be public, unless the configured server redirected to them
    /// (`is_from_home`), in which case the operator's `networks` and `ca` also apply.
    fn get_or_create_client(&self, origin: Origin, is_from_home: bool) -> Result<OutboundClient> {
        let mut servers = self.servers.lock();
        if let Some(server) = servers.get(&(origin.clone(), is_from_home)) {
            return Ok(server.clone());
        }
        if servers.len() >= SERVERS_MAX {
            return Err(Invalid(format!("the provider refers to more than {SERVERS_MAX} servers")));
        }

        let configured = self.config.egress();
        let egress = if origin == self.url.origin() {
            configured
        } else if is_from_home {
            EgressSettings { certificate: None, key: None, adds_system_authorities: true, ..configured }
        } else {
            EgressSettings { proxy: configured.proxy, ..EgressSettings::default() }
        };

        let server = OutboundClient::new(&origin.ascii_serialization(), &egress)?;
        Ok(servers.entry((origin, is_from_home)).or_insert(server).clone())
    }
}

/// Returns the location to which `response` redirects. Any other response fails the download of `url`.
fn extract_redirect_location_or_fail<'a>(url: &Url, response: &'a OutboundResponse) -> Result<&'a str> {
    match response.redirect_target() {
        Some(location) if !location.is_empty() => Ok(location),
        _ => {
            let retry_after = parse_retry_after(&response.headers);
            Err(FetchError::Status { url: url.to_string(), status: response.status.as_u16(), retry_after })
        }
    }
}

/// Reads the value of the `Authorization` header from a file.
fn read_authorization(path: &Path) -> Result<HeaderValue> {
    let unusable = |cause: &dyn std::fmt::Display| Invalid(format!("cannot use `{}`: {cause}", path.display()));
    let text = std::fs::read_to_string(path).map_err(|error| unusable(&error))?;
    let mut value = HeaderValue::from_str(text.trim()).map_err(|error| unusable(&error))?;
    value.set_sensitive(true);
    Ok(value)
}

/// A checksum file starts with the hash, whose length identifies the algorithm.
fn check_hash(document: &[u8], checksum: &[u8]) -> Result<()> {
    let first = checksum.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
    let stated = HEXLOWER_PERMISSIVE.decode(first).unwrap_or_default();
    let algorithm = if stated.len() == SHA256.output_len() { &SHA256 } else { &SHA512 };
    if digest(algorithm, document).as_ref() == stated { Ok(()) } else { Err(Invalid("checksum mismatch".to_owned())) }
}
