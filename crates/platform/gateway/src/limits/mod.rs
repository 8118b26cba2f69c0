//! Limits that keep one client from starving the others, or from learning something by timing.

mod connections;
mod padding;
mod prefix;
mod proxies;
mod rate;
mod responses;
mod semaphores;
mod timeout;

pub(crate) use connections::ConnectionLimit;
pub use padding::{pad_latency, pad_search_latency, search_with_padded_latency};
pub(crate) use prefix::client_prefix;
pub(crate) use proxies::TrustedProxies;
pub(crate) use rate::{RateLimit, build_rate_quota};
pub(crate) use responses::ResponseLimit;
pub use semaphores::KeyedSemaphore;
pub(crate) use timeout::enforce_handler_timeout;
