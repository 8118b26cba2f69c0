//! Another provider: its metadata, its keys, and verified downloads.

use std::collections::HashMap;

use aws_lc_rs::digest::{SHA256, SHA512, digest};
use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, Method};
use cresset_gateway::connector::retry_after;
use cresset_gateway::outbound::{Egress, OutboundError, Remote};
use cresset_interop::csaf::DOCUMENT_BYTES_MAX;
use data_encoding::HEXLOWER_PERMISSIVE;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::{Origin, Url};

use super::error::FetchError::{self, Invalid};
use super::locations::{Distribution, Listed, resolve};
use crate::config::SourceConfig;
use crate::openpgp::{self, Certificate};

/// Largest metadata or key file, and largest hash or signature file.
pub(super) const METADATA_BYTES_MAX: usize = 1 << 20;
const SIGNATURE_BYTES_MAX: usize = 64 << 10;
/// Servers that one provider may refer to, and keys that it may have.
const SERVERS_MAX: usize = 16;
const KEYS_MAX: usize = 16;
/// Redirects for one file.
const REDIRECTS_MAX: usize = 5;
/// Requests in a row that another server may leave unanswered. Its other files then fail at once, without a timeout each.
const MISSES_MAX: usize = 8;

#[derive(Deserialize)]
struct Metadata {
    #[serde(default)]
    distributions: Vec<Distribution>,
    #[serde(default)]
    public_openpgp_keys: Vec<ListedKey>,
}

#[derive(Deserialize)]
struct ListedKey {
    fingerprint: Option<String>,
    url: String,
}

/// A provider during one run.
pub(super) struct Source<'a> {
    config: &'a SourceConfig,
    authorization: Option<HeaderValue>,
    servers: Mutex<HashMap<(Origin, bool), Remote>>,
    misses: Mutex<HashMap<Origin, usize>>,
    certificates: Vec<Certificate>,
    /// The URL of its metadata.
    pub(super) url: Url,
    pub(super) distributions: Vec<Distribution>,
}

impl<'a> Source<'a> {
    /// Reads the metadata and the keys.
    pub(super) async fn open(config: &'a SourceConfig) -> Result<Self, FetchError> {
        let is_server = config.url.path() == "/";
        let url = resolve(&config.url, if is_server { ".well-known/csaf/provider-metadata.json" } else { "" })?;
        let authorization = config.key_file.as_ref().map(|path| {
            let unusable = |cause: &dyn std::fmt::Display| Invalid(format!("cannot use `{}`: {cause}", path.display()));
            let text = std::fs::read_to_string(path).map_err(|error| unusable(&error))?;
            let mut value = HeaderValue::from_str(text.trim()).map_err(|error| unusable(&error))?;
            value.set_sensitive(true);
            Ok::<_, FetchError>(value)
        });
        let authorization = authorization.transpose()?;
        let servers = Mutex::default();
        let misses = Mutex::default();
        let mut source =
            Self { config, authorization, servers, misses, certificates: Vec::new(), url, distributions: Vec::new() };
        let metadata: Metadata = source.json(&source.url, METADATA_BYTES_MAX).await?;
        source.distributions = metadata.distributions;
        let mut cause = "its metadata lists none".to_owned();
        for key in metadata.public_openpgp_keys.iter().take(KEYS_MAX) {
            match source.certificates_of(key).await {
                Ok(certificates) => source.certificates.extend(certificates.into_iter().take(KEYS_MAX)),
                Err(error) if error.is_throttled() => return Err(error),
                Err(error) => {
                    tracing::warn!(provider = config.name, %error, "an OpenPGP key of a provider is not used");
                    cause = error.to_string();
                }
            }
        }
        if source.certificates.is_empty() && !config.allow_unsigned {
            return Err(Invalid(format!("the provider has no usable OpenPGP key: {cause}")));
        }
        Ok(source)
    }

    async fn certificates_of(&self, key: &ListedKey) -> Result<Vec<Certificate>, FetchError> {
        let url = resolve(&self.url, &key.url)?;
        let file = self.get(&url, METADATA_BYTES_MAX).await?;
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

    /// An advisory whose hash and signature are right.
    pub(super) async fn verified(&self, file: &Listed, now: u64) -> Result<Vec<u8>, FetchError> {
        let document = self.get(&file.url, DOCUMENT_BYTES_MAX).await?;
        let missing = |what: &str| match self.config.allow_unsigned {
            true => Ok(()),
            false => Err(Invalid(format!("it has no {what}; `allow_unsigned = true` takes such advisories"))),
        };
        match self.first_of(&file.hashes).await? {
            Some(checksum) => check_hash(&document, &checksum)?,
            None => missing("hash")?,
        }
        match self.first_of(std::slice::from_ref(&file.signature)).await? {
            Some(signature) => {
                openpgp::verify(&document, &signature, &self.certificates, now)
                    .map_err(|error| Invalid(error.to_string()))?;
            }
            None => missing("signature")?,
        }
        Ok(document)
    }

    async fn first_of(&self, urls: &[Url]) -> Result<Option<Vec<u8>>, FetchError> {
        for url in urls {
            match self.get(url, SIGNATURE_BYTES_MAX).await {
                // Object stores say 403 of a file that is not there.
                Err(FetchError::Status { status: 403 | 404, .. }) => {}
                file => return file.map(Some),
            }
        }
        Ok(None)
    }

    pub(super) async fn json<T: DeserializeOwned>(&self, url: &Url, bytes_max: usize) -> Result<T, FetchError> {
        serde_json::from_slice(&self.get(url, bytes_max).await?).map_err(|error| {
            let line = error.line();
            let column = error.column();
            Invalid(format!("{url} is not the JSON that CSAF describes (line {line}, column {column})"))
        })
    }

    /// Follows redirects. The key and the client certificate go to the configured server only.
    pub(super) async fn get(&self, url: &Url, bytes_max: usize) -> Result<Vec<u8>, FetchError> {
        let home = self.url.origin();
        let mut target = url.clone();
        let mut is_from_home = false;
        for _ in 0..=REDIRECTS_MAX {
            if target.scheme() != "https" {
                return Err(Invalid(format!("{url} leads to an address without HTTPS")));
            }
            let misses = self.misses.lock().get(&target.origin()).copied().unwrap_or_default();
            if misses >= MISSES_MAX && target.origin() != home {
                return Err(Invalid(format!("{} does not answer", target.origin().ascii_serialization())));
            }
            let server = self.server(target.origin(), is_from_home)?;
            let path = target.path().trim_start_matches('/');
            let mut request = server.request_with_query(Method::GET, path, target.query());
            if let Some(key) = self.authorization.as_ref().filter(|_| target.origin() == home) {
                request = request.header(AUTHORIZATION, key);
            }
            let response = server.send_allowing_redirect(request, bytes_max).await;
            let is_unanswered = matches!(response, Err(OutboundError::Connection(_) | OutboundError::Timeout));
            self.misses.lock().insert(target.origin(), if is_unanswered { misses + 1 } else { 0 });
            let response = response?;
            match (response.status.as_u16(), response.redirect()) {
                (200, _) => return Ok(response.body),
                (_, Some(location)) if !location.is_empty() => {
                    let next = resolve(&target, location)?;
                    // A third server cannot pass on what the configured one was granted.
                    is_from_home = target.origin() == home || (is_from_home && next.origin() == target.origin());
                    target = next;
                }
                (status, _) => {
                    let retry_after = retry_after(&response.headers);
                    return Err(FetchError::Status { url: url.to_string(), status, retry_after });
                }
            }
        }
        Err(Invalid(format!("{url} redirects more than {REDIRECTS_MAX} times")))
    }

    /// Providers keep keys and files on other servers. Those must be public, unless the configured server has redirected to them
    /// (`is_from_home`): then the operator's `networks` and `ca` apply too.
    fn server(&self, origin: Origin, is_from_home: bool) -> Result<Remote, FetchError> {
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
            Egress { certificate: None, key: None, adds_system_authorities: true, ..configured }
        } else {
            Egress { proxy: configured.proxy, ..Egress::default() }
        };
        let server = Remote::new(&origin.ascii_serialization(), &egress)?;
        Ok(servers.entry((origin, is_from_home)).or_insert(server).clone())
    }
}

/// A checksum file starts with the hash, whose length tells the algorithm.
fn check_hash(document: &[u8], checksum: &[u8]) -> Result<(), FetchError> {
    let first = checksum.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
    let stated = HEXLOWER_PERMISSIVE.decode(first).unwrap_or_default();
    let algorithm = if stated.len() == SHA256.output_len() { &SHA256 } else { &SHA512 };
    if digest(algorithm, document).as_ref() == stated { Ok(()) } else { Err(Invalid("its hash is wrong".to_owned())) }
}
