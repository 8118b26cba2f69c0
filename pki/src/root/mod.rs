//! Replacing the root key: the new root makes an offer, the old root signs a handover, and the officers put that into a roster.

pub(crate) mod certificates;
pub(crate) mod commands;
pub(crate) mod handover;
pub(crate) mod review;
