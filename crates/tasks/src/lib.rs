//! Tokio's ways to start work, compiled once for all callers. This crate is internal to the node.
//!
//! Tokio's functions are generic over the closure or future, so each call site compiles the whole task machinery again. These
//! erase that type first, and pass on the caller's [context](with_context).

mod blocking;
mod boxed;
mod context;

pub use blocking::{BlockingTask, block_in_place, spawn_blocking};
pub use boxed::{JoinSetExt, spawn};
pub use context::{bind_to_context, current_context, with_context};
