//! The two directories of a transfer, and the files on their way between them.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cresset_federation::is_importable_file_name;

pub(super) struct Spool {
    /// Where the sender writes.
    pub(super) from: PathBuf,
    /// Where the receiver reads.
    pub(super) to: PathBuf,
}

#[derive(Clone)]
pub(super) struct FileInTransit {
    pub(super) name: String,
    pub(super) bytes: Vec<u8>,
}

impl FileInTransit {
    pub(super) fn parse_sequence_number(&self) -> Result<u64> {
        let digits = self.name.rsplit(['-', '.']).nth(1);
        digits.and_then(|digits| digits.parse().ok()).with_context(|| format!("`{}` has no number", self.name))
    }
}

impl Spool {
    pub(super) fn new(directory: &Path, name: &str) -> Self {
        Self { from: directory.join(format!("{name}-out")), to: directory.join(format!("{name}-in")) }
    }

    /// Takes the files that the sender has finished.
    pub(super) fn take_finished_files(&self) -> Result<Vec<FileInTransit>> {
        let take = |name: String| {
            let bytes = std::fs::read(self.from.join(&name))?;
            std::fs::remove_file(self.from.join(&name))?;
            Ok(FileInTransit { name, bytes })
        };
        list_transfer_files(&self.from)?.into_iter().map(take).collect()
    }

    pub(super) fn deliver(&self, parcel: &FileInTransit) -> Result<()> {
        let partial = self.to.join(".arriving");
        std::fs::write(&partial, &parcel.bytes)?;
        Ok(std::fs::rename(partial, self.to.join(&parcel.name))?)
    }

    pub(super) fn deliver_all(&self) -> Result<()> {
        self.take_finished_files()?.iter().try_for_each(|parcel| self.deliver(parcel))
    }

    /// Whether the receiver has imported or set aside all that was delivered.
    pub(super) fn is_drained(&self) -> Result<bool> {
        Ok(list_transfer_files(&self.to)?.is_empty())
    }
}

/// The names of the transfer files in a directory, by number.
pub(super) fn list_transfer_files(directory: &Path) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in std::fs::read_dir(directory)? {
        names.extend(entry?.file_name().into_string().ok().filter(|name| is_importable_file_name(name)));
    }
    names.sort();
    Ok(names)
}
