//! Notifications by mail and signed webhook.
//!
//! For each `[[notify]]` channel, collectors put what is due into a durable outbox, and a sender empties it. Channels share nothing, so
//! a slow one delays no other. Delivery is at least once: a repeat has the same delivery id.
//!
//! The outbox holds identifiers and no content. Content is read at the time of sending, so withdrawal, erasure and policy apply to
//! whatever still waits.
//!
//! The crate is internal to the node: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod channel;
mod collect;
pub mod commands;
mod compose;
mod conditions;
mod config;
mod control;
mod erasure;
mod feature;
mod notice;
mod outbox;
mod pages;
mod sender;
mod service;
mod slot;
mod sources;
mod subscription;
#[cfg(test)]
mod tests;
mod transport;

pub use channel::ChannelStatus;
pub use conditions::{Condition, Conditions};
pub use config::{ChannelConfig, ConfigError, Topic, validate};
pub use service::Notifier;
pub use subscription::{Change, SubscribeError, Subscription};
pub use transport::check_files;
