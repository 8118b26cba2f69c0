//! Summarises a CSAF advisory for display: vulnerabilities, affected products and remediations.

use std::collections::{BTreeSet, HashMap};

use cresset_ui::StatusTone;
use cresset_ui::text::humanise_identifier;
use serde_json::Value;

use super::outline::{CollapsibleText, shorten_to_line};

/// Maximum number of notes and references per advisory, and of remediations per vulnerability.
const ITEMS_MAX: usize = 8;
/// Maximum number of products in one list. A Linux distribution's advisory can have thousands.
const PRODUCTS_MAX: usize = 40;
/// Maximum displayed length of a name or URL.
const NAME_CHARS_MAX: usize = 300;
const PARAGRAPH_CHARS_MAX: usize = 1_200;
/// Groups the CSAF product statuses under display labels.
const STATUSES: [(&str, StatusTone, &[&str]); 4] = [
    ("Affected", StatusTone::Bad, &["known_affected", "first_affected", "last_affected"]),
    ("Fixed", StatusTone::Ok, &["fixed", "first_fixed", "recommended"]),
    ("Under investigation", StatusTone::Warn, &["under_investigation"]),
    ("Not affected", StatusTone::Idle, &["known_not_affected"]),
];

pub(super) struct Advisory {
    pub(super) facts: Vec<(&'static str, String)>,
    pub(super) notes: Vec<CollapsibleText>,
    pub(super) references: Vec<(String, String)>,
    /// Sorted by descending CVSS score.
    pub(super) vulnerabilities: Vec<Vulnerability>,
}

#[derive(Clone)]
pub(super) struct Vulnerability {
    pub(super) cve: Option<String>,
    pub(super) title: String,
    pub(super) summary: String,
    /// The highest base score.
    cvss: Option<f64>,
    /// Whether the advisory itself gives a date of exploitation.
    pub(super) is_stated_exploited: bool,
    pub(super) statuses: Vec<(&'static str, StatusTone, ProductNameList)>,
    pub(super) remediations: Vec<Remediation>,
    pub(super) remediations_omitted: usize,
}

#[derive(Clone)]
pub(super) struct Remediation {
    pub(super) kind: String,
    pub(super) details: String,
    pub(super) url: String,
    pub(super) products: ProductNameList,
}

#[derive(Clone)]
pub(super) struct ProductNameList {
    pub(super) names: Vec<String>,
    pub(super) total: usize,
}

/// The names of products by their ids, and the products of each group.
#[derive(Default)]
struct ProductTree<'d> {
    names: HashMap<&'d str, &'d str>,
    groups: HashMap<&'d str, &'d [Value]>,
}

impl Advisory {
    /// Parses CSAF 2.0 and 2.1. Missing fields stay empty.
    pub(super) fn new(document: &Value) -> Self {
        let mut tree = ProductTree::default();
        tree.collect_products(document.get("product_tree").unwrap_or(&Value::Null));

        let mut references = Vec::new();
        for reference in read_array(document, "/document/references").iter().take(ITEMS_MAX) {
            references.push((read_shortened_string(reference, "/summary"), read_shortened_string(reference, "/url")));
        }

        let mut vulnerabilities: Vec<Vulnerability> =
            read_array(document, "/vulnerabilities").iter().map(|item| Vulnerability::new(item, &tree)).collect();
        // The highest score comes first, and a vulnerability without a score last.
        vulnerabilities.sort_by(|a, b| b.cvss.unwrap_or(-1.0).total_cmp(&a.cvss.unwrap_or(-1.0)));

        Self {
            facts: Self::parse_labelled_metadata(document),
            notes: Self::parse_notes(document),
            references,
            vulnerabilities,
        }
    }

    fn parse_labelled_metadata(document: &Value) -> Vec<(&'static str, String)> {
        let day = |pointer: &str| read_string(document, pointer).chars().take(10).collect::<String>();
        let facts = [
            ("Advisory", read_shortened_string(document, "/document/tracking/id")),
            ("Severity", humanise_identifier(read_shortened_string(document, "/document/aggregate_severity/text"))),
            ("Status", humanise_identifier(read_shortened_string(document, "/document/tracking/status"))),
            ("Published", day("/document/tracking/initial_release_date")),
            ("Revised", day("/document/tracking/current_release_date")),
        ];
        facts.into_iter().filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Returns the notes other than disclaimers, with summaries first.
    fn parse_notes(document: &Value) -> Vec<CollapsibleText> {
        let mut notes: Vec<&Value> = read_array(document, "/document/notes").iter().collect();
        notes.retain(|note| read_string(note, "/category") != "legal_disclaimer");
        notes.sort_by_key(|note| read_string(note, "/category") != "summary");
        notes.truncate(ITEMS_MAX);
        notes
            .into_iter()
            .map(|note| CollapsibleText::new(read_string(note, "/title"), read_string(note, "/text")))
            .collect()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let mut bytes: usize = self.notes.iter().map(CollapsibleText::memory_bytes).sum();
        for vulnerability in &self.vulnerabilities {
            bytes += size_of::<Vulnerability>() + vulnerability.summary.len();
            for (_, _, products) in &vulnerability.statuses {
                bytes += products.memory_bytes();
            }
            for remediation in &vulnerability.remediations {
                bytes += remediation.details.len() + remediation.products.memory_bytes();
            }
        }
        bytes
    }
}

impl Vulnerability {
    /// Parses one entry of a CSAF advisory's `vulnerabilities`. `tree` resolves its product ids to names.
    fn new(item: &Value, tree: &ProductTree<'_>) -> Self {
        // The vendor's fixes come first, so that they are the last to be cut from a long list.
        let mut remediations: Vec<&Value> = read_array(item, "/remediations").iter().collect();
        remediations.sort_by_key(|entry| read_string(entry, "/category") != "vendor_fix");
        let remediations_omitted = remediations.len().saturating_sub(ITEMS_MAX);
        remediations.truncate(ITEMS_MAX);

        let mut statuses = Vec::new();
        for (name, tone, keys) in STATUSES {
            let product_ids = keys.iter().flat_map(|key| read_array(item, &format!("/product_status/{key}")));
            let products = tree.resolve_names(product_ids);
            if products.total > 0 {
                statuses.push((name, tone, products));
            }
        }

        let cve = read_string(item, "/cve");
        Self {
            cve: if cve.is_empty() { None } else { Some(shorten_to_line(cve, NAME_CHARS_MAX)) },
            title: shorten_to_line(Self::find_title(item, cve), NAME_CHARS_MAX),
            summary: shorten_to_line(Self::find_summary(item), PARAGRAPH_CHARS_MAX),
            cvss: Self::find_highest_score(item),
            is_stated_exploited: !read_array(item, "/first_known_exploitation_dates").is_empty(),
            statuses,
            remediations_omitted,
            remediations: remediations.into_iter().map(|entry| Remediation::new(entry, tree)).collect(),
        }
    }

    /// Returns the title, or else the name of the weakness. Empty if it would only repeat the CVE ID.
    fn find_title<'v>(item: &'v Value, cve: &str) -> &'v str {
        let titles = ["/title", "/cwe/name", "/cwes/0/name"].map(|pointer| read_string(item, pointer));
        match titles.into_iter().find(|title| !title.is_empty()) {
            Some(title) if title != cve => title,
            _ => "",
        }
    }

    fn find_summary(item: &Value) -> &str {
        for category in ["summary", "description", "details"] {
            if let Some(note) =
                read_array(item, "/notes").iter().find(|note| read_string(note, "/category") == category)
            {
                return read_string(note, "/text");
            }
        }
        ""
    }

    /// Returns the highest CVSS base score. CSAF 2.0 has them in `scores`, and 2.1 in `metrics`.
    fn find_highest_score(item: &Value) -> Option<f64> {
        let metrics = read_array(item, "/metrics").iter().filter_map(|metric| metric.get("content"));
        let scores = read_array(item, "/scores").iter().chain(metrics).filter_map(|score| {
            let newest_first = ["/cvss_v4/baseScore", "/cvss_v3/baseScore", "/cvss_v2/baseScore"];
            newest_first.into_iter().find_map(|pointer| score.pointer(pointer)?.as_f64())
        });
        scores.max_by(f64::total_cmp)
    }

    /// The score and its rating on the CVSS 3 and 4 severity scale.
    pub(super) fn severity_badge(&self) -> Option<(StatusTone, String)> {
        let score = self.cvss?;
        let (tone, name) = match score {
            9.0.. => (StatusTone::Bad, "Critical"),
            7.0.. => (StatusTone::Warn, "High"),
            4.0.. => (StatusTone::Info, "Medium"),
            _ => (StatusTone::Idle, "Low"),
        };
        Some((tone, format!("CVSS {score:.1} {name}")))
    }
}

impl Remediation {
    fn new(entry: &Value, tree: &ProductTree<'_>) -> Self {
        let groups = read_array(entry, "/group_ids").iter().filter_map(|id| tree.groups.get(id.as_str()?).copied());
        Self {
            kind: humanise_identifier(read_shortened_string(entry, "/category")),
            details: shorten_to_line(read_string(entry, "/details"), PARAGRAPH_CHARS_MAX),
            url: read_shortened_string(entry, "/url"),
            products: tree.resolve_names(read_array(entry, "/product_ids").iter().chain(groups.flatten())),
        }
    }
}

impl ProductNameList {
    fn memory_bytes(&self) -> usize {
        self.names.iter().map(|name| size_of::<String>() + name.len()).sum()
    }
}

impl<'d> ProductTree<'d> {
    /// Collects the products and groups below `node`. Recursion is bounded by the JSON parser's depth limit.
    fn collect_products(&mut self, node: &'d Value) {
        match node {
            Value::Array(members) => members.iter().for_each(|member| self.collect_products(member)),
            Value::Object(members) => {
                let id = |key: &str| members.get(key).and_then(Value::as_str);
                self.names.extend(id("product_id").zip(id("name")));
                self.groups.extend(id("group_id").map(|group| (group, read_array(node, "/product_ids"))));
                members.values().for_each(|member| self.collect_products(member));
            }
            _ => {}
        }
    }

    fn resolve_names<'i>(&self, ids: impl Iterator<Item = &'i Value>) -> ProductNameList {
        let ids = ids.filter_map(Value::as_str);
        let names: BTreeSet<&str> = ids.map(|id| self.names.get(id).copied().unwrap_or(id)).collect();
        let shown = names.iter().take(PRODUCTS_MAX).map(|name| shorten_to_line(name, NAME_CHARS_MAX));
        ProductNameList { names: shown.collect(), total: names.len() }
    }
}

/// Reads a name or URL, cut to the length that the page shows.
fn read_shortened_string(value: &Value, pointer: &str) -> String {
    shorten_to_line(read_string(value, pointer), NAME_CHARS_MAX)
}

fn read_string<'v>(value: &'v Value, pointer: &str) -> &'v str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

fn read_array<'v>(value: &'v Value, pointer: &str) -> &'v [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or_default(Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn products_have_their_names_and_the_worst_vulnerability_comes_first() {
        let advisory = Advisory::new(&json!({
            "product_tree": {
                "branches": [{ "name": "Acme", "branches": [{ "product": { "product_id": "P1", "name": "Gate 1" } }] }],
                "full_product_names": [{ "product_id": "P2", "name": "Gate 2" }],
                "product_groups": [{ "group_id": "G", "product_ids": ["P1", "P2"] }],
            },
            "vulnerabilities": [
                { "title": "Unrated" },
                { "cve": "CVE-2026-1111", "scores": [{ "cvss_v2": { "baseScore": 10 }, "cvss_v3": { "baseScore": 5.3 } }] },
                {
                    "cve": "CVE-2026-2222", "metrics": [{ "content": { "cvss_v4": { "baseScore": 9 } } }],
                    "product_status": { "known_affected": ["P1"], "last_affected": ["P1"], "fixed": ["P2"] },
                    "remediations": [{ "category": "vendor_fix", "details": "Update", "group_ids": ["G"] }],
                },
            ],
        }));
        let severities = Vec::from_iter(
            advisory.vulnerabilities.iter().map(|it| it.severity_badge().unwrap_or((StatusTone::Ok, "".into())).1),
        );
        assert_eq!(severities, ["CVSS 9.0 Critical", "CVSS 5.3 Medium", ""]);
        let worst = &advisory.vulnerabilities[0];
        let statuses = Vec::from_iter(worst.statuses.iter().map(|it| format!("{} {}", it.0, it.2.names.join(","))));
        assert_eq!(statuses, ["Affected Gate 1", "Fixed Gate 2"]);
        assert_eq!(worst.remediations[0].products.names, ["Gate 1", "Gate 2"]);
    }
}
