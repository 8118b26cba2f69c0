//! Ends the earlier versions that a new one replaces or restricts.

pub(crate) mod notices;
pub(crate) mod restriction;
