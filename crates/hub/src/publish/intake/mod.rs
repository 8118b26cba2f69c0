//! Turns a submitted document into parsed, marked and numbered objects.

pub(super) mod destroy_by;
pub(super) mod identity;
pub(super) mod marking;
pub mod normalise;
pub(super) mod related;

pub use identity::Identity;
pub use normalise::{
    DOCUMENT_BYTES_MAX, EDITION_RENEWAL_S, IntakeOptions, normalise, prepare_document, prepare_validated_bundle,
};
