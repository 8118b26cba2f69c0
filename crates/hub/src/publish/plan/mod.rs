//! Decides what each hub gets of an object, and what needs an approval or is refused.

pub(crate) mod backfill;
pub mod imported;
pub(super) mod planner;
pub(super) mod repeat;
pub mod saved_plan;
pub(crate) mod suppressed;
