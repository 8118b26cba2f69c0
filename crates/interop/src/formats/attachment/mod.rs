//! The manifest of an attachment (`protocol-spec/20-attachments.md`).
//!
//! A [`Manifest`] describes a large file that stays at its origin. Its object also holds the file's [`ContentKey`], which is in no
//! rebuilt document.

mod format;
mod key;
mod manifest;
mod schema;

pub use format::AttachmentFormat;
pub use key::{ContentKey, without_key};
pub use manifest::{
    ATTACHMENT_BYTES_MAX, ATTACHMENT_MEDIA_TYPE, AttachmentDescription, AttachmentKind, Manifest, NAME_BYTES_MAX,
};
