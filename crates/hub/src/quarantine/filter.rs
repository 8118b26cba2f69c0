//! Tells the store which versions are in quarantine, and when an earlier one may take their place.

use std::sync::{Arc, Weak};

use cresset_provenance::catalog::VersionFilter;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::{Store, StoreError};
use tokio::sync::watch;

use crate::catalog::superseded::{self, UnservedSuccessor};
use crate::log::LocalLog;
use crate::membership::MembershipSnapshot;
use crate::publish::derived::{decode_strictest_class, find_missing_restriction};

pub(crate) struct QuarantineFilter {
    membership: watch::Receiver<Arc<MembershipSnapshot>>,
    /// Weak, because the store owns its filter.
    store: Weak<Store>,
}

impl QuarantineFilter {
    /// Makes the hub's store follow its quarantines. Call it before anything reads an object.
    pub(crate) fn install(log: &LocalLog) {
        let filter = Self { membership: log.membership.subscribe(), store: Arc::downgrade(&log.store) };
        log.store.catalog.set_version_filter(Box::new(filter));
    }
}

impl VersionFilter for QuarantineFilter {
    fn excludes(&self, record: &ObjectRecord) -> bool {
        self.membership.borrow().is_quarantined(&record.origin, &record.object.log, record.object.index)
    }

    /// A restriction counts even if it is in quarantine, since it may be genuine.
    fn allows_fallback(&self, earlier: &ObjectRecord, later: &[ObjectRecord]) -> Result<bool, StoreError> {
        let Some(store) = self.store.upgrade() else { return Ok(false) };
        if later.iter().any(|version| may_restrict(version, earlier))
            || UnservedSuccessor::find_for_copy(&store, &earlier.object)?.is_some()
        {
            return Ok(false);
        }

        // Only the owner can compare the parts that this hub was not given.
        match store.logs.entry(&earlier.object.log, earlier.object.index) {
            Ok(entry) => Ok(!superseded::is_superseded_or_withdrawn(&store, &entry.leaf.hash())?),
            Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => Ok(false),
            Err(error) => Err(error),
        }
    }
}

/// Whether the records show that a later version may restrict an earlier one. Owners up to release 0.4.0 log no supersessions.
fn may_restrict(later: &ObjectRecord, earlier: &ObjectRecord) -> bool {
    // A single unit is the notice that the object is no longer shared with this hub.
    if later.units == 1 && earlier.units > 1 {
        return true;
    }

    let (Some(old), Some(new)) = (decode_strictest_class(earlier), decode_strictest_class(later)) else { return true };
    new.identifier_role > old.identifier_role || find_missing_restriction(&old, &new, later.stored).is_some()
}
