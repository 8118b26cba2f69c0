//! Notifications by mail and signed webhook.
//!
//! For each `[[notify]]` channel, collectors add items to a durable outbox, and a sender delivers them. Channels are independent,
//! so a slow one delays no other. Delivery is at least once, and retries keep the same delivery id.
//!
//! The outbox stores only identifiers. Content is read at send time, so withdrawal, erasure and policy also apply to queued items.
//!
//! The crate is internal to the node: its API may change in any release.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod channel;
mod collect;
pub mod commands;
mod compose;
mod conditions;
mod config;
mod control;
mod destination;
mod erasure;
mod feature;
mod notice;
mod outbox;
mod pages;
mod passing;
mod sender;
mod service;
mod slot;
mod sources;
mod subscription;
#[cfg(test)]
mod tests;
mod transport;

pub use channel::ChannelStatus;
pub use conditions::{ConditionSource, HubCondition};
pub use config::{ChannelConfig, ConfigError, NotificationTopic, validate};
pub use passing::ReachStatus;
pub use service::Notifier;
pub use subscription::{SubscribeError, Subscription, SubscriptionChange};
pub use transport::check_key_and_certificate_files;
