//! The objects that this hub stores: their versions, their content, and search.

use std::sync::Arc;

use cresset_interop::Formats;
use cresset_protocol::ids::HubId;
use cresset_protocol::object::proven::Proven;
use cresset_provenance::Store;

/// The stored objects.
pub struct Catalog {
    /// This hub.
    pub me: HubId,
    /// The database.
    pub store: Arc<Store>,
    /// The formats that this hub reads and writes.
    pub formats: Formats,
    /// Views that were verified since the start.
    pub(crate) proven: Proven,
}

impl Catalog {
    /// Builds the service from its dependencies.
    pub(crate) fn new(me: HubId, store: Arc<Store>, formats: Formats) -> Self {
        Self { proven: Proven::default(), me, store, formats }
    }
}

pub mod observables;
pub mod ownership;
pub mod stored_view;
pub mod unreadable;
