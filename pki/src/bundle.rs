//! Reads the files of an audit bundle, as an archive or a directory. Verifying its logs is left to `cresset-audit`.

use std::path::{Path, PathBuf};

use cresset_audit::source::{BundleSource, DirectoryBundle, TarBundle};
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::{BUNDLE_FILE_BYTES_MAX, BUNDLE_MANIFEST_BYTES_MAX};
use cresset_protocol::log::bundle::{BundleManifest, MANIFEST_PATH};

use crate::error::{PkiError, Result};
use crate::membership;

pub(crate) struct AuditBundle {
    path: PathBuf,
    source: Box<dyn BundleSource>,
    pub(crate) manifest: BundleManifest,
}

impl AuditBundle {
    pub(crate) fn open(path: &Path, consortium: &ConsortiumId) -> Result<Self> {
        let metadata = path.metadata().map_err(crate::files::read_error(path))?;
        let source: Box<dyn BundleSource> = if metadata.is_dir() {
            Box::new(DirectoryBundle::new(path))
        } else {
            Box::new(TarBundle::open(path).map_err(|error| unreadable(path, error))?)
        };

        let bytes = source.read(MANIFEST_PATH, BUNDLE_MANIFEST_BYTES_MAX).map_err(|error| unreadable(path, error))?;
        let manifest = BundleManifest::decode(&bytes)?;
        membership::check_consortium(consortium, &manifest.consortium)?;
        Ok(Self { path: path.to_owned(), source, manifest })
    }

    /// Reads a file that the manifest lists, and compares the two.
    pub(crate) fn read_verified_file(&self, path: &str) -> Result<Vec<u8>> {
        let altered = || PkiError::Altered { path: path.to_owned() };
        let file = self.manifest.file(path).ok_or_else(altered)?;
        // Manifest paths cannot escape the directory.
        let bytes = self.read_file(path, BUNDLE_FILE_BYTES_MAX)?;
        if file.matches(&bytes) { Ok(bytes) } else { Err(altered()) }
    }

    pub(crate) fn read_file(&self, path: &str, bytes_max: usize) -> Result<Vec<u8>> {
        self.source.read(path, bytes_max).map_err(|error| unreadable(&self.path, error))
    }
}

fn unreadable(path: &Path, error: impl std::error::Error + Send + Sync + 'static) -> PkiError {
    PkiError::UnreadableBundle { path: path.to_owned(), source: Box::new(error) }
}
