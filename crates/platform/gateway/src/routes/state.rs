//! The state that the built-in routes share.

use std::sync::Arc;

use axum::extract::State;
use cresset_protocol::ids::ObjectUuid;
use serde_json::value::RawValue;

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
    /// The OpenAPI description as text, because its tree takes about 15 MiB.
    pub(super) description: serde_json::Result<Box<RawValue>>,
}
