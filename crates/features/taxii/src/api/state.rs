//! The state that the TAXII routes share.

use std::sync::Arc;

use axum::http::StatusCode;
use cresset_gateway::accounts::StixVersion;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_gateway::{Caller, GatewayContext, HttpError, HubInfo, read_as_caller};
use cresset_hub::access::Reader;
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::Semaphore;

use crate::read::{Collection, CollectionPage, OUTPUT, StixReadSession, StixRepository, TaxiiFilter};
use crate::write::{TaxiiStatusStore, TaxiiWriter};

pub(super) type Server = axum::extract::State<Arc<TaxiiServerState>>;

/// Maximum envelopes processed concurrently. Each is held entirely in memory.
const UPLOADS_MAX: usize = 2;

pub(crate) struct TaxiiServerState {
    pub(super) hub: HubInfo,
    pub(crate) repository: Arc<StixRepository>,
    pub(super) writer: Arc<TaxiiWriter>,
    pub(crate) statuses: TaxiiStatusStore,
    pub(super) uploads: Arc<Semaphore>,
    /// One transfer at a time for each organisation, so that its slow clients leave a permit for others.
    pub(super) transfers: KeyedSemaphore<ObjectUuid>,
}

impl TaxiiServerState {
    pub(crate) fn new(context: &GatewayContext, library: Arc<StixRepository>, writer: Arc<TaxiiWriter>) -> Self {
        Self {
            hub: context.hub.clone(),
            repository: library,
            writer,
            statuses: TaxiiStatusStore::new(context),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            transfers: KeyedSemaphore::new(1),
        }
    }

    pub(super) fn find_collection(&self, caller: &Caller, name: &str) -> Result<Collection, HttpError> {
        let found =
            Collection::list_for_account(caller, &self.hub).into_iter().find(|collection| collection.is_named(name));
        found.ok_or_else(|| not_found_error("collection"))
    }

    /// Reads one page of the STIX objects in a TAXII `collection` that match `filter` and that `caller` may see.
    /// Returns what `render` makes of the page. Both steps run on a blocking thread. Clients usually go on to the
    /// next pages, so their documents are loaded into the cache in the background.
    pub(super) async fn read_and_render_page<T: Send + 'static>(
        &self,
        caller: Caller,
        collection: Collection,
        filter: TaxiiFilter,
        render: impl FnOnce(CollectionPage) -> T + Send + 'static,
    ) -> Result<T, HttpError> {
        let library = self.repository.clone();
        let account = caller.clone();
        let filter = TaxiiFilter { upgrades_to_2_1: caller.stix_version == Some(StixVersion::V21), ..filter };

        read_as_caller(&self.repository.access, caller, OUTPUT, move |reader| {
            let page = StixReadSession::new(&library, reader)?.serve_page(&collection, &filter)?;

            // Load the documents that follow `page` into the cache in the background, with the rights of `account`.
            for &slot in &page.to_prefetch {
                let library = library.clone();
                let access = library.access.clone();
                let account = account.clone();
                let prefetch = move |reader: &Reader<'_>| {
                    Ok(StixReadSession::new(&library, &reader.for_internal_use())?.prefetch_document(slot)?)
                };

                // Errors are ignored here, and surface when a page reaches that document.
                cresset_tasks::spawn(async move { read_as_caller(&access, account, OUTPUT, prefetch).await });
            }

            Ok(render(page))
        })
        .await
    }
}

pub(super) fn not_found_error(what: &str) -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, format!("The {what} does not exist, or is not visible to this account."))
}
