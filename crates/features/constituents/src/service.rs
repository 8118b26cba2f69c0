//! The service behind feeds, notifications, commands and console pages.

use std::sync::{Arc, Weak};

use cresset_alerts::AlertService;
use cresset_analysis::exploited::{ExploitedListStore, VulnerabilityCatalogue};
use cresset_api::reading::internal_principal;
use cresset_gateway::accounts::{Account, AccountIndex, Accounts};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{AccessService, AccountId, OutputTarget, Reader};
use cresset_messages::Locale;
use cresset_policy::{Client, ClientKind};
use cresset_provenance::StoreError;
use parking_lot::Mutex;

use crate::exploited::ExploitedProducts;
use crate::matcher::AssetMatcher;
use crate::views::OUTPUT;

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
