//! The two-person rule: for overriding the start-up check when the anti-rollback fence is lost and too few hubs respond, for
//! accepting a roster without the old quorum, and for a policy that drops a second-person rule.
//!
//! Signing from an old state forks the log permanently, so one person is not enough, and nobody can do it while a peer
//! is known to be ahead.
//!
//! [`SecondPersonRule`] says who counts as a person where policy requires two for a release.

use cresset_protocol::ids::UnixSeconds;
use parking_lot::Mutex;

use crate::activity::AccountId;
use crate::config::SecondPersonRule;
use crate::error::ServiceError;

/// Marks a user number in a record as a console account. Unix user ids do not use this bit.
pub const CONSOLE_USER_BIT: u32 = 1 << 31;

/// Derives the number that identifies an account in recorded actions, in place of the command line's Unix user id. The top bit is
/// set, unlike in Unix user ids. Two accounts that collide count as one person, which at worst blocks a second approval.
pub fn derive_user_number(account: &AccountId) -> u32 {
    let [a, b, c, d, ..] = *account.as_bytes();
    u32::from_be_bytes([a, b, c, d]) | CONSOLE_USER_BIT
}

/// Seconds within which the second approval must follow.
const APPROVAL_LIFE_S: u64 = 600;

crate::states! {
    /// How somebody has proved who they are.
    #[derive(Default)]
    SignInMethod {
        /// As a Unix user at the control socket.
        UnixUser = "unix-user",
        /// By a one-time link, which any operator can make for any account.
        #[default]
        Link = "link",
        /// With a client certificate.
        Certificate = "certificate",
        /// By OpenID Connect.
        Oidc = "oidc",
    }
}

impl SecondPersonRule {
    /// Whether somebody who signed in like this counts as one of the two people.
    pub fn accepts_method(self, method: SignInMethod) -> bool {
        self == Self::Any || matches!(method, SignInMethod::Certificate | SignInMethod::Oidc)
    }

    /// Fails unless the sign-in method [counts](Self::accepts_method).
    pub fn require_accepted_method(self, method: SignInMethod) -> Result<(), ServiceError> {
        if !self.accepts_method(method) {
            return Err(ServiceError::usage_error(
                "the two-person rule counts only people who signed in by OIDC or certificate",
            )
            .with_hint("sign in to the console in one of these ways; `second_person` in [policy] requires it"));
        }
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorApproval {
    /// The Unix user at the other end of the control socket.
    pub uid: u32,
    /// What is approved. Two approvals count together only if this is equal.
    pub about: String,
    pub reason: String,
    /// The time of the approval.
    pub at: UnixSeconds,
}

/// The result of an approval.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TwoPersonOutcome {
    /// Another operator must approve before a deadline.
    First {
        /// The deadline.
        until: UnixSeconds,
    },
    /// Two operators approved.
    Both { first: OperatorApproval },
}

/// Holds the first approval until it expires.
#[derive(Debug, Default)]
pub struct TwoPersonRule(Mutex<Option<OperatorApproval>>);

impl TwoPersonRule {
    /// Records an approval. A second one by the same user only replaces the first.
    pub fn record_approval(&self, approval: OperatorApproval) -> TwoPersonOutcome {
        let mut pending = self.0.lock();
        if let Some(first) = pending.take()
            && is_unexpired(&first, approval.at)
            && first.uid != approval.uid
            && first.about == approval.about
        {
            return TwoPersonOutcome::Both { first };
        }

        let until = UnixSeconds(approval.at.0.saturating_add(APPROVAL_LIFE_S));
        *pending = Some(approval);
        TwoPersonOutcome::First { until }
    }

    /// The first approval, if it waits for a second.
    pub fn pending_approval(&self, now: UnixSeconds) -> Option<OperatorApproval> {
        self.0.lock().clone().filter(|approval| is_unexpired(approval, now))
    }
}

fn is_unexpired(approval: &OperatorApproval, now: UnixSeconds) -> bool {
    now.0.saturating_sub(approval.at.0) <= APPROVAL_LIFE_S
}

#[cfg(test)]
mod tests {
    use super::*;

    fn word(uid: u32, at: u64) -> OperatorApproval {
        OperatorApproval { uid, about: String::new(), reason: format!("reason of {uid}"), at: UnixSeconds(at) }
    }

    #[test]
    fn it_takes_two_people_within_ten_minutes() {
        let operators = TwoPersonRule::default();
        assert_eq!(operators.record_approval(word(1, 0)), TwoPersonOutcome::First { until: UnixSeconds(600) });
        assert_eq!(operators.record_approval(word(1, 100)), TwoPersonOutcome::First { until: UnixSeconds(700) });
        assert_eq!(operators.pending_approval(UnixSeconds(700)), Some(word(1, 100)));
        assert_eq!(operators.record_approval(word(2, 701)), TwoPersonOutcome::First { until: UnixSeconds(1_301) });
        assert_eq!(operators.record_approval(word(1, 1_301)), TwoPersonOutcome::Both { first: word(2, 701) });
        // A pair of approvals can be used only once.
        assert!(matches!(operators.record_approval(word(2, 1_302)), TwoPersonOutcome::First { .. }));
        let other = OperatorApproval { about: "something else".to_owned(), ..word(1, 1_303) };
        assert!(matches!(operators.record_approval(other), TwoPersonOutcome::First { .. }));
    }
}
