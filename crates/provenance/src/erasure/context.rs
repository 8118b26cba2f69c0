//! What a secret belongs to.

use cresset_protocol::domain::AT_REST;

/// Authenticated with a secret, so that it opens nowhere else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Context(Vec<u8>);

impl Context {
    pub(crate) fn new(parts: &[&[u8]]) -> Self {
        Self(parts.concat())
    }

    /// Of a secret in one row.
    pub(crate) fn whole(&self) -> Vec<u8> {
        AT_REST.message(&[&self.0])
    }

    /// Of one in pieces: no piece can pass for the whole.
    pub(crate) fn pieces(&self) -> Vec<u8> {
        AT_REST.message(&[b"pieces", &self.0])
    }
}
