//! Policy bundles, who approved which plan, and the local access log.

use std::sync::Arc;

use cresset_protocol::ids::{PlanDigest, PolicyDigest};

use crate::db::{Db, reserve_number};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key, parse_trailing_number};

/// Policy bundles, approvals of plans and the access log.
pub struct Policies {
    pub(crate) db: Arc<Db>,
}

impl Policies {
    /// The approvals of a plan as the caller encoded them, ascending by user.
    pub fn approvals(&self, plan: &PlanDigest) -> Result<Vec<Vec<u8>>> {
        let rows = self.db.scan(Cf::Approval, plan.as_bytes(), None);
        rows.map(|row| row.map(|(_, approval)| approval.into_vec())).collect()
    }

    /// Stores a user's approval of a plan, and deletes all approvals for which `is_over` returns `true`.
    pub fn put_approval(
        &self,
        plan: &PlanDigest,
        user: u32,
        approval: &[u8],
        is_over: impl Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let mut batch = self.db.new_batch();
        for row in self.db.scan(Cf::Approval, &[], None) {
            let (key, value) = row?;
            if is_over(&value) {
                batch.delete(Cf::Approval, key);
            }
        }
        batch.put(Cf::Approval, Key::from_bytes(plan.as_bytes()).append(&user.to_be_bytes()), approval);
        batch.commit()
    }

    /// Stores a policy bundle, replacing a damaged copy.
    pub fn put_policy(&self, digest: &PolicyDigest, bundle: &[u8]) -> Result<()> {
        if self.policy(digest)?.as_deref() == Some(bundle) {
            return Ok(());
        }
        self.db.write(|batch| batch.put(Cf::Policy, digest, bundle))
    }

    /// A policy bundle.
    pub fn policy(&self, digest: &PolicyDigest) -> Result<Option<Vec<u8>>> {
        self.db.get(Cf::Policy, digest)
    }

    /// All policy bundles, by digest.
    pub fn policies(&self) -> Result<Vec<(PolicyDigest, Vec<u8>)>> {
        let rows = self.db.scan(Cf::Policy, &[], None);
        rows.map(|row| {
            let (key, value) = row?;
            let digest = PolicyDigest::try_from(&*key).map_err(|_| StoreError::Inconsistent { what: "policy" })?;
            Ok((digest, value.into_vec()))
        })
        .collect()
    }

    /// Appends to the local access log. Not synced: it must not slow reading down.
    pub fn put_access(&self, entry: &[u8]) -> Result<()> {
        let (_commit, mut batch) = self.db.begin_commit();
        let number = reserve_number(&mut batch, "access")?;
        batch.put(Cf::Access, Key::from_number(number), entry);
        batch.commit_unsynced()
    }

    /// Entries of the local access log from a number on, at most `limit`.
    pub fn accesses(&self, from: u64, limit: usize) -> Result<Vec<(u64, Vec<u8>)>> {
        let start = Key::from_number(from);
        let rows = self.db.scan(Cf::Access, &[], Some(start.as_ref())).take(limit);
        rows.map(|row| row.map(|(key, value)| (parse_trailing_number(&key).unwrap_or_default(), value.into_vec())))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_speaks_once_and_what_is_over_makes_room() {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::test_backend::open(dir.path());
        let [old, new] = [PlanDigest([1; 32]), PlanDigest([2; 32])];
        store.policies.put_approval(&old, 1, b"old", |_| false).unwrap();
        store.policies.put_approval(&new, 2, b"second", |_| false).unwrap();
        store.policies.put_approval(&new, 1, b"first", |approval| approval == b"old").unwrap();
        assert_eq!(store.policies.approvals(&new).unwrap(), [b"first".to_vec(), b"second".to_vec()]);
        assert!(store.policies.approvals(&old).unwrap().is_empty());
    }
}
