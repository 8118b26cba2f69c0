//! Executes a plan: encrypts its views and appends their leaves to the log.

pub(super) mod execute;
pub(super) mod input_leaves;
pub(super) mod leaves;
pub(super) mod logged_owner;
pub(crate) mod patches;
pub(super) mod pipeline;
pub(super) mod prepare;
pub(super) mod redelivery;
pub(super) mod view_source;
