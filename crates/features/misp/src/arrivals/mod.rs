//! Remembers when each event and attribute became visible to an account with arrival times.
//!
//! A request compares what the account sees with this record, and dates the differences. No code needs to know their cause.

mod store;
mod times;

pub(crate) use self::times::{Arrival, Arrivals, AttributeTimes, Timeline};
pub(crate) use store::ArrivalStore;
