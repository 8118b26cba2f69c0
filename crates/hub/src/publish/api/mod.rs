//! The ways into publishing: commands, files, feeds, attachments and gateways.

mod attachment;
pub(super) mod contributions;
pub mod feed;
pub mod file;
mod follow_up;
pub(super) mod gateways;
pub mod submit;
