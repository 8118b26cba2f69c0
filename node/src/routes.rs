//! The routes of the control API: those of the hub, of the features and of the console.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::{Extension, Router};
use cresset_api::error::ErrorCode;
use cresset_api::routes::RouteContext;
use cresset_api::{ApiError, Call, Routes};
use cresset_console::Console;
use cresset_control::console::{ISSUE_LINK, LinkRequest, SignInLink};
use cresset_hub::error::ServiceError;
use cresset_hub::state::disk_reserve::DiskReserve;

use crate::features::Features;
use crate::startup::Node;

pub(crate) fn build_control_router(node: &Node, features: &Features, console: Option<Arc<Console>>) -> Router {
    let Node { control, services, .. } = node;
    let own = control.build_router(services, &features.context, &features.misp, features.data.clone());
    features
        .all
        .iter()
        .fold(own, |router, feature| router.merge(feature.clone().control_routes()))
        .merge(Routes::new(console).blocking(ISSUE_LINK, issue_console_sign_in_link).finish())
        .fallback(|| async { ApiError::from(ServiceError::not_found("that route")) })
        .method_not_allowed_fallback(|| async {
            ApiError::new(ErrorCode::Refused, 405, "this route does not support this method")
        })
        .layer(Extension(RouteContext::new(services)))
        .layer(axum::middleware::map_request_with_state(services.log.disk.clone(), refill_disk_reserve))
}

/// Makes room before each command, so that a restriction works even if the disk has filled up a moment ago.
async fn refill_disk_reserve(State(disk): State<Arc<DiskReserve>>, request: Request) -> Request {
    disk.refill();
    request
}

fn issue_console_sign_in_link(
    console: &Option<Arc<Console>>,
    call: &Call,
    request: LinkRequest,
) -> Result<SignInLink, ServiceError> {
    let user = call.caller.require_uid()?;
    let console = console.as_ref().ok_or_else(|| {
        ServiceError::usage_error("the console is off")
            .with_hint("set `listen = \"127.0.0.1:8444\"` in [console], and reload or restart the hub")
    })?;
    let link = console.issue_sign_in_link(user, &request)?;
    tracing::info!(user, account = link.account, "made a sign-in link for the console");
    call.context.action_log.record_action(user, format!("console link {}", link.account), String::new());
    Ok(link)
}
