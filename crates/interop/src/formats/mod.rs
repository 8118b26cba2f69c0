//! The document formats, and everything that has to know one.
//!
//! - [`Format`](format::Format) is what each implements, and [`registry`] finds one by media type.
//! - Native documents: [`misp`], [`stix`], [`csaf`], [`intelmq`] and [`files`].
//! - Cresset's own documents: [`alert`], [`attachment`], [`matching`] and [`sightings`].
//! - On the way in: [`intake`] prepares a document for parsing, [`extract`] gets the text out of PDF, office and mail
//!   files, and [`labels`] and [`signs`] find restrictions.
//! - On the way out: [`convert`], [`indicator`] and [`blocklist`], which [`benign`] guards.
//!
//! This part imports from `values`, and never from `file_intake`.

pub mod alert;
pub mod annotation;
pub mod attachment;
pub mod benign;
pub mod blocklist;
pub(super) mod builtin;
pub mod convert;
pub mod csaf;
mod dependencies;
pub mod extract;
pub mod feed;
pub mod files;
pub(super) mod format;
pub mod indicator;
pub mod intake;
pub mod intelmq;
pub mod labels;
pub mod matching;
pub mod misp;
pub(super) mod registry;
pub mod sightings;
pub mod signs;
pub mod stix;
