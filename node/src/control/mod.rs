//! The control API: HTTP and JSON over a Unix socket, whose directory is the access control.
//!
//! Each module has the types, routes and logic of one topic, and a struct with only the services that it uses.

pub(crate) mod accounts;
pub(crate) mod alerts;
pub(crate) mod benign;
pub(crate) mod blocklist;
pub(crate) mod connectors;
pub(crate) mod consent;
mod console;
pub(crate) mod contacts;
pub(crate) mod contributions;
pub(crate) mod convert;
pub(crate) mod disk;
pub(crate) mod explain;
pub(crate) mod export;
pub(crate) mod holds;
pub(crate) mod http;
pub(crate) mod impact;
pub(crate) mod lake;
pub(crate) mod leaving;
pub(crate) mod legal_holds;
pub(crate) mod list;
pub(crate) mod listing;
pub(crate) mod log;
pub(crate) mod notify;
pub(crate) mod objects;
pub(crate) mod orders;
pub(crate) mod pending;
pub(crate) mod plans;
pub(crate) mod policy;
pub(crate) mod publish;
pub(crate) mod recovery;
pub(crate) mod renewal;
pub(crate) mod review;
pub(crate) mod roster;
pub(crate) mod search;
mod siem;
pub(crate) mod socket;
pub(crate) mod status;
pub(crate) mod subject;
mod taxii;
#[cfg(test)]
mod tests;
pub(crate) mod users;
pub(crate) mod withdrawals;

use std::sync::Arc;

use axum::Router;
use cresset_gateway::accounts::AccountAdmin;
use cresset_gateway::submissions::SubmissionQueue;
use cresset_hub::error::ServiceError;
use cresset_hub::startup::Services;
use cresset_misp::contributions::Contributions;

use self::benign::BenignValues;
use self::consent::Consents;
use self::contacts::Contacts;
use self::contributions::Submissions;
use self::disk::{Disk, Inspection};
use self::explain::Explainer;
use self::export::Export;
use self::holds::Holds;
use self::http::{Refusal, Uploads, refuse};
use self::impact::ImpactReports;
use self::leaving::Leave;
use self::legal_holds::LegalHolds;
use self::list::ObjectList;
use self::listing::Listing;
use self::log::Logs;
use self::objects::Objects;
use self::orders::Orders;
use self::pending::PendingPlans;
use self::plans::Plans;
use self::policy::Policies;
use self::publish::Publishing;
use self::recovery::Recovery;
use self::renewal::Renewal;
use self::review::Reviews;
use self::roster::Rosters;
use self::search::Search;
use self::status::Status;
use self::withdrawals::Recalls;
use crate::gateways::Gateways;

/// The state of every topic, for the router and for tests.
pub(crate) struct Control {
    pub(crate) orders: Orders,
    pub(crate) logs: Logs,
    pub(crate) objects: Objects,
    pub(crate) list: ObjectList,
    pub(crate) export: Export,
    pub(crate) recovery: Recovery,
    pub(crate) policies: Policies,
    pub(crate) rosters: Rosters,
    pub(crate) publishing: Publishing,
    pub(crate) contacts: Contacts,
    pub(crate) disk: Disk,
    pub(crate) holds: Holds,
    pub(crate) recalls: Recalls,
    pub(crate) legal_holds: LegalHolds,
    pub(crate) reviews: Reviews,
    pub(crate) status: Status,
    pub(crate) explainer: Explainer,
    pub(crate) consents: Consents,
    pub(crate) submissions: Submissions,
    pub(crate) impact: ImpactReports,
    pub(crate) leave: Leave,
    pub(crate) plans: Plans,
    pub(crate) pending: Arc<PendingPlans>,
    pub(crate) renewal: Renewal,
    pub(crate) search: Search,
    pub(crate) benign: BenignValues,
}

impl Control {
    /// Gives each topic its services.
    pub(crate) fn new(services: &Services, contributions: &Arc<Contributions>, queue: &Arc<SubmissionQueue>) -> Self {
        let uploads = Uploads::new();
        let orders = Orders {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
        };
        let logs = Logs {
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
        };
        let objects = Objects {
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            catalog: services.catalog.clone(),
            logs: logs.clone(),
        };
        let list = ObjectList { catalog: services.catalog.clone(), membership: services.log.membership.clone() };
        let export = Export { lifecycle: services.lifecycle.clone() };
        let recovery = Recovery {
            store: services.log.store.clone(),
            log: services.log.clone(),
            lifecycle: services.lifecycle.clone(),
        };
        let policies = Policies {
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            policy: services.policy.clone(),
            orders: orders.clone(),
        };
        let rosters = Rosters {
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            uploads: uploads.clone(),
            policies: policies.clone(),
        };
        let publishing = Publishing { publisher: services.publisher.clone(), uploads: uploads.clone() };
        let contacts = Contacts {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            sync: services.sync.clone(),
        };
        let disk = Disk {
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            inspection: Inspection::default(),
        };
        let holds = Holds { log: services.log.clone(), publisher: services.publisher.clone(), orders: orders.clone() };
        let recalls = Recalls {
            log: services.log.clone(),
            withdrawals: services.withdrawals.clone(),
            sync: services.sync.clone(),
            orders: orders.clone(),
        };
        let legal_holds = LegalHolds { withdrawals: services.withdrawals.clone(), orders: orders.clone() };
        let reviews = Reviews {
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            catalog: services.catalog.clone(),
            review: services.review.clone(),
            publisher: services.publisher.clone(),
            ingest: services.ingest.clone(),
            orders: orders.clone(),
        };
        let status = Status {
            lease: services.backend.lease().cloned(),
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            policy: services.policy.clone(),
            review: services.review.clone(),
            publisher: services.publisher.clone(),
            ingest: services.ingest.clone(),
            sync: services.sync.clone(),
            lifecycle: services.lifecycle.clone(),
            contributions: contributions.clone(),
            submissions: queue.clone(),
            replication: services.replication.clone(),
            sign_us: services.sign_us.clone(),
            timestamps: Arc::default(),
            targets: Arc::default(),
            block_lists: Arc::default(),
            started: services.log.now(),
            disk: disk.clone(),
            reviews: reviews.clone(),
            contacts: contacts.clone(),
            holds: holds.clone(),
            recalls: recalls.clone(),
        };
        let explainer = Explainer {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            policy: services.policy.clone(),
            publisher: services.publisher.clone(),
            uploads: uploads.clone(),
        };
        let consents = Consents {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            logs: logs.clone(),
        };
        let submissions = Submissions {
            log: services.log.clone(),
            publisher: services.publisher.clone(),
            contributions: contributions.clone(),
            submissions: queue.clone(),
            orders: orders.clone(),
        };
        let impact = ImpactReports {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
        };
        let leave = Leave {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            lifecycle: services.lifecycle.clone(),
            orders: orders.clone(),
            logs: logs.clone(),
        };
        let plans = Plans {
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            policy: services.policy.clone(),
            publisher: services.publisher.clone(),
            uploads: uploads.clone(),
            orders: orders.clone(),
        };
        let renewal = Renewal {
            membership: services.log.membership.clone(),
            log: services.log.clone(),
            lifecycle: services.lifecycle.clone(),
        };
        let search = Search {
            catalog: services.catalog.clone(),
            logs: logs.clone(),
            objects: objects.clone(),
            disk: disk.clone(),
        };
        let benign = BenignValues {
            benign: services.publisher.benign.clone(),
            uploads: uploads.clone(),
            orders: orders.clone(),
        };
        Self {
            orders,
            logs,
            objects,
            list,
            export,
            recovery,
            policies,
            rosters,
            publishing,
            contacts,
            disk,
            holds,
            recalls,
            legal_holds,
            reviews,
            status,
            explainer,
            consents,
            submissions,
            impact,
            leave,
            plans,
            pending: Arc::default(),
            renewal,
            search,
            benign,
        }
    }

    /// All routes.
    pub(crate) fn router(&self, gateways: &Gateways) -> Router {
        let accounts = gateways.context.accounts.clone();
        let admin = AccountAdmin::new(accounts.clone(), gateways.context.hub.clone());
        Router::new()
            .merge(orders::routes(self.orders.clone()))
            .merge(log::routes(self.logs.clone()))
            .merge(objects::routes(self.objects.clone()))
            .merge(convert::routes(self.objects.catalog.clone()))
            .merge(list::routes(self.list.clone()))
            .merge(export::routes(self.export.clone()))
            .merge(recovery::routes(self.recovery.clone()))
            .merge(policy::routes(self.policies.clone()))
            .merge(roster::routes(self.rosters.clone()))
            .merge(publish::routes(self.publishing.clone()))
            .merge(contacts::routes(self.contacts.clone()))
            .merge(disk::routes(self.disk.clone()))
            .merge(holds::routes(self.holds.clone()))
            .merge(withdrawals::routes(self.recalls.clone(), gateways.misp.clone()))
            .merge(legal_holds::routes(self.legal_holds.clone()))
            .merge(review::routes(self.reviews.clone()))
            .merge(status::routes(self.status.clone()))
            .merge(explain::routes(self.explainer.clone()))
            .merge(consent::routes(self.consents.clone()))
            .merge(contributions::routes(self.submissions.clone(), accounts))
            .merge(impact::routes(self.impact.clone()))
            .merge(leaving::routes(self.leave.clone()))
            .merge(plans::routes(self.plans.clone()))
            .merge(renewal::routes(self.renewal.clone()))
            .merge(search::routes(self.search.clone()))
            .merge(listing::routes(Listing {
                search: self.search.clone(),
                context: gateways.context.clone(),
                block_lists: gateways.feeds.block_lists.clone(),
            }))
            .merge(benign::routes(self.benign.clone()))
            .merge(subject::routes(subject::SubjectRequests::new(gateways, self.pending.clone(), self.orders.clone())))
            .merge(console::routes(gateways.console.clone()))
            .merge(accounts::routes(Arc::new(admin)))
            .merge(alerts::routes(gateways.alerts.clone()))
            .merge(notify::routes(gateways.notify.clone()))
            .merge(blocklist::routes(gateways.feeds.block_lists.clone(), self.orders.clone()))
            .merge(siem::routes(gateways.siem.clone()))
            .merge(lake::routes(gateways.lakes.clone()))
            .merge(taxii::routes(gateways.taxii.clone()))
            .merge(connectors::routes(gateways.misp.clone()))
            .fallback(|| async { Refusal::from(ServiceError::not_found("that route")) })
            .method_not_allowed_fallback(|| async { refuse("refused", 405, "that route does not take this method") })
    }
}
