//! What an advisory's status for a listed product means for a registered one. They are compared first by identifiers and names, then
//! by version.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_messages::Locale;

use super::tree::{ComponentRelation, ListedProduct};
use crate::product::{ListedName, NameFit, ProductVersionSet, RegisteredProduct};
use crate::reason::AssetMatchStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProductStatus {
    Affected,
    FirstAffected,
    LastAffected,
    UnderInvestigation,
    NotAffected,
    Fixed,
    /// The product is listed without a status.
    Nothing,
}

pub(super) const STATUSES: [(&str, ProductStatus); 8] = [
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
pub(super) enum MatchUncertainty {
    Model,
    Fix,
    Update,
    Version,
    Bound,
    Platform,
    Name,
    Series,
    NoStatus,
    Title,
}

/// A match result. Certain matches sort before uncertain ones.
pub(super) type ProductVerdict = (AssetMatchStatus, Option<MatchUncertainty>);

/// A listed product that fits the registered one.
pub(super) struct Hit<'a> {
    /// The position of the entry in the product tree that has the `status`.
    pub(super) entry: usize,
    pub(super) status: ProductStatus,
    /// The listed product's part in that entry.
    pub(super) relation: ComponentRelation,
    pub(super) comparison: ProductComparison<'a>,
}

impl Hit<'_> {
    fn is_affected(&self) -> bool {
        matches!(self.status, ProductStatus::Affected | ProductStatus::FirstAffected | ProductStatus::LastAffected)
    }

    /// Whether the advisory says of exactly the registered name and version that it is fixed or not affected.
    fn is_known_safe(&self) -> bool {
        let ProductComparison { fit, has_version, is_bounded, is_inside, .. } = self.comparison;
        // A fix without a version does not say that the registered version has it.
        let is_safe = self.status == ProductStatus::NotAffected || (self.status == ProductStatus::Fixed && is_bounded);
        is_safe && has_version && fit >= NameFit::Whole && is_inside == Some(true)
    }
}

impl MatchUncertainty {
    /// In English, as the JSON has it.
    pub(super) fn description(self) -> String {
        Locale::default().text(match self {
            Self::Model => "doubt-model",
            Self::Fix => "doubt-fix",
            Self::Update => "doubt-update",
            Self::Version => "doubt-version",
            Self::Bound => "doubt-bound",
            Self::Platform => "doubt-platform",
            Self::Name => "doubt-name",
            Self::Series => "doubt-series",
            Self::Title => "doubt-title",
            Self::NoStatus => "doubt-no-status",
        })
    }
}

/// Returns the most severe verdict among the hits of one vulnerability, and the entries of the product tree that cause it.
///
/// A hit is an entry of a CSAF advisory that matches a product which an organisation has registered. A verdict is
/// a status, such as affected, with the reason for any doubt. Verdicts sort with the most severe first.
pub(super) fn find_most_severe_verdict(hits: &[Hit<'_>]) -> Option<(ProductVerdict, BTreeSet<usize>)> {
    // In a direct hit, the registered product is the component itself, and not something that contains or hosts it.
    let direct = Vec::from_iter(hits.iter().filter(|hit| hit.relation == ComponentRelation::Itself));
    let is_known_safe = direct.iter().copied().any(Hit::is_known_safe);

    // Judge each hit that matters, and group the entries by their verdict.
    let mut verdicts = BTreeMap::<ProductVerdict, BTreeSet<usize>>::new();
    let mut contradictions = ContradictionCache::new();
    for hit in filter_out_redundant_hits(hits, &direct) {
        let Some((mut status, mut doubt)) = decide_verdict(hit.status, hit.relation, hit.comparison) else { continue };

        // "Affected" becomes uncertain if one of the direct hits contradicts it.
        if (status, doubt) == (AssetMatchStatus::Affected, None) {
            let cached = contradictions.entry((hit.comparison.is_bounded, hit.comparison.nearness));
            doubt = *cached.or_insert_with(|| find_evidence_against_affected_status(hit.comparison, &direct));
            if doubt.is_some() {
                status = AssetMatchStatus::Uncertain;
            }
        }

        // A clear statement that the product is safe overrides uncertain matches, but not certain ones.
        if doubt.is_none() || !is_known_safe {
            verdicts.entry((status, doubt)).or_default().insert(hit.entry);
        }
    }

    // The map is sorted, so its first verdict is the most severe.
    verdicts.pop_first()
}

/// Results of [`find_evidence_against_affected_status`], which depend only on a comparison's `is_bounded` and `nearness`. An advisory may
/// list thousands of versions.
type ContradictionCache = HashMap<(bool, Option<usize>), Option<MatchUncertainty>>;

/// Leaves out the hits that add nothing to the `direct` ones.
fn filter_out_redundant_hits<'h, 'a>(hits: &'h [Hit<'a>], direct: &[&Hit<'_>]) -> Vec<&'h Hit<'a>> {
    let direct_entries: HashSet<usize> = direct.iter().map(|hit| hit.entry).collect();
    let lists_affected =
        direct.iter().any(|hit| matches!(hit.status, ProductStatus::Affected | ProductStatus::LastAffected));

    let is_redundant = |hit: &Hit<'_>| match hit.relation {
        // For firmware that is named after its device, the firmware's version decides.
        ComponentRelation::Platform => direct_entries.contains(&hit.entry),
        // A fixed version adds nothing if the affected ones are listed too.
        ComponentRelation::Itself => hit.status == ProductStatus::Fixed && lists_affected,
        ComponentRelation::Whole => false,
    };
    hits.iter().filter(|hit| !is_redundant(hit)).collect()
}

/// Why a product that counts as affected may not be, given the `others` that have the same name.
fn find_evidence_against_affected_status(
    affected: ProductComparison<'_>,
    others: &[&Hit<'_>],
) -> Option<MatchUncertainty> {
    let affected_models: HashSet<&[String]> = others
        .iter()
        .filter(|hit| hit.is_affected() && hit.comparison.is_inside == Some(true))
        .map(|hit| hit.comparison.numbers)
        .collect();

    for hit in others {
        // Without an order number, the registered product could be a model that is not affected.
        let other = hit.comparison;
        let is_unaffected_model = !other.numbers.is_empty() && !affected_models.contains(other.numbers);
        if is_unaffected_model && affected.fit != NameFit::OrderNumber {
            return Some(MatchUncertainty::Model);
        }
        if affected.has_version && suggests_registered_version_is_fixed(affected, hit) {
            return Some(MatchUncertainty::Fix);
        }
    }
    None
}

/// Whether `hit` suggests that the registered version is fixed, although it counts as `affected`.
fn suggests_registered_version_is_fixed(affected: ProductComparison<'_>, hit: &Hit<'_>) -> bool {
    let other = hit.comparison;

    // All versions are said to be affected, and yet the registered one is fixed or exempt.
    let is_fixed = hit.status == ProductStatus::Fixed && other.is_older == Some(false);
    let is_exempt = hit.status == ProductStatus::NotAffected && other.is_bounded && other.is_inside == Some(true);
    if !affected.is_bounded && (is_fixed || is_exempt) {
        return true;
    }

    // With `<7.2.8` and `<7.4.3`, version 7.2.9 has the fix of its own branch.
    let is_nearer_branch = affected.nearness.is_some() && other.nearness > affected.nearness;
    is_nearer_branch && hit.is_affected() && other.is_inside == Some(false)
}

/// Decides what the `status` of a listed product means for the registered one. Returns `None` if that is not
/// concerned.
///
/// The listed product is in a security advisory, and the registered one is what an organisation uses.
fn decide_verdict(
    status: ProductStatus,
    relation: ComponentRelation,
    comparison: ProductComparison<'_>,
) -> Option<ProductVerdict> {
    let is_itself = relation == ComponentRelation::Itself;
    let uncertain = |doubt| (AssetMatchStatus::Uncertain, Some(doubt));
    if status == ProductStatus::NotAffected {
        return None;
    }

    // Red Hat and others list only the fixed versions.
    if status == ProductStatus::Fixed && is_itself {
        let may_lack_fix = comparison.is_older != Some(false);
        return may_lack_fix.then_some(uncertain(MatchUncertainty::Update));
    }

    // The registered version is not among the listed ones.
    if comparison.is_inside == Some(false) {
        let may_be_affected = is_itself && may_be_in_open_range(status, comparison);
        return may_be_affected.then_some(uncertain(MatchUncertainty::Bound));
    }

    Some(match find_uncertainty(status, relation, comparison) {
        Some(doubt) => uncertain(doubt),
        None if status == ProductStatus::UnderInvestigation => (AssetMatchStatus::UnderInvestigation, None),
        None => (AssetMatchStatus::Affected, None),
    })
}

/// Whether the registered version may be in a range of which the advisory gives only one end: "first affected: 2.0"
/// leaves 2.1 in doubt, but not 1.9.
fn may_be_in_open_range(status: ProductStatus, comparison: ProductComparison<'_>) -> bool {
    match status {
        ProductStatus::FirstAffected => comparison.is_older != Some(true),
        ProductStatus::LastAffected => comparison.is_older != Some(false),
        _ => false,
    }
}

/// Finds the first reason to doubt that `status` applies to a registered product whose version may be a listed one.
fn find_uncertainty(
    status: ProductStatus,
    relation: ComponentRelation,
    comparison: ProductComparison<'_>,
) -> Option<MatchUncertainty> {
    let doubts = [
        (relation == ComponentRelation::Platform, MatchUncertainty::Platform),
        (status == ProductStatus::Fixed, MatchUncertainty::Update),
        (status == ProductStatus::Nothing, MatchUncertainty::NoStatus),
        (comparison.is_inside.is_none(), MatchUncertainty::Version),
        (comparison.fit == NameFit::Part, MatchUncertainty::Name),
        (comparison.fit == NameFit::Series, MatchUncertainty::Series),
    ];
    doubts.into_iter().find_map(|(applies, doubt)| applies.then_some(doubt))
}

#[derive(Clone, Copy)]
pub(super) struct ProductComparison<'a> {
    pub(super) fit: NameFit,
    /// The order numbers of the listed product.
    numbers: &'a [String],
    has_version: bool,
    /// Whether the listed product is limited to some versions.
    is_bounded: bool,
    /// Whether the registered version is among the listed ones. Without a version, the registered product matches all.
    pub(super) is_inside: Option<bool>,
    is_older: Option<bool>,
    /// As in [`ProductVersionSet::count_parts_shared_with_bound`].
    nearness: Option<usize>,
}

/// How a registered name fits a listed product. It is the same for all registered versions.
pub(super) struct NameMatch {
    pub(super) fit: NameFit,
    /// The number at the end of the registered name, if it fits as a version.
    bare_version: Option<String>,
    /// Whether the version in the listed name was matched as a part of that name.
    is_unsplit: bool,
}

pub(super) fn match_name(product: &RegisteredProduct, listed: &ListedProduct) -> Option<NameMatch> {
    if product.has_order_number(&listed.numbers, &listed.names) {
        return Some(NameMatch { fit: NameFit::OrderNumber, bare_version: None, is_unsplit: false });
    }

    let best = find_best_name_fit(product, listed);

    // The version in the listed name may be a part of that name. That reading counts only if it fits better.
    let best_fit = best.map(|(fit, _)| fit);
    let unsplit = match_name_with_version(product, listed).filter(|(fit, _)| Some(*fit) > best_fit);

    let (fit, version) = unsplit.or(best)?;
    let bare_version = if product.version().is_none() { version.map(str::to_owned) } else { None };
    Some(NameMatch { fit, bare_version, is_unsplit: unsplit.is_some() })
}

/// Finds the best fit with any name of `listed`, and the registered version that goes with it.
fn find_best_name_fit<'p>(
    product: &'p RegisteredProduct,
    listed: &ListedProduct,
) -> Option<(NameFit, Option<&'p str>)> {
    // If both sides have a package URL, compare only those: an npm and a PyPI package of the same name are different products.
    let by_package = product.is_package() && listed.names.iter().any(ListedName::is_package);
    let names = listed.names.iter().filter(|name| name.is_package() || !by_package);
    names.filter_map(|name| product.find_best_fit(name, listed.series.is_some())).max_by_key(|(fit, _)| *fit)
}

/// Matches a listed name that includes its version, like `Windows 8.1`, if the registered name has that version too.
fn match_name_with_version<'p>(
    product: &'p RegisteredProduct,
    listed: &ListedProduct,
) -> Option<(NameFit, Option<&'p str>)> {
    let (name, first_word) = listed.unsplit.as_ref()?;
    if product.words().any(|word| word == first_word) { product.find_best_fit(name, false) } else { None }
}

/// Whether the registered product is one of several models that the listed name has, like `Relay 670` in `Relay 670/650`.
pub(super) fn matches_any_listed_model(product: &RegisteredProduct, listed: &ListedProduct) -> bool {
    listed.models.iter().any(|model| matches!(product.find_best_fit(model, false), Some((NameFit::Whole, _))))
}

pub(super) fn compare_product_versions<'a>(
    product: &RegisteredProduct,
    listed: &'a ListedProduct,
    name: &NameMatch,
) -> ProductComparison<'a> {
    let version = product.version().or(name.bare_version.as_deref());
    let series = if name.is_unsplit { None } else { listed.series.as_ref() };
    let all = ProductVersionSet::ALL;
    let versions = listed.versions.as_ref().unwrap_or(&all);
    ProductComparison {
        fit: name.fit,
        numbers: &listed.numbers,
        has_version: version.is_some(),
        is_bounded: *versions != all || series.is_some(),
        is_inside: version.map_or(Some(true), |version| contains_version(series, versions, version)),
        is_older: version.and_then(|version| versions.is_newer_than(version)),
        nearness: if series.is_none() {
            version.and_then(|version| versions.count_parts_shared_with_bound(version))
        } else {
            None
        },
    }
}

fn contains_version(series: Option<&ProductVersionSet>, versions: &ProductVersionSet, version: &str) -> Option<bool> {
    match (
        series.map_or(Some(true), |series| series.contains_version_including_patch_releases(version)),
        versions.contains(version),
    ) {
        // In `SINAMICS V20` below 3.0, the number in the name is not on the scale of the range.
        (Some(true), Some(false)) if series.is_some() && !versions.shares_major_version(version) => None,
        (Some(false), _) | (_, Some(false)) => Some(false),
        (in_series, in_range) => in_series.and(in_range),
    }
}
