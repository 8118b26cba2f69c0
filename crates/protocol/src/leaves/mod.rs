//! Leaves and the records that they commit to: what logs, envelopes and objects all build on. Their public paths are in [`crate::log`].

pub mod kinds;
pub mod leaf;
pub mod record;
