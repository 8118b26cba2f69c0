//! Keeps publishes that wait for a hold window or an embargo.

pub(super) mod conflicts;
pub mod embargo;
pub mod queue;

pub use queue::{
    HeldPublish, HoldError, cancel, list, load_document, load_plan_and_document, release_due_held_publishes,
};
