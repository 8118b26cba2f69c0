//! The place of a file in one of many archives.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;
use std::rc::Rc;

use crate::archive::ArchiveError;
use crate::bundle::{BundleReadError, digest_file};

/// A file that has matched its manifest, and so is within the size limit of its kind.
#[derive(Clone)]
pub(super) struct StoredFile {
    pub(super) archive: Rc<Path>,
    pub(super) offset: u64,
    pub(super) bytes: u64,
    pub(super) digest: [u8; 32],
}

impl StoredFile {
    /// Reads the file and verifies its digest again, since it may have changed.
    pub(super) fn read(&self) -> Result<Vec<u8>, BundleReadError> {
        let fault = match self.read_unverified() {
            Ok(content) if digest_file(&content) == self.digest => return Ok(content),
            Ok(_) => BundleReadError::Changed,
            Err(error) => ArchiveError::Io(error.kind()).into(),
        };
        Err(fault.into_archive_error(&self.archive))
    }

    fn read_unverified(&self) -> io::Result<Vec<u8>> {
        let mut archive = File::open(&*self.archive)?;
        archive.seek(SeekFrom::Start(self.offset))?;

        let mut content = vec![0; usize::try_from(self.bytes).map_err(io::Error::other)?];
        archive.read_exact(&mut content)?;
        Ok(content)
    }
}
