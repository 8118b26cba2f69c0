//! Records each call that changes something as an order, unless its handler has recorded a better text.

use std::sync::Arc;

use axum::http::{StatusCode, Uri};
use cresset_hub::activity::{ActivityLog, Requester};
use cresset_protocol::log::events::ActionKind;
use serde_json::Value;

use crate::operation::Route;

/// Records an order when it is dropped, so that a client cannot avoid the record by disconnecting.
pub(crate) struct PendingOrder {
    activity: Arc<ActivityLog>,
    requester: Arc<Requester>,
    user: u32,
    kind: ActionKind,
    text: String,
    /// `None` if the client has disconnected. The work may still go on.
    status: Option<StatusCode>,
}

impl PendingOrder {
    /// `None` if the call changes nothing.
    pub(crate) fn begin(
        activity: &Arc<ActivityLog>,
        requester: &Arc<Requester>,
        user: u32,
        route: &Route,
        uri: &Uri,
        json: &[u8],
    ) -> Option<Self> {
        let kind = route.recorded_as?;
        if route.obeys_dry_run && uri.query().unwrap_or_default().split('&').any(|pair| pair == "dry_run=true") {
            return None;
        }

        let mut text = uri.path().trim_start_matches("/v1/").replace('/', " ");
        if let Some(member) = route.target_member {
            let request: Value = serde_json::from_slice(json).unwrap_or_default();
            text = format!("{text} {}", request.get(member).and_then(Value::as_str).unwrap_or_default());
        }
        Some(Self { activity: activity.clone(), requester: requester.clone(), user, kind, text, status: None })
    }

    pub(crate) fn finish(mut self, status: StatusCode) {
        self.status = Some(status);
    }
}

impl Drop for PendingOrder {
    fn drop(&mut self) {
        if self.requester.has_order() {
            return;
        }

        // Auditors must not count a backup that was not made, but an unfinished export may have handed out data.
        let unfinished_kind = if self.kind == ActionKind::Export { self.kind } else { ActionKind::OtherChange };
        let written = self.requester.first_written();
        let (kind, note) = match self.status {
            Some(status) if status.is_success() => (self.kind, ""),
            Some(status) if status.is_client_error() && written.is_none() => return,
            Some(_) => (unfinished_kind, " (failed)"),
            None => (unfinished_kind, " (outcome unknown)"),
        };
        let object = written.map(|uuid| format!(" {}", uuid.hyphenated())).unwrap_or_default();
        self.activity.record_order(kind, self.user, format!("{}{object}{note}", self.text));
    }
}
