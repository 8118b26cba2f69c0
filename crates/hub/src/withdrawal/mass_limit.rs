//! The limit on withdrawals, so that a stolen key cannot have every hub delete what it holds.

use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};

use super::{Class, WithdrawalCase};
use crate::tables::Table;

const WINDOW_S: u64 = SECONDS_PER_DAY;
/// The limit is one per cent of the origin's log, within these bounds.
const LIMIT_MIN: u64 = 10;
const LIMIT_MAX: u64 = 100;

/// Deletions that one hub or partner requested within the window. Uses the local clock, as an attacker could backdate leaves.
#[derive(Default, Encode, Decode)]
#[cbor(map)]
pub(super) struct RecentWithdrawals {
    /// Objects, so that one with many versions counts once.
    #[n(0)]
    objects: Vec<(UnixSeconds, ObjectUuid)>,
    /// Envelopes that this hub only relays.
    #[n(1)]
    envelopes: Vec<UnixSeconds>,
    /// Relayed envelopes of the class error, which include superseded ones. Absent in the rows of releases up to 0.4.0.
    #[n(2)]
    corrections: Option<Vec<UnixSeconds>>,
}

impl RecentWithdrawals {
    pub(super) fn load(store: &Store, origin: &str, now: UnixSeconds) -> Result<Self, StoreError> {
        let mut recent: Self = Table::RecentWithdrawals.open(store).get_cbor(origin)?.unwrap_or_default();
        recent.objects.retain(|(at, _)| at.0.saturating_add(WINDOW_S) > now.0);
        recent.envelopes.retain(|at| at.0.saturating_add(WINDOW_S) > now.0);
        recent.corrections.get_or_insert_default().retain(|at| at.0.saturating_add(WINDOW_S) > now.0);
        Ok(recent)
    }

    pub(super) fn count_case(&mut self, case: &WithdrawalCase, now: UnixSeconds) {
        match &case.object {
            None if case.class.0 == Class::Error => push_bounded(self.corrections.get_or_insert_default(), now),
            None => push_bounded(&mut self.envelopes, now),
            Some(object)
                if case.class.0 != Class::Error && self.objects.iter().all(|(_, uuid)| *uuid != object.uuid) =>
            {
                push_bounded(&mut self.objects, (now, object.uuid));
            }
            Some(_) => {}
        }
    }

    /// Whether too many objects are to be destroyed.
    pub(super) fn exceeds_mass_limit(&self, log_size: u64) -> bool {
        self.objects.len() as u64 > daily_limit(log_size)
    }

    /// Whether a case needs confirmation. Relayed envelopes count separately, so that routine corrections never delay an erasure.
    pub(super) fn requires_confirmation(&self, case: &WithdrawalCase, log_size: u64) -> bool {
        match case.object {
            Some(_) => case.class.0 != Class::Error && self.exceeds_mass_limit(log_size),
            None if case.class.0 == Class::Error => {
                self.corrections.as_ref().map_or(0, Vec::len) as u64 > daily_limit(log_size)
            }
            None => self.envelopes.len() as u64 > daily_limit(log_size),
        }
    }

    pub(super) fn add_to_batch(&self, origin: &str, update: &mut WithdrawalBatch) {
        update.cursors.push(Table::RecentWithdrawals.cbor_row(origin, self));
    }
}

fn daily_limit(log_size: u64) -> u64 {
    (log_size / 100).clamp(LIMIT_MIN, LIMIT_MAX)
}

/// Appends an item, keeping only as many as are needed to detect that the limit is exceeded.
fn push_bounded<T>(list: &mut Vec<T>, item: T) {
    if list.len() as u64 > LIMIT_MAX {
        list.remove(0);
    }
    list.push(item);
}
