//! Executes a plan: encrypts its views and appends their leaves to the log.

pub(super) mod audit_part;
pub(super) mod execute;
pub(super) mod leaves;
pub(crate) mod patches;
pub(super) mod pipeline;
pub(super) mod prepare;
pub(super) mod view_source;
