//! Partners, transfer files and proofs of origin: formats and their verification (`protocol-spec/18-transfers.md`).
//!
//! An exporter fills a [`TransferDraft`], closes it, logs its [`EncodedTransferRecord`]s and writes the [`ClosedTransfer`] file. An importer calls [`verify`] and gets a
//! [`Transfer`], whose objects each have an [`OriginProof`] for the hubs that receive them later. [`Partners`] says who may do either.
//!
//! There is no store and no clock here. The crate is internal to Cresset's programs: its API may change in any release.

mod cipher;
mod contents;
mod draft;
mod error;
mod heads;
mod key;
pub mod limits;
mod origin;
mod partners;
mod record;
mod verify;

pub use self::contents::{BlindWithdrawal, FileNumberRange, PublicationDigest};
pub use self::draft::{ClosedTransfer, DraftError, EncodedTransferRecord, LogState, TransferDraft, TransferHeader};
pub use self::origin::{OriginError, OriginProof, VerifiedOrigin, append_imported_share, extract_imported_share};
pub use self::record::{
    ObjectItem, ReceivingHub, RecordError, TransferAudit, TransferItem, TransferShare, Withdrawal, file_name,
    is_importable_file_name, partial_file_name,
};
pub use self::verify::{ImportContext, SendingHub, Transfer, TransferredObject, verify, verify_plaintext};
pub use cipher::DecryptingReader;
pub use error::{DamagedFileError, FileError, FileErrorKind, ForeignFileError};
pub use heads::{PartnerLogHead, PartnerLogHeads};
pub use key::{Fingerprint, KeyFileError, ReceiverKey, ReceiverKeyPair};
pub use origin::{CachingVerifier, LoggedLeaf, ProofError};
pub use partners::{BRIDGE_ROLE, Partner, PartnerLinkKind, Partners, PartnersError, TransferDenial};

#[cfg(test)]
mod tests;
