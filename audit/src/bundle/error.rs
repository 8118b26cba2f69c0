//! Why a bundle cannot be opened or read, and what follows from it.

use std::path::Path;

use cresset_protocol::log::bundle::BundleError;
use thiserror::Error;

use crate::archive::ArchiveError;
use crate::formatting::sanitise_for_terminal;
use crate::source::SourceError;
use crate::verdict::Verdict;

/// An error in opening or reading a bundle.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BundleReadError {
    /// A file cannot be read.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The manifest, or another file of the layout, is malformed.
    #[error(transparent)]
    Layout(#[from] BundleError),
    /// A file that the manifest lists is missing.
    #[error("`{0}` is missing")]
    Missing(String),
    /// Several files that the manifest lists are missing.
    #[error("`{first}` is missing, and {more} more files")]
    SeveralMissing {
        /// The path of the first missing file.
        first: String,
        /// The number of other missing files.
        more: usize,
    },
    /// A file belongs to the bundle layout, but the manifest does not list it.
    #[error("`{0}` is not listed in the manifest: it was left out, or two exports were copied into one directory")]
    Surplus(String),
    /// A listed path is not part of the bundle layout, or does not match the size of its log.
    #[error("unexpected file `{0}` in the bundle")]
    Unknown(String),
    /// A file does not match its digest.
    #[error("`{0}` does not match its digest in the manifest")]
    Digest(String),
    /// The manifest marks more than one log as the exporting hub's own.
    #[error("two logs claim to be the exporting hub's own")]
    TwoOwners,
    /// An archive cannot be opened.
    #[error("it {0}")]
    Archive(ArchiveError),
    /// An archive was replaced after it had been verified.
    #[error("it changed during the replay")]
    Changed,
    /// One of a directory's archives has a fault.
    #[error("`{name}`: {fault}")]
    InArchive {
        /// The archive's file name.
        name: String,
        fault: Box<BundleReadError>,
    },
    /// The archives of a directory leave a gap.
    #[error("a bundle is missing {place}: none has {content}")]
    Gap {
        /// Where it belongs among the others.
        place: String,
        /// The first thing that is missing.
        content: String,
    },
    /// Two archives of one hub contradict each other.
    #[error("it has another history of {origin} than `{other}`")]
    Conflict {
        /// The log.
        origin: String,
        /// The file name of the earlier archive.
        other: String,
    },
}

impl From<ArchiveError> for BundleReadError {
    fn from(error: ArchiveError) -> Self {
        Self::Archive(error)
    }
}

/// The file name of an archive, for a message.
pub(crate) fn format_archive_name(path: &Path) -> String {
    sanitise_for_terminal(&path.file_name().unwrap_or_default().to_string_lossy())
}

impl BundleReadError {
    /// Says which of a directory's archives has this fault.
    pub(crate) fn into_archive_error(self, path: &Path) -> Self {
        match self {
            Self::InArchive { .. } => self,
            fault => Self::InArchive { name: format_archive_name(path), fault: Box::new(fault) },
        }
    }

    /// The fault itself, in whichever archive it is.
    pub fn root_fault(&self) -> &Self {
        match self {
            Self::InArchive { fault, .. } => fault,
            fault => fault,
        }
    }

    /// What the auditor should do about a bundle that could be read, but not opened.
    pub(crate) fn remedy(&self) -> &'static str {
        match self.root_fault() {
            Self::Gap { .. } => "add it to the directory, or an archive of that time from `cresset audit export`",
            Self::Conflict { .. } => "keep both, and let `cresset-audit watch --once` tell whether both are signed",
            _ => "get a fresh copy of the bundle",
        }
    }

    /// Whether the error is on the auditor's side (an unreadable copy or an outdated program), not in the bundle's content.
    pub fn is_unreadable(&self) -> bool {
        matches!(
            self.root_fault(),
            Self::Archive(_)
                | Self::Changed
                | Self::Source(SourceError::Io { .. } | SourceError::NotPlain(_))
                | Self::Layout(BundleError::Layout(_))
        )
    }

    /// Returns INCOMPLETE for missing data, and INVALID for incorrect data.
    pub(crate) fn verdict(&self) -> Verdict {
        let is_absent = matches!(
            self.root_fault(),
            Self::Gap { .. } | Self::Missing(_) | Self::SeveralMissing { .. } | Self::Surplus(_)
        );
        if is_absent || self.is_unreadable() { Verdict::Incomplete } else { Verdict::Invalid }
    }
}
