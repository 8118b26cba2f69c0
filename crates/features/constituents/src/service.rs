//! The service behind feeds, notifications, commands and console pages, with its caches. One holds the policy-filtered views of an
//! object version while it is matched against many accounts.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::{Arc, Weak};

use cresset_alerts::AlertService;
use cresset_analysis::exploited::{ExploitedListStore, VulnerabilityCatalogue};
use cresset_api::reading::internal_principal;
use cresset_gateway::accounts::{Account, AccountIndex, Accounts};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{
    AccessService, AccountId, CarriedMarkings, Exit, Extract, ObjectHandle, OutputTarget, Principal, ReadGrant, Reader,
};
use cresset_interop::assets::{AddressRange, Asset, Assets};
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_messages::Locale;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::object::cti::ObjectKind;
use cresset_provenance::StoreError;
use parking_lot::Mutex;

use crate::advisory::Advisory;
use crate::asset_index::{HostSortKey, HostsExtract, ObjectAssetIndex};
use crate::exploited::{ExploitedProduct, ExploitedProducts};
use crate::product::RegisteredProduct;
use crate::reason::{AssetMatchReason, AssetMatchStatus};

/// Matches objects against constituents' assets. All methods block.
pub struct ConcernService {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<AccessService>,
    pub(crate) exploited: ExploitedListStore,
    pub(crate) alerts: Arc<AlertService>,
    accounts: Arc<Accounts>,
    /// The cached matcher, and the account snapshot that it was built from.
    matcher: Mutex<(Weak<AccountIndex>, Arc<AssetMatcher>)>,
    /// The products of the exploited vulnerabilities, and the catalogue that they were read from.
    products: Mutex<(Weak<VulnerabilityCatalogue>, Arc<ExploitedProducts>)>,
    /// Readers hold a weak reference to this, and stop scanning when it is dropped.
    alive: Arc<()>,
}

impl ConcernService {
    /// Creates the service for a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self {
            hub: context.hub.clone(),
            access: context.access.clone(),
            exploited: ExploitedListStore::new(context),
            alerts: Arc::new(AlertService::new(context)),
            accounts: context.accounts.clone(),
            matcher: Mutex::default(),
            products: Mutex::default(),
            alive: Arc::default(),
        }
    }

    /// Uses an existing alert service, so that alerts are not indexed a second time.
    pub fn with_alerts(self, alerts: Arc<AlertService>) -> Self {
        Self { alerts, ..self }
    }

    /// The language and time zone in which an account is addressed.
    pub fn locale_of(&self, account: &Account) -> Locale {
        self.accounts.locale_of(account)
    }

    /// The account with an id, enabled or not.
    pub fn find_account(&self, id: &str) -> Option<Arc<Account>> {
        self.accounts.snapshot().get(&AccountId::parse(id)?).cloned()
    }

    /// The accounts as they are now.
    pub fn accounts(&self) -> Arc<AccountIndex> {
        self.accounts.snapshot()
    }

    /// Returns the reader for an account's feed.
    pub fn account_reader(&self, account: &Account) -> Reader<'_> {
        self.access.reader(account.principal(), OUTPUT, Arc::downgrade(&self.alive))
    }

    /// Reads as a person of the hub's own organisation who is not cleared for TLP:RED.
    pub fn operator_reader(&self) -> Reader<'_> {
        let principal = internal_principal("concerns", Client::new(ClientKind::Person));
        self.access.reader(principal, OutputTarget::INTERACTIVE, Arc::downgrade(&self.alive))
    }

    /// Returns the products of the exploited vulnerabilities, which are read again whenever a list has changed.
    pub(crate) fn load_exploited_products(&self) -> Result<Arc<ExploitedProducts>, StoreError> {
        let catalogue = self.exploited.load_catalogue()?;
        let mut cache = self.products.lock();
        if !cache.0.ptr_eq(&Arc::downgrade(&catalogue)) {
            *cache = (Arc::downgrade(&catalogue), Arc::new(ExploitedProducts::new(&catalogue)));
        }
        Ok(cache.1.clone())
    }

    /// Returns the current accounts and their matcher, which is rebuilt whenever the accounts have changed.
    pub(crate) fn load_accounts_and_matcher(&self) -> (Arc<AccountIndex>, Arc<AssetMatcher>) {
        let mut cache = self.matcher.lock();
        let accounts = self.accounts.snapshot();
        if !cache.0.ptr_eq(&Arc::downgrade(&accounts)) {
            *cache = (Arc::downgrade(&accounts), Arc::new(AssetMatcher::new(&accounts)));
        }
        (accounts, cache.1.clone())
    }
}

/// The kind of output that policy is asked to allow for constituents' feeds and notifications.
pub(crate) const OUTPUT: OutputTarget =
    OutputTarget::for_third_party(Exit::Account, ExportSurface::Feed, CarriedMarkings::Exercise);

/// Asset matches, shared between accounts that registered the same product.
pub(crate) type Reasons = Vec<Arc<AssetMatchReason>>;

/// Shares work between accounts: policy runs once per kind of client, and accounts that see the same parts share one decryption.
pub(crate) struct ObjectViewCache<'a> {
    access: &'a AccessService,
    exploited: &'a ExploitedProducts,
    handle: &'a ObjectHandle,
    is_current: bool,
    by_client: HashMap<(Client, OutputTarget), Option<u64>>,
    /// Keyed by the digest of the access grant, which identifies the visible parts of the object.
    subjects: HashMap<u64, Arc<ObjectAssetIndex>>,
    products: HashMap<(u64, String), Reasons>,
    alive: Arc<()>,
}

impl<'a> ObjectViewCache<'a> {
    pub(crate) fn new(
        access: &'a AccessService,
        exploited: &'a ExploitedProducts,
        handle: &'a ObjectHandle,
        is_current: bool,
    ) -> Self {
        let by_client = HashMap::new();
        let subjects = HashMap::new();
        Self {
            access,
            exploited,
            handle,
            is_current,
            by_client,
            subjects,
            products: HashMap::new(),
            alive: Arc::default(),
        }
    }

    /// Returns the hosts and products that policy shows to `principal`, before asset filtering.
    pub(crate) fn load_asset_index(
        &mut self,
        principal: &Principal,
        output: OutputTarget,
    ) -> Result<Option<Arc<ObjectAssetIndex>>, StoreError> {
        Ok(self.cache_view_and_get_key(principal, output)?.and_then(|digest| self.subjects.get(&digest).cloned()))
    }

    /// Finds the accounts whose assets may be named in the part of the object that `reader` sees.
    pub(crate) fn find_candidate_accounts(
        &mut self,
        reader: &Reader<'_>,
        matcher: &AssetMatcher,
    ) -> Result<BTreeSet<AccountId>, StoreError> {
        let Some(subjects) = self.load_asset_index(reader.principal(), reader.output())? else {
            return Ok(BTreeSet::new());
        };
        Ok(matcher.find_possibly_affected_accounts(&subjects, self.exploited))
    }

    /// Matches `assets` against the view that policy shows to `principal`.
    ///
    /// Assets are an organisation's hosts and products. A view is the part of the object that somebody may see, and
    /// its `subjects` are what it names. Returns a reason for each match.
    pub(crate) fn match_assets(
        &mut self,
        principal: &Principal,
        output: OutputTarget,
        assets: &Assets,
    ) -> Result<Reasons, StoreError> {
        // Readers who see the same part share one cache entry, under `digest`. A hidden object matches nothing.
        let Some(digest) = self.cache_view_and_get_key(principal, output)? else { return Ok(Vec::new()) };
        let Some(subjects) = self.subjects.get(&digest) else { return Ok(Vec::new()) };

        // Match the hosts first. Products can match only an advisory, or an object that names vulnerabilities.
        let mut reasons: Reasons = subjects.match_hosts(assets).into_iter().map(Arc::new).collect();
        if subjects.advisory.is_none() && subjects.vulnerabilities.is_empty() {
            return Ok(reasons);
        }

        // Many accounts register the same product, so its matches are cached for each view.
        for asset in assets.entries() {
            let Asset::Product(text) = asset else { continue };
            let cached = self.products.entry((digest, text.clone()));
            let matches = cached.or_insert_with(|| match_product(subjects, self.exploited, text));
            reasons.extend(matches.iter().cloned());
        }

        // Hosts keep the object's order, and precede products: `max` gives all hosts one key, and the sort is
        // stable.
        reasons.sort_by_key(|reason| reason.status.max(AssetMatchStatus::Listed));
        Ok(reasons)
    }

    /// Returns the matches that the account may read itself. Filtering by assets never hides a unit about the account's own hosts,
    /// but can hide a whole object of telemetry or victim data. Only such objects are checked again with the account's `Reader`.
    pub(crate) fn find_matches_visible_to_account(&mut self, account: &Account) -> Result<Reasons, StoreError> {
        let Some(assets) = account.assets.as_deref() else { return Ok(Vec::new()) };
        let principal = account.principal();
        let mut reasons = self.match_assets(&principal, OUTPUT, assets)?;
        if !reasons.is_empty()
            && self.load_asset_index(&principal, OUTPUT)?.is_some_and(|subjects| subjects.is_personal)
        {
            let grant = self.find_grant(&self.reader(principal, OUTPUT))?;
            if grant.is_none() {
                reasons.clear();
            }
        }
        Ok(reasons)
    }

    fn find_grant(&self, reader: &Reader<'_>) -> Result<Option<ReadGrant>, StoreError> {
        if self.is_current {
            Ok(reader.resolve_visibility(self.handle)?.grant())
        } else {
            reader.decide_grant_uncached(self.handle)
        }
    }

    fn reader(&self, principal: Principal, output: OutputTarget) -> Reader<'a> {
        self.access.reader(principal, output, Arc::downgrade(&self.alive))
    }

    /// Loads the view for `principal`, and returns its key in `self.subjects`, or `None` if nothing is visible.
    fn cache_view_and_get_key(
        &mut self,
        principal: &Principal,
        output: OutputTarget,
    ) -> Result<Option<u64>, StoreError> {
        let client = (principal.client.clone(), output);
        if let Some(known) = self.by_client.get(&client) {
            return Ok(*known);
        }

        let reader = self.reader(principal.clone(), output).ignoring_assets();
        let digest = self.cache_asset_index(&reader)?;
        self.by_client.insert(client, digest);
        Ok(digest)
    }

    /// Caches the index of what `reader` sees, and returns its key. `None` if the object is hidden, or in a format that
    /// is not matched.
    fn cache_asset_index(&mut self, reader: &Reader<'_>) -> Result<Option<u64>, StoreError> {
        if !self
            .handle
            .media_type()
            .is_some_and(|format| format == CSAF_MEDIA_TYPE || HostsExtract::covers_media_type(format))
        {
            return Ok(None);
        }
        let Some(grant) = self.find_grant(reader)? else { return Ok(None) };

        let digest = grant.digest();
        if !self.subjects.contains_key(&digest) {
            let subjects = self.get_or_build_asset_index(reader, &grant)?;
            self.subjects.insert(digest, subjects.unwrap_or_default());
        }
        Ok(Some(digest))
    }

    fn get_or_build_asset_index(
        &self,
        reader: &Reader<'_>,
        grant: &ReadGrant,
    ) -> Result<Option<Arc<ObjectAssetIndex>>, StoreError> {
        if let Some(known) = reader.find_memo(grant) {
            return Ok(Some(known));
        }

        // Each read decides anew, and an embargo may end in between. The result belongs to the grant of its own read.
        let (mut index, digest) = if self.handle.media_type() == Some(CSAF_MEDIA_TYPE) {
            let Some(opened) = reader.open_uncached(self.handle)? else { return Ok(None) };
            (ObjectAssetIndex::from_advisory(self.access.formats(), opened.view()), opened.grant().digest())
        } else {
            let Some(extract) = reader.read_extract::<HostsExtract>(self.handle)? else { return Ok(None) };
            (ObjectAssetIndex::from_host_rows(extract.rows), extract.grant.digest())
        };
        index.is_personal |= grant.kind() == ObjectKind::Telemetry;
        let is_cached = self.is_current && digest == grant.digest();
        Ok(Some(if is_cached { reader.memoise(grant, || index) } else { Arc::new(index) }))
    }
}

/// Matches the registered product `asset` against an advisory, or else against the exploited vulnerabilities in a report.
fn match_product(subjects: &ObjectAssetIndex, exploited: &ExploitedProducts, asset: &str) -> Reasons {
    let reasons = match &subjects.advisory {
        Some(advisory) => {
            let Some(product) = RegisteredProduct::parse(asset) else { return Vec::new() };
            advisory.match_product(asset, &product)
        }
        None => exploited.match_reported_cves(asset, &subjects.vulnerabilities),
    };
    reasons.into_iter().map(Arc::new).collect()
}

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
    fn find_possibly_affected_accounts(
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
