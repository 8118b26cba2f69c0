//! The control API: HTTP and JSON over a Unix socket. The permissions of the socket's directory control access.
//!
//! Each topic is a folder: `mod.rs` has its service and routes, `types` its requests and responses, and `commands` and `text` its
//! command line. The console calls the same services. The crate is internal to the node: its API may change in any release.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

pub mod accounts;
pub mod benign;
pub mod console;
pub mod contacts;
pub mod contributions;
pub mod disk;
pub mod documents;
pub mod explain;
pub mod export;
#[cfg(test)]
mod fixture;
pub mod help;
pub mod impact;
pub mod leaving;
pub mod legal_holds;
mod limits;
pub mod list;
pub mod log;
pub mod marking;
pub mod objects;
pub mod orders;
pub mod plans;
pub mod policy;
pub mod publish;
pub mod recovery;
pub mod renewal;
pub mod review;
pub mod roster;
mod routes;
pub mod search;
pub mod sites;
pub mod socket;
pub mod status;
pub mod subject;
#[cfg(test)]
mod tests;
pub mod withdrawals;

use std::sync::Arc;

use cresset_api::http::Uploads;
use cresset_api::orders::Orders;
use cresset_api::plans::Plans;
use cresset_attachments::Attachments;
use cresset_gateway::submissions::SubmissionQueue;
use cresset_hub::startup::Services;
use cresset_misp::contributions::Contributions;

use self::benign::BenignValues;
use self::contacts::Contacts;
use self::contributions::Submissions;
use self::disk::Disk;
use self::explain::Explainer;
use self::export::Export;
use self::leaving::Leave;
use self::list::ObjectList;
use self::log::Logs;
use self::objects::Objects;
use self::policy::Policies;
use self::publish::Publishing;
use self::review::Reviews;
use self::roster::Rosters;
use self::search::Search;
use self::sites::DeclaredSites;
use self::status::Status;
use self::withdrawals::Recalls;
use crate::publish::holds::Holds;

/// The state of every topic, for the router and for tests.
pub struct Control {
    pub orders: Orders,
    pub logs: Logs,
    pub objects: Objects,
    pub list: ObjectList,
    pub export: Export,
    pub policies: Policies,
    pub rosters: Rosters,
    pub publishing: Publishing,
    pub contacts: Contacts,
    pub disk: Disk,
    pub holds: Holds,
    pub recalls: Recalls,
    pub reviews: Reviews,
    pub status: Status,
    pub explainer: Explainer,
    pub submissions: Submissions,
    pub leave: Leave,
    pub plans: Plans,
    pub search: Search,
    pub benign: BenignValues,
    pub sites: DeclaredSites,
}

impl Control {
    /// Builds the service of each topic.
    pub fn new(
        services: &Services,
        contributions: &Arc<Contributions>,
        queue: &Arc<SubmissionQueue>,
        attachments: &Arc<Attachments>,
    ) -> Self {
        let log = || services.log.clone();
        let lifecycle = || services.lifecycle.clone();
        let catalog = || services.catalog.clone();
        let publisher = || services.publisher.clone();
        let policy = || services.policy.clone();
        let withdrawals = || services.withdrawals.clone();
        let store = || services.store.clone();
        let uploads = Uploads::default();
        let orders = Orders::new(services);
        let logs = Logs { store: store(), log: log() };
        let objects = Objects { store: store(), log: log(), catalog: catalog(), logs: logs.clone() };
        let policies =
            Policies { store: store(), log: log(), policy: policy(), orders: orders.clone(), history: Arc::default() };
        let contacts = Contacts { store: store(), log: log(), sync: services.sync.clone() };
        let disk = Disk { store: store(), log: log(), attachments: attachments.clone(), inspection: Arc::default() };
        let holds = Holds { publisher: publisher(), orders: orders.clone() };
        let recalls =
            Recalls { log: log(), withdrawals: withdrawals(), sync: services.sync.clone(), orders: orders.clone() };
        let reviews = Reviews {
            store: store(),
            log: log(),
            catalog: catalog(),
            review: services.review.clone(),
            publisher: publisher(),
            ingest: services.ingest.clone(),
            orders: orders.clone(),
        };
        Self {
            status: Status {
                store: store(),
                lease: services.backend.lease().cloned(),
                log: log(),
                policy: policy(),
                review: services.review.clone(),
                publisher: publisher(),
                ingest: services.ingest.clone(),
                sync: services.sync.clone(),
                lifecycle: lifecycle(),
                contributions: contributions.clone(),
                submissions: queue.clone(),
                replication: services.replication.clone(),
                sign_us: services.sign_us.clone(),
                timestamps: Arc::default(),
                targets: Arc::default(),
                block_lists: Arc::default(),
                transfers: Arc::default(),
                started: services.log.now(),
                disk: disk.clone(),
                reviews: reviews.clone(),
                contacts: contacts.clone(),
                holds: holds.clone(),
                recalls: recalls.clone(),
            },
            list: ObjectList { catalog: catalog(), membership: services.log.membership.clone() },
            export: Export { store: store(), lifecycle: lifecycle(), policy: policy(), catalog: catalog() },
            rosters: Rosters { log: log(), uploads: uploads.clone(), policies: policies.clone() },
            publishing: Publishing {
                publisher: publisher(),
                uploads: uploads.clone(),
                withdrawals: recalls.withdrawals.clone(),
                orders: orders.clone(),
            },
            explainer: Explainer {
                store: store(),
                log: log(),
                policy: policy(),
                publisher: publisher(),
                uploads: uploads.clone(),
            },
            submissions: Submissions {
                log: log(),
                publisher: publisher(),
                contributions: contributions.clone(),
                submissions: queue.clone(),
                orders: orders.clone(),
            },
            leave: Leave {
                store: store(),
                log: log(),
                lifecycle: lifecycle(),
                orders: orders.clone(),
                logs: logs.clone(),
            },
            plans: Plans::new(services),
            search: Search { catalog: catalog(), logs: logs.clone(), objects: objects.clone(), disk: disk.clone() },
            sites: DeclaredSites {
                log: log(),
                sites: services.sites.clone(),
                benign: services.publisher.benign.clone(),
                orders: orders.clone(),
            },
            benign: BenignValues { benign: services.publisher.benign.clone(), uploads, orders: orders.clone() },
            orders,
            logs,
            objects,
            policies,
            contacts,
            disk,
            holds,
            recalls,
            reviews,
        }
    }
}
