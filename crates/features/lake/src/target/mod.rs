//! Where files go. Paths are relative, with `/`. Every call blocks.

mod directory;
mod s3;

pub(crate) use directory::Directory;
pub(crate) use s3::Bucket;

use crate::error::LakeError;

/// Largest file that is read back: the manifest of a lake with 10^10 rows.
const READ_BYTES_MAX: usize = 64 << 20;

/// A directory, or a folder of an S3 bucket.
pub(crate) trait Target {
    /// `None` if there is no such file.
    fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError>;

    /// Creates or replaces a file, durably and at once.
    fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError>;

    /// A file that is absent is no error.
    fn delete(&self, path: &str) -> Result<(), LakeError>;

    /// The paths of the files below a folder.
    fn list(&self, folder: &str) -> Result<Vec<String>, LakeError>;

    /// Fails if the target keeps files that were replaced or deleted.
    fn check_unversioned(&self) -> Result<(), LakeError>;
}
