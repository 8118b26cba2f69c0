//! Ends the earlier versions that a new one replaces or restricts.

pub(super) mod notices;
pub(crate) mod outdated_hubs;
pub(crate) mod restriction;
