//! MISP's REST API, as PyMISP and unmodified MISP servers call it.

mod add;
mod analyst_data;
mod annotating;
mod appending;
mod attribute_types;
mod attributes;
mod clusters;
mod edit;
mod editing;
mod elements;
mod empty_lists;
mod error;
mod events;
mod feed;
mod find;
mod galaxies;
mod index;
mod objects;
mod params;
mod paths;
mod proposals;
mod pull;
mod push;
mod read;
mod release;
mod reports;
mod saving;
mod schemas;
mod search;
mod session;
mod sharing_groups;
mod sightings;
mod state;
mod streaming;
mod tagging;
mod tags;
mod taxonomies;
mod upload;
mod warninglists;

use std::sync::Arc;

use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::error::JsonResult;
use self::paths::{with_named_parameters, with_path_alias};
use self::state::Api;

pub(crate) use proposals::import_proposals;
pub(crate) use release::{format_withholding_reasons, recipient_countries};
pub(crate) use state::ApiState;

/// Builds the router for all of MISP's REST API, so that PyMISP and MISP servers can use the hub unchanged. Clients
/// put parameters into the path (`/events/view/7/deleted:1`), so `with_named_parameters` gives a route a wildcard
/// tail. `with_path_alias` serves a route under a second path.
pub(crate) fn routes() -> OpenApiRouter<Arc<ApiState>> {
    // The server and the caller's account.
    let mut router = OpenApiRouter::new()
        .routes(routes!(session::version))
        .routes(routes!(session::client_version))
        .routes(routes!(session::types))
        .routes(routes!(session::echo))
        .routes(routes!(session::user))
        .routes(routes!(session::users))
        .routes(routes!(session::roles));

    // Whole events.
    router = router
        .routes(with_path_alias("/events", with_named_parameters(routes!(events::index))))
        .routes(with_named_parameters(routes!(events::view)))
        .routes(routes!(feed::manifest))
        .routes(routes!(feed::event))
        .routes(with_named_parameters(routes!(add::event)))
        .routes(with_named_parameters(routes!(edit::event)))
        .routes(with_named_parameters(routes!(edit::publish)))
        .routes(routes!(edit::alert))
        .routes(with_named_parameters(routes!(edit::unpublish)))
        .routes(with_named_parameters(routes!(edit::delete)))
        .routes(routes!(push::wanted))
        .routes(routes!(push::takes_reports))
        .routes(routes!(events::view_in_place))
        .routes(routes!(edit::event_in_place))
        .routes(routes!(edit::delete_in_place));

    // Single elements of an event.
    router = router
        .routes(routes!(attributes::view))
        .routes(with_named_parameters(routes!(attributes::add)))
        .routes(with_named_parameters(routes!(attributes::edit)))
        .routes(with_named_parameters(routes!(attributes::delete)))
        .routes(routes!(attributes::restore))
        .routes(with_named_parameters(routes!(attributes::import_text)))
        .routes(routes!(objects::view))
        .routes(with_named_parameters(routes!(objects::add)))
        .routes(routes!(objects::edit))
        .routes(with_named_parameters(routes!(objects::delete)))
        .routes(routes!(objects::add_reference))
        .routes(with_named_parameters(routes!(objects::delete_reference)))
        .routes(with_named_parameters(routes!(reports::index)))
        .routes(routes!(reports::view))
        .routes(routes!(reports::add))
        .routes(routes!(reports::edit))
        .routes(with_named_parameters(routes!(reports::delete)));

    // Analysts' notes and opinions, and proposed changes to attributes.
    router = router
        .routes(routes!(analyst_data::versions))
        .routes(with_named_parameters(routes!(analyst_data::index)))
        .routes(routes!(analyst_data::view))
        .routes(routes!(analyst_data::wanted))
        .routes(routes!(analyst_data::push))
        .routes(routes!(analyst_data::add))
        .routes(routes!(analyst_data::edit))
        .routes(routes!(analyst_data::delete))
        .routes(with_named_parameters(routes!(proposals::index)))
        .routes(with_named_parameters(routes!(proposals::index_of_clients)))
        .routes(routes!(proposals::view))
        .routes(routes!(proposals::push))
        .routes(routes!(proposals::add))
        .routes(routes!(proposals::edit))
        .routes(routes!(proposals::delete))
        .routes(routes!(proposals::accept))
        .routes(routes!(proposals::discard));

    // Custom clusters and tagging.
    router = router
        .routes(routes!(clusters::push))
        .routes(routes!(clusters::search))
        .routes(routes!(clusters::view))
        .routes(routes!(tagging::attach_tag))
        .routes(routes!(tagging::remove_tag));

    // Searches and exports.
    router = router
        .routes(with_path_alias("/events/restSearch.json", with_named_parameters(routes!(search::events))))
        .routes(with_path_alias("/attributes/restSearch.json", with_named_parameters(routes!(search::attributes))))
        .routes(with_path_alias("/objects/restSearch.json", with_named_parameters(routes!(search::objects))))
        .routes(with_named_parameters(routes!(search::download::text)))
        .routes(with_named_parameters(routes!(search::download::csv)))
        .routes(with_named_parameters(routes!(search::download::rules)))
        .routes(with_named_parameters(routes!(search::download::stix)))
        .routes(routes!(find::find))
        .routes(routes!(warninglists::index))
        .routes(routes!(warninglists::check));

    // Sightings: reports that a value was seen.
    router = router
        .routes(routes!(sightings::add))
        .routes(routes!(sightings::add_to))
        .routes(routes!(sightings::delete))
        .routes(routes!(sightings::list))
        .routes(routes!(sightings::index))
        .routes(routes!(sightings::search))
        .routes(routes!(sightings::search_context))
        .routes(routes!(sightings::known))
        .routes(routes!(sightings::take));

    // Reference lists.
    router
        .routes(routes!(empty_lists::servers))
        .routes(routes!(empty_lists::feeds))
        .routes(routes!(empty_lists::object_templates))
        .routes(with_path_alias("/tags", routes!(tags::index)))
        .routes(routes!(tags::search))
        .routes(routes!(tags::add))
        .routes(routes!(tags::filtering_rules))
        .routes(routes!(session::organisation))
        .routes(with_path_alias("/galaxies", with_named_parameters(routes!(galaxies::index))))
        .routes(routes!(galaxies::view))
        .routes(with_path_alias("/taxonomies", routes!(taxonomies::index)))
        .routes(routes!(taxonomies::view))
        .routes(with_path_alias("/sharing_groups", routes!(sharing_groups::index)))
        .routes(routes!(sharing_groups::index_of_clients))
        .routes(routes!(sharing_groups::view))
        .routes(with_path_alias("/organisations", with_named_parameters(routes!(session::organisations))))
}
