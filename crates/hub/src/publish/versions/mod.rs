//! Reads what this hub has released of an object, and to whom.

pub(crate) mod followers;
pub mod history;
pub(super) mod holders;
pub(crate) mod narrowing;
