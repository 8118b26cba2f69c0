//! Combines the routes of all control services.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::AccountAdmin;
use cresset_hub::startup::HubServices;
use cresset_hub::subject::GatewayData;
use cresset_misp::MispGateway;

use crate::quarantine::{self, QuarantineOrders};
use crate::search;
use crate::search::listing::{self, BlockListExplainer};
use crate::subject::{self, SubjectRequests};
use crate::{
    ControlServices, accounts, activity, benign, contacts, contributions, disk, explain, export, history, impact,
    leaving, legal_holds, list, log, objects, orders, plans, policy, publish, recovery, renewal, review, roster, sites,
    status, withdrawals,
};

impl ControlServices {
    /// Builds the router of the local API that the `cresset` command calls, except for the routes that features add
    /// themselves. `data` is what those features store, which is also searched when a person asks what the hub
    /// holds about them.
    pub fn build_router(
        &self,
        services: &HubServices,
        context: &GatewayContext,
        misp: &Arc<MispGateway>,
        data: Vec<Arc<dyn GatewayData>>,
    ) -> Router {
        // These services need the gateway context, so they are built here.
        let listing = BlockListExplainer { search: self.search.clone(), context: context.clone() };
        let subjects = SubjectRequests::new(context, data, self.action_log.clone());
        let admin = Arc::new(AccountAdmin::new(context.accounts.clone(), context.hub.clone()));

        let names = policy::KnownNames {
            policies: self.policies.clone(),
            context: context.clone(),
            connectors: self.status.targets.clone(),
        };

        Router::new()
            .merge(accounts::routes(admin))
            .merge(activity::routes(context.clone(), self.logs.clone()))
            .merge(benign::routes(self.benign.clone()))
            .merge(roster::consent_routes(self.logs.clone()))
            .merge(roster::switch_routes(services.lifecycle.clone()))
            .merge(contacts::routes(self.contacts.clone()))
            .merge(contributions::routes(self.submissions.clone(), context.accounts.clone()))
            .merge(disk::routes(self.disk.clone()))
            .merge(explain::routes(self.explainer.clone()))
            .merge(export::routes(self.export.clone()))
            .merge(history::routes(services.history.clone()))
            .merge(publish::hold_routes(self.holds.clone()))
            .merge(impact::routes(self.logs.clone(), services.withdrawals.clone()))
            .merge(leaving::routes(self.leave.clone()))
            .merge(legal_holds::routes(services.withdrawals.clone()))
            .merge(list::routes(self.list.clone()))
            .merge(listing::routes(listing))
            .merge(log::routes(self.logs.clone()))
            .merge(objects::routes(self.objects.clone()))
            .merge(orders::routes(self.action_log.clone()))
            .merge(plans::routes(self.plans.clone()))
            .merge(policy::routes(self.policies.clone()))
            .merge(policy::name_routes(names))
            .merge(publish::routes(self.publishing.clone()))
            .merge(quarantine::routes(QuarantineOrders::new(services)))
            .merge(recovery::routes(services.lifecycle.clone()))
            .merge(renewal::routes(services.lifecycle.clone(), &self.status))
            .merge(review::routes(self.reviews.clone()))
            .merge(roster::routes(self.rosters.clone()))
            .merge(search::routes(self.search.clone()))
            .merge(sites::routes(self.sites.clone()))
            .merge(status::routes(self.status.clone()))
            .merge(subject::routes(subjects))
            .merge(withdrawals::routes(self.withdrawals.clone(), misp.clone()))
    }
}
