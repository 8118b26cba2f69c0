//! Matches CSAF advisories against a constituent's registered products.

#[cfg(test)]
mod tests;
mod tree;
mod verdict;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::Value;

use self::tree::{AdvisoryProductTree, ListedProduct, get_text, iter_array_field};
use self::verdict::{
    Hit, MatchUncertainty, NameMatch, ProductComparison, ProductStatus, ProductVerdict, STATUSES,
    compare_product_versions, find_most_severe_verdict, match_name, matches_any_listed_model,
};
use crate::product::{NameFit, RegisteredProduct, build_lookup_keys};
use crate::reason::{AdvisoryFix, AssetMatchReason, AssetMatchStatus, Vulnerability};

/// Maximum number of registered names whose matches an advisory remembers.
const REMEMBERED_MAX: usize = 1_024;

/// The listed products that fit a name best, by their position.
type NameMatches = Arc<Vec<(usize, NameMatch)>>;

pub(crate) struct Advisory {
    tree: AdvisoryProductTree,
    title: Option<ListedProduct>,
    /// For each CSAF product group, the indices of its products.
    groups: Vec<HashSet<usize>>,
    findings: Vec<AdvisoryVulnerability>,
    /// The products for which no vulnerability gives a status. An informational advisory has only these.
    unstated: AdvisoryVulnerability,
    is_exercise: bool,
    /// By [`RegisteredProduct::versionless_key`]. Constituents register one name in many versions, and names cost most to compare.
    match_cache: Mutex<HashMap<String, NameMatches>>,
}

/// One vulnerability of an advisory. Products are referenced by their index in the product tree.
struct AdvisoryVulnerability {
    id: Option<String>,
    statuses: Vec<(usize, ProductStatus)>,
    remediations: Vec<Remediation>,
}

struct Remediation {
    fix: AdvisoryFix,
    products: Vec<usize>,
    groups: Vec<usize>,
}

/// The position of each product group, by its CSAF id.
type GroupPositions<'d> = HashMap<Option<&'d str>, usize>;

impl AdvisoryVulnerability {
    fn from_csaf(vulnerability: &Value, tree: &AdvisoryProductTree, groups: &GroupPositions<'_>) -> Self {
        let product_status = vulnerability.get("product_status").unwrap_or(&Value::Null);
        let mut statuses = Vec::new();
        for (key, status) in STATUSES {
            for product in tree.resolve_product_ids(product_status, key) {
                statuses.push((product, status));
            }
        }

        let vendor_id = iter_array_field(vulnerability, "ids").find_map(|id| get_text(id, "text"));
        let id = get_text(vulnerability, "cve").or(vendor_id).or(get_text(vulnerability, "title")).map(str::to_owned);
        let remediations =
            iter_array_field(vulnerability, "remediations").map(|entry| Remediation::from_csaf(entry, tree, groups));
        Self { id, statuses, remediations: remediations.collect() }
    }

    /// Gathers the products that have no status, so that they can still match, as uncertain.
    fn collect_products_without_status(document: &Value, tree: &AdvisoryProductTree, findings: &[Self]) -> Self {
        let mut products_with_status = Vec::new();
        for (vulnerability, finding) in iter_array_field(document, "vulnerabilities").zip(findings) {
            products_with_status.extend(finding.statuses.iter().map(|(product, _)| *product));
            if let Some(product_status) = vulnerability.get("product_status") {
                products_with_status.extend(tree.resolve_product_ids(product_status, "recommended"));
            }
        }

        let remaining = tree.find_entries_without_status(products_with_status.into_iter());
        let statuses = remaining.into_iter().map(|product| (product, ProductStatus::Nothing)).collect();
        Self { id: None, statuses, remediations: Vec::new() }
    }
}

impl Remediation {
    fn from_csaf(remediation: &Value, tree: &AdvisoryProductTree, groups: &GroupPositions<'_>) -> Self {
        Self {
            fix: AdvisoryFix {
                category: get_text(remediation, "category").unwrap_or_default().to_owned(),
                details: get_text(remediation, "details").unwrap_or_default().to_owned(),
                url: get_text(remediation, "url").map(str::to_owned),
            },
            products: tree.resolve_product_ids(remediation, "product_ids"),
            groups: iter_array_field(remediation, "group_ids")
                .filter_map(|id| groups.get(&id.as_str()).copied())
                .collect(),
        }
    }
}

impl Advisory {
    /// Reads the products, product groups and vulnerabilities of a CSAF document. Malformed parts are ignored.
    pub(crate) fn from_csaf(document: &Value, is_exercise: bool) -> Self {
        let products = document.get("product_tree").unwrap_or(&Value::Null);
        let mut tree = AdvisoryProductTree::from_csaf(products);
        let title =
            document.get("document").and_then(|head| ListedProduct::from_title(get_text(head, "title")?, products));
        if let Some(title) = &title {
            tree.keys.extend(build_lookup_keys(&title.label));
        }

        let mut groups = Vec::new();
        let mut group_positions = GroupPositions::new();
        for group in iter_array_field(products, "product_groups") {
            group_positions.insert(get_text(group, "group_id"), groups.len());
            groups.push(HashSet::from_iter(tree.resolve_product_ids(group, "product_ids")));
        }

        let mut findings = Vec::new();
        for vulnerability in iter_array_field(document, "vulnerabilities") {
            findings.push(AdvisoryVulnerability::from_csaf(vulnerability, &tree, &group_positions));
        }
        let unstated = AdvisoryVulnerability::collect_products_without_status(document, &tree, &findings);
        Self { tree, title, groups, findings, unstated, is_exercise, match_cache: Mutex::default() }
    }

    /// The look-up keys of its products, for comparing with [`RegisteredProduct::build_advisory_lookup_keys`] and [`RegisteredProduct::possible_order_numbers`].
    pub(crate) fn product_lookup_keys(&self) -> impl Iterator<Item = &str> {
        self.tree.keys.iter().map(String::as_str)
    }

    /// The vendor and name of each product, without versions.
    pub(crate) fn product_labels(&self) -> impl Iterator<Item = &str> {
        self.tree.listed.iter().map(|listed| listed.label.as_str()).filter(|label| !label.is_empty())
    }

    /// Whether it names a product, in whatever version and with whatever status.
    pub(crate) fn mentions_product(&self, product: &RegisteredProduct) -> bool {
        !self.find_name_matches_cached(product).is_empty() || self.match_by_title("", product).is_some()
    }

    fn shares_lookup_key_with(&self, product: &RegisteredProduct) -> bool {
        product
            .build_advisory_lookup_keys()
            .into_iter()
            .chain(product.possible_order_numbers())
            .any(|key| self.tree.keys.contains(&key))
    }

    fn match_by_title(&self, asset: &str, product: &RegisteredProduct) -> Option<AssetMatchReason> {
        let title = self.title.as_ref()?;
        if !self.shares_lookup_key_with(product) {
            return None;
        }

        let comparison = compare_product_versions(product, title, &match_name(product, title)?);
        if comparison.fit < NameFit::Part || comparison.is_inside == Some(false) {
            return None;
        }

        let vulnerabilities = self.list_affecting_vulnerabilities();
        if vulnerabilities.is_empty() {
            return None;
        }
        let verdict = (AssetMatchStatus::Uncertain, Some(MatchUncertainty::Title));
        Some(AssetMatchReason { vulnerabilities, ..self.build_reason(asset, verdict, &title.label) })
    }

    /// The vulnerabilities that affect any of its products.
    fn list_affecting_vulnerabilities(&self) -> Vec<Vulnerability> {
        let is_open = |finding: &&AdvisoryVulnerability| {
            finding.statuses.iter().any(|(_, status)| *status == ProductStatus::Affected)
        };
        let ids = self.findings.iter().filter(is_open).filter_map(|finding| finding.id.clone());
        ids.map(|id| Vulnerability { id, exploited: None }).collect()
    }

    fn find_first_product_label(&self, products: &BTreeSet<usize>) -> &str {
        products.first().and_then(|at| self.tree.entries.get(*at)).map_or("", |entry| &entry.label)
    }

    fn build_reason(&self, asset: &str, (status, doubt): ProductVerdict, label: &str) -> AssetMatchReason {
        AssetMatchReason {
            asset: asset.to_owned(),
            status,
            value: label.to_owned(),
            detail: doubt.map_or_default(MatchUncertainty::description),
            time: None,
            exercise: self.is_exercise,
            vulnerabilities: Vec::new(),
            fixes: Vec::new(),
        }
    }

    /// The listed products that a name fits; none if the index would not lead to this advisory.
    fn find_name_matches_cached(&self, product: &RegisteredProduct) -> NameMatches {
        if let Some(known) = self.match_cache.lock().get(product.versionless_key()) {
            return known.clone();
        }
        if !self.shares_lookup_key_with(product) {
            return NameMatches::default();
        }

        let found = self.find_best_name_matches(product);

        let mut cache = self.match_cache.lock();
        if cache.len() >= REMEMBERED_MAX {
            cache.clear();
        }
        cache.entry(product.versionless_key().to_owned()).or_insert(Arc::new(found)).clone()
    }

    /// Finds the listed products that fit best. If a name matches exactly, longer names refer to other products.
    fn find_best_name_matches(&self, product: &RegisteredProduct) -> Vec<(usize, NameMatch)> {
        let listed = self.tree.listed.iter().enumerate();
        let mut found = Vec::from_iter(listed.filter_map(|(at, listed)| Some((at, match_name(product, listed)?))));
        let best = found.iter().map(|(_, name)| name.fit).max();

        // A list of models is the exception. It remains a partial fit, since a slash may also mark a variant.
        let has_model =
            |at: usize| self.tree.listed.get(at).is_some_and(|listed| matches_any_listed_model(product, listed));
        found.retain(|(at, name)| Some(name.fit) == best || (best == Some(NameFit::Whole) && has_model(*at)));
        found
    }

    /// Matches a product that is registered as `asset`, returning one match per status. The `exploited` flags are filled in later.
    pub(crate) fn match_product(&self, asset: &str, product: &RegisteredProduct) -> Vec<AssetMatchReason> {
        let matches = self.find_name_matches_cached(product);
        if matches.is_empty() {
            return Vec::from_iter(self.match_by_title(asset, product));
        }

        // Compare the versions once for each listed product, and not again for each vulnerability.
        let mut comparisons = vec![None; self.tree.listed.len()];
        for (position, name) in matches.iter() {
            if let (Some(comparison), Some(listed)) = (comparisons.get_mut(*position), self.tree.listed.get(*position))
            {
                *comparison = Some(compare_product_versions(product, listed, name));
            }
        }

        let reasons = self.group_vulnerability_matches_by_verdict(asset, &comparisons);
        // Otherwise a product may match to which the advisory gives no status.
        if reasons.is_empty()
            && let Some((verdict, products)) = self.assess_vulnerability(&self.unstated, &comparisons)
        {
            let reason = self.build_reason(asset, verdict, self.find_first_product_label(&products));
            return vec![AssetMatchReason { vulnerabilities: self.list_affecting_vulnerabilities(), ..reason }];
        }
        reasons
    }

    /// Assesses each vulnerability. Those with the same verdict share one reason, which lists each fix once.
    fn group_vulnerability_matches_by_verdict(
        &self,
        asset: &str,
        comparisons: &[Option<ProductComparison<'_>>],
    ) -> Vec<AssetMatchReason> {
        let mut reasons = BTreeMap::<ProductVerdict, AssetMatchReason>::new();
        let mut seen_fixes = HashSet::new();
        for finding in &self.findings {
            let Some((verdict, products)) = self.assess_vulnerability(finding, comparisons) else { continue };
            let label = self.find_first_product_label(&products);
            let reason = reasons.entry(verdict).or_insert_with(|| self.build_reason(asset, verdict, label));
            if let Some(id) = &finding.id {
                reason.vulnerabilities.push(Vulnerability { id: id.clone(), exploited: None });
            }
            for remediation in &finding.remediations {
                if self.is_remediation_for(remediation, &products) && seen_fixes.insert((verdict, &remediation.fix)) {
                    reason.fixes.push(remediation.fix.clone());
                }
            }
        }
        reasons.into_values().collect()
    }

    /// Returns the most severe verdict for one vulnerability, and the products that cause it.
    fn assess_vulnerability(
        &self,
        finding: &AdvisoryVulnerability,
        compared: &[Option<ProductComparison<'_>>],
    ) -> Option<(ProductVerdict, BTreeSet<usize>)> {
        let mut hits = Vec::new();
        for &(entry, status) in &finding.statuses {
            let Some(product) = self.tree.entries.get(entry) else { continue };
            for &(listed, relation) in &product.parts {
                if let Some(&Some(comparison)) = compared.get(listed) {
                    hits.push(Hit { entry, status, relation, comparison });
                }
            }
        }
        find_most_severe_verdict(&hits)
    }

    fn is_remediation_for(&self, remediation: &Remediation, products: &BTreeSet<usize>) -> bool {
        let mut groups = remediation.groups.iter().filter_map(|at| self.groups.get(*at));
        remediation.products.iter().any(|at| products.contains(at))
            || groups.any(|group| products.iter().any(|at| group.contains(at)))
    }
}
