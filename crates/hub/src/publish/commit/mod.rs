//! Executes a plan: encrypts its views and appends their leaves to the log.

pub(super) mod execute;
pub(super) mod leaves;
pub(crate) mod patches;
mod pipeline;
