//! The MISP gateway: MISP's REST API for PyMISP and unmodified MISP servers, and connectors that sync with MISP servers and feeds.
//!
//! It reads objects only through the hub's policy-enforcing reader, and publishes under the same rules as an operator. The MISP code
//! that needs no I/O is in `cresset_interop::misp`.
//!
//! The crate is internal to the node: its API may change in any release.

mod api;
mod arrivals;
pub mod commands;
pub mod connector;
pub mod contributions;
pub mod control;
mod erasure;
mod feature;
mod gateway;
mod ids;
mod local_tags;
mod pushed_clusters;
pub mod reader;
mod result_keys;

pub use self::ids::hub_uuid;
pub use gateway::{MispGateway, MispOpenError, ServerCopy, UPLOADS_MAX};
