//! Names withdrawn publications for a transfer that has lost the record of what it sent.
//!
//! A restored hub cannot recover an object that was withdrawn meanwhile, so it knows the withdrawn leaf but not the UUID.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use cresset_federation::{BlindWithdrawal, PublicationDigest};
use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRef, ObjectStatus};

use super::{WithdrawalCase, Withdrawals};

impl Withdrawals {
    /// A counter that changes whenever a withdrawal is applied. It resets on restart.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// Withdrawals since `withdrawn_since` of objects published by `published_until`, newest first. Skips tracked copies.
    pub fn list_withdrawals_of_untracked_copies(
        &self,
        withdrawn_since: UnixSeconds,
        published_until: UnixSeconds,
        is_tracked: impl Fn(&ObjectRef) -> Result<bool, StoreError>,
    ) -> Result<Vec<BlindWithdrawal>, StoreError> {
        let mut cases = self.list_cases()?;
        cases.retain(|case| case.since >= withdrawn_since);
        cases.sort_by_key(|case| Reverse(case.since));

        let mut withdrawals = Vec::new();
        for case in cases {
            if let Some(object) = &case.object
                && is_tracked(object)?
            {
                continue;
            }
            if let Some(publication) = self.find_publication_digest(&case, published_until)? {
                withdrawals.push(BlindWithdrawal { publication, class: case.class });
            }
        }
        Ok(withdrawals)
    }

    fn find_publication_digest(
        &self,
        case: &WithdrawalCase,
        until: UnixSeconds,
    ) -> Result<Option<PublicationDigest>, StoreError> {
        let leaf = match self.store.logs.entry(&case.log, case.index) {
            Err(StoreError::OutOfRange { .. } | StoreError::Gap { .. }) => return Ok(None),
            entry => entry?.leaf,
        };
        if leaf.time > until {
            return Ok(None);
        }

        if case.origin != self.log.me {
            return Ok(Some(PublicationDigest::from_leaf(&leaf.hash())));
        }

        // Skip dropped copies: a re-imported version has the same root and must not be withdrawn.
        let copy = case.load_copy(&self.store)?.filter(|copy| copy.standing == ObjectStatus::Withdrawn);
        Ok(copy.map(|copy| PublicationDigest::from_root(&copy.object_root)))
    }
}
