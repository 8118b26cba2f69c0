//! When a hub's monthly encryption keys begin.

use cresset_protocol::ids::{KeyPeriod, SECONDS_PER_DAY, UnixSeconds};

/// How long a hub uses each encryption key.
pub(super) const PERIOD_S: u64 = 31 * SECONDS_PER_DAY;
/// How far ahead encryption keys are listed.
pub(super) const AHEAD_S: u64 = 366 * SECONDS_PER_DAY;

/// Lists the numbers and beginnings of the periods from `first`, which begins at `from`, that begin before `until`.
pub(super) fn plan_periods(first: KeyPeriod, from: UnixSeconds, until: UnixSeconds) -> Vec<(KeyPeriod, UnixSeconds)> {
    let numbers = (first.0..).map(KeyPeriod);
    let beginnings = (from.0..until.0).step_by(PERIOD_S as usize).map(UnixSeconds);
    numbers.zip(beginnings).collect()
}
