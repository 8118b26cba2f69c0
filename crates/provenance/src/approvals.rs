//! Who approved which plan, until the plan is too old to be executed.

use cresset_protocol::ids::PlanDigest;

use crate::error::Result;
use crate::schema::{Cf, Key};
use crate::store::Store;

impl Store {
    /// The approvals of a plan as the caller encoded them, ascending by user.
    ///
    /// # Errors
    /// The database's.
    pub fn approvals(&self, plan: &PlanDigest) -> Result<Vec<Vec<u8>>> {
        let rows = self.db.scan(Cf::Approval, plan.as_bytes(), None);
        rows.map(|row| row.map(|(_, approval)| approval.into_vec())).collect()
    }

    /// Keeps what one user said of a plan, and forgets the approvals that `is_over` names.
    ///
    /// # Errors
    /// The database's.
    pub fn put_approval(
        &self,
        plan: &PlanDigest,
        user: u32,
        approval: &[u8],
        is_over: impl Fn(&[u8]) -> bool,
    ) -> Result<()> {
        let mut batch = self.db.batch();
        for row in self.db.scan(Cf::Approval, &[], None) {
            let (key, value) = row?;
            if is_over(&value) {
                batch.delete(Cf::Approval, key);
            }
        }
        batch.put(Cf::Approval, Key::bytes(plan.as_bytes()).then(&user.to_be_bytes()), approval);
        batch.commit()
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
        store.put_approval(&old, 1, b"old", |_| false).unwrap();
        store.put_approval(&new, 2, b"second", |_| false).unwrap();
        store.put_approval(&new, 1, b"first", |approval| approval == b"old").unwrap();
        assert_eq!(store.approvals(&new).unwrap(), [b"first".to_vec(), b"second".to_vec()]);
        assert!(store.approvals(&old).unwrap().is_empty());
    }
}
