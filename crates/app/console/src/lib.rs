//! The web console: pages that are drawn on the server, for the people of the hub's own organisation and its auditors.
//!
//! Content comes only through the signed-in person's `Reader`. Pages work without scripts and load nothing from elsewhere. The console
//! never passes a request on to the control socket, which acts for the whole hub.
//!
//! A page is a handler that takes a [`frame::Viewer`], and a template that extends `base.html` and has a [`frame::Page`] named `page`.
//! Templates share the macros of `ui.html`, the components of [`ui`] and the classes of `assets/console.css`.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod accounts;
mod alerts;
mod app;
mod attachments;
mod config;
mod constituents;
mod error;
#[cfg(test)]
mod fixture;
pub mod frame;
mod inbox;
mod matching;
mod objects;
mod operate;
pub mod operations;
mod participation;
mod pivot;
mod refusals;
mod release;
mod report;
mod search;
pub mod server;
mod signin;
mod situation;
mod subscriptions;
pub mod ui;

pub use app::Console;
pub use config::{ConsoleConfig, SignOnConfig};
pub use error::OpenError;
