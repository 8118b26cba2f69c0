//! The web console of a hub.

pub mod operations;
