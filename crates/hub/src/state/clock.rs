//! The machine's clocks.

use std::sync::Arc;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use cresset_network::transport::Clock;
use cresset_protocol::ids::UnixSeconds;

/// The machine's clock. A time before 1970 counts as 1970.
pub fn system_clock() -> Clock {
    Arc::new(|| UnixSeconds(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs())))
}

/// Seconds since an arbitrary moment. Setting the wall clock does not affect it.
pub type MonotonicClock = Arc<dyn Fn() -> u64 + Send + Sync>;

/// The machine's monotonic clock.
pub fn monotonic_clock() -> MonotonicClock {
    let start = Instant::now();
    Arc::new(move || start.elapsed().as_secs())
}
