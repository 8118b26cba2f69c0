//! The operator's data and actions, from the services that the control API also calls.
//!
//! Every method blocks. Methods that handle content take the viewer's [`Reader`] and treat hidden content as absent. The pages must
//! check roles themselves. Actions are recorded under the person's [`user_number`].

mod documents;
mod health;
mod log;
mod monitor;
mod pending;
mod planning;
mod plans;
mod policy;
mod queue;
mod release;
mod status;
mod waiting;
mod withdrawal;

use std::sync::Arc;

use cresset_control::Control;
use cresset_control::sites::DeclaredSites;
use cresset_feeds::BlockLists;
use cresset_gateway::GatewayContext;
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::startup::Services;
use cresset_report::{Report, ReportPlanner};

use self::documents::Documents;
use self::log::LogReader;
use self::monitor::NodeMonitor;
use self::planning::Planner;
use self::plans::PlanIndex;
use self::policy::PolicyReader;

pub use self::documents::user_number;
pub(crate) use self::log::{AccessEntry, Leaf};
pub use self::pending::PendingPlans;
pub(crate) use self::policy::{PolicyInForce, Preview};
pub(crate) use self::queue::Queues;
pub(crate) use self::release::{HubPlan, Outcome, Plan, PlannedObject, Source, Terms};
pub(crate) use self::status::{Check, Connection, Member, Verdict};
pub(crate) use self::waiting::{Case, Decision, Question, Waiting, WaitingKind};
pub(crate) use self::withdrawal::{WithdrawalList, WithdrawalRegister};

/// The services that pages need in addition to a [`GatewayContext`]. Keeps the database open.
#[derive(Clone)]
pub struct Operations {
    pub(crate) queue: Arc<Queues>,
    pub(crate) releases: Arc<Planner>,
    pub(crate) withdrawals: Arc<WithdrawalRegister>,
    pub(crate) monitor: Arc<NodeMonitor>,
    pub(crate) policies: Arc<PolicyReader>,
    pub(crate) logs: Arc<LogReader>,
    pub(crate) sites: DeclaredSites,
}

impl Operations {
    /// Creates the services for a running hub.
    pub fn new(
        services: &Services,
        control: &Control,
        context: &GatewayContext,
        block_lists: Arc<BlockLists>,
        pending: Arc<PendingPlans>,
    ) -> Self {
        // Warm the cache, which is quick because start-up has just read the log. On error, the page retries and reports it.
        let _ = control.policies.changes();
        let documents = Documents {
            access: context.access.clone(),
            accounts: context.accounts.clone(),
            publisher: services.publisher.clone(),
        };
        let plans = PlanIndex { documents: documents.clone(), pending, withdrawals: services.withdrawals.clone() };
        let queues = Arc::new(Queues {
            documents: documents.clone(),
            plans: plans.clone(),
            reviews: control.reviews.clone(),
            submissions: control.submissions.clone(),
            holds: control.holds.clone(),
        });
        Self {
            releases: Arc::new(Planner { documents, plans, queues: queues.clone(), approvals: control.plans.clone() }),
            queue: queues,
            sites: control.sites.clone(),
            withdrawals: Arc::new(WithdrawalRegister {
                accounts: context.accounts.clone(),
                hub: services.log.me,
                recalls: control.recalls.clone(),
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

impl ReportPlanner for Operations {
    fn plan(&self, reader: &Reader<'_>, document: Vec<u8>, report: Report) -> Result<String, ServiceError> {
        let source = Source::Derived { document, inputs: report.inputs };
        Ok(WaitingKind::Plan.path(self.releases.prepare(reader, source, Terms::default())?))
    }
}
