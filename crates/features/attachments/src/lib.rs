//! Large files that travel outside envelopes: encrypted, fetched on demand and erasable (`protocol-spec/20-attachments.md`).
//!
//! [`AttachmentService`] lists, fetches, reads and drops content, and accepts new content through [`UploadService`]. Its background tasks serve
//! other hubs and delete the content of destroyed attachments.
//!
//! Each attachment is one file of ciphertext. Its key is only in the manifest, or in the encrypted entry of an unfinished upload.
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

pub mod backup;
pub mod commands;
mod config;
mod context;
mod control;
mod directory;
mod fetch;
mod file;
mod https;
mod pages;
mod serve;
mod service;
mod status;
#[cfg(test)]
mod tests;
mod upload;
mod writer;

pub use config::AttachmentsConfig;
pub use cresset_interop::attachment::{ATTACHMENT_BYTES_MAX, AttachmentDescription, AttachmentKind, Manifest};
pub use https::{AttachmentDownload, AttachmentRoutes, AttachmentSummary, ContentState};
pub use service::{AttachmentService, OpenedAttachment};
pub use status::{Attachment, AttachmentMetrics, AttachmentSelection, ContentAvailability, ContentDamage};
pub use upload::{AppendError, FinishUploadOptions, NewUpload, UploadService, UploadStatus, Uploader};
