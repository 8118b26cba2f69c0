//! Hub conditions that need an operator. The node detects them, and this crate reports them.

use cresset_hub::error::ServiceError;

use crate::config::Topic;

/// A state that is reported once, and again only after it has ended and returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Identifies the condition within its topic. The key is stored, so it must not contain object content.
    pub key: String,
    /// What is wrong and what to do, in one line. It is TLP:GREEN.
    pub text: String,
    /// Seconds that the condition must last before it is reported.
    pub after_s: u64,
}

/// The source of [`Topic::Reviews`], [`Topic::Expiry`] and [`Topic::Peers`].
pub trait Conditions: Send + Sync {
    /// Returns the topic's current conditions. May block.
    fn current(&self, topic: Topic) -> Result<Vec<Condition>, ServiceError>;
}
