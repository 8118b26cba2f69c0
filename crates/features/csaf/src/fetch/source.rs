//! Another provider: its metadata, its keys, and verified downloads.

use aws_lc_rs::digest::{SHA256, SHA512, digest};
use axum::http::HeaderMap;
use cresset_gateway::connector::{DownloadError, Downloader};
use cresset_interop::csaf::DOCUMENT_BYTES_MAX;
use data_encoding::HEXLOWER_PERMISSIVE;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use url::Url;

use super::error::FetchError::{self, Invalid};
use super::error::Result;
use super::locations::{Distribution, ListedAdvisory, resolve_link};
use crate::config::SourceConfig;
use crate::openpgp::{self, Certificate};

/// Largest metadata or key file, and largest hash or signature file.
pub(super) const METADATA_BYTES_MAX: usize = 1 << 20;
const SIGNATURE_BYTES_MAX: usize = 64 << 10;
/// Maximum OpenPGP keys per provider.
const KEYS_MAX: usize = 16;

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
    downloader: &'a Downloader,
    certificates: Vec<Certificate>,
    pub(super) url: Url,
    pub(super) distributions: Vec<Distribution>,
}

impl<'a> RemoteProvider<'a> {
    /// Prepares to fetch security advisories from a provider, such as a vendor: downloads its metadata file and the
    /// OpenPGP keys with which its advisories will be verified. Fails without a usable key, unless `allow_unsigned`
    /// is set.
    pub(super) async fn fetch_metadata_and_keys(config: &'a SourceConfig, downloader: &'a Downloader) -> Result<Self> {
        // A URL without a path names a server, which keeps its metadata at the well-known location.
        let is_server = config.url.path() == "/";
        let url = resolve_link(&config.url, if is_server { ".well-known/csaf/provider-metadata.json" } else { "" })?;

        // Downloading needs a provider value, so start with one that has no keys or locations yet.
        let mut source = Self { config, downloader, certificates: Vec::new(), url, distributions: Vec::new() };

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
                    cause = self.downloader.redactor().redact(&error.to_string());
                    tracing::warn!(
                        provider = self.config.name,
                        error = cause,
                        "ignoring an unusable OpenPGP key of a provider"
                    );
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

    /// Downloads a file. An error names it.
    pub(super) async fn download(&self, url: &Url, bytes_max: usize) -> Result<Vec<u8>> {
        match self.downloader.download(url, &HeaderMap::new(), bytes_max).await {
            Ok(response) => Ok(response.body),
            Err(DownloadError::Outbound(error)) => Err(error.into()),
            Err(DownloadError::Refused(reason)) => Err(Invalid(format!("{url} {reason}"))),
            Err(DownloadError::Status { status, retry_after }) => {
                let url = self.downloader.redactor().redact(url.as_str());
                Err(FetchError::Status { url, status: status.as_u16(), retry_after })
            }
        }
    }
}

/// A checksum file starts with the hash, whose length identifies the algorithm.
fn check_hash(document: &[u8], checksum: &[u8]) -> Result<()> {
    let first = checksum.trim_ascii().split(u8::is_ascii_whitespace).next().unwrap_or_default();
    let stated = HEXLOWER_PERMISSIVE.decode(first).unwrap_or_default();
    let algorithm = if stated.len() == SHA256.output_len() { &SHA256 } else { &SHA512 };
    if digest(algorithm, document).as_ref() == stated { Ok(()) } else { Err(Invalid("checksum mismatch".to_owned())) }
}
