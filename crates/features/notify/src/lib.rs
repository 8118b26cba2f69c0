//! Notifications by mail and signed webhook.
//!
//! For each `[[notify]]` channel, collectors add items to a durable outbox, and a sender delivers them. Channels are independent,
//! so a slow one delays no other. Delivery is at least once, and retries keep the same delivery id.
//!
//! The outbox stores only identifiers. Content is read at send time, so withdrawal, erasure and policy also apply to queued items.
//!
//! The crate is internal to the node: its API may change in any release.

mod channel;
mod collect;
pub mod commands;
mod compose;
mod config;
mod feature;
mod notice;
mod outbox;
mod pages;
mod passing;
mod sender;
mod service;
mod sources;
#[cfg(test)]
mod tests;
mod transport;

pub use self::config::{
    ChannelConfig, ConfigError, NotificationTopic, SubscribeError, Subscription, SubscriptionChange, validate,
};
pub use self::sources::{ConditionSource, HubCondition};
pub use channel::ChannelStatus;
pub use passing::ReachStatus;
pub use service::Notifier;
pub use transport::check_key_and_certificate_files;
