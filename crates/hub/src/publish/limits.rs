//! Limits on holds and direct deliveries.

/// Longest window.
pub(crate) const HOLD_SECONDS_MAX: u64 = 7 * 86_400;

/// The most publishes on hold.
pub(crate) const HOLDS_MAX: usize = 1_000;

/// Largest envelope that a direct delivery carries.
pub(super) const DELIVERY_BYTES_MAX: u64 = 16 << 20;
