//! The result of the hub's last contact with the issuing service.

use cresset_protocol::ids::UnixSeconds;

/// Whether the issuing service worked when the hub last called it, which it does at least daily.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeskProbe {
    /// The service's `HOST:PORT`.
    pub address: String,
    /// When the hub called.
    pub at: UnixSeconds,
    /// When a call last succeeded, if one has since the hub started.
    pub last_success: Option<UnixSeconds>,
    /// Why the call failed.
    pub error: Option<String>,
}

impl DeskProbe {
    /// A warning for operators if the call failed.
    pub fn warning(&self) -> Option<String> {
        let error = self.error.as_ref()?;
        Some(format!("automatic renewal through the issuing service at {} fails: {error}", self.address))
    }
}
