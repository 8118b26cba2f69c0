//! Gives the review queue access to the contributions, which are constructed later.

use std::sync::{Arc, OnceLock, Weak};

use cresset_hub::review::GatewayDrafts;
use cresset_protocol::ids::ObjectUuid;

use super::Contributions;

/// Holds the contributions weakly, because they hold the publisher, which holds the review queue.
#[derive(Default)]
pub struct DraftLookup(OnceLock<Weak<Contributions>>);

impl DraftLookup {
    /// Connects the lookup. Until then, it assumes that any object may have a contribution.
    pub fn attach(&self, contributions: &Arc<Contributions>) {
        self.0.get_or_init(|| Arc::downgrade(contributions));
    }
}

impl GatewayDrafts for DraftLookup {
    fn may_have_draft(&self, object: &ObjectUuid) -> bool {
        let contributions = self.0.get().and_then(Weak::upgrade);
        !contributions
            .is_some_and(|all| all.queue.list_entries_for_event(object).is_ok_and(|entries| entries.is_empty()))
    }
}
