//! Removes erased values from documents.

pub(crate) mod eraser;
pub(crate) mod redaction;
