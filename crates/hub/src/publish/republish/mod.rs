//! Publishes stored STIX documents again when their markings change. [`related`](super::related) works out the markings.

mod answers;
mod follow;
mod reassess;

pub use answers::MarkingAnswers;
pub(super) use follow::after_release;
pub(crate) use follow::run;
