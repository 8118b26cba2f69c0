//! Publishes stored objects again: corrected, recalled, or for a hub that missed them.

pub(crate) mod policy_change;
pub(crate) mod republish;
pub(crate) mod resend;
pub(crate) mod revision;
