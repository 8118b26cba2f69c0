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

/// Builds the router for all of MISP's REST API, so that PyMISP and MISP servers can use the hub unchanged. Clients
/// put parameters into the path (`/events/view/7/deleted:1`), so `add_named_parameter_paths` gives a route a wildcard
/// tail. `with_path_alias` serves a route under a second path.
pub(crate) fn routes() -> OpenApiRouter<Arc<ApiState>> {
    // The server and the caller's account.
    let mut router = OpenApiRouter::new()
        .routes(routes!(session::get_version_and_permissions))
        .routes(routes!(session::get_recommended_pymisp_version))
        .routes(routes!(session::serve_attribute_types))
        .routes(routes!(session::echo_connection_test))
        .routes(routes!(session::view_own_user))
        .routes(routes!(session::list_own_user))
        .routes(routes!(session::list_own_role));

    // Whole events.
    router = router
        .routes(add_named_parameter_paths(routes!(events::list_events)))
        .routes(routes!(event_writes::list_or_add_events))
        .routes(add_named_parameter_paths(routes!(events::view)))
        .routes(routes!(events::serve_manifest))
        .routes(routes!(events::serve_event_file))
        .routes(add_named_parameter_paths(routes!(event_writes::add_event)))
        .routes(add_named_parameter_paths(routes!(event_writes::edit_event)))
        .routes(add_named_parameter_paths(routes!(event_writes::publish_or_submit_event)))
        .routes(routes!(event_writes::publish_event_alias))
        .routes(add_named_parameter_paths(routes!(event_writes::unpublish_event)))
        .routes(add_named_parameter_paths(routes!(event_writes::delete_event)))
        .routes(routes!(session::select_events_to_push))
        .routes(routes!(session::advertise_report_support))
        .routes(routes!(events::view_event_alias))
        .routes(routes!(event_writes::edit_event_alias))
        .routes(routes!(event_writes::delete_event_alias));

    // Single elements of an event.
    router = router
        .routes(routes!(element_routes::view_attribute))
        .routes(add_named_parameter_paths(routes!(element_routes::add_attribute)))
        .routes(add_named_parameter_paths(routes!(element_routes::edit_attribute)))
        .routes(add_named_parameter_paths(routes!(element_routes::delete_attribute)))
        .routes(routes!(element_routes::restore))
        .routes(routes!(samples::upload_samples))
        .routes(routes!(samples::download_file))
        .routes(add_named_parameter_paths(routes!(element_routes::import_or_preview_free_text)))
        .routes(routes!(element_routes::view_object))
        .routes(add_named_parameter_paths(routes!(element_routes::add_object)))
        .routes(routes!(element_routes::edit_object))
        .routes(add_named_parameter_paths(routes!(element_routes::delete_object)))
        .routes(routes!(element_routes::add_reference))
        .routes(add_named_parameter_paths(routes!(element_routes::delete_reference)))
        .routes(add_named_parameter_paths(routes!(element_routes::serve_report_list)))
        .routes(routes!(element_routes::view_report))
        .routes(routes!(element_routes::add_report))
        .routes(routes!(element_routes::edit_report))
        .routes(add_named_parameter_paths(routes!(element_routes::delete_report)));

    // Analysts' notes and opinions, and proposed changes to attributes.
    router = router
        .routes(routes!(analyst_data::list_modification_times))
        .routes(add_named_parameter_paths(routes!(analyst_data::list_published_items)))
        .routes(routes!(analyst_data::view_item))
        .routes(routes!(analyst_data::select_items_to_push))
        .routes(routes!(analyst_data::import_pushed_item))
        .routes(routes!(analyst_data::add_item))
        .routes(routes!(analyst_data::edit_item))
        .routes(routes!(analyst_data::delete_item))
        .routes(add_named_parameter_paths(routes!(proposals::list_proposals)))
        .routes(add_named_parameter_paths(routes!(proposals::list_proposals_alias)))
        .routes(routes!(proposals::view))
        .routes(routes!(proposals::import_pushed_proposals))
        .routes(routes!(proposals::propose_new_attribute))
        .routes(routes!(proposals::propose_attribute_change))
        .routes(routes!(proposals::propose_attribute_deletion))
        .routes(routes!(proposals::accept))
        .routes(routes!(proposals::discard));

    // Custom clusters and tagging.
    router = router
        .routes(routes!(clusters::import_pushed_clusters))
        .routes(routes!(clusters::search))
        .routes(routes!(clusters::view_cluster))
        .routes(routes!(tags::attach_tag))
        .routes(routes!(tags::remove_tag));

    // Searches and exports.
    router = router
        .routes(with_path_alias("/events/restSearch.json", add_named_parameter_paths(routes!(search::search_events))))
        .routes(with_path_alias(
            "/attributes/restSearch.json",
            add_named_parameter_paths(routes!(search::search_attributes)),
        ))
        .routes(with_path_alias("/objects/restSearch.json", add_named_parameter_paths(routes!(search::search_objects))))
        .routes(add_named_parameter_paths(routes!(search::download_block_list)))
        .routes(add_named_parameter_paths(routes!(search::download_zeek_intelligence)))
        .routes(add_named_parameter_paths(routes!(search::download_csv)))
        .routes(add_named_parameter_paths(routes!(search::download_suricata_rules)))
        .routes(add_named_parameter_paths(routes!(search::download_stix_bundle)))
        .routes(routes!(find::find_events_by_value))
        .routes(routes!(tags::list_warning_lists))
        .routes(routes!(tags::look_up_values));

    // Sightings: reports that a value was seen.
    router = router
        .routes(routes!(sightings::add))
        .routes(routes!(sightings::add_to_attribute))
        .routes(routes!(sightings::delete))
        .routes(routes!(sightings::list_for_event_or_attribute))
        .routes(routes!(sightings::list_all_visible))
        .routes(routes!(sightings::search))
        .routes(routes!(sightings::search_by_event_or_attribute))
        .routes(routes!(sightings::select_known_uuids))
        .routes(routes!(sightings::import_pushed_sightings));

    // Reference lists.
    router = router
        .routes(routes!(session::serve_empty_server_list))
        .routes(routes!(session::serve_empty_feed_list))
        .routes(routes!(session::serve_empty_template_list))
        .routes(with_path_alias("/tags", routes!(tags::list_visible_tags)))
        .routes(routes!(tags::search))
        .routes(routes!(tags::validate_and_echo_tag))
        .routes(routes!(tags::list_sync_filter_choices))
        .routes(routes!(session::view_organisation))
        .routes(with_path_alias("/galaxies", add_named_parameter_paths(routes!(clusters::list_galaxies))))
        .routes(routes!(clusters::view_galaxy))
        .routes(with_path_alias("/taxonomies", routes!(tags::list_taxonomies)))
        .routes(routes!(tags::view_taxonomy))
        .routes(with_path_alias("/sharing_groups", routes!(session::list_groups)))
        .routes(routes!(session::list_groups_alias))
        .routes(routes!(session::view_group))
        .routes(with_path_alias(
            "/organisations",
            add_named_parameter_paths(routes!(session::list_host_and_own_organisations)),
        ));

    describe_id_parameters(router.get_openapi_mut());
    router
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
