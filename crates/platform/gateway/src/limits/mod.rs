//! Limits that keep one client from starving the others, or from learning something by timing.

mod connections;
mod per_client;
mod responses;
mod timing;

pub(crate) use self::connections::{ConnectionLimit, TrustedProxies, client_prefix};
pub use self::per_client::KeyedSemaphore;
pub(crate) use self::per_client::{RateLimit, build_rate_quota};
pub(crate) use self::timing::enforce_handler_timeout;
pub use self::timing::{pad_latency, pad_search_latency, search_with_padded_latency};
pub(crate) use responses::ResponseLimit;
