//! Associated data for encryption at rest.

use cresset_protocol::domain::AT_REST;

/// Associated data that binds a ciphertext to its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncryptionContext(Vec<u8>);

impl EncryptionContext {
    pub(crate) fn new(parts: &[&[u8]]) -> Self {
        Self(parts.concat())
    }

    /// The associated data for an uncompressed secret stored in one row.
    pub(crate) fn plain_associated_data(&self) -> Vec<u8> {
        self.associated_data(CiphertextLayout::Whole, PlaintextEncoding::Plain)
    }

    /// Covers layout and encoding, so that a piece cannot be mistaken for a whole value, or compressed data for plain data.
    pub(super) fn associated_data(&self, layout: CiphertextLayout, encoding: PlaintextEncoding) -> Vec<u8> {
        let layout: &[u8] = if layout == CiphertextLayout::Pieces { b"pieces" } else { b"" };
        let encoding: &[u8] = if encoding == PlaintextEncoding::Lz4 { b"lz4" } else { b"" };
        AT_REST.message(&[encoding, layout, &self.0])
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum CiphertextLayout {
    Whole,
    Pieces,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PlaintextEncoding {
    Plain,
    Lz4,
}
