//! Assembles the gateway, which also reports the copies of withdrawn objects that connected servers still have.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_gateway::config::EventFormat;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::Follower;
use cresset_hub::error::ServiceError;
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::subject::{GatewayData, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_misp_events::Taxonomy;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::sync::Semaphore;
use utoipa::openapi::OpenApi;

use crate::api::{self, ApiState};
use crate::connector::{ConnectorConfig, MispConnector, MispConnectorSet, SyncEntry, SyncOutcome};
use crate::contributions::Contributions;
use crate::erasure;
use crate::local_tags::{LocalTags, LocalTagsError};
use crate::reader::MispEventService;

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
            Some(path) => load_taxonomies(path)?,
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
            streams: api::StreamLimit::new(),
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
        load_taxonomies(directory)?;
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
        Ok(list_server_copies(self.event_service(), &self.connectors, object)?)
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
    fn tables(&self) -> &'static [Table] {
        &[Table::MispConnectors, Table::MispContributions, Table::MispLocalTags]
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

/// Maximum size of a taxonomy file. MISP's largest is under 1 MiB.
const FILE_BYTES_MAX: u64 = 4 << 20;
const TAXONOMIES_MAX: usize = 1_000;
const FILE_NAME: &str = "machinetag.json";

/// A file or directory of taxonomies cannot be read.
#[derive(Debug, Error)]
#[error("cannot use `{}`", path.display())]
pub struct TaxonomyError {
    path: PathBuf,
    source: io::Error,
}

/// Reads a directory laid out like MISP's own, `NAME/machinetag.json`, sorted by namespace. Invalid files are logged
/// and skipped.
fn load_taxonomies(directory: &Path) -> Result<Vec<Taxonomy>, TaxonomyError> {
    let unusable = |source| TaxonomyError { path: directory.to_owned(), source };
    let mut taxonomies = Vec::new();
    for entry in std::fs::read_dir(directory).map_err(unusable)? {
        let path = entry.map_err(unusable)?.path().join(FILE_NAME);
        if !path.is_file() {
            continue;
        }

        let text = read_file(&path).map_err(|source| TaxonomyError { path: path.clone(), source })?;
        match Taxonomy::read(&text) {
            Ok(taxonomy) => taxonomies.push(taxonomy),
            Err(error) => tracing::warn!(file = %path.display(), %error, "skipping an invalid taxonomy"),
        }
        if taxonomies.len() > TAXONOMIES_MAX {
            return Err(unusable(io::Error::other(format!("more than {TAXONOMIES_MAX} taxonomies"))));
        }
    }

    taxonomies.sort_by(|one, other| one.namespace().cmp(other.namespace()));
    Ok(taxonomies)
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)?;
    if text.len() as u64 > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(text)
}

const AFTER_PULL: &str =
    "the event's proposals, notes, tags and custom clusters stay on the server: delete them and the event by hand";
const AFTER_PUSH: &str =
    "notes and custom clusters stay on the server, and so do discarded proposals unless the event is deleted";

/// The copy of a withdrawn object on one MISP server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServerCopy {
    /// Hyphenated UUID of the object.
    pub object: String,
    /// The name of the server's connector or account.
    pub server: String,
    /// `pending`, `emptied` (the server fetched an emptied copy), `taken-back` (by a connector) or `still-there`.
    pub state: String,
    /// What remains on the server, or what the operator should do.
    pub detail: String,
}

/// Tells an operator how far a withdrawal has reached: lists the MISP servers that got `object` before it was taken
/// back, each with the state of its copy and advice on what to do. The list is empty if the object was never
/// withdrawn.
fn list_server_copies(
    events: &MispEventService,
    connectors: &MispConnectorSet,
    object: &ObjectUuid,
) -> Result<Vec<ServerCopy>, StoreError> {
    // Find the newest version that was withdrawn.
    let withdrawn_versions =
        events.withdrawals.list_cases_of_object(object)?.into_iter().filter_map(|case| case.object);
    let Some(withdrawn) = withdrawn_versions.map(|object| object.version).max() else { return Ok(Vec::new()) };

    let copy = |server: &str, state: &str, detail: &str| ServerCopy {
        object: object.hyphenated(),
        server: server.to_owned(),
        state: state.to_owned(),
        detail: detail.to_owned(),
    };
    let mut copies = Vec::new();

    // Servers that fetch from us. If one has fetched a later version, that has replaced the withdrawn content.
    for (account, version) in events.list_accounts_with_copy(object)? {
        let (state, detail) = if version > withdrawn {
            ("emptied", AFTER_PULL.to_owned())
        } else {
            ("pending", format!("the server's next pull empties the event; {AFTER_PULL}"))
        };
        copies.push(copy(&account, state, &detail));
    }

    // Servers that we push to. The record of the last push says whether the copy was taken back.
    for connector in connectors.all() {
        let Some(entry) = connector.load_pushed_entry(object)? else { continue };
        let (state, detail) = describe_pushed_copy(connector.name(), &entry, withdrawn);
        copies.push(copy(connector.name(), state, &detail));
    }

    Ok(copies)
}

/// Returns the state of the copy on the server `name`, and advice for the operator.
fn describe_pushed_copy(name: &str, entry: &SyncEntry, withdrawn: ObjectVersion) -> (&'static str, String) {
    match entry.outcome {
        SyncOutcome::StillThere => ("still-there", format!("`cresset connector misp status {name}` says why")),
        SyncOutcome::Retracted => ("taken-back", AFTER_PUSH.to_owned()),
        SyncOutcome::Pushed | SyncOutcome::Incomplete if entry.version > withdrawn.0 => {
            ("taken-back", AFTER_PUSH.to_owned())
        }
        _ => ("pending", format!("`cresset connector misp push {name}` retracts it now")),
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

    #[test]
    fn invalid_files_are_skipped() {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in
            [("b", r#"{"namespace":"b","predicates":[]}"#), ("a", r#"{"namespace":"a","predicates":[]}"#), ("c", "x")]
        {
            std::fs::create_dir(folder.path().join(name)).unwrap();
            std::fs::write(folder.path().join(name).join(FILE_NAME), text).unwrap();
        }
        std::fs::write(folder.path().join("MANIFEST.json"), "{}").unwrap();
        let names: Vec<String> =
            load_taxonomies(folder.path()).unwrap().iter().map(|one| one.namespace().to_owned()).collect();
        assert_eq!(names, ["a", "b"]);
        std::fs::write(folder.path().join("c").join(FILE_NAME), vec![b' '; FILE_BYTES_MAX as usize + 1]).unwrap();
        assert!(load_taxonomies(folder.path()).is_err() && load_taxonomies(&folder.path().join("nowhere")).is_err());
    }

    /// Reads the taxonomies that MISP ships, if the shared test data is available.
    #[test]
    fn the_taxonomies_of_misp_are_read() {
        if let Some(corpus) = cresset_test_support::find_test_data("corpus/taxonomies") {
            let folders = std::fs::read_dir(&corpus).unwrap().filter(|entry| entry.as_ref().unwrap().path().is_dir());
            assert_eq!(load_taxonomies(&corpus).unwrap().len(), folders.count());
        }
    }
}
