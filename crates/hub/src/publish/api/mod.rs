//! The ways into publishing: commands, files, feeds, attachments and gateways.

pub(super) mod attachment;
pub(super) mod contributions;
pub(super) mod drafts;
pub mod feed;
pub mod file;
pub(super) mod follow_up;
pub(super) mod gateways;
pub(super) mod owners;
pub mod submit;
