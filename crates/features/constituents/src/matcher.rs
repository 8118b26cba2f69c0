//! Maps an object's hosts and products to candidate accounts, at a cost independent of the number of accounts.

use std::collections::{BTreeSet, HashMap, HashSet};

use cresset_gateway::accounts::AccountIndex;
use cresset_hub::access::AccountId;
use cresset_interop::assets::{AddressRange, Asset, Product};

use crate::advisory::ProductName;
use crate::subjects::{HostSortKey, ObjectAssetIndex};

/// The assets of all enabled accounts.
#[derive(Default)]
pub(crate) struct AssetMatcher {
    accounts: HashMap<AssetIndexKey, Vec<AccountId>>,
    /// The sizes of the networks, as masks of their host parts.
    masks: BTreeSet<u128>,
}

#[derive(PartialEq, Eq, Hash)]
enum AssetIndexKey {
    /// The network's first address and its host mask.
    Network(u128, u128),
    System(u32),
    /// As in [`HostSortKey::Name`].
    Domain(String),
    Word(String),
}

impl AssetMatcher {
    pub(crate) fn new(accounts: &AccountIndex) -> Self {
        let mut matcher = Self::default();
        for account in accounts.all().filter(|account| account.is_enabled()) {
            for entry in account.assets.iter().flat_map(|assets| assets.entries()).flat_map(entries) {
                if let AssetIndexKey::Network(_, mask) = entry {
                    matcher.masks.insert(mask);
                }
                matcher.accounts.entry(entry).or_default().push(account.id);
            }
        }
        matcher
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.accounts.is_empty()
    }

    /// Returns every account that the object concerns, plus possibly a few false positives.
    pub(crate) fn candidates(&self, subjects: &ObjectAssetIndex) -> BTreeSet<AccountId> {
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
        let words = subjects.advisory.iter().flat_map(|advisory| advisory.words());
        words.for_each(|word| look_up(AssetIndexKey::Word(word.to_owned())));
        found.into_iter().filter_map(|entry| self.accounts.get(entry)).flatten().copied().collect()
    }
}

fn entries(asset: &Asset) -> Vec<AssetIndexKey> {
    match asset {
        Asset::Network(range) => {
            let bounds = range.networks().into_iter().map(|network| AddressRange::from(network).numbers());
            bounds.map(|(first, last)| AssetIndexKey::Network(first, last - first)).collect()
        }
        Asset::AutonomousSystem(number) => vec![AssetIndexKey::System(*number)],
        Asset::Domain(name) => vec![AssetIndexKey::Domain(HostSortKey::labels(name))],
        Asset::Product(text) => {
            let name = Product::read(text).map(|product| ProductName::of(&product));
            name.iter().filter_map(ProductName::key).map(|word| AssetIndexKey::Word(word.to_owned())).collect()
        }
    }
}
