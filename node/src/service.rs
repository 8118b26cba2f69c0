//! What a system service owes its host: state for systemd, and files that belong to the service user.

pub(crate) mod notify;
pub(crate) mod user;
