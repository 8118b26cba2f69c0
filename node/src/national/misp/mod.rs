//! MISP's API, as PyMISP and unmodified MISP servers call it.

mod add;
mod asked;
mod beat;
mod edit;
mod elements;
mod events;
mod feed;
mod find;
mod galaxies;
mod none;
mod outlet;
mod pull;
mod push;
mod refusal;
mod release;
mod schemas;
mod search;
mod session;
mod sharing_groups;
mod sightings;
mod tagging;
mod tags;
mod taxonomies;
mod upload;
mod warninglists;
mod writing;

use std::sync::Arc;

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
        .routes(named(routes!(edit::unpublish)))
        .routes(named(routes!(edit::delete)))
        .routes(routes!(push::wanted))
        .routes(routes!(push::takes_reports))
        .routes(named(routes!(elements::add_attributes)))
        .routes(named(routes!(elements::add_object)))
        .routes(named(routes!(elements::edit_attribute)))
        .routes(named(routes!(elements::delete_attribute)))
        .routes(routes!(tagging::attach_tag))
        .routes(routes!(tagging::remove_tag))
        .routes(named(routes!(search::events)))
        .routes(named(routes!(search::attributes)))
        .routes(named(routes!(search::objects)))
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
        .routes(named(routes!(none::proposals)))
        .routes(named(routes!(none::proposals_of_old_clients)))
        .routes(routes!(none::servers))
        .routes(routes!(none::feeds))
        .routes(routes!(none::object_templates))
        .routes(also_at("/tags", routes!(tags::index)))
        .routes(routes!(tags::search))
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
