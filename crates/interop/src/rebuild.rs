//! Documents of views, whatever their format.

use cresset_protocol::object::view::VerifiedView;

use crate::format::{Format, RebuildError};
use crate::misp::{self, MispFormat};
use crate::sightings::{self, SIGHTINGS_MEDIA_TYPE};

/// Rebuilds the document of a view in the format that its share names.
///
/// # Errors
/// [`RebuildError::MediaType`] for a format that this version does not know; a view that makes no document of its format.
pub fn rebuild(view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
    match view.share().media_type.as_str() {
        SIGHTINGS_MEDIA_TYPE => sightings::rebuild(view),
        _ => MispFormat.rebuild(view),
    }
}

/// Makes sure that [`rebuild`] gives a document back. A large view needs little memory for it.
///
/// # Errors
/// As [`rebuild`]; [`RebuildError::Astride`] for a view whose units are not cut by elements.
pub fn check(view: &VerifiedView) -> Result<(), RebuildError> {
    match view.share().media_type.as_str() {
        SIGHTINGS_MEDIA_TYPE => sightings::rebuild(view).map(drop),
        _ => misp::check(view),
    }
}
