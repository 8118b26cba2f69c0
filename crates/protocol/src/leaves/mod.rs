//! Leaves and the records that they commit to, used by logs, envelopes and objects. Re-exported from [`crate::log`].

pub mod kinds;
pub mod leaf;
pub mod record;
