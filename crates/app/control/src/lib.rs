//! The control API: HTTP and JSON over a Unix socket. The permissions of the socket's directory control access.
//!
//! Each topic is a folder: `mod.rs` has its operations with their handlers, and `commands` its command line.
//! The console calls the same services. The crate is internal to the node: its API may change in any release.

pub mod accounts;
pub mod activity;
pub mod benign;
pub mod connectors;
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
pub mod history;
pub mod impact;
pub mod inbox;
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
pub mod quarantine;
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

use cresset_api::orders::OperatorActionLog;
use cresset_api::plans::PlanApprovalService;
use cresset_attachments::AttachmentService;
use cresset_hub::startup::HubServices;
use cresset_misp::contributions::Contributions;

use self::benign::BenignValues;
use self::contacts::ContactService;
use self::contributions::ContributionService;
use self::disk::StoreMaintenance;
use self::explain::PolicyExplainer;
use self::export::AuditExportService;
use self::leaving::DepartureService;
use self::list::ObjectListService;
use self::log::LogQueryService;
use self::objects::ObjectQueryService;
use self::policy::PolicyAdminService;
use self::publish::PublishService;
use self::review::ReviewService;
use self::roster::RosterImportService;
use self::search::ValueSearchService;
use self::sites::DeclaredSites;
use self::status::StatusService;
use self::withdrawals::WithdrawalService;
use publish::HeldPublishService;

/// The services behind all control routes, for the router and for tests.
pub struct ControlServices {
    pub action_log: OperatorActionLog,
    pub logs: LogQueryService,
    pub objects: ObjectQueryService,
    pub list: ObjectListService,
    pub export: AuditExportService,
    pub policies: PolicyAdminService,
    pub rosters: RosterImportService,
    pub publishing: PublishService,
    pub contacts: ContactService,
    pub disk: StoreMaintenance,
    pub holds: HeldPublishService,
    pub withdrawals: WithdrawalService,
    pub reviews: ReviewService,
    pub status: StatusService,
    pub explainer: PolicyExplainer,
    pub submissions: ContributionService,
    pub leave: DepartureService,
    pub plans: PlanApprovalService,
    pub search: ValueSearchService,
    pub benign: BenignValues,
    pub sites: DeclaredSites,
}

impl ControlServices {
    /// Builds the services behind the `cresset` command and the web console, one for each topic, such as logs,
    /// policy or publishing. They work through shared handles to the parts of the running hub in `services`.
    pub fn new(
        services: &HubServices,
        contributions: &Arc<Contributions>,
        attachments: &Arc<AttachmentService>,
    ) -> Self {
        // Each service holds its own handles to the parts of the hub that it uses.
        let log = || services.log.clone();
        let lifecycle = || services.lifecycle.clone();
        let catalog = || services.catalog.clone();
        let publisher = || services.publisher.clone();
        let policy = || services.policy.clone();
        let withdrawals = || services.withdrawals.clone();
        let sync = || services.sync.clone();
        let benign = || services.publisher.benign().clone();
        let store = || services.store.clone();

        // The record of who ordered what, for services through which operators make changes.
        let orders = || OperatorActionLog::new(services);

        // These services come first, because others are built from them.
        let logs = LogQueryService { store: store(), log: log() };
        let objects = ObjectQueryService {
            store: store(),
            log: log(),
            catalog: catalog(),
            publisher: publisher(),
            logs: logs.clone(),
        };
        let policies = PolicyAdminService {
            publisher: publisher(),
            store: store(),
            log: log(),
            policy: policy(),
            action_log: orders(),
            history: Arc::default(),
        };
        let contacts = ContactService { store: store(), log: log(), sync: sync() };
        let disk = StoreMaintenance {
            store: store(),
            log: log(),
            lifecycle: lifecycle(),
            attachments: attachments.clone(),
            inspection: Arc::default(),
        };
        let holds = HeldPublishService { publisher: publisher(), action_log: orders() };
        let withdrawal_service =
            WithdrawalService { log: log(), withdrawals: withdrawals(), sync: sync(), action_log: orders() };
        let reviews = ReviewService {
            store: store(),
            log: log(),
            catalog: catalog(),
            review: services.review.clone(),
            publisher: publisher(),
            ingest: services.ingest.clone(),
            action_log: orders(),
        };

        Self {
            // The status reports on nearly every part of the hub.
            status: StatusService {
                missed: services.missed.clone(),
                accounts: Arc::default(),
                store: store(),
                lease: services.backend.lease().cloned(),
                log: log(),
                catalog: catalog(),
                policy: policy(),
                review: services.review.clone(),
                publisher: publisher(),
                ingest: services.ingest.clone(),
                sync: sync(),
                lifecycle: lifecycle(),
                history: services.history.clone(),
                replication: services.replication.clone(),
                sign_us: services.sign_us.clone(),
                token_probe_failure: Arc::default(),
                absences: Arc::default(),
                listening: Arc::default(),
                timestamps: Arc::default(),
                targets: Arc::default(),
                block_lists: Arc::default(),
                transfers: Arc::default(),
                csaf_key: Arc::default(),
                https_certificates: Arc::default(),
                started: services.log.now(),
                disk: disk.clone(),
                reviews: reviews.clone(),
                contacts: contacts.clone(),
                holds: holds.clone(),
                withdrawals: withdrawal_service.clone(),
            },
            list: ObjectListService {
                catalog: catalog(),
                membership: services.log.membership.clone(),
                activity: services.log.activity.clone(),
            },
            export: AuditExportService { store: store(), lifecycle: lifecycle(), policy: policy(), catalog: catalog() },
            rosters: RosterImportService { log: log(), policies: policies.clone() },
            publishing: PublishService { publisher: publisher(), withdrawals: withdrawals() },
            explainer: PolicyExplainer { store: store(), log: log(), policy: policy(), publisher: publisher() },
            submissions: ContributionService {
                log: log(),
                publisher: publisher(),
                contributions: contributions.clone(),
                action_log: orders(),
            },
            leave: DepartureService {
                store: store(),
                log: log(),
                lifecycle: lifecycle(),
                action_log: orders(),
                logs: logs.clone(),
            },
            plans: PlanApprovalService::new(services),
            search: ValueSearchService {
                catalog: catalog(),
                policy: policy(),
                objects: objects.clone(),
                disk: disk.clone(),
            },
            sites: DeclaredSites { log: log(), sites: services.sites.clone(), benign: benign(), action_log: orders() },
            benign: BenignValues { benign: benign(), action_log: orders() },
            action_log: orders(),
            logs,
            objects,
            policies,
            contacts,
            disk,
            holds,
            withdrawals: withdrawal_service,
            reviews,
        }
    }
}
