//! The card on an alert's page that names the constituents concerned.

use std::sync::Arc;

use axum::Extension;
use cresset_constituents::{ConcernService, WarnedAccount};
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::{PageError, Viewer};

const NAMED_MAX: usize = 8;

pub(super) type Concerns = Extension<Arc<ConcernService>>;

pub(super) struct ConstituentsCard {
    pub(super) named: Vec<WarnedAccount>,
    pub(super) total: usize,
}

impl ConstituentsCard {
    /// `None` for an alert that is cleared or TLP:RED, which no constituent is shown.
    pub(super) async fn load(concerns: Concerns, viewer: &Viewer, id: ObjectUuid) -> Result<Option<Self>, PageError> {
        let found = viewer.read(move |reader| Ok(concerns.find_warned_accounts(reader, &id)?)).await?;
        Ok(found.map(|warned| Self { total: warned.len(), named: warned.into_iter().take(NAMED_MAX).collect() }))
    }
}
