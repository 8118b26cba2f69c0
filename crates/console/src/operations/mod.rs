//! What the console asks of the node that it runs in: the operator's data and actions, as traits and plain data.
//!
//! Every method blocks. Those that concern content take the viewer's [`Reader`](cresset_hub::access::Reader) and treat whatever it hides
//! as absent. They do not check roles: the pages do.

mod log;
#[allow(missing_docs)]
pub mod pending;
mod policy;
mod queue;
mod release;
mod status;
mod withdrawal;

use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::log::two_person::CONSOLE_USER_BIT;

pub use log::{AccessEntry, Leaf, LogSummary, Logs};
pub use policy::{Bundle, Policies, PolicyChange, PolicyInForce, Preview};
pub use queue::{Case, Decision, Question, Queue, Waiting, WaitingKind};
pub use release::{
    Approval, Draft, HubPlan, Outcome, Plan, PlannedObject, Released, ReleasedObject, Releases, Source, Terms,
};
pub use status::{Check, Connection, Contact, Member, Monitor, Verdict};
pub use withdrawal::{CopyState, OwnWithdrawal, Receipt, ReceivedWithdrawal, WithdrawalList, Withdrawals};

/// The node's side of the console.
#[derive(Clone)]
pub struct Operations {
    /// What waits for a person.
    pub queue: Arc<dyn Queue>,
    /// Plans and releases.
    pub releases: Arc<dyn Releases>,
    /// Withdrawals and their receipts.
    pub withdrawals: Arc<dyn Withdrawals>,
    /// The state of this hub, the other hubs and outside systems.
    pub monitor: Arc<dyn Monitor>,
    /// The policy.
    pub policies: Arc<dyn Policies>,
    /// The provenance logs and the access log.
    pub logs: Arc<dyn Logs>,
}

/// The number under which records name an account, where they name a Unix user for the command line. Its top bit is set, which systems
/// leave clear in user ids. Two accounts with one number count as one person, which can only refuse a second approval.
pub fn user_number(account: &AccountId) -> u32 {
    let [a, b, c, d, ..] = *account.as_bytes();
    u32::from_be_bytes([a, b, c, d]) | CONSOLE_USER_BIT
}
