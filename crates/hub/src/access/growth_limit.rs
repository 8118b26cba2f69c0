//! Lets every output learn what the growth limit holds back, without depending on the feature that applies it.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::ObjectUuid;

use crate::error::ServiceError;

/// An object whose new values exceeded the limit. They wait for an operator, unless they are rejected.
pub struct HeldBackObject {
    /// Whether an operator has rejected them.
    pub is_rejected: bool,
    /// Whether a value, in canonical form, is one of them.
    pub has_value: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

/// The objects that are held back at one time.
pub type HeldBackObjects = Arc<BTreeMap<ObjectUuid, HeldBackObject>>;

/// The limit on how many values a source may add to the block lists in a day. Its methods block.
pub trait GrowthLimit: Send + Sync {
    /// The objects that it holds back. Without `needs_waiting`, those that only wait may be missing, which is cheaper.
    fn list_held_back(&self, needs_waiting: bool) -> Result<HeldBackObjects, ServiceError>;
}
