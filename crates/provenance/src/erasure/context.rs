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
        self.associated_data(Layout::Whole, Encoding::Plain)
    }

    /// No piece can pass for the whole, and no compressed plaintext for an uncompressed one.
    pub(super) fn associated_data(&self, layout: Layout, encoding: Encoding) -> Vec<u8> {
        let layout: &[u8] = if layout == Layout::Pieces { b"pieces" } else { b"" };
        let encoding: &[u8] = if encoding == Encoding::Lz4 { b"lz4" } else { b"" };
        AT_REST.message(&[encoding, layout, &self.0])
    }
}

/// Whether a ciphertext is all of a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Whole,
    Pieces,
}

/// What was done to a plaintext before it was encrypted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Plain,
    Lz4,
}
