//! Whether this hub is leaving the consortium. A leaving hub logs no more releases.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use crate::error::ServiceError;
use crate::state::orders::LeaveDecision;

/// Whether this hub is leaving, and how far it is.
#[derive(Debug)]
pub struct DepartureState {
    order: watch::Sender<Option<Arc<LeaveDecision>>>,
    trouble: Mutex<Option<String>>,
}

impl DepartureState {
    pub(crate) fn resume(order: Option<LeaveDecision>) -> Self {
        Self { order: watch::Sender::new(order.map(Arc::new)), trouble: Mutex::default() }
    }

    /// The request to leave, if there is one.
    pub fn leave_decision(&self) -> Option<Arc<LeaveDecision>> {
        self.order.borrow().clone()
    }

    /// Whether the hub has stopped receiving and releasing.
    pub fn is_requested(&self) -> bool {
        self.order.borrow().is_some()
    }

    /// Starts leaving. The request must already be on disk.
    pub fn begin(&self, order: LeaveDecision) {
        self.order.send_replace(Some(Arc::new(order)));
    }

    /// Why the last step failed, if it did.
    pub fn last_error(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// Fails if the hub is leaving.
    pub fn check_not_leaving(&self) -> Result<(), ServiceError> {
        match self.leave_decision() {
            None => Ok(()),
            Some(leaving) => {
                Err(ServiceError::usage_error(format!("this hub is leaving the consortium: {}", leaving.order)))
            }
        }
    }

    /// Waits for a request to leave.
    pub async fn wait_for_decision(&self) -> Option<Arc<LeaveDecision>> {
        self.order.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }

    pub(crate) fn set_last_error(&self, trouble: Option<String>) {
        *self.trouble.lock() = trouble;
    }
}
