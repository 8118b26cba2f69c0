//! The control routes behind `cresset connector csaf`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use serde::{Deserialize, Serialize};

use crate::ProviderKey;

/// The key that signs the advisories.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct KeyResponse {
    /// As in `provider-metadata.json`.
    pub(crate) fingerprint: String,
}

/// Response: the `fingerprint` of the OpenPGP key that signs the CSAF provider's advisories; makes the key if there is
/// none.
pub(crate) const SHOW_KEY: Operation<(), KeyResponse> = Operation::post_query("/v1/csaf/key");

/// Response: as `POST /v1/csaf/key` for a new key, which takes the place of the former one.
pub(crate) const REPLACE_KEY: Operation<(), KeyResponse> = Operation::post_query("/v1/csaf/key/replace");

pub(crate) fn routes(key: Arc<ProviderKey>) -> Router {
    Routes::new(key)
        .blocking(SHOW_KEY, |key, _, ()| Ok(KeyResponse { fingerprint: key.load_or_generate()?.fingerprint() }))
        .blocking(REPLACE_KEY, |key, _, ()| Ok(KeyResponse { fingerprint: key.replace()? }))
        .finish()
}
