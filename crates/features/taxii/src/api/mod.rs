//! The routes of the server. It has one API root, `/taxii2/cti/`.

mod discovery;
mod media;
mod objects;
mod writes;

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_gateway::{Caller, GatewayContext, HttpError, HubInfo, read_as};
use cresset_hub::access::Reader;
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::Semaphore;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

use crate::read::{Collection, CollectionPage, OUTPUT, StixReadSession, StixRepository, TaxiiFilter};
use crate::write::{TaxiiStatusStore, TaxiiWriter};

pub(crate) use media::ERROR_FORMAT;

type Server = axum::extract::State<Arc<TaxiiServerState>>;

/// Maximum envelopes processed concurrently. Each is held entirely in memory.
const UPLOADS_MAX: usize = 2;

pub(crate) struct TaxiiServerState {
    hub: HubInfo,
    pub(crate) library: Arc<StixRepository>,
    writer: Arc<TaxiiWriter>,
    pub(crate) statuses: TaxiiStatusStore,
    uploads: Arc<Semaphore>,
    /// One transfer at a time for each organisation, so that its slow clients leave a permit for others.
    arriving: KeyedSemaphore<ObjectUuid>,
}

impl TaxiiServerState {
    pub(crate) fn new(context: &GatewayContext, library: Arc<StixRepository>, writer: Arc<TaxiiWriter>) -> Self {
        Self {
            hub: context.hub.clone(),
            library,
            writer,
            statuses: TaxiiStatusStore::new(context),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            arriving: KeyedSemaphore::new(1),
        }
    }

    fn collection(&self, caller: &Caller, name: &str) -> Result<Collection, HttpError> {
        let found = Collection::of(caller, &self.hub).into_iter().find(|collection| collection.is_named(name));
        found.ok_or_else(|| not_found("collection"))
    }

    /// Reads a page and renders it with `make` on a blocking thread. Prefetches the next pages' documents in the background.
    async fn read<T: Send + 'static>(
        &self,
        caller: Caller,
        collection: Collection,
        filter: TaxiiFilter,
        make: impl FnOnce(CollectionPage) -> T + Send + 'static,
    ) -> Result<T, HttpError> {
        let library = self.library.clone();
        let account = caller.clone();
        read_as(&self.library.access, caller, OUTPUT, move |reader| {
            let page = StixReadSession::new(&library, reader)?.page(&collection, &filter)?;
            for &slot in &page.ahead {
                let library = library.clone();
                let access = library.access.clone();
                let account = account.clone();
                let open = move |reader: &Reader<'_>| Ok(StixReadSession::new(&library, reader)?.read_ahead(slot)?);
                // Errors are ignored here, and surface when a page reaches that document.
                tokio::spawn(async move { read_as(&access, account, OUTPUT, open).await });
            }
            Ok(make(page))
        })
        .await
    }
}

/// The specification ends every path with a slash. Some clients omit it, so each route has an undocumented alias without it.
pub(crate) fn routes() -> OpenApiRouter<Arc<TaxiiServerState>> {
    let all: [UtoipaMethodRouter<Arc<TaxiiServerState>>; 9] = [
        routes!(discovery::server),
        routes!(discovery::api_root),
        routes!(discovery::collections),
        routes!(discovery::collection),
        routes!(objects::manifest),
        routes!(objects::list, writes::add),
        routes!(objects::one, writes::delete),
        routes!(objects::versions),
        routes!(writes::status),
    ];
    let mut router = OpenApiRouter::new();
    for (schemas, paths, handlers) in all {
        for path in paths.paths.keys() {
            router = router.route(path.trim_end_matches('/'), handlers.clone());
        }
        router = router.routes((schemas, paths, handlers));
    }
    router
}

fn not_found(what: &str) -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, format!("The {what} does not exist, or is not visible to this account."))
}
