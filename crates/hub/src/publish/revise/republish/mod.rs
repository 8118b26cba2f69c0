//! Publishes stored STIX documents again when their markings change. [`related`](crate::publish::intake::related) works out the markings.

mod answers;
mod propagate;
mod reassess;

pub use answers::MarkingAnswers;
pub(in crate::publish) use propagate::propagate_after_release;
pub(crate) use propagate::run_marking_propagation;
