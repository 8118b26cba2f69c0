//! Assembles the gateway.

use std::path::Path;
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_gateway::config::EventFormat;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::Follower;
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::subject::{GatewayData, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_protocol::ids::ObjectUuid;
use thiserror::Error;
use tokio::sync::Semaphore;
use utoipa::openapi::OpenApi;

use crate::api::ApiState;
use crate::connector::{ConnectorConfig, MispConnector, MispConnectorSet};
use crate::contributions::Contributions;
use crate::copies::ServerCopy;
use crate::local_tags::{LocalTags, LocalTagsError};
use crate::reader::MispEventService;
use crate::taxonomies::TaxonomyError;
use crate::{api, copies, erasure, taxonomies};

/// Maximum events imported concurrently by the API and all connectors. Each is held entirely in memory.
pub const UPLOADS_MAX: usize = 2;

/// MISP's REST API and the sync connectors.
pub struct MispGateway {
    pub(crate) api: Arc<ApiState>,
    pub(crate) connectors: MispConnectorSet,
    pub(crate) follower: Follower,
    pub(crate) storage: GatewayStorage,
}

/// An error while opening the gateway.
#[derive(Debug, Error)]
pub enum MispOpenError {
    /// The file of local tags cannot be read.
    #[error(transparent)]
    LocalTags(#[from] LocalTagsError),
    /// The taxonomies cannot be read.
    #[error(transparent)]
    Taxonomies(#[from] TaxonomyError),
}

impl MispGateway {
    /// Sets up the hub's MISP support at start-up: the state behind its MISP API, and a connector for each server
    /// or feed in `connectors`. Reads the local tags (which stay at this hub) from `directory`, and MISP's tag
    /// vocabularies from `taxonomies`. Nothing is sent yet.
    pub fn open(
        context: &GatewayContext,
        contributions: Arc<Contributions>,
        directory: impl Into<StateDirectory>,
        taxonomies: Option<&Path>,
        connectors: Vec<ConnectorConfig>,
    ) -> Result<Self, MispOpenError> {
        let events = Arc::new(MispEventService::new(context, contributions.clone(), LocalTags::open(directory)?));
        let taxonomies = match taxonomies {
            Some(path) => taxonomies::load_directory(path)?,
            None => Vec::new(),
        };

        // The API and the connectors share this state, and so the limit on uploads in memory.
        let api = Arc::new(ApiState {
            hub: context.hub.clone(),
            publisher: context.publisher.clone(),
            events,
            contributions,
            taxonomies,
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),

            // Each organisation may send one request body at a time.
            transfers: KeyedSemaphore::new(1),
            samples: KeyedSemaphore::new(1),
        });

        let connectors =
            MispConnectorSet::new(connectors.into_iter().map(|config| MispConnector::new(config, context, &api)));

        // The follower reads the hub's changes, such as withdrawals, and stores its position under this name.
        let follower = context.access.follower("misp");
        let storage = context.storage.clone();
        Ok(Self { api, connectors, follower, storage })
    }

    /// Reads a directory of taxonomies as [`MispGateway::open`] does.
    pub fn check_taxonomies(directory: &Path) -> Result<(), MispOpenError> {
        taxonomies::load_directory(directory)?;
        Ok(())
    }

    /// Also serves these formats, converted to events, to pulling servers and feed readers.
    #[must_use]
    pub fn with_formats(self, formats: &[EventFormat]) -> Self {
        *self.api.events.pull_formats.write() = formats.into();
        self
    }

    /// The MISP servers that received an object before it was withdrawn, and what they still have. Blocks.
    pub fn list_server_copies(&self, object: &ObjectUuid) -> Result<Vec<ServerCopy>, ServiceError> {
        Ok(copies::list_server_copies(self.event_service(), &self.connectors, object)?)
    }

    /// Reads the local tags again, after another process has changed them.
    pub fn reload_local_tags(&self) -> Result<(), MispOpenError> {
        Ok(self.api.events.local_tags.reload()?)
    }

    /// The OpenAPI description of the routes. Needs no running hub.
    pub fn build_openapi_description() -> OpenApi {
        api::routes().into_openapi()
    }

    /// The configured servers and feeds.
    pub fn connectors(&self) -> &MispConnectorSet {
        &self.connectors
    }

    /// Reads events as an account sees them.
    pub fn event_service(&self) -> &Arc<MispEventService> {
        &self.api.events
    }
}

impl GatewayData for MispGateway {
    fn datasets(&self) -> &'static [Dataset] {
        &[Dataset::MispConnectors, Dataset::MispContributions, Dataset::MispLocalTags]
    }

    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        erasure::search_or_erase_subject_data(self.event_service(), needle, visit)?;
        self.connectors.all().try_for_each(|connector| connector.search_or_erase_subject_data(needle, visit))
    }

    fn recipients(&self, object: &ObjectUuid) -> Result<Vec<SubjectDataRecipient>, ServiceError> {
        let pulled = self.event_service().list_accounts_that_pulled(object)?.into_iter();
        let mut recipients: Vec<_> =
            pulled.map(|name| SubjectDataRecipient { name, how: "pulled".to_owned() }).collect();
        for connector in self.connectors.all() {
            recipients.extend(connector.find_recipient_if_pushed(object)?);
        }
        Ok(recipients)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use axum::http::Method;
    use cresset_gateway::RouteScopes;
    use cresset_gateway::accounts::KeyScope;
    use cresset_gateway::openapi::operations;
    use cresset_policy::ClientKind;
    use utoipa::openapi::RefOr;
    use utoipa::openapi::path::Operation;

    use super::*;

    fn description() -> OpenApi {
        cresset_gateway::build_openapi_description([MispGateway::build_openapi_description()])
    }

    #[test]
    fn read_only_keys_and_auditors_get_their_routes_only() {
        let scopes = RouteScopes::from_openapi(&description());
        let check = |method: Method, route: &str, read_only: bool, auditor: bool| {
            assert!(scopes.allows(&method, route, ClientKind::Person, KeyScope::Full), "{route}");
            assert_eq!(
                scopes.allows(&method, route, ClientKind::Person, KeyScope::Read),
                read_only,
                "{method} {route}"
            );
            assert_eq!(scopes.allows(&method, route, ClientKind::Auditor, KeyScope::Full), auditor, "{method} {route}");
        };
        check(Method::GET, "/servers/getVersion", true, true);
        check(Method::POST, "/servers/postTest", true, true);
        check(Method::HEAD, "/events/view/{event}/{*named}", true, false);
        check(Method::POST, "/attributes/restSearch", true, false);
        check(Method::POST, "/events/add/{*named}", false, false);
        check(Method::POST, "/accounts", false, true);
        check(Method::GET, "/access-log", true, true);
        check(Method::GET, "/nowhere", false, false);
    }

    #[test]
    fn every_operation_has_a_unique_id_and_a_summary() {
        let mut ids = BTreeSet::new();
        for (path, item) in &description().paths.paths {
            for (_, operation) in operations(item) {
                assert!(operation.summary.as_ref().is_some_and(|summary| !summary.is_empty()), "{path}");
                assert!(operation.responses.responses.keys().any(|status| status.starts_with('2')), "{path}");
                assert!(ids.insert(operation.operation_id.clone()), "{path}: {:?}", operation.operation_id);
            }
        }
        assert!(ids.len() > 20);
    }

    #[test]
    fn body_fields_of_a_search_are_also_query_parameters() {
        let description = description();
        let item = description.paths.paths.get("/attributes/restSearch").unwrap();
        let names = |operation: &Operation| -> Vec<String> {
            let parameters = operation.parameters.iter().flatten();
            parameters.filter_map(|one| if let RefOr::T(one) = one { Some(one.name.clone()) } else { None }).collect()
        };
        let get = item.get.as_ref().unwrap();
        let post = item.post.as_ref().unwrap();
        assert!(names(get).contains(&"returnFormat".to_owned()) && get.request_body.is_none());
        assert!(names(post).is_empty() && post.request_body.is_some());
    }
}
