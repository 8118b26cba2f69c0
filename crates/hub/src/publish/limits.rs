//! Limits on holds and direct deliveries.

pub(crate) const HOLD_SECONDS_MAX: u64 = 7 * 86_400;

pub(super) const DELIVERY_BYTES_MAX: u64 = 16 << 20;
