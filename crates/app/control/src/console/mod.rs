//! Sign-in links for the web console.

pub mod commands;
pub mod types;
