//! Export targets. Paths are relative and separated by `/`. All calls block.

mod directory;
mod s3;

pub(crate) use directory::Directory;
pub(crate) use s3::Bucket;

use crate::error::LakeError;

/// Largest file that is read back: the manifest of a lake with 10^10 rows.
const READ_BYTES_MAX: usize = 64 << 20;

/// A directory, or a folder of an S3 bucket.
pub(crate) trait LakeTarget {
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError>;

    /// Creates or replaces a file, durably and atomically.
    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError>;

    /// Deletes a file. Succeeds if the file does not exist.
    fn delete(&self, path: &str) -> Result<(), LakeError>;

    /// The paths of the files below a folder.
    fn list(&self, folder: &str) -> Result<Vec<String>, LakeError>;

    /// Fails if the target keeps files that were replaced or deleted.
    fn check_unversioned(&self) -> Result<(), LakeError>;
}
