//! The wall clock.

use std::time::{SystemTime, UNIX_EPOCH};

use cresset_network::transport::Clock;
use cresset_protocol::ids::UnixSeconds;

/// The machine's clock. A time before 1970 counts as 1970.
pub fn system_clock() -> Clock {
    std::sync::Arc::new(|| {
        UnixSeconds(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |elapsed| elapsed.as_secs()))
    })
}
