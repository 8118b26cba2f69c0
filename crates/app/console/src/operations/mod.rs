//! The back end of the operator pages. It calls the same services as the control API.
//!
//! Every method blocks. Methods that handle content take the viewer's [`Reader`] and treat hidden content as absent. The pages must
//! check roles themselves. Actions are recorded under the person's [`derive_user_number`].

mod documents;
mod dry_run;
mod log;
mod monitor;
mod pending;
mod planning;
mod policy;
mod queue;
mod release;
mod withdrawal;

use std::sync::Arc;

use axum::extract::State;
use cresset_control::ControlServices;
use cresset_control::sites::DeclaredSites;
use cresset_feeds::BlockLists;
use cresset_gateway::GatewayContext;
use cresset_gateway::work::WorkSource;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::history::HistoryService;
use cresset_hub::startup::HubServices;
use cresset_report::{Report, ReportPlanner};

use self::documents::PendingDocumentReader;
use self::log::LogReader;
use self::monitor::NodeMonitor;
use self::planning::ConsoleReleasePlanner;
use self::policy::PolicyReader;

pub use self::documents::derive_user_number;
pub(crate) use self::log::{AccessEntry, Leaf};
pub(crate) use self::monitor::{HealthCheck, HealthLevel, MemberHubRow, suggest_connection_remedy};
pub use self::pending::PendingPlans;
pub(crate) use self::policy::{PolicyInForce, TlpReleasePreview};
pub(crate) use self::queue::DecisionQueues;
pub(crate) use self::release::{
    DocumentSource, HubPlan, OpenQuestionKind, PendingDetails, PendingKind, PendingSummary, PlannedObject,
    QueueDecision, ReleaseOptions, ReleasePlanView, SourceForm, UnitGroupDecision,
};
pub(crate) use self::withdrawal::WithdrawalRegister;

/// The services that pages need in addition to a [`GatewayContext`]. Keeps the database open.
#[derive(Clone)]
pub struct OperatorServices {
    pub(crate) queue: Arc<DecisionQueues>,
    pub(crate) releases: Arc<ConsoleReleasePlanner>,
    pub(crate) withdrawals: Arc<WithdrawalRegister>,
    pub(crate) monitor: Arc<NodeMonitor>,
    pub(crate) policies: Arc<PolicyReader>,
    pub(crate) logs: Arc<LogReader>,
    pub(crate) sites: DeclaredSites,
    pub(crate) history: Arc<HistoryService>,
}

/// Extracts the services in a page handler.
pub(crate) type Operations = State<OperatorServices>;

impl OperatorServices {
    /// Creates the services behind the operator pages of a running hub.
    pub fn new(
        services: &HubServices,
        control: &ControlServices,
        context: &GatewayContext,
        block_lists: Arc<BlockLists>,
        pending: Arc<PendingPlans>,
    ) -> Self {
        // Warm the cache, which is quick because start-up has just read the log. On error, the page retries and reports it.
        let _ = control.policies.list_changes();

        // The decision queues and the release planner share their reader of unpublished documents and plans.
        let queues = Arc::new(build_decision_queues(services, control, context, pending));

        Self {
            releases: Arc::new(ConsoleReleasePlanner {
                documents: queues.documents.clone(),
                queues: queues.clone(),
                approvals: control.plans.clone(),
                context: context.clone(),
            }),
            queue: queues,
            sites: control.sites.clone(),
            history: control.status.history.clone(),
            withdrawals: Arc::new(WithdrawalRegister {
                accounts: context.accounts.clone(),
                hub: services.log.me,
                recalls: control.withdrawals.clone(),
                withdrawals: services.withdrawals.clone(),
            }),
            monitor: Arc::new(NodeMonitor {
                lifecycle: services.lifecycle.clone(),
                log: services.log.clone(),
                status: control.status.clone(),
                disk: control.disk.clone(),
                contacts: control.contacts.clone(),
                block_lists,
            }),
            policies: Arc::new(PolicyReader {
                publisher: services.publisher.clone(),
                policies: control.policies.clone(),
            }),
            logs: Arc::new(LogReader {
                access: context.access.clone(),
                log: services.log.clone(),
                logs: control.logs.clone(),
            }),
        }
    }
}

/// The part of the inbox that waits for a decision on a release. It works without a console.
pub fn build_decision_source(
    services: &HubServices,
    control: &ControlServices,
    context: &GatewayContext,
    pending: Arc<PendingPlans>,
) -> Arc<dyn WorkSource> {
    Arc::new(build_decision_queues(services, control, context, pending))
}

fn build_decision_queues(
    services: &HubServices,
    control: &ControlServices,
    context: &GatewayContext,
    pending: Arc<PendingPlans>,
) -> DecisionQueues {
    let documents = PendingDocumentReader {
        access: context.access.clone(),
        accounts: context.accounts.clone(),
        publisher: services.publisher.clone(),
        pending,
        withdrawals: services.withdrawals.clone(),
    };

    DecisionQueues {
        documents,
        reviews: control.reviews.clone(),
        submissions: control.submissions.clone(),
        holds: control.holds.clone(),
    }
}

impl ReportPlanner for OperatorServices {
    fn plan_report_release(
        &self,
        reader: &Reader<'_>,
        document: Vec<u8>,
        report: Report,
    ) -> Result<String, ServiceError> {
        let source = DocumentSource::Derived { document, inputs: report.inputs };
        Ok(PendingKind::Plan.path(self.releases.create_and_store_plan(reader, source, ReleaseOptions::default())?))
    }
}
