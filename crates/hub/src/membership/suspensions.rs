//! Accepting, storing and ending the suspensions that single officers order (`protocol-spec/05-membership.md`, 5.7).

use cresset_crypto::Verifier;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::SUSPENSION_INTERVAL_SECONDS;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionError, VerifiedSuspension};

use super::snapshot::StoredMembership;
use super::{Membership, MembershipError};

impl Membership {
    /// Verifies and applies officers' suspensions of hubs. A refused one does not block the others: the first
    /// refusal is returned after all valid ones are in force.
    pub fn accept_suspensions(&self, statements: &[SignedSuspension], now: UnixSeconds) -> Result<(), MembershipError> {
        let mut state = self.state.lock();
        let mut next = state.clone();
        next.suspensions.retain(|known| !has_suspension_cooldown_elapsed(known, now));

        // Add the valid statements that are new, and remember the first refusal.
        let known: Vec<&SignedSuspension> = state.suspensions.iter().map(VerifiedSuspension::signed).collect();
        let mut accepted = Vec::new();
        let mut first_refusal = None;
        for statement in statements.iter().filter(|statement| !known.contains(statement)) {
            match verify_and_add_suspension(&mut next, statement, now) {
                Ok(Some(suspension)) => {
                    log_suspension(&suspension, now);
                    accepted.push(suspension.signed().clone());
                }
                Ok(None) => {}
                Err(error) => first_refusal = first_refusal.or(Some(error)),
            }
        }

        if !accepted.is_empty() {
            let current: Vec<_> = next.suspensions.iter().map(|suspension| suspension.signed().clone()).collect();
            let views = self.build_snapshots(&next, now)?;

            // Apply before storing: a suspension must take effect even if the disk fails.
            self.install_state(&mut state, next, views);
            self.data_dir.set_suspensions(&current).map_err(MembershipError::NotKept)?;
            self.data_dir.add_past_suspensions(&accepted)?;
        }

        match first_refusal {
            Some(error) => Err(error.into()),
            None => Ok(()),
        }
    }

    /// Ends expired suspensions, and drops those that no longer need to be passed on.
    pub(crate) fn expire_suspensions(&self, now: UnixSeconds) {
        // A slow write holds the lock. Try again on the next tick, without blocking the caller.
        let Some(mut state) = self.state.try_lock() else { return };

        let snapshot = self.snapshot();
        let news = state.suspensions.iter().filter(|suspension| suspension.is_news(now)).count();
        if state.blocked_hubs(now) == snapshot.barred && news == snapshot.suspensions.len() {
            return;
        }

        let same = state.clone();
        match self.build_snapshots(&same, now) {
            Ok(views) => self.install_state(&mut state, same, views),
            Err(error) => tracing::error!(%error, "cannot apply the expiry of a suspension"),
        }
    }
}

/// Verifies a suspension and adds it to `state`. Returns `None` if it changes nothing.
fn verify_and_add_suspension(
    state: &mut StoredMembership,
    statement: &SignedSuspension,
    now: UnixSeconds,
) -> Result<Option<VerifiedSuspension>, SuspensionError> {
    let suspension = statement.verify(&state.chain, now, &Verifier)?;

    // An expired suspension changes nothing, and repeating it must not cause writes.
    if !suspension.is_news(now) {
        return Ok(None);
    }

    let is_new = state.suspensions.accept(suspension.clone())?;
    Ok(is_new.then_some(suspension))
}

/// Whether a suspension is too old to stop the officer from issuing another.
fn has_suspension_cooldown_elapsed(suspension: &VerifiedSuspension, now: UnixSeconds) -> bool {
    now.0.saturating_sub(suspension.body().issued.0) >= SUSPENSION_INTERVAL_SECONDS
}

fn log_suspension(suspension: &VerifiedSuspension, now: UnixSeconds) {
    let body = suspension.body();
    if now < body.until {
        let until = body.until.0;
        let reason = &body.reason;
        tracing::warn!(hub = %body.hub, officer = body.role, until, reason, "an officer suspends a hub");
    } else {
        tracing::info!(hub = %body.hub, officer = body.role, "a suspension is lifted");
    }
}
