//! The state that the built-in routes share.

use std::sync::Arc;

use axum::extract::State;
use cresset_protocol::ids::ObjectUuid;
use utoipa::openapi::OpenApi;

use crate::accounts::AccountAdmin;
use crate::feature::HubFeature;
use crate::limits::RateLimit;
use crate::services::GatewayContext;

pub(super) type RouteState = State<Arc<BuiltInRouteState>>;

pub(crate) struct BuiltInRouteState {
    pub(super) admin: AccountAdmin,
    /// Rate limit per organisation, because each change is written to disk immediately.
    pub(super) account_changes: RateLimit<ObjectUuid>,
    pub(super) context: GatewayContext,
    pub(super) gateways: Vec<Arc<dyn HubFeature>>,
    pub(super) description: OpenApi,
}
