//! Matches CSAF advisories against a constituent's registered products.

mod name;
#[cfg(test)]
mod tests;
mod tree;
mod version;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_interop::assets::Product;
use serde_json::Value;

pub(crate) use self::name::ProductName;
use self::name::ProductNameMatch;
use self::tree::{AdvisoryProductTree, ComponentRelation, ListedProduct, list, text};
use crate::reason::{AdvisoryFix, AssetMatchReason, AssetMatchStatus, Vulnerability};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProductStatus {
    Affected,
    FirstAffected,
    LastAffected,
    UnderInvestigation,
    NotAffected,
    Fixed,
    /// The product is listed without a status.
    Nothing,
}

const STATUSES: [(&str, ProductStatus); 8] = [
    ("known_affected", ProductStatus::Affected),
    ("first_affected", ProductStatus::FirstAffected),
    ("last_affected", ProductStatus::LastAffected),
    ("under_investigation", ProductStatus::UnderInvestigation),
    ("known_not_affected", ProductStatus::NotAffected),
    ("fixed", ProductStatus::Fixed),
    ("first_fixed", ProductStatus::Fixed),
    ("unknown", ProductStatus::Nothing),
];

/// Why a match is uncertain, in order of significance.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum MatchUncertainty {
    Update,
    Version,
    Bound,
    Platform,
    Name,
    NoStatus,
}

/// A match result. Certain matches sort before uncertain ones.
type ProductVerdict = (AssetMatchStatus, Option<MatchUncertainty>);

pub(crate) struct Advisory {
    tree: AdvisoryProductTree,
    /// For each CSAF product group, the indices of its products.
    groups: Vec<HashSet<usize>>,
    findings: Vec<AdvisoryVulnerability>,
    is_exercise: bool,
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

#[derive(Clone, Copy)]
struct ProductComparison {
    fit: ProductNameMatch,
    is_inside: Option<bool>,
    is_older: Option<bool>,
}

impl MatchUncertainty {
    const fn text(self) -> &'static str {
        match self {
            Self::Update => "the advisory lists only the fix, so check that it is installed",
            Self::Version => "the versions cannot be compared",
            Self::Bound => "the advisory gives only the first or last affected version",
            Self::Platform => "applies only if the affected component is installed on the registered product",
            Self::Name => "the registered name matches only the beginning of the product name",
            Self::NoStatus => "the advisory gives no status for this product",
        }
    }
}

impl Advisory {
    pub(crate) fn read(document: &Value, is_exercise: bool) -> Self {
        let products = document.get("product_tree").unwrap_or(&Value::Null);
        let tree = AdvisoryProductTree::read(products);
        let positions =
            |parent: &Value, key: &str| Vec::from_iter(list(parent, key).filter_map(|id| tree.position(id)));
        let groups =
            list(products, "product_groups").map(|it| HashSet::from_iter(positions(it, "product_ids"))).collect();
        let group_ids: HashMap<_, usize> =
            list(products, "product_groups").map(|it| text(it, "group_id")).zip(0..).collect();
        let remediation = |stated: &Value| Remediation {
            fix: AdvisoryFix {
                category: text(stated, "category").unwrap_or_default().to_owned(),
                details: text(stated, "details").unwrap_or_default().to_owned(),
                url: text(stated, "url").map(str::to_owned),
            },
            products: positions(stated, "product_ids"),
            groups: list(stated, "group_ids").filter_map(|id| group_ids.get(&id.as_str()).copied()).collect(),
        };
        let finding = |stated: &Value| {
            let status = stated.get("product_status").unwrap_or(&Value::Null);
            let mut statuses = Vec::new();
            for (key, says) in STATUSES {
                statuses.extend(positions(status, key).into_iter().map(|at| (at, says)));
            }
            let own_id = list(stated, "ids").find_map(|id| text(id, "text"));
            let id = text(stated, "cve").or(own_id).or(text(stated, "title")).map(str::to_owned);
            let remediations = list(stated, "remediations").map(remediation).collect();
            AdvisoryVulnerability { id, statuses, remediations }
        };
        let mut findings: Vec<AdvisoryVulnerability> = list(document, "vulnerabilities").map(finding).collect();
        // An informational advisory has no statuses, so it applies to every product that it lists.
        if findings.iter().all(|finding| finding.statuses.is_empty()) {
            let statuses = (0..tree.entries.len()).map(|at| (at, ProductStatus::Nothing)).collect();
            findings = vec![AdvisoryVulnerability { id: None, statuses, remediations: Vec::new() }];
        }
        Self { tree, groups, findings, is_exercise }
    }

    /// Returns all words in the advisory's product names. Candidate accounts are found by comparing them with [`ProductName::key`].
    pub(crate) fn words(&self) -> HashSet<&str> {
        self.tree.listed.iter().flat_map(|listed| &listed.names).flat_map(ProductName::words).collect()
    }

    /// Matches the registered product `asset`, returning one match per status. The `exploited` flags are filled in later.
    pub(crate) fn reasons(&self, asset: &str) -> Vec<AssetMatchReason> {
        let Some(product) = Product::read(asset) else { return Vec::new() };
        let name = ProductName::of(&product);
        let mut compared: Vec<_> =
            self.tree.listed.iter().map(|listed| compare(&name, product.version.as_deref(), listed)).collect();
        // Keep only the best name matches: if a name matches exactly, longer names refer to other products.
        let Some(best) = compared.iter().flatten().map(|it| it.fit).max() else { return Vec::new() };
        for comparison in &mut compared {
            comparison.take_if(|it| it.fit < best);
        }
        let mut reasons = BTreeMap::<ProductVerdict, AssetMatchReason>::new();
        let mut known = HashSet::new();
        for finding in &self.findings {
            let Some((verdict, products)) = self.judge(finding, &compared, product.version.is_some()) else { continue };
            let label = products.first().and_then(|at| self.tree.entries.get(*at)).map(|entry| &entry.label);
            let reason = reasons.entry(verdict).or_insert_with(|| AssetMatchReason {
                asset: asset.to_owned(),
                status: verdict.0,
                value: label.cloned().unwrap_or_default(),
                detail: verdict.1.map(MatchUncertainty::text).unwrap_or_default().to_owned(),
                time: None,
                exercise: self.is_exercise,
                vulnerabilities: Vec::new(),
                fixes: Vec::new(),
            });
            reason.vulnerabilities.extend(finding.id.clone().map(|id| Vulnerability { id, exploited: None }));
            let fixes = finding.remediations.iter().filter(|one| self.applies(one, &products)).map(|one| &one.fix);
            reason.fixes.extend(fixes.filter(|fix| known.insert((verdict, *fix))).cloned());
        }
        reasons.into_values().collect()
    }

    /// Returns the most severe verdict for one vulnerability, and the products that cause it.
    fn judge(
        &self,
        finding: &AdvisoryVulnerability,
        compared: &[Option<ProductComparison>],
        has_version: bool,
    ) -> Option<(ProductVerdict, BTreeSet<usize>)> {
        let mut hits = Vec::new();
        for (at, stated) in &finding.statuses {
            for (listed, place) in self.tree.entries.get(*at).into_iter().flat_map(|entry| &entry.parts) {
                hits.extend(compared.get(*listed).copied().flatten().map(|it| (*at, *stated, *place, it)));
            }
        }
        let own = || hits.iter().filter(|(_, _, place, _)| *place == ComponentRelation::Itself);
        let is_cleared = own().any(|(_, stated, _, it)| {
            let is_safe = matches!(stated, ProductStatus::NotAffected | ProductStatus::Fixed);
            is_safe && has_version && it.fit == ProductNameMatch::Whole && it.is_inside == Some(true)
        });
        let lists_affected =
            own().any(|(_, stated, ..)| matches!(stated, ProductStatus::Affected | ProductStatus::LastAffected));
        let mut verdicts = BTreeMap::<ProductVerdict, BTreeSet<usize>>::new();
        for (at, stated, place, comparison) in &hits {
            let is_superfluous =
                *stated == ProductStatus::Fixed && *place == ComponentRelation::Itself && lists_affected;
            let verdict = verdict(*stated, *place, *comparison).filter(|_| !is_superfluous);
            if let Some(verdict) = verdict.filter(|(_, doubt)| doubt.is_none() || !is_cleared) {
                verdicts.entry(verdict).or_default().insert(*at);
            }
        }
        verdicts.pop_first()
    }

    fn applies(&self, remediation: &Remediation, products: &BTreeSet<usize>) -> bool {
        let mut groups = remediation.groups.iter().filter_map(|at| self.groups.get(*at));
        remediation.products.iter().any(|at| products.contains(at))
            || groups.any(|group| products.iter().any(|at| group.contains(at)))
    }
}

/// Compares a registered product with a listed one. Without a version, the registered product matches all versions.
fn compare(name: &ProductName, version: Option<&str>, listed: &ListedProduct) -> Option<ProductComparison> {
    // If both sides have a package URL, compare only those: an npm and a PyPI package of the same name are different products.
    let by_package = name.is_package() && listed.names.iter().any(ProductName::is_package);
    let fit = listed.names.iter().filter(|it| it.is_package() || !by_package).filter_map(|it| name.fit(it)).max()?;
    Some(ProductComparison {
        fit,
        is_inside: version.map_or(Some(true), |version| listed.versions.contain(version)),
        is_older: version.and_then(|version| listed.versions.follow(version)),
    })
}

fn verdict(
    stated: ProductStatus,
    place: ComponentRelation,
    ProductComparison { fit, is_inside, is_older }: ProductComparison,
) -> Option<ProductVerdict> {
    let is_itself = place == ComponentRelation::Itself;
    let uncertain = |doubt| Some((AssetMatchStatus::Uncertain, Some(doubt)));
    match (stated, is_inside) {
        (ProductStatus::NotAffected, _) => None,
        // Red Hat and others list only the fixed versions.
        (ProductStatus::Fixed, _) if is_itself && is_older == Some(false) => None,
        (ProductStatus::Fixed, _) if is_itself => uncertain(MatchUncertainty::Update),
        (ProductStatus::FirstAffected, Some(false)) if is_itself && is_older != Some(true) => {
            uncertain(MatchUncertainty::Bound)
        }
        (ProductStatus::LastAffected, Some(false)) if is_itself && is_older != Some(false) => {
            uncertain(MatchUncertainty::Bound)
        }
        (_, Some(false)) => None,
        _ if place == ComponentRelation::Platform => uncertain(MatchUncertainty::Platform),
        (ProductStatus::Fixed, _) => uncertain(MatchUncertainty::Update),
        (ProductStatus::Nothing, _) => uncertain(MatchUncertainty::NoStatus),
        (_, None) => uncertain(MatchUncertainty::Version),
        _ if fit == ProductNameMatch::Beginning => uncertain(MatchUncertainty::Name),
        (ProductStatus::UnderInvestigation, _) => Some((AssetMatchStatus::UnderInvestigation, None)),
        (ProductStatus::Affected | ProductStatus::FirstAffected | ProductStatus::LastAffected, _) => {
            Some((AssetMatchStatus::Affected, None))
        }
    }
}
