//! The card on an alert's page that names the constituents concerned, and says whether each was told.

use std::sync::Arc;

use axum::Extension;
use cresset_constituents::{ConcernService, WarnedAccount};
use cresset_notify::{Notifier, ReachStatus};
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::{PageError, Viewer};

const NAMED_MAX: usize = 8;

pub(super) type Concerns = Extension<ConstituentServices>;

/// Who is concerned, and who was told.
#[derive(Clone)]
pub(crate) struct ConstituentServices {
    pub(crate) concerns: Arc<ConcernService>,
    pub(crate) notifier: Option<Arc<Notifier>>,
}

pub(super) struct ConstituentsCard {
    pub(super) named: Vec<(WarnedAccount, Option<ReachStatus>)>,
    pub(super) total: usize,
}

impl ConstituentsCard {
    /// `None` for an alert that is cleared or TLP:RED, which no constituent is shown.
    pub(super) async fn load(services: Concerns, viewer: &Viewer, id: ObjectUuid) -> Result<Option<Self>, PageError> {
        let reading = viewer.read(move |reader| {
            let Some(concerned) = services.concerns.find_warned_accounts(reader, &id)? else { return Ok(None) };
            let total = concerned.len();

            let mut named = Vec::new();
            for warned in concerned.into_iter().take(NAMED_MAX) {
                let reach = services.notifier.as_ref().map(|notifier| notifier.describe_reach(&warned.account, &id));
                named.push((warned, reach.transpose()?));
            }
            Ok(Some(Self { named, total }))
        });
        reading.await
    }
}
