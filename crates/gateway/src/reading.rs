//! How a handler reads objects.

use std::sync::Arc;

use cresset_hub::access::{Access, Reader};
use cresset_policy::Surface;

use crate::caller::Caller;
use crate::error::HttpError;

/// Reads on a blocking thread, as this caller and for this surface. Scans stop when the request is dropped.
pub async fn read_as<T: Send + 'static>(
    access: &Arc<Access>,
    caller: Caller,
    surface: Surface,
    work: impl FnOnce(&Reader<'_>) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let (permit, request) = (access.permit().await.map_err(|error| HttpError::internal(&error))?, Arc::new(()));
    let (access, waiting) = (access.clone(), Arc::downgrade(&request));
    let work = move || {
        let _permit = permit;
        work(&access.reader(caller.principal(), surface, waiting))
    };
    tokio::task::spawn_blocking(work).await.map_err(|error| HttpError::internal(&error))?
}
