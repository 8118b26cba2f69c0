//! What a key is for. A name holds one key of one kind.

use minicbor::{CborLen, Decode, Encode};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode, CborLen)]
#[cbor(index_only)]
pub(crate) enum KeyKind {
    #[n(0)]
    P384,
    #[n(1)]
    MlDsa65,
    #[n(2)]
    MlDsa87,
    #[n(3)]
    Wrapping,
}

impl KeyKind {
    pub(crate) const ALL: [Self; 4] = [Self::P384, Self::MlDsa65, Self::MlDsa87, Self::Wrapping];

    /// Name used in file names, wrap contexts and messages.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::P384 => "p384",
            Self::MlDsa65 => "ml-dsa-65",
            Self::MlDsa87 => "ml-dsa-87",
            Self::Wrapping => "aes-256",
        }
    }
}
