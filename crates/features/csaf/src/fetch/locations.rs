//! Where a provider keeps its lists, advisories, signatures and hashes.

use aws_lc_rs::digest::{SHA256, digest};
use cresset_protocol::object::marking::Tlp;
use data_encoding::HEXLOWER;
use jiff::Timestamp;
use serde::Deserialize;
use url::Url;

use super::error::FetchError::Invalid;
use super::error::Result;

#[derive(Deserialize)]
pub(super) struct Distribution {
    /// The URL of the advisory directory, in CSAF 2.0.
    pub(super) directory_url: Option<String>,
    /// The advisory directory, in CSAF 2.1.
    pub(super) directory: Option<AdvisoryList>,
    pub(super) rolie: Option<Rolie>,
}

#[derive(Deserialize)]
pub(super) struct Rolie {
    pub(super) feeds: Vec<AdvisoryList>,
}

#[derive(Clone, Deserialize)]
pub(super) struct AdvisoryList {
    pub(super) tlp_label: Option<String>,
    pub(super) url: String,
}

#[derive(Deserialize)]
pub(super) struct RolieLink {
    rel: String,
    href: String,
}

pub(super) struct ListedAdvisory {
    pub(super) url: Url,
    /// The list that has it, as the provider's metadata names that.
    pub(super) list: String,
    /// The time of the last change, in the provider's own format.
    pub(super) updated: String,
    /// The TLP of the containing list, used if the advisory states none.
    pub(super) label: Option<Tlp>,
    /// Whether a list with a stricter TLP, which might also contain this advisory, was unreadable.
    pub(super) is_label_in_doubt: bool,
    /// Candidate URLs of the hash file, in the order to try them.
    pub(super) hashes: Vec<Url>,
    pub(super) signature: Url,
}

impl ListedAdvisory {
    pub(super) fn new(base: &Url, file: &str, updated: &str, links: &[RolieLink], list: &AdvisoryList) -> Result<Self> {
        let url = resolve_link(base, file)?;

        // Without usable links, hashes and signature are expected beside the advisory.
        let linked = |rel: &'static str| links.iter().filter(move |link| link.rel == rel).map(|link| link.href.clone());
        let hashes = linked("hash").take(2).chain([".sha512", ".sha256"].map(|suffix| format!("{url}{suffix}")));
        let signature = linked("signature").next().unwrap_or_else(|| format!("{url}.asc"));
        let hashes = hashes.map(|hash| resolve_link(base, &hash)).collect::<Result<_, _>>()?;
        let signature = resolve_link(base, &signature)?;

        Ok(Self {
            url,
            list: list.url.clone(),
            updated: updated.to_owned(),
            label: list.parse_label(),
            is_label_in_doubt: false,
            hashes,
            signature,
        })
    }

    pub(super) fn updated_at(&self) -> Option<Timestamp> {
        self.updated.parse().ok()
    }
}

impl AdvisoryList {
    pub(super) fn parse_label(&self) -> Option<Tlp> {
        self.tlp_label.as_deref().and_then(parse_csaf_tlp)
    }
}

/// Parses a label only as CSAF spells it, because a misspelt label must not permit sharing.
pub(super) fn parse_csaf_tlp(label: &str) -> Option<Tlp> {
    let label = format!("TLP:{}", label.replace("WHITE", "CLEAR"));
    Tlp::ALL.into_iter().find(|tlp| tlp.label() == label)
}

/// The row that marks a file as processed.
pub(super) fn derive_file_row(url: &Url) -> String {
    format!("file/{}", HEXLOWER.encode(digest(&SHA256, url.as_str().as_bytes()).as_ref()))
}

/// The last segment of an advisory's URL. CSAF derives it from the tracking id, so it stays when the file moves.
pub(super) fn extract_file_name(url: &Url) -> &str {
    url.path().rsplit('/').next().unwrap_or_default()
}

pub(super) fn resolve_link(base: &Url, reference: &str) -> Result<Url> {
    base.join(reference).map_err(|error| Invalid(format!("{base} has an invalid link: {error}")))
}
