//! The national side: HTTPS for the hub's own organisation and its constituents, on an address of its own. Nothing between
//! hubs ever runs over it, and nobody is anonymous here.
//!
//! [`accounts`] knows who may call, [`authenticate`] finds out who does, [`listener`] speaks TLS. [`reader`] gives what an account
//! may see of an object: the policy engine's answer for each unit, never a property of a route. [`misp`] speaks MISP's API; what it
//! takes in is published by the same [`Hub`] as everything else, under the same rules.

mod access;
pub(crate) mod account;
pub(crate) mod accounts;
mod administration;
mod answers;
pub(crate) mod api_key;
mod authenticate;
mod budget;
mod certificate;
pub(crate) mod contributions;
mod crowd;
pub(crate) mod default_pap;
mod drain;
mod incomplete;
pub(crate) mod link;
mod listener;
pub(crate) mod local_tags;
mod misp;
mod neighbourhood;
mod numbers;
pub(crate) mod openapi;
mod pace;
mod places;
mod pushed_clusters;
mod reader;
mod records;
mod refused;
mod routes;
mod shelf;
mod slices;
pub(crate) mod taxonomies;
pub(crate) mod tokens;

use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::sync::Arc;

use cresset_hub::state::data_dir::DataDirError;
use cresset_interop::misp::server::{Numbering, Organisation, Taxonomy, portable_uuid};
use cresset_protocol::ids::{HubId, ObjectUuid};
use thiserror::Error;
use tokio::sync::Semaphore;

use crate::hub::Hub;
use crate::parts::Parts;
use accounts::Accounts;
use budget::Budget;
use default_pap::DefaultPap;
use local_tags::LocalTags;
use places::Places;
use pushed_clusters::PushedClusters;
use shelf::Shelf;
use tokens::{Tokens, TokensError};

pub(crate) use listener::Listener;
pub(crate) use reader::look_ahead;
pub(crate) use routes::router;

/// Answers made at a time, each on a thread of its own: reading many objects is work for a processor, not for the network.
const READERS_MAX: usize = 4;

/// Events taken in at a time: all of each is in memory.
const UPLOADS_MAX: usize = 2;

/// Changes of accounts by an organisation's administrators: each is written to disk at once.
const ACCOUNT_CHANGES_PER_SECOND: NonZeroU32 = NonZeroU32::MIN;
const ACCOUNT_CHANGES_BURST: NonZeroU32 = NonZeroU32::new(60).expect("written out above zero");

/// What the routes share.
pub(crate) struct Side {
    parts: Arc<Parts>,
    hub: Arc<Hub>,
    accounts: Arc<Accounts>,
    tokens: Option<Arc<Tokens>>,
    local_tags: LocalTags,
    taxonomies: Vec<Taxonomy>,
    default_pap: DefaultPap,
    shelf: Shelf,
    drafts: Shelf,
    retired: reader::RetiredCache,
    clusters: PushedClusters,
    numbering: Numbering,
    readers: Arc<Semaphore>,
    uploads: Arc<Semaphore>,
    /// Documents on their way in, for each organisation: whoever sends slowly holds up their own.
    arriving: Places<ObjectUuid>,
    /// Changes of accounts by organisations themselves.
    account_changes: Budget<ObjectUuid>,
}

impl Side {
    pub(crate) fn new(parts: Arc<Parts>, hub: Arc<Hub>, accounts: Arc<Accounts>, local_tags: LocalTags) -> Self {
        let (readers, uploads) = (Semaphore::new(READERS_MAX), Semaphore::new(UPLOADS_MAX));
        Self {
            parts,
            hub,
            accounts,
            tokens: None,
            local_tags,
            taxonomies: Vec::new(),
            default_pap: DefaultPap::default(),
            shelf: Shelf::default(),
            drafts: Shelf::default(),
            retired: reader::RetiredCache::default(),
            clusters: PushedClusters::default(),
            numbering: Numbering::default(),
            readers: Arc::new(readers),
            uploads: Arc::new(uploads),
            arriving: Places::new(1),
            account_changes: Budget::new(ACCOUNT_CHANGES_PER_SECOND, ACCOUNT_CHANGES_BURST),
        }
    }

    /// Also takes the tokens of an identity provider.
    pub(crate) fn with_tokens(self, tokens: Option<Tokens>) -> Self {
        Self { tokens: tokens.map(Arc::new), ..self }
    }

    /// Also shows these vocabularies of tags.
    pub(crate) fn with_taxonomies(self, taxonomies: Vec<Taxonomy>) -> Self {
        Self { taxonomies, ..self }
    }

    /// Applies these to events that state no PAP.
    pub(crate) fn with_default_pap(self, default_pap: DefaultPap) -> Self {
        Self { default_pap, ..self }
    }
}

/// The organisation whose server this is.
fn host(parts: &Parts) -> Organisation {
    let snapshot = parts.membership.snapshot();
    let name = snapshot.roster.hub(&parts.me).map(|own| format!("{} {}", own.country, own.domain));
    Organisation { uuid: hub_uuid(&parts.me), name: name.unwrap_or_else(|| parts.log.origin.to_string()) }
}

/// A hub as an organisation in MISP. Its id is a hash, which MISP mostly rejects as a UUID.
fn hub_uuid(hub: &HubId) -> ObjectUuid {
    portable_uuid(&ObjectUuid(hub.0))
}

/// Why the national side does not open.
#[derive(Debug, Error)]
pub(crate) enum NationalError {
    /// The address is taken or not ours.
    #[error("cannot listen on {address}")]
    Address {
        /// The address.
        address: SocketAddr,
        /// Why.
        source: std::io::Error,
    },
    /// A file cannot be read or written.
    #[error("cannot use `{}`", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// Why.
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
    /// One of the two files that belong together is not configured.
    #[error("[national] names a certificate without its key, or a key without its certificate")]
    HalfAnIdentity,
    /// The hub's own certificate cannot be kept.
    #[error("the certificate of the national side cannot be kept")]
    DataDir(#[from] DataDirError),
    /// No certificate could be made.
    #[error("no certificate could be made for the national side")]
    Make(#[from] rcgen::Error),
    /// Certificate and key do not go together, or rustls does not take them.
    #[error("the certificate of the national side cannot be used")]
    Tls(#[from] rustls::Error),
    /// Tokens cannot be judged.
    #[error("the identity provider in [national.oidc] cannot be used")]
    Tokens(#[from] TokensError),
    /// The authorities of client certificates are unusable.
    #[error("`{}` holds no authority that client certificates could be checked with", path.display())]
    ClientAuthority {
        /// The file.
        path: PathBuf,
    },
}

impl NationalError {
    /// What to do next.
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::Address { .. } => "set [national] listen to a free address of this machine",
            Self::File { .. } | Self::DataDir(_) => "the hub's user must be able to read it; see [national]",
            Self::Tokens(_) => "see docs/guides/accounts.md",
            _ => "leave `certificate` and `key` out of [national], and the hub makes a certificate of its own",
        }
    }
}

#[cfg(test)]
mod tests;
