//! Partners, transfer files and proofs of origin: formats and their verification (`protocol-spec/18-transfers.md`).
//!
//! An exporter fills a [`TransferDraft`], closes it, logs its [`EncodedTransferRecord`]s and writes the [`ClosedTransfer`] file. An importer calls [`verify`] and gets a
//! [`Transfer`], whose objects each have an [`OriginProof`] for the hubs that receive them later. [`Partners`] says who may do either.
//!
//! There is no store and no clock here. The crate is internal to Cresset's programs: its API may change in any release.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod blind;
mod caching_verifier;
mod checkpoints;
mod cipher;
mod closed;
mod contents;
mod draft;
mod draft_error;
mod error;
mod heads;
mod imported_share;
mod inclusion;
mod key;
pub mod limits;
mod name;
mod origin;
mod partners;
mod record;
mod transferred_object;
mod verify;

pub use blind::{BlindWithdrawal, PublicationDigest};
pub use caching_verifier::CachingVerifier;
pub use cipher::DecryptingReader;
pub use closed::{ClosedTransfer, EncodedTransferRecord, LogState};
pub use contents::FileNumberRange;
pub use draft::{TransferDraft, TransferHeader};
pub use draft_error::DraftError;
pub use error::{DamagedFileError, FileError, FileErrorKind, ForeignFileError};
pub use heads::{PartnerLogHead, PartnerLogHeads};
pub use imported_share::{append_imported_share, extract_imported_share};
pub use inclusion::{LoggedLeaf, ProofError};
pub use key::{Fingerprint, KeyFileError, ReceiverKey, ReceiverKeyPair};
pub use name::{file_name, is_importable_file_name, partial_file_name};
pub use origin::{OriginError, OriginProof, VerifiedOrigin};
pub use partners::{BRIDGE_ROLE, Partner, PartnerLinkKind, Partners, PartnersError, TransferDenial};
pub use record::{ObjectItem, ReceivingHub, RecordError, TransferAudit, TransferItem, TransferShare, Withdrawal};
pub use transferred_object::TransferredObject;
pub use verify::{ImportContext, SendingHub, Transfer, verify, verify_plaintext};

#[cfg(test)]
mod tests;
