//! The service behind feeds, notifications, commands and console pages.

use std::sync::{Arc, Weak};

use cresset_analysis::exploited::Exploited;
use cresset_gateway::accounts::{Account, AccountIndex, Accounts};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::{Access, AccountId, Output, Principal, Reader};
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;
use parking_lot::Mutex;

use crate::matcher::Matcher;
use crate::views::OUTPUT;

/// Matches objects against constituents' assets. All methods block.
pub struct Concerns {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<Access>,
    pub(crate) exploited: Exploited,
    accounts: Arc<Accounts>,
    /// The cached matcher, and the account snapshot that it was built from.
    matcher: Mutex<(Weak<AccountIndex>, Arc<Matcher>)>,
    /// Readers hold a weak reference to this, and stop scanning when it is dropped.
    alive: Arc<()>,
}

impl Concerns {
    /// Creates the service for a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self {
            hub: context.hub.clone(),
            access: context.access.clone(),
            exploited: Exploited::new(context),
            accounts: context.accounts.clone(),
            matcher: Mutex::default(),
            alive: Arc::default(),
        }
    }

    /// The account with an id, enabled or not.
    pub fn account(&self, id: &str) -> Option<Arc<Account>> {
        self.accounts.snapshot().get(&AccountId::parse(id)?).cloned()
    }

    /// The accounts as they are now.
    pub fn accounts(&self) -> Arc<AccountIndex> {
        self.accounts.snapshot()
    }

    /// Returns the reader for an account's feed.
    pub fn reader_of(&self, account: &Account) -> Reader<'_> {
        self.access.reader(account.principal(), OUTPUT, Arc::downgrade(&self.alive))
    }

    /// Reads as a person of the hub's own organisation who is not cleared for TLP:RED.
    pub fn operator(&self) -> Reader<'_> {
        let account = AccountId::of_connector("concerns");
        let client = Client::new(ClientKind::Person);
        let principal = Principal { account, organisation: ObjectUuid([0; 16]), client, assets: None };
        self.access.reader(principal, Output::INTERACTIVE, Arc::downgrade(&self.alive))
    }

    /// Returns the current accounts and their matcher, which is rebuilt whenever the accounts have changed.
    pub(crate) fn matcher(&self) -> (Arc<AccountIndex>, Arc<Matcher>) {
        let mut known = self.matcher.lock();
        let accounts = self.accounts.snapshot();
        if !known.0.ptr_eq(&Arc::downgrade(&accounts)) {
            *known = (Arc::downgrade(&accounts), Arc::new(Matcher::new(&accounts)));
        }
        (accounts, known.1.clone())
    }
}
