//! The manifest of an attachment (`protocol-spec/20-attachments.md`).
//!
//! A [`Manifest`] describes a large file that stays at its origin. Its object also holds the file's [`ContentKey`], which is in no
//! rebuilt document.

mod format;
mod manifest;

pub use self::manifest::{
    ATTACHMENT_BYTES_MAX, ATTACHMENT_MEDIA_TYPE, AttachmentDescription, AttachmentKind, ContentKey, Manifest,
    NAME_BYTES_MAX, without_key,
};
pub use format::AttachmentFormat;
