//! Where files go. Paths are relative, with `/`. Every call blocks.

mod directory;
mod s3;

pub(crate) use directory::Directory;
pub(crate) use s3::Bucket;

use crate::error::LakeError;

/// Largest file that is read back: the manifest of a lake with 10^10 rows.
const READ_BYTES_MAX: usize = 64 << 20;

/// A directory, or a folder of an S3 bucket.
pub(crate) enum Target {
    Directory(Directory),
    Bucket(Box<Bucket>),
}

impl Target {
    /// `None` if there is no such file.
    pub(crate) fn get(&self, path: &str) -> Result<Option<Vec<u8>>, LakeError> {
        match self {
            Self::Directory(directory) => directory.get(path, READ_BYTES_MAX),
            Self::Bucket(bucket) => bucket.get(path, READ_BYTES_MAX),
        }
    }

    /// Creates or replaces a file, durably and at once.
    pub(crate) fn put(&self, path: &str, content: Vec<u8>) -> Result<(), LakeError> {
        match self {
            Self::Directory(directory) => directory.put(path, &content),
            Self::Bucket(bucket) => bucket.put(path, content),
        }
    }

    /// A file that is absent is no error.
    pub(crate) fn delete(&self, path: &str) -> Result<(), LakeError> {
        match self {
            Self::Directory(directory) => directory.delete(path),
            Self::Bucket(bucket) => bucket.delete(path),
        }
    }

    /// The paths of the files below a folder.
    pub(crate) fn list(&self, folder: &str) -> Result<Vec<String>, LakeError> {
        match self {
            Self::Directory(directory) => directory.list(folder),
            Self::Bucket(bucket) => bucket.list(folder),
        }
    }

    /// Fails if the target keeps files that were replaced or deleted.
    pub(crate) fn check_unversioned(&self) -> Result<(), LakeError> {
        match self {
            Self::Directory(_) => Ok(()),
            Self::Bucket(bucket) => bucket.check_unversioned(),
        }
    }
}
