//! Remembers when each event and attribute became visible to an account with arrival times.
//!
//! A request compares what the account sees with this record, and dates the differences. No code needs to know their cause.

mod attributes;
mod events;
mod store;

pub(crate) use attributes::AttributeTimes;
pub(crate) use events::{Arrival, Arrivals, Timeline};
pub(crate) use store::ArrivalStore;
