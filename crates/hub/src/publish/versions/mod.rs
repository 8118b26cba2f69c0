//! Reads what this hub has released of an object, and to whom.

pub(crate) mod classes;
pub mod history;
pub(crate) mod narrowing;
