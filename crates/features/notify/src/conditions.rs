//! Hub conditions that need an operator. The node detects them, and this crate reports them.

use cresset_hub::error::ServiceError;

use crate::config::NotificationTopic;

/// A state that is reported once, and again only after it has ended and returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HubCondition {
    /// Identifies the condition within its topic. The key is stored, so it must not contain object content.
    pub key: String,
    /// What is wrong and what to do, in one line. It is TLP:GREEN.
    pub text: String,
    /// Seconds that the condition must last before it is reported.
    pub after_s: u64,
}

/// The source of [`NotificationTopic::Reviews`], [`NotificationTopic::Expiry`] and [`NotificationTopic::Peers`].
pub trait ConditionSource: Send + Sync {
    /// Returns the topic's current conditions. May block.
    fn list_conditions(&self, topic: NotificationTopic) -> Result<Vec<HubCondition>, ServiceError>;
}
