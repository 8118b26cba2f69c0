//! Formats and state machines of the Cresset consortium protocol.
//!
//! Holds the Merkle log (leaves, notes, checkpoints, proofs, the writer), envelopes' headers, markings and the attribute
//! tree, the roster, and the sync engine. `protocol-spec/` is the normative text of everything encoded here.
//!
//! Invariants: one canonical encoding per value ([`codec`]); every size and count from outside has a name in [`limits`];
//! a state machine takes bytes and a time and returns values and commands.
//!
//! Deliberately absent: I/O, clock, randomness, ciphers, private keys. Hashing is done here ([`hash`]); signatures are
//! verified through [`signing::SignatureVerifier`] only.
//!
//! # Example
//!
//! Merge the markings of an event and its attribute. The stricter label wins.
//!
//! ```
//! use cresset_protocol::object::marking::{Marking, Tlp};
//!
//! let marking = Marking::new(Tlp::Green).merge(&Marking::new(Tlp::Amber));
//! assert_eq!(marking.tlp, Tlp::Amber);
//! assert!(marking.at_least_as_strict_as(&Marking::new(Tlp::Green)));
//! ```

pub mod codec;
pub mod csv;
pub mod diagnostic;
pub mod domain;
pub mod duration;
pub mod envelope;
pub mod hash;
pub mod ids;
mod leaves;
pub mod limits;
pub mod log;
pub mod membership;
mod named_enum;
pub mod object;
pub mod signing;
pub mod suite;
pub mod sync;
