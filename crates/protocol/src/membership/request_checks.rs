//! Checks shared by all membership requests: a lifetime of 14 days, and proofs of possession.

use crate::diagnostic::ensure;
use crate::ids::UnixSeconds;
use crate::limits::{CLOCK_SKEW_SECONDS_MAX, ENROLMENT_SECONDS_MAX};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestAgeError {
    /// Older than 14 days.
    Expired,
    /// Dated in the future.
    FromTheFuture,
}

pub(super) fn check_age(created: UnixSeconds, now: UnixSeconds) -> Result<(), RequestAgeError> {
    ensure(created.0 <= now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX), RequestAgeError::FromTheFuture)?;
    ensure(now.0.saturating_sub(created.0) < ENROLMENT_SECONDS_MAX, RequestAgeError::Expired)?;
    Ok(())
}

/// Fails with the name of the first key whose possession is not proven.
pub(super) fn require_all_keys_proven(proofs: &[(&'static str, bool)]) -> Result<(), &'static str> {
    for &(key_name, is_proven) in proofs {
        ensure(is_proven, key_name)?;
    }
    Ok(())
}
