//! How a page calls the control services on behalf of its reader.

use cresset_api::caller::Caller;
use cresset_hub::access::Reader;
use cresset_hub::log::two_person::derive_user_number;
use tokio::runtime::Handle;

/// The numeric user id that identifies the reader's account in the record of operator actions.
pub(super) fn derive_reader_user_number(reader: &Reader<'_>) -> u32 {
    derive_user_number(&reader.principal().account)
}

pub(super) fn identify_caller(reader: &Reader<'_>) -> Caller {
    Caller { uid: Some(derive_reader_user_number(reader)) }
}

/// Runs asynchronous control logic from a blocking thread.
pub(super) fn block_on<T>(work: impl Future<Output = T>) -> T {
    Handle::current().block_on(work)
}
