//! Makes the index anew where another version of this software made it: until then search may miss what came before.

use std::sync::Arc;

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};

use super::of;
use crate::catalog::Catalog;
use crate::catalog::stored_view::{self, StoredViewError};

/// Where the store says in which form the keys are.
pub(super) const CURSOR: &str = "observables";
/// Changes whenever one value gets another key.
const FORM: &[u8] = &[3];
/// Objects between two moments at which the node can stop.
const AT_A_TIME: usize = 50;

/// Whether every object is in the index under its keys of today.
pub fn is_current(store: &Store) -> Result<bool, StoreError> {
    Ok(store.cursor(CURSOR)?.is_some_and(|form| form == FORM))
}

/// Ends when the index is current.
pub async fn run(catalog: Arc<Catalog>) {
    if let Err(error) = bring_up_to_date(&catalog).await {
        tracing::error!(%error, "the index of search cannot be made anew; the next start tries again");
    }
}

async fn bring_up_to_date(catalog: &Catalog) -> Result<(), StoreError> {
    if is_current(&catalog.store)? {
        return Ok(());
    }
    let objects = tokio::task::block_in_place(|| {
        let records = catalog.store.objects_from(&ObjectUuid([0; 16]));
        records.map(|record| Ok(record?.object)).collect::<Result<Vec<ObjectRef>, StoreError>>()
    })?;
    for objects in objects.chunks(AT_A_TIME) {
        tokio::task::block_in_place(|| objects.iter().try_for_each(|object| index(catalog, object)))?;
        tokio::task::yield_now().await;
    }
    if !objects.is_empty() {
        tokio::task::block_in_place(|| catalog.store.forget_replaced_values());
        tracing::info!(objects = objects.len(), "the index of search was made anew");
    }
    catalog.store.set_cursor(CURSOR, FORM)
}

fn index(catalog: &Catalog, object: &ObjectRef) -> Result<(), StoreError> {
    match stored_view::open(catalog, object) {
        Ok(Some(view)) => catalog.store.index_anew(object, &of(view.units())),
        // Nobody finds what is not there any more, and what cannot be opened keeps nobody from finding the rest.
        Ok(None) => Ok(()),
        Err(StoredViewError::Store(error)) if error.is_of_one_payload() => {
            tracing::warn!(object = %object.uuid.hyphenated(), %error, "a stored object cannot be opened: search does not find it");
            Ok(())
        }
        Err(StoredViewError::Store(error)) => Err(error),
        Err(error) => {
            tracing::error!(object = %object.uuid.hyphenated(), %error, "a stored object does not verify: search does not find it");
            Ok(())
        }
    }
}
