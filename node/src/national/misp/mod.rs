//! MISP's API, as PyMISP and unmodified MISP servers call it.

mod add;
mod analyst_data;
mod annotating;
mod asked;
mod attributes;
mod beat;
mod clusters;
mod edit;
mod elements;
mod events;
mod feed;
mod find;
mod galaxies;
mod none;
mod objects;
mod outlet;
mod proposals;
mod pull;
mod push;
mod refusal;
mod release;
mod reports;
mod schemas;
mod search;
mod session;
mod sharing_groups;
mod sightings;
mod subject;
mod tagging;
mod tags;
mod taxonomies;
mod upload;
mod warninglists;
mod writing;

use std::sync::Arc;

use cresset_interop::misp::server::{Criteria, Fields, Page, Scope};
use cresset_policy::Surface;
use utoipa_axum::routes;

use super::Side;
use super::authenticate::Caller;
use super::openapi::{Routes, also_at, named};
use super::reader::Reader;

pub(super) use refusal::{Refusal, no_such_route, word_refusals};

/// Longest answer, large events not counted; more takes pages.
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// All routes. Clients put parameters into the path (`/events/view/7/deleted:1`), so that most routes have a tail.
pub(super) fn routes() -> Routes {
    Routes::new()
        .routes(routes!(session::version))
        .routes(routes!(session::client_version))
        .routes(routes!(session::types))
        .routes(routes!(session::echo))
        .routes(routes!(session::user))
        .routes(routes!(session::users))
        .routes(routes!(session::roles))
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
        .routes(routes!(edit::delete_in_place))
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
        .routes(named(routes!(reports::delete)))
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
        .routes(routes!(proposals::discard))
        .routes(routes!(clusters::push))
        .routes(routes!(clusters::search))
        .routes(routes!(clusters::view))
        .routes(routes!(tagging::attach_tag))
        .routes(routes!(tagging::remove_tag))
        .routes(also_at("/events/restSearch.json", named(routes!(search::events))))
        .routes(also_at("/attributes/restSearch.json", named(routes!(search::attributes))))
        .routes(also_at("/objects/restSearch.json", named(routes!(search::objects))))
        .routes(named(routes!(search::download::text)))
        .routes(named(routes!(search::download::csv)))
        .routes(named(routes!(search::download::rules)))
        .routes(named(routes!(search::download::stix)))
        .routes(routes!(find::find))
        .routes(routes!(warninglists::index))
        .routes(routes!(warninglists::check))
        .routes(routes!(sightings::add))
        .routes(routes!(sightings::add_to))
        .routes(routes!(sightings::delete))
        .routes(routes!(sightings::list))
        .routes(routes!(sightings::index))
        .routes(routes!(sightings::search))
        .routes(routes!(sightings::search_context))
        .routes(routes!(sightings::known))
        .routes(routes!(sightings::take))
        .routes(routes!(none::servers))
        .routes(routes!(none::feeds))
        .routes(routes!(none::object_templates))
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

/// Reads objects on a thread of its own, as this caller and for this use.
async fn reading<T: Send + 'static>(
    side: Arc<Side>,
    caller: Caller,
    surface: Surface,
    work: impl FnOnce(&Reader<'_>) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let permit = side.readers.clone().acquire_owned().await.map_err(|_| Refusal::stopped())?;
    // Dropped with this future, when the client hangs up or its time is over.
    let asker = Arc::new(());
    let waiting = Arc::downgrade(&asker);
    let work = move || {
        let _permit = permit;
        work(&Reader::new(&side, &caller.0, surface, waiting))
    };
    let answer = tokio::task::spawn_blocking(work).await;
    drop(asker);
    answer.map_err(|_| Refusal::stopped())?
}

/// Looks something up. That there is nothing is said no sooner than it would take to find something hidden.
async fn look_up<T: Send + 'static>(
    side: Arc<Side>,
    caller: Caller,
    work: impl FnOnce(&Reader<'_>) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let asked_at = tokio::time::Instant::now();
    let found = reading(side, caller, Surface::Misp, work).await;
    if found.as_ref().is_err_and(Refusal::is_nothing) {
        beat::wait_for_beat(asked_at).await;
    }
    found
}

/// The page of a list that `limit` and `page` ask for.
fn page(asked: &Fields) -> Result<Page, Refusal> {
    let paging = asked.iter().filter(|(key, _)| ["limit", "page"].contains(&key.as_str()));
    Ok(Criteria::read(&paging.map(|(key, value)| (key.clone(), value.clone())).collect(), Scope::Events, 0)?.page)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use tokio::sync::{Semaphore, oneshot};
    use tokio::time::timeout;

    use super::*;
    use crate::national::authenticate::tests::caller;
    use crate::national::tests::Bench;

    #[tokio::test(flavor = "multi_thread")]
    async fn who_hangs_up_keeps_the_place_while_the_work_goes_on() {
        let (bench, places) = (Bench::open().await, Arc::new(Semaphore::new(1)));
        let ((begin, begun), (end, ended)) = (oneshot::channel(), mpsc::channel::<()>());
        let work = move |_: &Reader<'_>| {
            begin.send(()).unwrap();
            ended.recv().unwrap();
            Ok(())
        };
        let caller = caller(places.clone().acquire_owned().await.unwrap());
        tokio::select! {
            _ = reading(Arc::new(bench.side()), caller, Surface::Misp, work) => panic!("the work has not ended"),
            begun = begun => begun.unwrap(),
        }
        assert!(places.try_acquire().is_err(), "the next call begins beside this one");
        end.send(()).unwrap();
        assert!(timeout(Duration::from_secs(10), places.acquire()).await.is_ok(), "the place is lost");
    }
}
