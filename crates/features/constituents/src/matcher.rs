//! Maps an object's hosts and products to candidate accounts, at a cost independent of the number of accounts.

use std::collections::{BTreeSet, HashMap, HashSet};

use cresset_gateway::accounts::AccountIndex;
use cresset_hub::access::AccountId;
use cresset_interop::assets::{AddressRange, Asset, Product};

use crate::advisory::Name;
use crate::subjects::{Key, Subjects};

/// The assets of all enabled accounts.
#[derive(Default)]
pub(crate) struct Matcher {
    accounts: HashMap<Entry, Vec<AccountId>>,
    /// The sizes of the networks, as masks of their host parts.
    masks: BTreeSet<u128>,
}

#[derive(PartialEq, Eq, Hash)]
enum Entry {
    /// The network's first address and its host mask.
    Network(u128, u128),
    System(u32),
    /// As in [`Key::Name`].
    Domain(String),
    Word(String),
}

impl Matcher {
    pub(crate) fn new(accounts: &AccountIndex) -> Self {
        let mut matcher = Self::default();
        for account in accounts.all().filter(|account| account.is_enabled()) {
            for entry in account.assets.iter().flat_map(|assets| assets.entries()).flat_map(entries) {
                if let Entry::Network(_, mask) = entry {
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
    pub(crate) fn candidates(&self, subjects: &Subjects) -> BTreeSet<AccountId> {
        // Each entry counts once, however many hosts lie inside it.
        let mut found = HashSet::new();
        let mut look_up = |entry: Entry| found.extend(self.accounts.get_key_value(&entry).map(|(known, _)| known));
        for key in subjects.keys() {
            match key {
                Key::Address(at) => self.masks.iter().for_each(|mask| look_up(Entry::Network(at & !mask, *mask))),
                Key::System(number) => look_up(Entry::System(*number)),
                Key::Name(name) => {
                    let parents = name.match_indices('.').filter_map(|(dot, _)| name.get(..=dot));
                    parents.for_each(|parent| look_up(Entry::Domain(parent.to_owned())));
                }
            }
        }
        let words = subjects.advisory.iter().flat_map(|advisory| advisory.words());
        words.for_each(|word| look_up(Entry::Word(word.to_owned())));
        found.into_iter().filter_map(|entry| self.accounts.get(entry)).flatten().copied().collect()
    }
}

fn entries(asset: &Asset) -> Vec<Entry> {
    match asset {
        Asset::Network(range) => {
            let bounds = range.networks().into_iter().map(|network| AddressRange::from(network).numbers());
            bounds.map(|(first, last)| Entry::Network(first, last - first)).collect()
        }
        Asset::AutonomousSystem(number) => vec![Entry::System(*number)],
        Asset::Domain(name) => vec![Entry::Domain(Key::labels(name))],
        Asset::Product(text) => {
            let name = Product::read(text).map(|product| Name::of(&product));
            name.iter().filter_map(Name::key).map(|word| Entry::Word(word.to_owned())).collect()
        }
    }
}
