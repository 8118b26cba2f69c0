//! Limits that keep one client from starving the others, or from learning something by timing.

mod connections;
mod proxies;
mod responses;

pub use connections::KeyedSemaphore;
pub(crate) use connections::{ConnectionLimit, RateLimit, build_rate_quota, client_prefix};
pub(crate) use proxies::TrustedProxies;
pub(crate) use responses::{LAZY_WAIT_MAX, ResponseLimit, enforce_handler_timeout};
pub use responses::{pad_latency, pad_search_latency, search_with_padded_latency};
