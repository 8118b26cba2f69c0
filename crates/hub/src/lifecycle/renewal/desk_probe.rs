//! The result of the hub's last contact with the issuing service.

/// Whether the issuing service worked when the hub last called it, which it does at least daily.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeskProbe {
    /// The service's `HOST:PORT`.
    pub address: String,
    /// Why the call failed.
    pub error: Option<String>,
}
