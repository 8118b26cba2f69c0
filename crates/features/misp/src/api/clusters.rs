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
use super::state::check_response_size;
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
    let organisation = account_organisation(writer);
    let pushed = params::parse_json_within_limit::<Vec<Value>>(&upload.body)?;
    let clusters = pushed.iter().map(|cluster| CustomCluster::pushed(cluster, &organisation, upload.is_server));
    let clusters = clusters.collect::<Result<Vec<_>, _>>();
    let clusters = clusters.map_err(|error| forbidden_error(format!("Could not import galaxy clusters: {error}.")))?;
    let total = clusters.len();

    let mut imported = 0;
    for cluster in clusters.into_iter().map(Arc::new) {
        if api.events.clusters.insert_if_newer(writer, cluster.clone()) {
            // Otherwise the server's next push of this cluster would be ignored.
            let forget = |_: &ApiError| api.events.clusters.remove(writer, &cluster.tag);
            propagate_cluster_to_events(&api, writer, &cluster).await.inspect_err(forget)?;
            imported += 1;
        }
    }

    let ignored = total - imported;
    Ok(build_success_response(
        uri.path(),
        &format!("Galaxy clusters imported. {imported} imported, {ignored} ignored, 0 failed."),
    ))
}

/// Updates the events that are tagged with `cluster`, or with a cluster that relates to it.
async fn propagate_cluster_to_events(api: &Arc<ApiState>, writer: &Caller, cluster: &CustomCluster) -> Result<()> {
    let mut related = api.events.clusters.list_pushed_by(writer);
    related.retain(|other| other.relates_to(&cluster.uuid));
    let mut tags = vec![cluster.tag.clone()];
    tags.extend(related.iter().map(|other| other.tag.clone()));

    for tag in tags {
        for event in api.run_as_caller(writer, move |reader| find_tagged_events(reader, &tag)).await? {
            let amend = move |reader: &EventReader<'_>| {
                let edit = begin_edit(reader, EventName::Uuid(event))?;
                Ok((edit.add_separately_sent_elements(reader.events, Revision::default())?, ()))
            };
            prepare_and_save(api, writer, amend).await?;
        }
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
    let is_server = is_server_or_organisation_account(&caller, &headers);
    let is_minimal = is_true(params.get("minimal"));
    // This is how a MISP server asks which of its clusters it needs to push.
    let is_before_push = is_minimal && params.contains_key("uuid") && caller.may_write() && is_misp_server(&headers);

    let work = move |reader: &EventReader<'_>| {
        let reader = &if is_server { reader.for_redistribution() } else { reader.clone() };
        let events = params.get("eventid").map(to_lowercase_strings);
        let events = events.map(|ids| Vec::from_iter(ids.iter().filter_map(|id| EventName::parse(id))));
        let is_match = build_cluster_filter(&params);
        let clusters = collect_clusters(reader, events.as_deref(), &|_| true)?.into_values();
        let matching =
            clusters.map(|cluster| (cluster.to_fields(), cluster.tag)).filter(|(fields, _)| is_match(fields));

        let mut results = Vec::new();
        for (mut fields, tag) in matching.skip(page.skipped()).take(page.taken()) {
            if is_minimal {
                fields.retain(|key, _| ["uuid", "version"].contains(&key.as_str()));
            }
            // Copies inside events carry those events' markings and cannot be reused. Report version 0 so the server
            // pushes the cluster.
            if is_before_push && reader.events.clusters.get(&reader.account.organisation.uuid, &tag).is_none() {
                fields.insert("version".into(), "0".into());
            }
            results.push(json!({ "GalaxyCluster": fields }));
        }
        Ok(results)
    };
    Ok(Json(json!({ "response": api.read_bulk(&caller, work).await? })))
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

fn build_cluster_filter(params: &Fields) -> impl Fn(&Fields) -> bool {
    // Every cluster here is custom and published.
    let is_off = |key: &str| params.get(key).is_some_and(|flag| !is_true(Some(flag)));
    let excludes_all = is_off("custom") || is_off("published") || is_true(params.get("default"));
    let filters = FIELD_FILTERS.map(|key| Some((key, to_lowercase_strings(params.get(key)?))));

    move |cluster: &Fields| {
        let has_accepted_value = |(key, accepted): &(&str, Vec<String>)| {
            to_lowercase_strings(cluster.get(*key).unwrap_or(&Value::Null)).iter().any(|value| accepted.contains(value))
        };
        !excludes_all && filters.iter().flatten().all(has_accepted_value)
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
    let not_found = || ApiError::not_found("Invalid galaxy cluster");
    let work = move |reader: &EventReader<'_>| {
        let reader = &if is_server { reader.for_redistribution() } else { reader.clone() };
        let name = EventName::parse(&params.subject).ok_or_else(not_found)?;
        let found = collect_clusters(reader, None, &|uuid| name.is_of(uuid))?.into_values().next();
        Ok(found.ok_or_else(not_found)?.to_fields())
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

/// Collects the clusters of `events` or, if `None`, of all published events plus the clusters that the caller has pushed.
fn collect_clusters(
    reader: &EventReader<'_>,
    events: Option<&[EventName]>,
    is_wanted: &dyn Fn(&ObjectUuid) -> bool,
) -> Result<BTreeMap<ObjectUuid, CustomCluster>> {
    let mut clusters = BTreeMap::new();
    let mut bytes = 0;
    let mut add_clusters_of = |event: Option<EventView>| {
        // Of two visible copies of one version, the one with the wider distribution wins.
        let rank = |cluster: &CustomCluster| (cluster.version, cluster.distribution());
        for cluster in
            event.iter().flat_map(EventView::readable_portions).flat_map(|portion| portion.custom_clusters(is_wanted))
        {
            match clusters.entry(cluster.uuid) {
                Entry::Vacant(slot) => bytes += slot.insert(cluster).bytes,
                Entry::Occupied(mut known) if rank(known.get()) < rank(&cluster) => drop(known.insert(cluster)),
                Entry::Occupied(_) => {}
            }
            check_response_size(bytes)?;
        }
        Ok(())
    };

    if let Some(events) = events {
        events.iter().try_for_each(|name| add_clusters_of(reader.open_published(*name)?))?;
        return Ok(clusters);
    }
    reader.for_each_index_entry(&IndexSelection::with_kinds([ElementKind::Cluster]), |handle, line| {
        // Load an event only if its index entry lists a wanted cluster.
        if line.has_element(&|kind, uuid| kind == ElementKind::Cluster && is_wanted(uuid)) {
            return add_clusters_of(reader.load_content(handle)?);
        }
        Ok::<_, ApiError>(())
    })?;

    for pushed in reader.events.clusters.list_pushed_by(reader.account) {
        if is_wanted(&pushed.uuid) && clusters.get(&pushed.uuid).is_none_or(|known| known.version < pushed.version) {
            clusters.insert(pushed.uuid, CustomCluster::clone(&pushed));
        }
    }
    Ok(clusters)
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
        reader.for_each_index_entry(&selection, |handle, entry| {
            if entry.has_galaxies()
                && let Some(event) = reader.load_content(handle)?
            {
                event.readable_portions().for_each(|portion| galaxies.add(&portion));
            }
            check_response_size(galaxies.len())
        })?;
        Ok(galaxies)
    });
    gathered.await
}
