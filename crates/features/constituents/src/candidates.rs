//! Finds the objects that may name some assets, through the index. The results include hidden objects.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use cresset_hub::access::{ObjectHandle, Query, Reader, SearchTerm};
use cresset_interop::assets::{Asset, Assets};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::SearchValue;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::topic::{Topic, TopicKind};
use cresset_interop::words::Phrase;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::exploited::ExploitedProducts;
use crate::product::RegisteredProduct;

/// Objects keyed by storage time and UUID.
pub(crate) type Candidates = BTreeMap<(u64, ObjectUuid), ObjectHandle>;

/// Finds the objects stored within a period that may name one of an organisation's assets.
pub(crate) fn find_candidate_objects_for_assets(
    reader: &Reader<'_>,
    assets: &Assets,
    exploited: &ExploitedProducts,
    stored: RangeInclusive<u64>,
) -> Result<Candidates, StoreError> {
    let queries = build_asset_queries(assets, exploited, stored);
    collect_candidates(queries.iter().flat_map(|query| reader.scan_candidates(query)))
}

/// Builds the index queries for objects that may name one of an organisation's hosts, products or AS numbers.
///
/// These assets are what the organisation wants to be warned about. `stored` limits the time of arrival. The
/// queries may find too much, so each result must still be matched exactly.
fn build_asset_queries(assets: &Assets, exploited: &ExploitedProducts, stored: RangeInclusive<u64>) -> Vec<Query> {
    let (host_terms, products) = collect_host_terms_and_products(assets);

    // Pair each format with what to look for in it. Hosts count in any format (`None`). Products count by name in
    // CSAF advisories, and in MISP and STIX reports through the CVE ids of their exploited vulnerabilities.
    let cve_terms = build_exploited_cve_terms(&products, exploited);
    let searches = [
        (None, host_terms),
        (Some(CSAF_MEDIA_TYPE), build_product_terms(&products)),
        (Some(MISP_MEDIA_TYPE), cve_terms.clone()),
        (Some(STIX_MEDIA_TYPE), cve_terms),
    ];

    // Make one query of each pair that has terms. Any one of its terms is enough for a match.
    let mut queries = Vec::new();
    for (format, terms) in searches {
        if !terms.is_empty() {
            let format = format.map(str::to_owned);
            queries.push(Query { format, stored: stored.clone(), terms: vec![terms], ..Query::default() });
        }
    }

    // AS numbers in IntelMQ events are not indexed, so every batch is a candidate for an account that registered an AS.
    if assets.entries().iter().any(|asset| matches!(asset, Asset::AutonomousSystem(_))) {
        queries.push(Query { format: Some(INTELMQ_MEDIA_TYPE.to_owned()), stored, ..Query::default() });
    }
    queries
}

/// Splits assets into search terms for their hosts, and their products.
fn collect_host_terms_and_products(assets: &Assets) -> (Vec<SearchTerm>, Vec<RegisteredProduct>) {
    let mut hosts = Vec::new();
    let mut products = Vec::new();
    for asset in assets.entries() {
        match asset {
            Asset::Network(range) => hosts.extend(range.networks().iter().map(ToString::to_string)),
            Asset::Domain(name) => hosts.extend([name.clone(), format!("*.{name}")]),
            Asset::AutonomousSystem(_) => hosts.push(asset.to_string()),
            Asset::Product(text) => products.extend(RegisteredProduct::parse(text)),
        }
    }
    let host_terms = hosts.iter().map(|text| SearchTerm::Value(SearchValue::read(text))).collect();
    (host_terms, products)
}

fn build_exploited_cve_terms(products: &[RegisteredProduct], exploited: &ExploitedProducts) -> Vec<SearchTerm> {
    let entries =
        products.iter().flat_map(|product| exploited.find_matching(product)).flat_map(|listed| &listed.entries);
    let cves = BTreeSet::from_iter(entries.filter_map(|entry| Topic::new(TopicKind::Vulnerability, &entry.cve)));
    cves.into_iter().map(SearchTerm::Topic).collect()
}

/// The advisories that may have one of the terms.
pub(crate) fn find_advisories(reader: &Reader<'_>, terms: Vec<SearchTerm>) -> Result<Candidates, StoreError> {
    if terms.is_empty() {
        return Ok(Candidates::new());
    }
    collect_candidates(reader.scan_candidates(&Query {
        format: Some(CSAF_MEDIA_TYPE.to_owned()),
        terms: vec![terms],
        ..Query::default()
    }))
}

/// Terms of which every advisory that names one of the products has one.
pub(crate) fn build_product_terms(products: &[RegisteredProduct]) -> Vec<SearchTerm> {
    let mut phrases = BTreeSet::new();
    for key in BTreeSet::from_iter(products.iter().flat_map(RegisteredProduct::build_advisory_lookup_keys)) {
        // The advisory may write the key as two words.
        let splits = key.char_indices().filter_map(|(at, _)| key.split_at_checked(at));
        phrases.extend(splits.filter_map(|(start, end)| Phrase::of(&format!("{start} {end}"))));
    }
    let numbers = products.iter().flat_map(RegisteredProduct::possible_order_numbers);
    let numbers = BTreeSet::from_iter(numbers.filter_map(|number| Topic::new(TopicKind::Product, &number)));
    phrases.into_iter().map(SearchTerm::Words).chain(numbers.into_iter().map(SearchTerm::Topic)).collect()
}

fn collect_candidates(
    handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
) -> Result<Candidates, StoreError> {
    handles.map(|handle| handle.map(|handle| ((handle.stored.0, handle.object.uuid), handle))).collect()
}
