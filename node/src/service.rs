//! Integration with the host: systemd notifications and the service user.

pub(crate) mod notify;
pub(crate) mod user;
