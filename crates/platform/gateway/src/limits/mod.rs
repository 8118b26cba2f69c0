//! Limits that keep one client from starving the others, or from learning something by timing.

mod connections;
mod per_client;
mod proxies;
mod responses;
mod timing;

pub(crate) use connections::{ConnectionLimit, client_prefix};
pub use per_client::KeyedSemaphore;
pub(crate) use per_client::{RateLimit, build_rate_quota};
pub(crate) use proxies::TrustedProxies;
pub(crate) use responses::ResponseLimit;
pub(crate) use timing::enforce_handler_timeout;
pub use timing::{pad_latency, pad_search_latency, search_with_padded_latency};
