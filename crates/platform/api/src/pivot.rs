//! Related objects and profiles. Both routes take an [`AsAccount`](crate::reading::AsAccount).

use serde::{Deserialize, Serialize};

/// `POST` with a [`RelatedRequest`].
pub const RELATED_ROUTE: &str = "/v1/search/related";
/// `POST` with a [`ProfileRequest`](cresset_analysis::profile::ProfileRequest).
pub const PROFILE_ROUTE: &str = "/v1/search/profile";

/// Whose related objects are wanted.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RelatedRequest {
    /// The object's UUID.
    pub uuid: String,
}

/// `POST`: a [`SearchRequest`](cresset_analysis::search::SearchRequest) [as an account](crate::reading::AsAccount).
pub const OBJECTS_ROUTE: &str = "/v1/search/objects";
/// `POST`: a [`LookupRequest`](cresset_analysis::lookup::LookupRequest) likewise.
pub const VALUES_ROUTE: &str = "/v1/search/values";
