//! Refusals of the hub as errors of a form.

use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::limits::REASON_BYTES_MAX;

use crate::frame::{Fields, PageError};

impl Fields {
    /// Records why the hub refused, so that the form comes back as it was typed. What is absent, and faults, get a page of their own.
    pub(crate) fn refuse(&mut self, name: &str, error: ServiceError) -> Result<(), PageError> {
        if matches!(error.kind, ErrorKind::NotFound | ErrorKind::ReadOnly | ErrorKind::Internal) {
            return Err(error.into());
        }
        self.reject(name, error.problem().one_line());
        Ok(())
    }

    /// The field `reason`, which is recorded with an order.
    pub(crate) fn reason(&mut self) -> String {
        let reason = self.required("reason");
        if reason.len() > REASON_BYTES_MAX {
            self.reject("reason", format!("Shorten it to {REASON_BYTES_MAX} bytes."));
        }
        reason
    }
}
