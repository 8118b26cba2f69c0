//! Which routes are open to read-only keys, auditors, assistants and officers.

use std::collections::HashSet;

use axum::http::Method;
use cresset_policy::ClientKind;
use utoipa::openapi::OpenApi;

use crate::accounts::KeyScope;
use crate::openapi;

/// Tags of routes that show no content.
const AUDITOR_TAGS: [&str; 3] = ["Server", "Accounts", "Records"];
/// The OpenAPI tag of the routes for AI assistants.
const ASSISTANT_TAG: &str = "Assistants";
/// The OpenAPI tag of the routes for officers of the consortium.
const OFFICER_TAG: &str = "Officers";

/// Route permissions, derived from the OpenAPI description so that restricted callers are denied by default. Read-only keys may
/// call `GET` routes and those marked `x-only-reads`; auditors may call those tagged `Server`, `Accounts` or `Records`, and
/// assistants those tagged `Assistants`. Officers may call those tagged `Officers`, which nobody else may.
#[derive(Default)]
pub struct RouteScopes {
    read_only: HashSet<String>,
    auditors: HashSet<String>,
    assistants: HashSet<String>,
    officers: HashSet<String>,
}

impl RouteScopes {
    /// Derives the permissions from an OpenAPI description.
    pub fn from_openapi(description: &OpenApi) -> Self {
        let mut scopes = Self::default();
        for (path, item) in &description.paths.paths {
            for (method, operation) in openapi::operations(item) {
                if method == "GET" || openapi::is_read_only_operation(operation) {
                    scopes.read_only.insert(route_key(method, path));
                }

                let tags = operation.tags.as_deref().unwrap_or_default();
                if !tags.is_empty() && tags.iter().all(|tag| AUDITOR_TAGS.contains(&tag.as_str())) {
                    scopes.auditors.insert(route_key(method, path));
                }
                if tags == [OFFICER_TAG] {
                    scopes.officers.insert(route_key(method, path));
                }
                if tags == [ASSISTANT_TAG] {
                    scopes.assistants.insert(route_key(method, path));
                }
            }
        }
        scopes
    }

    /// Whether a caller of this kind, with a key of this scope, may call a route at all.
    pub fn allows(&self, method: &Method, route: &str, kind: ClientKind, scope: KeyScope) -> bool {
        let method = if *method == Method::HEAD { "GET" } else { method.as_str() };
        let is_in = |routes: &HashSet<String>| routes.contains(&route_key(method, &openapi::to_openapi_path(route)));
        (scope == KeyScope::Full || is_in(&self.read_only)) && (kind != ClientKind::Auditor || is_in(&self.auditors))
    }

    /// Whether a route is reserved for officers' accounts.
    pub(super) fn is_for_officers(&self, method: &Method, route: &str) -> bool {
        self.officers.contains(&route_key(method.as_str(), route))
    }

    /// Whether an assistant's account may call a route.
    pub(super) fn allows_assistant(&self, method: &Method, route: &str) -> bool {
        self.assistants.contains(&route_key(method.as_str(), route))
    }
}

/// The lookup key of a route. Ignores a trailing slash, because routes may be served without it.
fn route_key(method: &str, path: &str) -> String {
    format!("{method} {}", path.trim_end_matches('/'))
}
