//! The galaxies of visible events, and custom clusters, which MISP servers push and pull before the events that use
//! them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, Path, State};
use axum::http::HeaderMap;
use cresset_gateway::Caller;
use cresset_interop::misp::served::{ElementKind, EventName, Fields, is_true};
use cresset_misp_events::{CustomCluster, Galaxies, IndexFeature, IndexSelection, Revision, WithClusters};
use cresset_policy::ClientKind;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::editing::begin_edit;
use super::error::{ApiError, Result, forbidden_error};
use super::params::{self, MispParams};
use super::saving::{build_success_response, prepare_and_save};
use super::state::RESPONSE_BYTES_MAX;
use super::upload::{Upload, is_misp_server};
use super::{Api, ApiState, JsonResult, schemas};
use crate::ids::account_organisation;
use crate::reader::{EventReader, EventView, ListingScope};

/// Filters that compare a field of the cluster with one value or a list of them.
const FIELD_FILTERS: [&str; 10] =
    ["id", "uuid", "galaxy_id", "galaxy_uuid", "version", "distribution", "type", "value", "extends_uuid", "tag_name"];
const OTHER_PARAMETERS: [&str; 8] =
    ["eventid", "published", "custom", "default", "minimal", "returnFormat", "limit", "page"];

/// Imports custom clusters. Each is shared within the organisation's events that have its tag, now or later, or the tag of
/// a cluster that relates to it.
#[utoipa::path(
    post,
    path = "/galaxies/pushCluster",
    tag = "Tags",
    request_body = [Value],
    responses((status = 200, description = "The number of imported clusters.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn import_pushed_clusters(
    State(api): Api,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> JsonResult {
    let writer = &upload.writer;
    let clusters = parse_pushed_clusters(&upload)?;
    let total = clusters.len();

    let mut imported = 0;
    for cluster in clusters.into_iter().map(Arc::new) {
        if api.events.clusters.insert_if_newer(writer, cluster.clone()) {
            propagate_cluster_to_events(&api, writer, &cluster).await?;
            imported += 1;
        }
    }

    let ignored = total - imported;
    Ok(build_success_response(
        uri.path(),
        &format!("Galaxy clusters imported. {imported} imported, {ignored} ignored, 0 failed."),
    ))
}

/// Parses the clusters of a push. One invalid cluster fails all of them.
fn parse_pushed_clusters(upload: &Upload) -> Result<Vec<CustomCluster>> {
    let pushed = params::parse_json_within_limit::<Vec<Value>>(&upload.body)?;
    let organisation = account_organisation(&upload.writer);
    let clusters: Result<Vec<_>, _> =
        pushed.iter().map(|cluster| CustomCluster::pushed(cluster, &organisation, upload.is_server)).collect();
    clusters.map_err(|error| forbidden_error(format!("Could not import galaxy clusters: {error}.")))
}

/// Updates the events that are tagged with `cluster`, or with a cluster that relates to it.
async fn propagate_cluster_to_events(api: &Arc<ApiState>, writer: &Caller, cluster: &CustomCluster) -> Result<()> {
    let mut tags = vec![cluster.tag.clone()];
    for other in api.events.clusters.list_pushed_by(writer) {
        if other.relates_to(&cluster.uuid) {
            tags.push(other.tag.clone());
        }
    }

    for tag in tags {
        if let Err(error) = attach_cluster_to_tagged_events(api, writer, tag).await {
            // Otherwise the server's next push of this cluster would be ignored.
            api.events.clusters.remove(writer, &cluster.tag);
            return Err(error);
        }
    }
    Ok(())
}

/// Puts a cluster into the organisation's events that have its tag already.
async fn attach_cluster_to_tagged_events(api: &Arc<ApiState>, writer: &Caller, tag: String) -> Result<()> {
    let tagged = api.run_as_caller(writer, move |reader| find_tagged_events(reader, &tag)).await?;
    for event in tagged {
        let amend = move |reader: &EventReader<'_>| {
            Ok((
                begin_edit(reader, EventName::Uuid(event))?
                    .add_separately_sent_elements(reader.events, Revision::default())?,
                (),
            ))
        };
        prepare_and_save(api, writer, amend).await?;
    }
    Ok(())
}

/// Finds the organisation's events that have `tag`, on the event or on an attribute.
fn find_tagged_events(reader: &EventReader<'_>, tag: &str) -> Result<Vec<ObjectUuid>> {
    let query = reader.build_query(&IndexSelection::with_tag(tag))?;
    let mut events = Vec::new();
    reader.for_each_listed_event(ListingScope::Own, &query, &mut |listed| {
        let Some(line) = listed.load_index_entry()? else { return Ok(ControlFlow::Continue(())) };
        let mut tags = line.event_tags().chain(line.attribute_tags().keys().cloned());
        if tags.any(|(name, _)| name == tag) {
            events.push(*listed.uuid());
        }
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(events)
}

/// Searches the custom clusters of visible events. With `minimal`, returns only UUIDs and versions, for synchronisation.
#[utoipa::path(
    method(get, post),
    path = "/galaxy_clusters/restSearch",
    tag = "Tags",
    request_body = schemas::ClusterFilters,
    responses((status = 200, description = "The newest version of each cluster.", body = Value))
)]
pub(super) async fn search(State(api): Api, caller: Caller, headers: HeaderMap, params: MispParams) -> JsonResult {
    let params = params.fields;
    check_search_parameters(&params)?;
    let page = super::state::parse_page(&params)?;
    let filter = ClusterFilter::from_params(&params);
    let detail = ClusterDetail::from_request(&params, &caller, &headers);
    let is_server = is_server_or_organisation_account(&caller, &headers);

    let work = move |reader: &EventReader<'_>| {
        let reader = &if is_server { reader.for_redistribution() } else { reader.clone() };
        let matching = collect_clusters(reader, filter.events.as_deref(), &|_| true)?
            .into_values()
            .map(|cluster| (cluster.to_fields(), cluster))
            .filter(|(fields, _)| filter.matches(fields));

        let on_page = matching.skip(page.skipped()).take(page.taken());
        Ok(on_page.map(|(fields, cluster)| detail.render_cluster(reader, &cluster, fields)).collect::<Vec<_>>())
    };

    Ok(Json(json!({ "response": api.read_bulk(&caller, work).await? })))
}

/// How much a search says about each cluster.
#[derive(Clone, Copy)]
struct ClusterDetail {
    is_minimal: bool,
    /// A MISP server is asking which of its clusters it needs to push.
    is_before_push: bool,
}

impl ClusterDetail {
    fn from_request(params: &Fields, caller: &Caller, headers: &HeaderMap) -> Self {
        let is_minimal = is_true(params.get("minimal"));
        let is_before_push = is_minimal && params.contains_key("uuid") && caller.may_write() && is_misp_server(headers);
        Self { is_minimal, is_before_push }
    }

    /// Turns the fields of a cluster into a search result.
    fn render_cluster(self, reader: &EventReader<'_>, cluster: &CustomCluster, mut fields: Fields) -> Value {
        if self.is_minimal {
            fields.retain(|key, _| ["uuid", "version"].contains(&key.as_str()));
        }

        // Copies inside events carry those events' markings and cannot be reused. Report version 0 so the server
        // pushes the cluster.
        let organisation = &reader.account.organisation.uuid;
        if self.is_before_push && reader.events.clusters.get(organisation, &cluster.tag).is_none() {
            fields.insert("version".into(), "0".into());
        }
        json!({ "GalaxyCluster": fields })
    }
}

/// Rejects the filters and formats that a cluster search does not support.
fn check_search_parameters(params: &Fields) -> Result<()> {
    for key in params.keys() {
        if !FIELD_FILTERS.contains(&key.as_str()) && !OTHER_PARAMETERS.contains(&key.as_str()) {
            return Err(ApiError::bad_request(format!("This server cannot search clusters by `{key}`.")));
        }
    }

    if params.get("returnFormat").is_some_and(|format| format != "json") {
        return Err(ApiError::bad_request("Unsupported `returnFormat` for clusters: expected json."));
    }
    Ok(())
}

/// The filters of a cluster search.
struct ClusterFilter {
    /// Set if the search asks for default or unpublished clusters. Every cluster here is custom and published.
    excludes_all: bool,
    /// The accepted values of each filtered field.
    fields: Vec<(&'static str, Vec<String>)>,
    /// The events to search, or `None` for all.
    events: Option<Vec<EventName>>,
}

impl ClusterFilter {
    fn from_params(params: &Fields) -> Self {
        let is_off = |key: &str| params.get(key).is_some_and(|flag| !is_true(Some(flag)));
        Self {
            excludes_all: is_off("custom") || is_off("published") || is_true(params.get("default")),
            fields: FIELD_FILTERS
                .into_iter()
                .filter_map(|key| Some((key, to_lowercase_strings(params.get(key)?))))
                .collect(),
            events: params
                .get("eventid")
                .map(|ids| to_lowercase_strings(ids).iter().filter_map(|id| EventName::parse(id)).collect()),
        }
    }

    fn matches(&self, cluster: &Fields) -> bool {
        if self.excludes_all {
            return false;
        }

        self.fields.iter().all(|(key, accepted)| {
            let values = to_lowercase_strings(cluster.get(*key).unwrap_or(&Value::Null));
            values.iter().any(|value| accepted.contains(value))
        })
    }
}

/// One custom cluster, with its galaxy, elements and relations.
#[utoipa::path(
    get,
    path = "/galaxy_clusters/view/{cluster}",
    tag = "Tags",
    responses((status = 200, description = "The cluster.", body = Value))
)]
pub(super) async fn view_cluster(
    State(api): Api,
    caller: Caller,
    headers: HeaderMap,
    params: MispParams,
) -> JsonResult {
    let is_server = is_server_or_organisation_account(&caller, &headers);
    let work = move |reader: &EventReader<'_>| {
        let reader = &if is_server { reader.for_redistribution() } else { reader.clone() };
        Ok(find_cluster(reader, &params.subject)?.to_fields())
    };
    let mut fields = api.run_and_delay_not_found(&caller, work).await?;
    if is_server {
        // When MISP updates a cluster it stores this id unchanged, which would detach the cluster from its galaxy.
        fields.remove("galaxy_id");
    }
    Ok(Json(json!({ "GalaxyCluster": fields })))
}

fn is_server_or_organisation_account(caller: &Caller, headers: &HeaderMap) -> bool {
    is_misp_server(headers) || caller.kind == ClientKind::Organisation
}

fn find_cluster(reader: &EventReader<'_>, name: &str) -> Result<CustomCluster> {
    let not_found = || ApiError::not_found("Invalid galaxy cluster");
    let name = EventName::parse(name).ok_or_else(not_found)?;
    collect_clusters(reader, None, &|uuid| name.is_of(uuid))?.into_values().next().ok_or_else(not_found)
}

/// The best copy of each cluster seen so far.
#[derive(Default)]
struct ClusterCollector {
    clusters: BTreeMap<ObjectUuid, CustomCluster>,
    bytes: usize,
}

impl ClusterCollector {
    /// Adds the wanted clusters of an event. Breaks once they no longer fit into a response.
    fn add_clusters_of_event(&mut self, event: &EventView, is_wanted: &dyn Fn(&ObjectUuid) -> bool) -> ControlFlow<()> {
        // Of two visible copies of one version, the one with the wider distribution wins.
        let rank = |cluster: &CustomCluster| (cluster.version, cluster.distribution());

        for cluster in event.readable_portions().flat_map(|portion| portion.custom_clusters(is_wanted)) {
            match self.clusters.entry(cluster.uuid) {
                Entry::Vacant(slot) => self.bytes += slot.insert(cluster).bytes,
                Entry::Occupied(mut known) if rank(known.get()) < rank(&cluster) => drop(known.insert(cluster)),
                Entry::Occupied(_) => {}
            }
            if self.bytes > RESPONSE_BYTES_MAX {
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    }

    /// Adds the clusters that the caller has pushed, where they are newer.
    fn add_pushed_clusters(&mut self, reader: &EventReader<'_>, is_wanted: &dyn Fn(&ObjectUuid) -> bool) {
        for pushed in reader.events.clusters.list_pushed_by(reader.account) {
            let is_newest = self.clusters.get(&pushed.uuid).is_none_or(|known| known.version < pushed.version);
            if is_wanted(&pushed.uuid) && is_newest {
                self.clusters.insert(pushed.uuid, CustomCluster::clone(&pushed));
            }
        }
    }
}

/// Collects the clusters of `events` or, if `None`, of all published events plus the clusters that the caller has pushed.
fn collect_clusters(
    reader: &EventReader<'_>,
    events: Option<&[EventName]>,
    is_wanted: &dyn Fn(&ObjectUuid) -> bool,
) -> Result<BTreeMap<ObjectUuid, CustomCluster>> {
    let mut collector = ClusterCollector::default();
    if let Some(events) = events {
        for name in events {
            let Some(event) = reader.open_published(*name)? else { continue };
            if collector.add_clusters_of_event(&event, is_wanted).is_break() {
                break;
            }
        }
    } else {
        reader.for_each_index_entry(&IndexSelection::with_kinds([ElementKind::Cluster]), &mut |handle, line| {
            // Load an event only if its index entry lists a wanted cluster.
            let has_wanted = line.has_element(&|kind, uuid| kind == ElementKind::Cluster && is_wanted(uuid));
            if has_wanted && let Some(event) = reader.load_content(handle)? {
                return Ok(collector.add_clusters_of_event(&event, is_wanted));
            }
            Ok(ControlFlow::Continue(()))
        })?;
    }
    if collector.bytes > RESPONSE_BYTES_MAX {
        return Err(ApiError::response_too_long());
    }

    if events.is_none() {
        collector.add_pushed_clusters(reader, is_wanted);
    }
    Ok(collector.clusters)
}

/// One value or a list of them, in lower case.
fn to_lowercase_strings(value: &Value) -> Vec<String> {
    match value {
        Value::Array(values) => values.iter().flat_map(to_lowercase_strings).collect(),
        Value::String(text) => vec![text.to_lowercase()],
        other => vec![other.to_string()],
    }
}

/// Lists the galaxies used in visible events.
#[utoipa::path(
    method(get, post),
    path = "/galaxies/index",
    tag = "Tags",
    request_body = schemas::GalaxyFilter,
    responses((status = 200, description = "The galaxies, without their clusters.", body = [schemas::GalaxyListItem]))
)]
pub(super) async fn list_galaxies(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let sought = params.fields.get("value").and_then(Value::as_str).unwrap_or_default().to_lowercase();
    let is_sought = |line: &Value| {
        let text = |key| line.get("Galaxy")?.get(key)?.as_str();
        let mut texts = ["name", "namespace", "type", "description", "uuid"].into_iter().filter_map(text);
        sought.is_empty() || texts.any(|text| text.to_lowercase().contains(&sought))
    };
    let galaxies = collect_galaxies(api, caller, Galaxies::default()).await?;
    Ok(Json(galaxies.into_documents().filter(is_sought).collect()))
}

/// Returns one galaxy, with the clusters used in visible events.
#[utoipa::path(
    get,
    path = "/galaxies/view/{galaxy}",
    tag = "Tags",
    responses((status = 200, description = "The galaxy.", body = schemas::GalaxyListItem))
)]
pub(super) async fn view_galaxy(State(api): Api, caller: Caller, Path(name): Path<String>) -> JsonResult {
    let not_found = || ApiError::not_found("Invalid galaxy.");
    let name = EventName::parse(&name).ok_or_else(not_found)?;
    let mut found = collect_galaxies(api, caller, Galaxies::only(name)).await?.into_documents();
    found.next().map(Json).ok_or_else(not_found)
}

async fn collect_galaxies(api: Arc<ApiState>, caller: Caller, mut galaxies: Galaxies) -> Result<Galaxies> {
    let gathered = api.read_bulk(&caller, move |reader| {
        // Most events have only a galaxy's tags, and need not be opened.
        let selection = IndexSelection::any_of([IndexFeature::Type("galaxy".to_owned())]);
        reader.for_each_index_entry(&selection, &mut |handle, entry| {
            if entry.has_galaxies()
                && let Some(event) = reader.load_content(handle)?
            {
                event.readable_portions().for_each(|portion| galaxies.add(&portion));
            }
            let is_too_long = galaxies.len() > RESPONSE_BYTES_MAX;
            Ok(if is_too_long { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        })?;
        if galaxies.len() > RESPONSE_BYTES_MAX { Err(ApiError::response_too_long()) } else { Ok(galaxies) }
    });
    gathered.await
}
