//! Compares a registered product with one product of an advisory: first by identifiers and names, then by version.

use super::tree::ListedProduct;
use crate::product::{ListedName, NameFit, ProductVersionSet, RegisteredProduct};

#[derive(Clone, Copy)]
pub(super) struct ProductComparison<'a> {
    pub(super) fit: NameFit,
    /// The order numbers of the listed product.
    pub(super) numbers: &'a [String],
    pub(super) has_version: bool,
    /// Whether the listed product is limited to some versions.
    pub(super) is_bounded: bool,
    /// Whether the registered version is among the listed ones. Without a version, the registered product matches all.
    pub(super) is_inside: Option<bool>,
    pub(super) is_older: Option<bool>,
    /// As in [`ProductVersionSet::count_parts_shared_with_bound`].
    pub(super) nearness: Option<usize>,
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
