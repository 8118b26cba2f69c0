//! Lets any feature ask whether the block lists hold a value back, without depending on the feature that builds them.

use std::sync::{Arc, OnceLock, Weak};

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;

/// The limit on how many values a source may add to the block lists in a day.
pub trait GrowthLimit: Send + Sync {
    /// Says why the limit keeps an object's value, in canonical form, out of the lists; `None` if it does not. Blocks.
    fn explain_exclusion(&self, object: &ObjectUuid, value: &str) -> Result<Option<String>, ServiceError>;
}

/// Refers to the hub's [`GrowthLimit`], once its feature exists. Cheap to clone.
#[derive(Clone, Default)]
pub struct GrowthLimitHandle(Arc<OnceLock<Weak<dyn GrowthLimit>>>);

impl GrowthLimitHandle {
    /// Sets the limit. Only the first call counts.
    pub fn register(&self, limit: Weak<dyn GrowthLimit>) {
        self.0.get_or_init(|| limit);
    }

    /// See [`GrowthLimit::explain_exclusion`].
    pub fn explain_exclusion(&self, object: &ObjectUuid, value: &str) -> Result<Option<String>, ServiceError> {
        match self.0.get().and_then(Weak::upgrade) {
            Some(limit) => limit.explain_exclusion(object, value),
            None => Ok(None),
        }
    }
}
