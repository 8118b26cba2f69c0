//! Partners, transfer files and proofs of origin: formats and their verification (`protocol-spec/18-transfers.md`).
//!
//! An exporter fills a [`Draft`], closes it, logs its [`Record`]s and writes the [`Closed`] file. An importer calls [`verify`] and gets a
//! [`Transfer`], whose objects each have an [`OriginProof`] for the hubs that receive them later. [`Partners`] says who may do either.
//!
//! There is no store and no clock here. The crate is internal to Cresset's programs: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod blind;
mod cipher;
mod contents;
mod draft;
mod error;
mod heads;
mod inclusion;
mod kept;
mod key;
pub mod limits;
mod name;
mod origin;
mod partners;
mod record;
mod remembering;
mod verify;

pub use blind::{BlindWithdrawal, PublicationDigest};
pub use cipher::Decrypted;
pub use contents::Numbers;
pub use draft::{Closed, Draft, DraftError, Header, LogState, Record};
pub use error::{Cause, Damage, FileError, Foreign};
pub use heads::{Head, Heads};
pub use inclusion::{Logged, ProofError};
pub use kept::{add_kept_share, kept_share};
pub use key::{Fingerprint, KeyFileError, ReceiverKey, ReceiverKeyPair};
pub use name::{file_name, is_file_name, partial_file_name};
pub use origin::{Origin, OriginError, OriginProof};
pub use partners::{BRIDGE_ROLE, Barred, Link, Partner, Partners, PartnersError};
pub use record::{Item, ObjectItem, Receiver, RecordError, TransferAudit, TransferShare, Withdrawal};
pub use remembering::RememberingVerifier;
pub use verify::{Arrived, Known, Sender, Transfer, verify, verify_plaintext};

#[cfg(test)]
mod tests;
