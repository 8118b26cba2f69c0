//! The inbox row that is written together with a mirrored leaf.

use cresset_protocol::ids::UnixSeconds;
use minicbor::{Decode, Encode};

/// What a mirrored leaf still needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Awaits {
    /// The envelope's bytes.
    #[n(0)]
    Envelope,
    /// The audience key or its grant.
    #[n(1)]
    Key,
    /// Opening and the ingress decision.
    #[n(2)]
    Opening,
}

/// A leaf that is not dealt with yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct InboxEntry {
    /// What it needs.
    #[n(0)]
    pub awaits: Awaits,
    /// Attempts so far.
    #[n(1)]
    pub attempts: u32,
    /// When to try again.
    #[n(2)]
    pub next_try: UnixSeconds,
}

impl InboxEntry {
    /// A leaf that has just come.
    pub const fn new(awaits: Awaits) -> Self {
        Self { awaits, attempts: 0, next_try: UnixSeconds(0) }
    }
}
