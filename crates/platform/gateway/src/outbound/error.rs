//! Why an outbound request failed.

use std::error::Error as StdError;
use std::path::PathBuf;

use cresset_protocol::diagnostic::{Diagnostic, Problem};
use thiserror::Error;

pub(super) const QUOTE_CHARS_MAX: usize = 200;

/// A name that resolves to blocked addresses only.
#[derive(Debug, Error)]
#[error("`{0}` does not resolve to a public address")]
pub(super) struct BlockedName(pub(super) String);

/// Why an outbound request failed.
#[derive(Debug, Error)]
#[error("{}", self.problem())]
pub enum OutboundError {
    /// The server's URL is invalid.
    #[error("invalid URL `{0}`: expected one like https://misp.example, without user, `?` or `#`")]
    Address(String),
    /// The proxy's URL is invalid.
    #[error("invalid proxy URL `{0}`: expected one like http://proxy.example:3128")]
    Proxy(String),
    #[error("invalid host `{0}`: expected a name or an IP address")]
    Host(String),
    /// A proxy is configured for a protocol other than HTTP.
    #[error("`proxy` works for HTTPS only")]
    ProxyUnsupported,
    /// The client certificate or its key is unusable.
    #[error("`{}` and `{}` must hold a client certificate and its key in PEM", .0.display(), .1.display())]
    Identity(PathBuf, PathBuf),
    /// Only one of the client certificate and its key is configured.
    #[error("`certificate` and `key` must be set together")]
    IncompleteIdentity,
    /// The address is not on the allow-list.
    Blocked(String),
    /// The file of certificates is unusable.
    #[error("`{}` holds no usable certificate in PEM", .0.display())]
    Authority(PathBuf),
    /// There is no trust anchor.
    NoAuthorities,
    #[error("TLS cannot be set up for outbound calls")]
    Tls(#[from] rustls::Error),
    /// The server's certificate is not accepted.
    Untrusted(rustls::Error),
    /// The server took too long.
    #[error("the server did not answer in time")]
    Timeout,
    /// The response exceeds its limit.
    #[error("the response has more than {0} bytes")]
    TooLarge(usize),
    /// The server redirects.
    Redirect(String),
    /// The connection failed.
    #[error("no answer: {0}")]
    Connection(String),
}

impl Diagnostic for OutboundError {
    /// Explains to the operator why a request from the hub to another server failed.
    ///
    /// Where a setting of that connection can fix the failure, the message comes with a hint that names it.
    fn problem(&self) -> Problem {
        match self {
            // Private addresses are refused unless the operator has allowed their network.
            Self::Blocked(host) => Problem::hinted(
                format!("`{host}` is not on the public internet"),
                "if that is right, name its network in `networks` of this connection",
            ),
            Self::NoAuthorities => Problem::hinted(
                "this system has no list of certificate authorities",
                "set `ca` of this connection to a file with a CA certificate",
            ),
            Self::Untrusted(error) => {
                Problem::hinted(error, "set `ca` to the server's authority, or to its own certificate")
            }
            Self::Redirect(url) => Problem::hinted(
                format!("the server redirects to `{url}`, which is not followed"),
                "configure the server's final URL",
            ),

            // These have their whole message in their `#[error]` attribute.
            Self::Address(..)
            | Self::Proxy(..)
            | Self::Host(..)
            | Self::ProxyUnsupported
            | Self::Identity(..)
            | Self::IncompleteIdentity
            | Self::Authority(..)
            | Self::Tls(..)
            | Self::Timeout
            | Self::TooLarge(..)
            | Self::Connection(..) => Problem::new(self),
        }
    }
}

impl OutboundError {
    pub(super) fn from_reqwest(error: reqwest::Error) -> Self {
        // The URL may hold a key.
        let error = error.without_url();
        let mut cause: Option<&(dyn StdError + 'static)> = Some(&error);
        let mut deepest = String::new();
        while let Some(fault) = cause {
            if let Some(BlockedName(name)) = fault.downcast_ref() {
                return Self::Blocked(name.clone());
            }
            deepest = fault.to_string();
            cause = fault.source();
        }

        if error.is_timeout() {
            return Self::Timeout;
        }
        Self::Connection(deepest.chars().take(QUOTE_CHARS_MAX).collect())
    }
}
