//! States of the hub that need a person. The node knows them; this crate reports them.

use cresset_hub::error::ServiceError;

use crate::config::Topic;

/// A state that is reported once, and again only after it has ended and returned.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// Identifies it within its topic. It is stored, so it must hold no content.
    pub key: String,
    /// What is wrong and what to do, in one line. It is TLP:GREEN.
    pub text: String,
    /// Seconds that it must last before it is reported.
    pub after_s: u64,
}

/// The source of [`Topic::Reviews`], [`Topic::Expiry`] and [`Topic::Peers`].
pub trait Conditions: Send + Sync {
    /// The conditions of a topic that hold now. It may block.
    fn current(&self, topic: Topic) -> Result<Vec<Condition>, ServiceError>;
}
