//! The HTTPS side of a hub, for its own organisation and its constituents. Hubs never talk to each other over it, and a caller is
//! anonymous only on the routes that a gateway declares public.
//!
//! This crate has what every protocol needs: the [`listener`], [`accounts`], authentication, [`limits`], the OpenAPI description,
//! [`outbound`] HTTP and the [`connector`] runner. A protocol is a [`HubFeature`] in a crate of its own, built from [`GatewayContext`].
//!
//! The crate is internal to the node: its API may change in any release.

pub mod accounts;
mod auth;
mod base_url;
pub mod body;
mod caller;
pub mod config;
pub mod connector;
pub mod endings;
mod error;
mod feature;
mod file_name;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic)]
pub mod fixture;
pub mod forwarding;
mod hub_info;
pub mod limits;
pub mod listener;
pub mod oidc;
pub mod openapi;
pub mod outbound;
pub mod recording;
mod router;
mod routes;
mod services;
pub mod storage;
pub mod work;

pub use auth::RouteScopes;
pub use base_url::BaseUrl;
pub use caller::{Caller, read_as_caller};
pub use error::{ErrorFormat, HttpError, to_http_status};
pub use feature::{ConnectorDirection, HubFeature, NavEntry, NavGroup, TargetStatus, problem_text};
pub use file_name::sanitise_file_name;
pub use hub_info::HubInfo;
pub use router::{add_path_normalisation, build_api_router, build_openapi_description};
pub use routes::{ACCOUNT_CHANGES_BURST, RESULT_COUNT};
pub use services::GatewayContext;
