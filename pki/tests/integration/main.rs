//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod associates;
mod ceremony;
mod certificates;
mod consortium;
mod hostile;
mod invitations;
mod issuing_path;
mod log_end;
mod mailbox;
mod openings;
mod packets;
mod partners;
mod recovery;
mod root;
mod roster_life;
mod softtoken;
mod support;
mod token_checks;
mod workdir;
