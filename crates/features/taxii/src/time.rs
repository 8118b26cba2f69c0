//! The time at which an object was added.

use std::fmt;

use jiff::Timestamp;
use minicbor::{Decode, Encode};

pub(crate) const MICROS_PER_SECOND: u64 = 1_000_000;
const MICROS_PER_MILLISECOND: u64 = 1_000;

/// Microseconds since 1970, the precision of TAXII's timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct UnixMicros(#[n(0)] pub(crate) u64);

impl UnixMicros {
    pub(crate) fn now() -> Self {
        Timestamp::now().into()
    }

    pub(crate) fn saturating_add(self, micros: u64) -> Self {
        Self(self.0.saturating_add(micros))
    }

    pub(crate) fn round_up_to_millisecond(self) -> Self {
        Self(self.0.checked_next_multiple_of(MICROS_PER_MILLISECOND).unwrap_or(self.0))
    }

    /// The time in milliseconds, which STIX 2.0 requires and 2.1 allows.
    pub(crate) fn to_stix_time(self) -> String {
        format!("{:.3}", self.to_timestamp())
    }

    /// A string key that sorts chronologically.
    pub(crate) fn to_key(self) -> String {
        format!("{:016x}", self.0)
    }

    pub(crate) fn from_key(key: &str) -> Option<Self> {
        u64::from_str_radix(key, 16).ok().map(Self).filter(|time| time.to_key() == key)
    }

    pub(crate) fn to_timestamp(self) -> Timestamp {
        i64::try_from(self.0).ok().and_then(|micros| Timestamp::from_microsecond(micros).ok()).unwrap_or(Timestamp::MAX)
    }
}

impl From<Timestamp> for UnixMicros {
    fn from(time: Timestamp) -> Self {
        Self(time.as_microsecond().try_into().unwrap_or(0))
    }
}

impl fmt::Display for UnixMicros {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:.6}", self.to_timestamp())
    }
}
