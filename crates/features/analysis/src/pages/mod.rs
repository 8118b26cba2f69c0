//! The console pages for searching, and for following a value to related objects.

pub mod indicators;
mod navigation;
mod pivot;
mod search;

use axum::Router;

pub use self::navigation::SEARCH;
pub use self::pivot::RelatedObjectsCard;
pub use self::search::SavedSearchCards;

pub(crate) fn routes() -> Router {
    search::routes().merge(pivot::routes())
}
