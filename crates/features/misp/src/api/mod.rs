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
use self::paths::{also_at, named};
use self::state::Api;

pub(crate) use proposals::import_proposals;
pub(crate) use release::{reasons, recipients};
pub(crate) use state::ApiState;

/// All routes. Clients put parameters into the path (`/events/view/7/deleted:1`), so most routes have a wildcard tail.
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
        .routes(also_at("/events", named(routes!(events::index))))
        .routes(named(routes!(events::view)))
        .routes(routes!(feed::manifest))
        .routes(routes!(feed::event))
        .routes(named(routes!(add::event)))
        .routes(named(routes!(edit::event)))
        .routes(named(routes!(edit::publish)))
        .routes(routes!(edit::alert))
        .routes(named(routes!(edit::unpublish)))
        .routes(named(routes!(edit::delete)))
        .routes(routes!(push::wanted))
        .routes(routes!(push::takes_reports))
        .routes(routes!(events::view_in_place))
        .routes(routes!(edit::event_in_place))
        .routes(routes!(edit::delete_in_place));

    // Single elements of an event.
    router = router
        .routes(routes!(attributes::view))
        .routes(named(routes!(attributes::add)))
        .routes(named(routes!(attributes::edit)))
        .routes(named(routes!(attributes::delete)))
        .routes(routes!(attributes::restore))
        .routes(named(routes!(attributes::import_text)))
        .routes(routes!(objects::view))
        .routes(named(routes!(objects::add)))
        .routes(routes!(objects::edit))
        .routes(named(routes!(objects::delete)))
        .routes(routes!(objects::add_reference))
        .routes(named(routes!(objects::delete_reference)))
        .routes(named(routes!(reports::index)))
        .routes(routes!(reports::view))
        .routes(routes!(reports::add))
        .routes(routes!(reports::edit))
        .routes(named(routes!(reports::delete)));

    // Annotations.
    router = router
        .routes(routes!(analyst_data::versions))
        .routes(named(routes!(analyst_data::index)))
        .routes(routes!(analyst_data::view))
        .routes(routes!(analyst_data::wanted))
        .routes(routes!(analyst_data::push))
        .routes(routes!(analyst_data::add))
        .routes(routes!(analyst_data::edit))
        .routes(routes!(analyst_data::delete))
        .routes(named(routes!(proposals::index)))
        .routes(named(routes!(proposals::index_of_clients)))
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
        .routes(also_at("/events/restSearch.json", named(routes!(search::events))))
        .routes(also_at("/attributes/restSearch.json", named(routes!(search::attributes))))
        .routes(also_at("/objects/restSearch.json", named(routes!(search::objects))))
        .routes(named(routes!(search::download::text)))
        .routes(named(routes!(search::download::csv)))
        .routes(named(routes!(search::download::rules)))
        .routes(named(routes!(search::download::stix)))
        .routes(routes!(find::find))
        .routes(routes!(warninglists::index))
        .routes(routes!(warninglists::check));

    // Sightings.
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
        .routes(also_at("/tags", routes!(tags::index)))
        .routes(routes!(tags::search))
        .routes(routes!(tags::add))
        .routes(routes!(tags::filtering_rules))
        .routes(routes!(session::organisation))
        .routes(also_at("/galaxies", named(routes!(galaxies::index))))
        .routes(routes!(galaxies::view))
        .routes(also_at("/taxonomies", routes!(taxonomies::index)))
        .routes(routes!(taxonomies::view))
        .routes(also_at("/sharing_groups", routes!(sharing_groups::index)))
        .routes(routes!(sharing_groups::index_of_clients))
        .routes(routes!(sharing_groups::view))
        .routes(also_at("/organisations", named(routes!(session::organisations))))
}
