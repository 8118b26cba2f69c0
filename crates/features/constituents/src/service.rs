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

/// Says what concerns whom. Its methods block.
pub struct Concerns {
    pub(crate) hub: HubInfo,
    pub(crate) access: Arc<Access>,
    pub(crate) exploited: Exploited,
    accounts: Arc<Accounts>,
    /// With the state of the accounts that it was built from.
    matcher: Mutex<(Weak<AccountIndex>, Arc<Matcher>)>,
    /// Keeps the scans of its readers going.
    alive: Arc<()>,
}

impl Concerns {
    /// For a running hub.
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

    /// Reads what an account's feed has.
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

    /// The accounts with their matcher, which is built again after each change of them.
    pub(crate) fn matcher(&self) -> (Arc<AccountIndex>, Arc<Matcher>) {
        let mut known = self.matcher.lock();
        let accounts = self.accounts.snapshot();
        if !known.0.ptr_eq(&Arc::downgrade(&accounts)) {
            *known = (Arc::downgrade(&accounts), Arc::new(Matcher::new(&accounts)));
        }
        (accounts, known.1.clone())
    }
}
