//! The web console: server-rendered pages for the hub's staff and auditors.
//!
//! Content comes only through the signed-in person's `Reader`. Pages work without scripts and load nothing from elsewhere. The console
//! never passes a request on to the control socket, which acts for the whole hub.
//!
//! This crate contains sign-in, the hub's own pages, and the pages that combine features. Each feature crate provides its other
//! pages. All are built on [`cresset_ui`].
//!
//! The crate is internal to the node: its API may change in any release.

mod accounts;
mod alerts;

mod cases;
mod config;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod form_tests;

mod handover;
mod inbox;
mod navigation;
mod objects;
mod operate;
pub mod operations;
mod release;
pub mod server;
mod signin;
mod situation;
#[cfg(test)]
mod tests;
mod values;
mod writing;

pub use self::config::{ConsoleConfig, OpenError, SignOnConfig};
pub use server::{Console, ConsoleServices};
