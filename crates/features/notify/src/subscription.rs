//! Subscriptions that operators change at run time. Destinations and ceilings can only be set in the configuration.

use std::collections::BTreeSet;

use cresset_alerts::Severity;
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use crate::config::{ChannelConfig, ConfigError, NotificationTopic};

/// Maximum total size of an override's watched values, which are stored in one row.
const WATCHED_BYTES_MAX: usize = 4 << 20;

/// The settings `subscribe`, `severity`, `sectors` and `watch` of a channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Subscription {
    /// The topics to report.
    pub topics: BTreeSet<NotificationTopic>,
    /// The lowest severity of alerts.
    pub severity: Option<Severity>,
    /// If not empty, alerts that list sectors must include one of these.
    pub sectors: Vec<String>,
    /// Values to look for in arriving objects.
    pub watch: Vec<String>,
}

/// Who replaced the configured subscription, and when.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubscriptionChange {
    /// The pseudonym of the account.
    pub account: String,
    /// In POSIX seconds.
    pub at: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct SubscriptionOverride {
    pub(crate) subscription: Subscription,
    pub(crate) change: SubscriptionChange,
}

/// Why a subscription was not changed.
#[derive(Debug, Error)]
pub enum SubscribeError {
    /// The subscription is invalid, or may only be set in the configuration file.
    #[error(transparent)]
    Invalid(#[from] ConfigError),
    /// There is no such channel, or the change cannot be stored.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl NotificationTopic {
    /// The topics that can be toggled at run time. The others send data outside the hub's organisation.
    pub const ADJUSTABLE: [Self; 8] = [
        Self::Alerts,
        Self::Overdue,
        Self::Requests,
        Self::Cases,
        Self::Watch,
        Self::Reviews,
        Self::Expiry,
        Self::Peers,
    ];
}

impl Subscription {
    /// Whether all its topics stay within the hub's organisation.
    pub fn has_only_internal_topics(&self) -> bool {
        self.topics.iter().all(|topic| NotificationTopic::ADJUSTABLE.contains(topic))
    }
}

impl ChannelConfig {
    pub(crate) fn subscription(&self) -> Subscription {
        Subscription {
            topics: self.subscribe.clone(),
            severity: self.severity,
            sectors: self.sectors.clone(),
            watch: self.watch.clone(),
        }
    }

    /// The same destination and ceiling with another subscription.
    pub(crate) fn with_subscription(&self, subscription: Subscription) -> Result<Self, ConfigError> {
        if !self.subscription().has_only_internal_topics() || !subscription.has_only_internal_topics() {
            return Err(self.setting_error(
                "subscribe",
                "topics that go outside your organisation can be set only in the configuration file",
            ));
        }
        let Subscription { topics, severity, sectors, watch } = subscription;
        if watch.iter().map(String::len).sum::<usize>() > WATCHED_BYTES_MAX {
            return Err(self.setting_error("watch", format!("at most {} MiB of values", WATCHED_BYTES_MAX >> 20)));
        }
        let changed = Self { subscribe: topics, severity, sectors, watch, ..self.clone() };
        changed.validate_name_ceiling_and_subscription()?;
        Ok(changed)
    }
}
