//! Maps an object's hosts and products to candidate accounts, at a cost independent of the number of accounts.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use cresset_gateway::accounts::AccountIndex;
use cresset_hub::access::AccountId;
use cresset_interop::assets::{AddressRange, Asset};

use crate::advisory::Advisory;
use crate::asset_index::{HostSortKey, ObjectAssetIndex};
use crate::exploited::{ExploitedProduct, ExploitedProducts};
use crate::product::RegisteredProduct;

/// The assets of all enabled accounts.
#[derive(Default)]
pub(crate) struct AssetMatcher {
    accounts: HashMap<AssetIndexKey, Vec<AccountId>>,
    /// The sizes of the networks, as masks of their host parts.
    masks: BTreeSet<u128>,
    /// Each distinct product as registered, with its accounts. It is parsed on demand to save memory.
    products: Vec<(String, Vec<AccountId>)>,
    /// Positions in `products`, by the keys for advisories and by those for exploited vulnerabilities.
    by_key: HashMap<String, Vec<usize>>,
    by_leading_key: HashMap<String, Vec<usize>>,
}

#[derive(PartialEq, Eq, Hash)]
enum AssetIndexKey {
    /// The network's first address and its host mask.
    Network(u128, u128),
    System(u32),
    /// As in [`HostSortKey::Name`].
    Domain(String),
}

impl AssetMatcher {
    /// Indexes the assets of all enabled accounts.
    pub(crate) fn new(accounts: &AccountIndex) -> Self {
        let mut matcher = Self::default();

        // Sorted, so that the versions of one name are compared in a row.
        let mut products = BTreeMap::<&str, Vec<AccountId>>::new();
        for account in accounts.all().filter(|account| account.is_enabled()) {
            let Some(assets) = &account.assets else { continue };
            for asset in assets.entries() {
                if let Asset::Product(text) = asset {
                    products.entry(text.as_str()).or_default().push(account.id);
                }
                matcher.index_hosts(asset, account.id);
            }
        }

        // Each distinct product is indexed once, however many accounts have registered it.
        for (text, accounts) in products {
            matcher.index_product(text, accounts);
        }
        matcher
    }

    /// Indexes an account under the networks, the AS number or the domain of one asset.
    fn index_hosts(&mut self, asset: &Asset, account: AccountId) {
        for key in to_index_keys(asset) {
            if let AssetIndexKey::Network(_, mask) = key {
                self.masks.insert(mask);
            }
            self.accounts.entry(key).or_default().push(account);
        }
    }

    /// Indexes a product, with the accounts that have registered it.
    fn index_product(&mut self, text: &str, accounts: Vec<AccountId>) {
        let Some(product) = RegisteredProduct::parse(text) else { return };
        let position = self.products.len();
        for key in product.build_advisory_lookup_keys().into_iter().chain(product.possible_order_numbers()) {
            self.by_key.entry(key).or_default().push(position);
        }
        for key in product.build_leading_word_keys() {
            self.by_leading_key.entry(key).or_default().push(position);
        }
        self.products.push((text.to_owned(), accounts));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty() && self.products.is_empty()
    }

    /// Returns every account that the object concerns, plus possibly a few false positives.
    pub(crate) fn find_possibly_affected_accounts(
        &self,
        subjects: &ObjectAssetIndex,
        exploited: &ExploitedProducts,
    ) -> BTreeSet<AccountId> {
        let mut found = self.find_candidate_accounts_by_hosts(subjects);
        found.append(&mut self.find_accounts_by_product_predicate(subjects, exploited, |advisory, _, product| {
            advisory.mentions_product(product)
        }));
        found
    }

    /// Returns exactly the accounts with a product that the object concerns. Each distinct product is compared once.
    pub(crate) fn find_accounts_by_products(
        &self,
        subjects: &ObjectAssetIndex,
        exploited: &ExploitedProducts,
    ) -> BTreeSet<AccountId> {
        self.find_accounts_by_product_predicate(subjects, exploited, |advisory, text, product| {
            !advisory.match_product(text, product).is_empty()
        })
    }

    fn find_accounts_by_product_predicate(
        &self,
        subjects: &ObjectAssetIndex,
        exploited: &ExploitedProducts,
        is_match: impl Fn(&Advisory, &str, &RegisteredProduct) -> bool,
    ) -> BTreeSet<AccountId> {
        let mut found = BTreeSet::new();
        if let Some(advisory) = &subjects.advisory {
            let candidates = advisory.product_lookup_keys().filter_map(|key| self.by_key.get(key));
            found.extend(self.collect_matching_accounts(candidates, |text, product| is_match(advisory, text, product)));
        }
        let reported = subjects.vulnerabilities.keys().filter_map(|cve| exploited.find_by_cve(cve));
        let mut seen = HashSet::new();
        for listed in reported.filter(|listed| seen.insert(listed.label.as_str())) {
            found.extend(self.find_accounts_by_exploited_product(listed, exploited));
        }
        found
    }

    /// The accounts that registered a product in the lists of exploited vulnerabilities.
    pub(crate) fn find_accounts_by_exploited_product(
        &self,
        listed: &ExploitedProduct,
        all: &ExploitedProducts,
    ) -> Vec<AccountId> {
        let candidates = listed.keys.iter().filter_map(|key| self.by_leading_key.get(key));
        self.collect_matching_accounts(candidates, |_, product| all.is_match(product, listed))
    }

    fn collect_matching_accounts<'p>(
        &self,
        candidates: impl Iterator<Item = &'p Vec<usize>>,
        is_match: impl Fn(&str, &RegisteredProduct) -> bool,
    ) -> Vec<AccountId> {
        let products = BTreeSet::from_iter(candidates.flatten()).into_iter().filter_map(|at| self.products.get(*at));
        let found =
            products.filter(|(text, _)| RegisteredProduct::parse(text).is_some_and(|product| is_match(text, &product)));
        found.flat_map(|(_, accounts)| accounts).copied().collect()
    }

    /// Returns every account with one of the object's hosts, plus possibly a few false positives.
    pub(crate) fn find_candidate_accounts_by_hosts(&self, subjects: &ObjectAssetIndex) -> BTreeSet<AccountId> {
        // Use a set, so that an asset is processed once even if it contains many of the object's hosts.
        let mut found = HashSet::new();
        let mut look_up =
            |entry: AssetIndexKey| found.extend(self.accounts.get_key_value(&entry).map(|(known, _)| known));
        for key in subjects.keys() {
            match key {
                HostSortKey::Address(at) => {
                    self.masks.iter().for_each(|mask| look_up(AssetIndexKey::Network(at & !mask, *mask)))
                }
                HostSortKey::System(number) => look_up(AssetIndexKey::System(*number)),
                HostSortKey::Name(name) => {
                    let parents = name.match_indices('.').filter_map(|(dot, _)| name.get(..=dot));
                    parents.for_each(|parent| look_up(AssetIndexKey::Domain(parent.to_owned())));
                }
            }
        }
        found.into_iter().filter_map(|entry| self.accounts.get(entry)).flatten().copied().collect()
    }
}

fn to_index_keys(asset: &Asset) -> Vec<AssetIndexKey> {
    match asset {
        Asset::Network(range) => {
            let bounds = range.networks().into_iter().map(|network| AddressRange::from(network).numbers());
            bounds.map(|(first, last)| AssetIndexKey::Network(first, last - first)).collect()
        }
        Asset::AutonomousSystem(number) => vec![AssetIndexKey::System(*number)],
        Asset::Domain(name) => vec![AssetIndexKey::Domain(HostSortKey::reverse_labels(name))],
        Asset::Product(_) => Vec::new(),
    }
}
