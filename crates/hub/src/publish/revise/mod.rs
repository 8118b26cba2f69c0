//! Publishes stored objects again: corrected, requeued, or for a hub that missed them.

pub(crate) mod republish;
pub(crate) mod resend;
pub(crate) mod revision;
