//! The hub services that are available to features.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_hub::access::{AccessService, DefaultPap};
use cresset_hub::publish::Publisher;
use cresset_hub::sightings::SightingService;
use cresset_hub::subject::DataSubjectService;
use cresset_hub::withdrawal::Withdrawals;

use crate::accounts::Accounts;
use crate::endings::EndingLedger;
use crate::hub_info::HubInfo;
use crate::storage::GatewayStorage;

/// The parts of the hub that gateways may use. A gateway keeps only those that it needs.
#[derive(Clone)]
pub struct GatewayContext {
    /// Identity, clock and roster.
    pub hub: HubInfo,
    /// Reads objects.
    pub access: Arc<AccessService>,
    /// Publishes objects.
    pub publisher: Arc<Publisher>,
    /// Withdraws objects of this hub.
    pub withdrawals: Arc<Withdrawals>,
    /// Answers requests of data subjects; for the operator only.
    pub subjects: Arc<DataSubjectService>,
    /// Reads and reports sightings.
    pub sightings: Arc<SightingService>,
    /// The accounts that may call the API.
    pub accounts: Arc<Accounts>,
    /// Tells polling clients what has ended.
    pub endings: Arc<EndingLedger>,
    /// Handles for a gateway's private state.
    pub storage: GatewayStorage,
    /// `[national] url`, for links that no request names a host for.
    pub public_url: Option<String>,
}

impl GatewayContext {
    /// Creates the context from a running hub's services.
    pub fn new(hub: &cresset_hub::startup::HubServices, accounts: Arc<Accounts>, default_pap: DefaultPap) -> Self {
        let sources = hub.publisher.detectors().sources;
        let weak_accounts = Arc::downgrade(&accounts);
        let no_names = Arc::<[String]>::default();
        hub.publisher.benign().set_constituent_source(move || {
            weak_accounts
                .upgrade()
                .map_or_else(|| no_names.clone(), |accounts| accounts.snapshot().names_exempt_from_blocking())
        });

        let weak_accounts = Arc::downgrade(&accounts);
        hub.publisher.set_account_source(move || {
            let Some(accounts) = weak_accounts.upgrade() else { return BTreeMap::new() };
            let snapshot = accounts.snapshot();
            snapshot.all().map(|account| (account.user_number(), account.is_enabled())).collect()
        });

        let weak_accounts = Arc::downgrade(&accounts);
        hub.publisher.add_source_finder(move |organisation| {
            let snapshot = weak_accounts.upgrade()?.snapshot();
            snapshot.organisation_accounts(*organisation).next().map(|account| account.source())
        });

        let access = AccessService::new(hub.log.clone(), hub.policy.clone(), hub.catalog.clone(), sources, default_pap);
        Self {
            hub: HubInfo::new(&hub.log),
            access: Arc::new(access),
            publisher: hub.publisher.clone(),
            withdrawals: hub.withdrawals.clone(),
            subjects: hub.subjects.clone(),
            sightings: hub.sightings.clone(),
            accounts: accounts.clone(),
            endings: Arc::new(EndingLedger::new(hub, accounts)),
            storage: GatewayStorage::from_hub(hub),
            public_url: None,
        }
    }

    /// Makes the hub's detectors count the assets of these accounts as ours, from now on and as they change.
    pub fn protect_constituents_assets(&self) {
        let accounts = Arc::downgrade(&self.accounts);
        self.publisher.set_asset_source(move |internal| {
            accounts.upgrade().map_or_else(|| internal.clone(), |accounts| accounts.snapshot().asset_index(internal))
        });
    }
}
