//! Publishes on hold as people see them.

use cresset_hub::error::ServiceError;
use cresset_hub::publish::hold::{self};
use cresset_hub::publish::report::hold_answer;
use cresset_hub::publish::response::HoldAnswer;
use cresset_provenance::queues::QueueNumber;

use super::Hub;
use super::brake::reason_of;
use crate::api::brake::OrderRecord;
use crate::api::holds::{HoldsAnswer, UndoRequest};
use crate::api::socket::Caller;
use crate::api::types::GateWord;

/// Objects that a record of an order names.
const OBJECTS_NAMED: usize = 3;

impl Hub {
    /// Publishes in their hold window.
    pub(crate) fn holds(&self) -> Result<HoldsAnswer, ServiceError> {
        let holds = hold::list(&self.parts.publisher)?;
        Ok(HoldsAnswer {
            holds: holds.iter().map(|(number, held)| hold_answer(&self.parts.publisher, *number, held)).collect(),
        })
    }

    /// Takes one back.
    pub(crate) fn undo(&self, caller: Caller, request: UndoRequest) -> Result<HoldAnswer, ServiceError> {
        let uid = caller.person()?;
        let reason = if request.reason.trim().is_empty() { String::new() } else { reason_of(request.reason)? };
        let number = QueueNumber(request.id);
        let held = hold::undo(&self.parts.publisher, number)?;
        let answer = hold_answer(&self.parts.publisher, number, &held);
        let objects: Vec<&str> = answer.objects.iter().map(|object| object.uuid.as_str()).take(OBJECTS_NAMED).collect();
        let order = format!("take back publish {} ({})", request.id, objects.join(", "));
        self.record(OrderRecord { order, by: GateWord { uid, reason, at: self.parts.log.now().0 } });
        Ok(answer)
    }

    /// What people have to be told of publishes on hold.
    pub(super) fn hold_warning(&self) -> Option<String> {
        match hold::list(&self.parts.publisher) {
            Ok(holds) => {
                let refused = holds.iter().filter(|(_, held)| held.refused.is_some()).count();
                (refused > 0)
                    .then(|| format!("{refused} publishes on hold did not go out; `cresset publish waiting` says why"))
            }
            Err(error) => Some(error.to_string()),
        }
    }
}
