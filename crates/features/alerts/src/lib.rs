//! Alerts, acknowledgements, early warnings, requests for information, notes and joint cases (`protocol-spec/17-alerts.md`).
//!
//! All of these are ordinary objects, subject to policy, logging and withdrawal. [`AlertService`] indexes their metadata in memory and
//! reads content only through the caller's `Reader`. It does not send mail.
//!
//! The crate is internal to the node: its API may change in any release.

mod author;
mod background;
mod case_identity;
pub mod cases;
pub mod commands;
mod control;
mod early_warning;
mod error;
mod forms;
mod messages;
mod read;
mod release;
mod routes;
mod send;
mod service;
#[cfg(test)]
mod tests;
mod views;
mod work;

pub use self::views::{
    AlertDetail, AlertEntry, AlertFilter, AlertRecipientStatus, AlertSendResult, DutyContact, EarlyWarningChannel,
    EarlyWarningDelivery, EarlyWarningDraft, Escalation, HubName, LIMIT_MAX, MessageEntry, name_alert_kind,
};
pub use author::AlertAuthor;
pub use cresset_interop::alert::{
    Alert, AlertKind, FieldError, FieldErrors, Geometry, Message, MessageKind, SECTORS, SensorReport, Severity,
};
pub use early_warning::{EARLY_WARNING_ROLES, has_release_limits};
pub use error::AlertError;
pub use forms::{
    AlertForm, ClearForm, EarlyWarningForm, FORM_BYTES_MAX, MessageForm, SensorForm, UpdateForm, parse_json_form,
};
pub use service::AlertService;
pub use work::alert_work_id;
