//! Escrow: a copy of every secret that the token wraps, sealed to the offline recovery key (`protocol-spec/08-storage.md`).
//!
//! The seal is a file beside the wrapped secrets, so each backup has it. It has no signing key and no data key, so it
//! neither signs for the hub nor undoes an erasure.

mod error;
mod opened;
mod seal;
#[cfg(test)]
mod tests;

pub use error::EscrowError;
pub use opened::EscrowedKeys;
pub use seal::EscrowSeal;
