//! Attributes every request at the control socket to its Unix user, and records every change as an order.
//!
//! A route counts as a change unless it is a `GET` or is listed here, so a new one is recorded without doing anything.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{MatchedPath, Request, State};
use axum::middleware::Next;
use axum::response::Response;
use cresset_api::caller::Caller;
use cresset_api::http::{ApiError, REQUEST_BYTES_MAX, read_body_within_limit};
use cresset_hub::activity::{ActivityLog, Requester, Subject, UNKNOWN_USER};
use cresset_protocol::log::events::ActionKind;
use serde_json::Value;

/// Routes that take a `POST` and change nothing, or only continue an upload.
const READING_ROUTES: &[&str] = &[
    "/v1/alerts/{id}/early-warning/draft",
    "/v1/attachment-uploads/dry-run",
    "/v1/attachment-uploads/{id}/content",
    "/v1/attachment-uploads/{id}/plan",
    "/v1/concerns/products",
    "/v1/explain",
    "/v1/plans",
    "/v1/report",
    "/v1/report/objects",
    "/v1/search",
    "/v1/search/explain",
    "/v1/search/layer",
    "/v1/search/objects",
    "/v1/search/profile",
    "/v1/search/related",
    "/v1/search/values",
    "/v1/subject/find",
    "/v1/why-not",
];
/// Routes that obey `dry_run` in their query. Others may ignore it, so it must not keep them off the record.
const DRY_RUN_ROUTES: &[&str] = &["/v1/accounts/import", "/v1/cases", "/v1/notes", "/v1/publish"];
/// Routes that hand out a copy of data, whatever their method.
const EXPORT_ROUTES: &[&str] =
    &["/v1/accounts/export", "/v1/contacts/copy", "/v1/export", "/v1/lake/export", "/v1/tiles"];
const BACKUP_ROUTE: &str = "/v1/backup";
/// Routes whose small JSON body names their target, with the member that does.
const TARGET_MEMBERS: &[(&str, &str)] = &[
    (BACKUP_ROUTE, "directory"),
    ("/v1/export", "directory"),
    ("/v1/lake/export", "directory"),
    ("/v1/tiles", "directory"),
    ("/v1/transfers/resend", "name"),
    ("/v1/transfers/resume", "partner"),
];

/// Middleware for all routes of the control API.
pub async fn attribute_and_record_request(
    State(activity): State<Arc<ActivityLog>>,
    caller: Caller,
    request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let user = caller.uid.unwrap_or(UNKNOWN_USER);
    let route = request.extensions().get::<MatchedPath>().map_or("-", MatchedPath::as_str).to_owned();
    let requester = Requester::new(Subject::User(user).into(), format!("{} {route}", request.method()));
    let Some(kind) = classify_change(&request, &route) else { return Ok(requester.run(next.run(request)).await) };

    let (text, request) = describe_request(request, &route).await?;
    let mut order =
        PendingOrder { activity, requester: requester.clone(), user, kind, text, outcome: Outcome::Unknown };
    let response = requester.run(next.run(request)).await;

    order.finish(&response);
    Ok(response)
}

/// What auditors count a request as; `None` if it changes nothing.
fn classify_change(request: &Request, route: &str) -> Option<ActionKind> {
    if EXPORT_ROUTES.contains(&route) {
        return Some(ActionKind::Export);
    }

    let asks_for_dry_run = request.uri().query().unwrap_or_default().split('&').any(|pair| pair == "dry_run=true");
    let is_dry_run = asks_for_dry_run && DRY_RUN_ROUTES.contains(&route);
    if request.method().is_safe() || READING_ROUTES.contains(&route) || is_dry_run {
        return None;
    }
    Some(if route == BACKUP_ROUTE { ActionKind::Backup } else { ActionKind::OtherChange })
}

/// Names a request by the words of its path and by its target, as in `backup /var/backups/cresset`.
async fn describe_request(request: Request, route: &str) -> Result<(String, Request), ApiError> {
    let command = request.uri().path().trim_start_matches("/v1/").replace('/', " ");
    let Some(&(_, member)) = TARGET_MEMBERS.iter().find(|(known, _)| *known == route) else {
        return Ok((command, request));
    };

    let (parts, body) = request.into_parts();
    let body = read_body_within_limit(body, REQUEST_BYTES_MAX).await?;
    let json: Value = serde_json::from_slice(&body).unwrap_or_default();
    let target = json.get(member).and_then(Value::as_str).unwrap_or_default();
    Ok((format!("{command} {target}"), Request::from_parts(parts, Body::from(body))))
}

#[derive(Clone, Copy)]
enum Outcome {
    Done,
    Refused,
    Failed,
    /// The client has disconnected. The work may still go on.
    Unknown,
}

/// Records an order when it is dropped, so that a client cannot avoid the record by disconnecting.
struct PendingOrder {
    activity: Arc<ActivityLog>,
    requester: Arc<Requester>,
    user: u32,
    kind: ActionKind,
    text: String,
    outcome: Outcome,
}

impl PendingOrder {
    fn finish(&mut self, response: &Response) {
        self.outcome = match response.status() {
            status if status.is_success() => Outcome::Done,
            status if status.is_client_error() && self.requester.first_written().is_none() => Outcome::Refused,
            _ => Outcome::Failed,
        };
    }
}

impl Drop for PendingOrder {
    fn drop(&mut self) {
        if self.requester.has_order() {
            return;
        }

        // Auditors must not count a backup that was not made, but an unfinished export may have handed out data.
        let unfinished_kind = if self.kind == ActionKind::Export { self.kind } else { ActionKind::OtherChange };
        let (kind, note) = match self.outcome {
            Outcome::Done => (self.kind, ""),
            Outcome::Refused => return,
            Outcome::Failed => (unfinished_kind, " (failed)"),
            Outcome::Unknown => (unfinished_kind, " (outcome unknown)"),
        };
        let object = self.requester.first_written().map(|uuid| format!(" {}", uuid.hyphenated())).unwrap_or_default();
        self.activity.record_order(kind, self.user, format!("{}{object}{note}", self.text));
    }
}

#[cfg(test)]
mod tests {
    use cresset_hub::activity::{Activity, RecordIndex};
    use cresset_hub::startup::fixture::TestHub;
    use cresset_protocol::ids::UnixSeconds;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn an_unfinished_export_counts_as_one_but_an_unfinished_backup_does_not() {
        let hub = TestHub::start(|_| ()).await;
        let activity = &hub.services.log.activity;
        for kind in [ActionKind::Export, ActionKind::Backup] {
            let requester = Requester::new(Subject::User(4_711).into(), String::new());
            drop(PendingOrder {
                activity: activity.clone(),
                requester,
                user: 4_711,
                kind,
                text: String::new(),
                outcome: Outcome::Unknown,
            });
        }

        let mut kinds = Vec::new();
        let unreadable = activity.visit(RecordIndex::Subject(Subject::User(4_711)), UnixSeconds(0), &mut |record| {
            if let Activity::Order { kind, .. } = record.activity {
                kinds.push(kind);
            }
            std::ops::ControlFlow::Continue(())
        });
        assert_eq!((unreadable.unwrap(), kinds), (0, vec![ActionKind::Export, ActionKind::OtherChange]));
    }

    #[test]
    fn an_unlisted_route_is_a_change_whatever_its_query_says() {
        let classify = |method: &str, route: &str, query: &str| {
            let request = Request::builder().method(method).uri(format!("{route}?{query}"));
            classify_change(&request.body(Body::empty()).unwrap(), route)
        };

        assert_eq!(classify("POST", "/v1/new", "dry_run=true"), Some(ActionKind::OtherChange));
        assert_eq!(classify("POST", "/v1/backup", "dry_run=true"), Some(ActionKind::Backup));
        assert_eq!(classify("POST", "/v1/publish", "title=dry_run=true"), Some(ActionKind::OtherChange));
        assert_eq!(classify("GET", "/v1/accounts/export", ""), Some(ActionKind::Export));
        assert_eq!(classify("POST", "/v1/publish", "to=LU&dry_run=true"), None);
        assert_eq!(classify("POST", "/v1/search", ""), None);
    }
}
