//! Why a catalogue, a language or a time zone cannot be used.

use std::path::PathBuf;

use thiserror::Error;

/// The operator's directory of catalogues, or a file in it, cannot be used.
#[derive(Debug, Error)]
#[error("cannot load the languages: `{}`: {reason}", path.display())]
pub struct CatalogueError {
    pub(crate) path: PathBuf,
    pub(crate) reason: String,
}

/// A reader's choice is not available.
#[derive(Debug, Error)]
pub enum LocaleError {
    /// The hub has no catalogue for the language.
    #[error("unknown language `{}`: this hub has {known}", asked.escape_debug())]
    Language {
        /// The tag that was asked for.
        asked: String,
        /// The tags of all catalogues.
        known: String,
    },
    /// The IANA database has no zone of this name.
    #[error("unknown time zone `{}`: use a name such as Europe/Vienna", .0.escape_debug())]
    TimeZone(String),
}
