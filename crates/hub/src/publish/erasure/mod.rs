//! Removes erased values from documents.

pub(crate) mod redaction;
