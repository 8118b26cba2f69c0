//! The back end of the operator pages. It calls the same services as the control API.
//!
//! Every method blocks. Methods that handle content take the viewer's [`Reader`] and treat hidden content as absent. The pages must
//! check roles themselves. Actions are recorded under the person's [`derive_user_number`].

mod caller;
mod monitor;
mod planning;
mod release;
mod withdrawal;

use std::sync::Arc;

use axum::extract::State;
use cresset_control::ControlServices;
use cresset_control::inbox::WaitingRoom;
use cresset_control::sites::DeclaredSites;
use cresset_feeds::BlockLists;
use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::history::HistoryService;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::startup::HubServices;
use cresset_report::{Report, ReportPlanner};

use self::monitor::{LogReader, NodeMonitor, PolicyReader};
use self::planning::ConsoleReleasePlanner;

pub use cresset_hub::log::two_person::derive_user_number;

pub(crate) use self::monitor::{
    AccessEntry, HealthCheck, HealthLevel, Leaf, MemberHubRow, NEEDS_APPROVAL, PolicyInForce, TlpReleasePreview,
    suggest_connection_remedy,
};
pub(crate) use self::planning::ReleasePlanView;
pub use self::release::PendingPlans;
pub(crate) use self::release::{
    HubPlan, PendingPlan, PlanInput, PlannedObject, ReleaseOptions, SourceForm, UnitGroupDecision, plan_path,
};
pub(crate) use self::withdrawal::WithdrawalRegister;

/// The services that pages need in addition to a [`GatewayContext`]. Keeps the database open.
#[derive(Clone)]
pub struct OperatorServices {
    pub(crate) room: Arc<WaitingRoom>,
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
        room: Arc<WaitingRoom>,
    ) -> Self {
        // Warm the cache, which is quick because start-up has just read the log. On error, the page retries and reports it.
        let _ = control.policies.list_changes();

        Self {
            releases: Arc::new(ConsoleReleasePlanner { context: context.clone(), pending }),
            room,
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

impl ReportPlanner for OperatorServices {
    fn plan_report_release(
        &self,
        reader: &Reader<'_>,
        document: Vec<u8>,
        report: Report,
    ) -> Result<String, ServiceError> {
        let query = PublishQuery { derived_from: Some(report.inputs), ..PublishQuery::default() };
        let input = PlanInput { document, query, ..PlanInput::default() };
        Ok(plan_path(self.releases.create_and_store_plan(reader, input, ReleaseOptions::default())?))
    }
}
