//! The files that describe the provider and list its advisories. `base` is the URL of its root, without a final slash.

use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use jiff::Timestamp;
use serde_json::{Value, json};

use super::CsafProvider;
use super::entry::{AdvisoryEntry, DIRECTORIES};

pub(super) const METADATA: &str = "provider-metadata.json";
pub(super) const KEY: &str = "openpgp.asc";

const SECURITY_TXT_DAYS: u64 = 30;

fn to_timestamp(seconds: u64) -> Timestamp {
    i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or_default()
}

pub(super) fn feed_file_name(directory: &str) -> String {
    format!("csaf-feed-tlp-{directory}.json")
}

impl CsafProvider {
    /// Builds the provider metadata. Omits feeds above `ceiling`, because downloaders stop at the first feed they may not access.
    pub(super) fn build_metadata(&self, base: &str, fingerprint: &str, ceiling: Tlp) -> Value {
        let distributions = build_distributions(base, ceiling);
        let updated = self.key.start().map_or(self.started.0, |start| start.0.max(self.started.0));

        json!({
            "canonical_url": format!("{base}/{METADATA}"),
            "distributions": distributions,
            "last_updated": to_timestamp(updated).to_string(),
            "list_on_CSAF_aggregators": false,
            "metadata_version": "2.0",
            "mirror_on_CSAF_aggregators": false,
            "public_openpgp_keys": [{ "fingerprint": fingerprint, "url": format!("{base}/{KEY}") }],
            "publisher": {
                "category": "coordinator",
                "contact_details": self.contact_or_default(),
                "name": self.name(),
                "namespace": format!("https://{}", self.domain()),
            },
            "role": "csaf_trusted_provider",
        })
    }

    pub(super) fn render_security_txt(&self, base: &str) -> String {
        let expires = to_timestamp((self.hub.now().0 / SECONDS_PER_DAY + SECURITY_TXT_DAYS) * SECONDS_PER_DAY);
        format!("Contact: {}\nExpires: {expires}\nCSAF: {base}/{METADATA}\n", self.contact_or_default())
    }
}

/// Lists where the advisories up to the label `ceiling` can be downloaded.
fn build_distributions(base: &str, ceiling: Tlp) -> Vec<Value> {
    let directories = DIRECTORIES.iter().filter(|(_, tlp, _)| *tlp <= ceiling);

    // Each directory is offered in two ways: as a ROLIE feed, and as a plain directory.
    let mut feeds = Vec::new();
    for (name, tlp, label) in directories.clone() {
        let url = format!("{base}/{name}/{}", feed_file_name(name));
        feeds.push(json!({ "summary": format!("{tlp} advisories"), "tlp_label": label, "url": url }));
    }

    let mut distributions = vec![json!({ "rolie": { "feeds": feeds } })];
    for (name, ..) in directories {
        distributions.push(json!({ "directory_url": format!("{base}/{name}/") }));
    }
    distributions
}

/// Builds a ROLIE feed (RFC 8322) at `path`. `entries` must be sorted with the latest change first.
pub(super) fn build_feed(base: &str, path: &str, title: &str, entries: &[AdvisoryEntry]) -> Value {
    json!({ "feed": {
        "id": path.rsplit('/').next().map(|name| name.trim_end_matches(".json")),
        "title": title,
        "link": [{ "rel": "self", "href": format!("{base}/{path}") }],
        "category": [{ "scheme": "urn:ietf:params:rolie:category:information-type", "term": "csaf" }],
        "updated": entries.first().map(|entry| entry.hashed.advisory.updated).unwrap_or_default().to_string(),
        "entry": entries.iter().filter_map(|entry| build_feed_entry(base, entry)).collect::<Vec<_>>(),
    }})
}

/// Returns `None` if no directory serves the advisory's TLP.
fn build_feed_entry(base: &str, entry: &AdvisoryEntry) -> Option<Value> {
    let advisory = &entry.hashed.advisory;
    let url = format!("{base}/{}/{}", entry.directory()?, entry.path);
    let links = [("self", ""), ("hash", ".sha256"), ("hash", ".sha512"), ("signature", ".asc")];

    Some(json!({
        "id": advisory.id,
        "title": advisory.title,
        "link": links.map(|(rel, suffix)| json!({ "rel": rel, "href": format!("{url}{suffix}") })),
        "published": advisory.published.to_string(),
        "updated": advisory.updated.to_string(),
        "content": { "type": "application/json", "src": url },
        "format": { "schema": advisory.standard.schema_url(), "version": advisory.standard.number() },
    }))
}

pub(super) fn render_index(entries: &[AdvisoryEntry]) -> String {
    let mut lines: Vec<_> = entries.iter().map(|entry| format!("{}\n", entry.path)).collect();
    lines.sort_unstable();
    lines.concat()
}

pub(super) fn render_changes_csv(entries: &[AdvisoryEntry]) -> String {
    entries.iter().map(|entry| format!("\"{}\",\"{}\"\n", entry.path, entry.hashed.advisory.updated)).collect()
}
