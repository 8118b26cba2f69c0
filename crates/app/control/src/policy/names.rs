//! Finds the names in a sharing table that this hub does not know. A misspelt one would silently select nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Router;
use cresset_api::{Call, Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::policy::national;
use cresset_policy::sharing::OPERATORS;

use super::{ESCAPED_BUNDLE_BYTES_MAX, PolicyAdminService, PreviewRequest};
use crate::connectors::ConnectorRegistry;

/// Request: `{"policies": "..."}`.
/// Response: pairs of a rule's id and a source, country or group in it that this hub does not know.
pub(super) const UNKNOWN_NAMES: Operation<PreviewRequest, Vec<(String, String)>> =
    Operation::post("/v1/policy/unknown-names").up_to(ESCAPED_BUNDLE_BYTES_MAX).reading();

#[derive(Clone)]
pub(crate) struct KnownNames {
    pub(crate) policies: PolicyAdminService,
    pub(crate) context: GatewayContext,
    pub(crate) connectors: Arc<ConnectorRegistry>,
}

pub(crate) fn routes(names: KnownNames) -> Router {
    Routes::new(names).blocking(UNKNOWN_NAMES, find_unknown_names).finish()
}

fn find_unknown_names(
    names: &KnownNames,
    _: &Call,
    request: PreviewRequest,
) -> Result<Vec<(String, String)>, ServiceError> {
    let snapshot = names.policies.log.membership.snapshot();
    let mut known = BTreeSet::from([OPERATORS.to_owned()]);
    known.extend(snapshot.roster.hubs().iter().map(|hub| hub.country.to_string()));
    for group in snapshot.groups.values() {
        known.extend([format!("group:{}", group.name), format!("group:{}", group.id)]);
    }
    known.extend(names.context.accounts.snapshot().all().map(|account| account.source()));
    known.extend(names.connectors.list_statuses().iter().map(|status| format!("{}:{}", status.kind, status.name)));

    let engine = national::build_dry_run_engine(&names.policies.policy, &request.policies)?;
    Ok(engine.sharing().find_unknown_names(&known))
}
