//! Listener errors.

use std::net::SocketAddr;
use std::path::PathBuf;

use cresset_hub::state::data_dir::DataDirError;
use thiserror::Error;

/// Why the listener could not be opened.
#[derive(Debug, Error)]
pub enum ListenerError {
    /// The address is in use or not local.
    #[error("cannot listen on {address}")]
    Address {
        address: SocketAddr,
        /// The cause.
        source: std::io::Error,
    },
    /// A file cannot be read or written.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// A file holds no certificate or key in PEM.
    #[error("`{}` holds no usable {what} in PEM", path.display())]
    Pem {
        /// The file.
        path: PathBuf,
        /// What it should hold.
        what: &'static str,
    },
    /// Only one of certificate and key is configured.
    #[error("[national] names a certificate without its key, or a key without its certificate")]
    IncompleteIdentity,
    /// The self-signed certificate cannot be saved.
    #[error("cannot save the HTTPS certificate")]
    Save(#[from] DataDirError),
    /// No certificate could be generated.
    #[error("cannot generate an HTTPS certificate")]
    Generate(#[from] rcgen::Error),
    /// Certificate and key do not match, or rustls rejects them.
    #[error("the HTTPS certificate cannot be used")]
    Tls(#[from] rustls::Error),

    /// The authorities of client certificates are unusable.
    #[error("`{}` contains no usable CA certificate for verifying client certificates", path.display())]
    ClientAuthority {
        /// The file.
        path: PathBuf,
    },
}

impl ListenerError {
    /// What to do next.
    pub fn hint(&self) -> &'static str {
        match self {
            Self::Address { .. } => "set [national] listen to a free address of this machine",
            Self::File { .. } | Self::Save(_) => "the hub's user must be able to read the file; see [national]",

            _ => "omit `certificate` and `key` from [national] to use a self-signed certificate",
        }
    }
}
