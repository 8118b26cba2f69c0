//! The node's side of the console: its traits, implemented by the logic of the control API.
//!
//! Actions are recorded under the person's user number, where the command line records the Unix user.

mod documents;
mod health;
mod log;
mod monitor;
mod planning;
mod plans;
mod policy;
mod queue;
#[cfg(test)]
mod tests;
mod withdrawals;

use std::sync::Arc;

use cresset_console::operations::Operations;

use self::documents::Documents;
use self::log::LogReader;
use self::monitor::NodeMonitor;
use self::planning::Planner;
use self::plans::PlanIndex;
use self::policy::PolicyReader;
use self::queue::Queues;
use self::withdrawals::WithdrawalRegister;
use crate::gateways::Gateways;
use crate::startup::Node;

/// For a running node. They keep its database open.
pub(crate) fn operations(node: &Node, gateways: &Gateways) -> Operations {
    let (control, services, context) = (&node.control, &node.services, &gateways.context);
    let documents = Documents {
        access: context.access.clone(),
        accounts: context.accounts.clone(),
        publisher: services.publisher.clone(),
    };
    let plans = PlanIndex {
        documents: documents.clone(),
        pending: node.pending.clone(),
        withdrawals: services.withdrawals.clone(),
    };
    let queues = Arc::new(Queues {
        documents: documents.clone(),
        plans: plans.clone(),
        reviews: control.reviews.clone(),
        submissions: control.submissions.clone(),
        holds: control.holds.clone(),
    });
    Operations {
        releases: Arc::new(Planner { documents, plans, queues: queues.clone(), approvals: control.plans.clone() }),
        queue: queues,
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
            block_lists: gateways.feeds.block_lists.clone(),
        }),
        policies: Arc::new(PolicyReader::new(services.publisher.clone())),
        logs: Arc::new(LogReader {
            access: context.access.clone(),
            log: services.log.clone(),
            logs: control.logs.clone(),
        }),
    }
}
