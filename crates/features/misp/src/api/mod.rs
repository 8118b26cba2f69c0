//! MISP's REST API, as PyMISP and unmodified MISP servers call it.

mod analyst_data;
mod clusters;
mod editing;
mod element_routes;
mod elements;
mod error;
mod event_writes;
mod events;
mod find;
mod index;
mod params;
mod proposals;
mod samples;
mod saving;
mod schemas;
mod search;
mod session;
mod sightings;
mod state;
mod streams;
mod tags;
mod upload;

use std::sync::Arc;

use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use utoipa::PartialSchema;
use utoipa::openapi::path::{ParameterBuilder, ParameterIn, PathItem};
use utoipa::openapi::{OpenApi, Required};
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

use self::error::JsonResult;
use self::state::Api;

pub(crate) use self::proposals::import_proposals;
pub(crate) use self::saving::{collect_recipient_countries, format_withholding_reasons};
pub(crate) use self::state::ApiState;
pub(crate) use self::streams::StreamLimit;

/// Builds the router for all of MISP's REST API, so that PyMISP and MISP servers can use the hub unchanged.
pub(crate) fn routes() -> OpenApiRouter<Arc<ApiState>> {
    let all = list_plain_routes().chain(list_event_writes().map(detach_from_client));
    let mut router = all.fold(OpenApiRouter::new(), OpenApiRouter::routes);
    describe_id_parameters(router.get_openapi_mut());
    router
}

fn list_plain_routes() -> impl Iterator<Item = Route> {
    let routes = [
        routes!(session::get_version_and_permissions),
        routes!(session::get_recommended_pymisp_version),
        routes!(session::serve_attribute_types),
        routes!(session::echo_connection_test),
        routes!(session::view_own_user),
        routes!(session::list_own_user),
        routes!(session::list_own_role),
        routes!(event_writes::list_or_add_events),
        routes!(events::serve_manifest),
        routes!(events::serve_event_file),
        routes!(session::advertise_report_support),
        routes!(events::view_event_alias),
        routes!(element_routes::view_attribute),
        routes!(samples::download_file),
        routes!(element_routes::view_object),
        routes!(element_routes::view_report),
        routes!(analyst_data::list_modification_times),
        routes!(analyst_data::view_item),
        routes!(analyst_data::select_items_to_push),
        routes!(proposals::view),
        routes!(clusters::search),
        routes!(clusters::view_cluster),
        routes!(find::find_events_by_value),
        routes!(tags::list_warning_lists),
        routes!(tags::look_up_values),
        routes!(sightings::add),
        routes!(sightings::add_to_attribute),
        routes!(sightings::delete),
        routes!(sightings::list_for_event_or_attribute),
        routes!(sightings::list_all_visible),
        routes!(sightings::search),
        routes!(sightings::search_by_event_or_attribute),
        routes!(sightings::select_known_uuids),
        routes!(sightings::import_pushed_sightings),
        routes!(session::serve_empty_server_list),
        routes!(session::serve_empty_feed_list),
        routes!(session::serve_empty_template_list),
        routes!(tags::search),
        routes!(tags::validate_and_echo_tag),
        routes!(tags::list_sync_filter_choices),
        routes!(session::view_organisation),
        routes!(clusters::view_galaxy),
        routes!(tags::view_taxonomy),
        routes!(session::list_groups_alias),
        routes!(session::view_group),
    ];
    let with_parameters = [
        routes!(events::list_events),
        routes!(events::view),
        routes!(element_routes::serve_report_list),
        routes!(analyst_data::list_published_items),
        routes!(proposals::list_proposals),
        routes!(proposals::list_proposals_alias),
        routes!(search::download_block_list),
        routes!(search::download_zeek_intelligence),
        routes!(search::download_csv),
        routes!(search::download_suricata_rules),
        routes!(search::download_stix_bundle),
    ];
    let with_aliases = [
        with_path_alias("/events/restSearch.json", add_named_parameter_paths(routes!(search::search_events))),
        with_path_alias("/attributes/restSearch.json", add_named_parameter_paths(routes!(search::search_attributes))),
        with_path_alias("/objects/restSearch.json", add_named_parameter_paths(routes!(search::search_objects))),
        with_path_alias("/tags", routes!(tags::list_visible_tags)),
        with_path_alias("/galaxies", add_named_parameter_paths(routes!(clusters::list_galaxies))),
        with_path_alias("/taxonomies", routes!(tags::list_taxonomies)),
        with_path_alias("/sharing_groups", routes!(session::list_groups)),
        with_path_alias("/organisations", add_named_parameter_paths(routes!(session::list_host_and_own_organisations))),
    ];
    routes.into_iter().chain(with_parameters.map(add_named_parameter_paths)).chain(with_aliases)
}

/// The routes that change an event in several steps, and must not stop between them.
fn list_event_writes() -> impl Iterator<Item = Route> {
    let routes = [
        routes!(event_writes::publish_event_alias),
        routes!(session::select_events_to_push),
        routes!(event_writes::edit_event_alias),
        routes!(event_writes::delete_event_alias),
        routes!(element_routes::restore),
        routes!(samples::upload_samples),
        routes!(element_routes::edit_object),
        routes!(element_routes::add_reference),
        routes!(element_routes::add_report),
        routes!(element_routes::edit_report),
        routes!(analyst_data::import_pushed_item),
        routes!(analyst_data::add_item),
        routes!(analyst_data::edit_item),
        routes!(analyst_data::delete_item),
        routes!(proposals::import_pushed_proposals),
        routes!(proposals::propose_new_attribute),
        routes!(proposals::propose_attribute_change),
        routes!(proposals::propose_attribute_deletion),
        routes!(proposals::accept),
        routes!(proposals::discard),
        routes!(clusters::import_pushed_clusters),
        routes!(tags::attach_tag),
        routes!(tags::remove_tag),
    ];
    let with_parameters = [
        routes!(event_writes::add_event),
        routes!(event_writes::edit_event),
        routes!(event_writes::publish_or_submit_event),
        routes!(event_writes::unpublish_event),
        routes!(event_writes::delete_event),
        routes!(element_routes::add_attribute),
        routes!(element_routes::edit_attribute),
        routes!(element_routes::delete_attribute),
        routes!(element_routes::import_or_preview_free_text),
        routes!(element_routes::add_object),
        routes!(element_routes::delete_object),
        routes!(element_routes::delete_reference),
        routes!(element_routes::delete_report),
    ];
    routes.into_iter().chain(with_parameters.map(add_named_parameter_paths))
}

fn detach_from_client((schemas, paths, router): Route) -> Route {
    let finish = |request: Request, next: Next| saving::finish_write(next.run(request));
    (schemas, paths, router.route_layer(from_fn(finish)))
}

type Route = UtoipaMethodRouter<Arc<ApiState>>;

/// Makes a route also accept path parameters in MISP's form `/name:value/name:value`.
fn add_named_parameter_paths((schemas, mut paths, router): Route) -> Route {
    let description = "Fields of the body or the query string as `name:value`, with `/` between them.";
    let tail = describe_path_parameter("named", description).example(Some("limit:10".into())).build();

    let with_tail = |(path, item): (&String, &PathItem)| {
        let mut item = item.clone();
        item.parameters.get_or_insert_default().push(tail.clone().into());
        (format!("{path}/{{*named}}"), item)
    };
    let tailed: Vec<(String, PathItem)> = paths.paths.iter().map(with_tail).collect();
    paths.paths.extend(tailed);
    (schemas, paths, router)
}

fn with_path_alias(path: &str, (schemas, mut paths, router): Route) -> Route {
    // The plain path sorts before its wildcard variant.
    if let Some(item) = paths.paths.values().next().cloned() {
        paths.paths.insert(path.to_owned(), item);
    }
    (schemas, paths, router)
}

/// Describes the parameter in a path as a UUID or number, unless its route has described it.
fn describe_id_parameters(description: &mut OpenApi) {
    for (path, item) in &mut description.paths.paths {
        let Some(name) = path.split(['{', '}']).nth(1).filter(|name| !name.starts_with('*')) else { continue };
        let id = describe_path_parameter(name, "UUID or number").build();

        for operation in [&mut item.get, &mut item.post, &mut item.put, &mut item.delete].into_iter().flatten() {
            operation.parameters.get_or_insert_with(|| vec![id.clone().into()]);
        }
    }
}

fn describe_path_parameter(name: &str, description: &str) -> ParameterBuilder {
    ParameterBuilder::new()
        .name(name)
        .parameter_in(ParameterIn::Path)
        .required(Required::True)
        .description(Some(description))
        .schema(Some(String::schema()))
}

/// The feed consists of files, whose extension is a part of their name.
const FEED: &str = "/feed/";

/// The path templates of MISP's API, such as `/events/view/{event}`.
pub(crate) struct MountedPaths(Vec<String>);

impl MountedPaths {
    pub(crate) fn new(description: OpenApi) -> Self {
        Self(description.paths.paths.into_keys().filter(|path| !path.starts_with(FEED)).collect())
    }

    /// Returns the mounted spelling of `path`, if that is another spelling of one of MISP's routes.
    pub(crate) fn normalise(&self, path: &str) -> Option<String> {
        let bare = path.strip_suffix('/').unwrap_or(path);
        let bare = bare.strip_suffix(".json").unwrap_or(bare);
        let is_mounted = || self.0.iter().any(|template| matches_template(bare, template));

        // A few routes are mounted with the extension, as PyMISP calls them.
        let with_extension = self.0.iter().find(|template| template.strip_suffix(".json") == Some(bare));
        match with_extension {
            None if bare == path => None,
            _ if is_mounted() => Some(bare.to_owned()),
            _ => with_extension.cloned(),
        }
    }
}

fn matches_template(path: &str, template: &str) -> bool {
    let mut segments = path.split('/');
    for expected in template.split('/') {
        let Some(segment) = segments.next() else { return false };
        if expected.starts_with("{*") {
            return true;
        }
        if segment != expected && !expected.starts_with('{') {
            return false;
        }
    }
    segments.next().is_none()
}
