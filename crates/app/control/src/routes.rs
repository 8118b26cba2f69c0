//! Combines the routes of all control services.

use std::sync::Arc;

use axum::Router;
use cresset_gateway::GatewayContext;
use cresset_gateway::accounts::AccountAdmin;
use cresset_hub::startup::HubServices;
use cresset_hub::subject::GatewayData;
use cresset_misp::MispGateway;

use crate::objects::{self, convert};
use crate::publish::{self, holds};
use crate::quarantine::{self, QuarantineOrders};
use crate::roster::{self, consent, switch};
use crate::search;
use crate::search::listing::{self, BlockListExplainer};
use crate::subject::SubjectRequests;
use crate::{
    ControlServices, accounts, activity, benign, contacts, contributions, disk, explain, export, history, impact,
    leaving, legal_holds, list, log, orders, plans, policy, recovery, renewal, review, sites, status, subject,
    withdrawals,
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
        // These three services need the gateway context, so they are built here.
        let listing = BlockListExplainer { search: self.search.clone(), context: context.clone() };
        let subjects = SubjectRequests::new(context, data, self.action_log.clone());
        let admin = Arc::new(AccountAdmin::new(context.accounts.clone(), context.hub.clone()));

        Router::new()
            .merge(accounts::build_router(admin))
            .merge(activity::build_router(context.clone(), self.logs.clone()))
            .merge(benign::build_router(self.benign.clone()))
            .merge(consent::build_router(self.logs.clone()))
            .merge(switch::build_router(services.lifecycle.clone(), self.rosters.uploads.clone()))
            .merge(contacts::build_router(self.contacts.clone()))
            .merge(contributions::build_router(self.submissions.clone(), context.accounts.clone()))
            .merge(convert::build_router(services.catalog.clone(), services.log.activity.clone()))
            .merge(disk::build_router(self.disk.clone()))
            .merge(explain::build_router(self.explainer.clone()))
            .merge(export::build_router(self.export.clone()))
            .merge(history::build_router(services.history.clone(), self.action_log.clone()))
            .merge(holds::build_router(self.holds.clone()))
            .merge(impact::build_router(self.logs.clone(), services.withdrawals.clone()))
            .merge(leaving::build_router(self.leave.clone()))
            .merge(legal_holds::build_router(self.withdrawals.clone()))
            .merge(list::build_router(self.list.clone()))
            .merge(listing::build_router(listing))
            .merge(log::build_router(self.logs.clone()))
            .merge(objects::build_router(self.objects.clone()))
            .merge(orders::build_router(self.action_log.clone()))
            .merge(plans::build_router(self.plans.clone(), self.publishing.uploads.clone()))
            .merge(policy::build_router(self.policies.clone()))
            .merge(publish::build_router(self.publishing.clone()))
            .merge(quarantine::build_router(QuarantineOrders::new(services)))
            .merge(recovery::build_router(self.logs.clone(), services.lifecycle.clone()))
            .merge(renewal::build_router(services.lifecycle.clone(), &self.status))
            .merge(review::build_router(self.reviews.clone()))
            .merge(roster::build_router(self.rosters.clone()))
            .merge(search::build_router(self.search.clone()))
            .merge(sites::build_router(self.sites.clone()))
            .merge(status::build_router(self.status.clone()))
            .merge(subject::build_router(subjects))
            .merge(withdrawals::build_router(self.withdrawals.clone(), misp.clone()))
    }
}
