//! The copy of the suppression list beside the fence, which is in no backup and so does not go back with a restore.

use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cresset_protocol::codec;

use super::entry::Entry;
use crate::state::folder::{create_private, write};

const FILE: &str = "suppressed.cbor";

/// A file of entries that follow each other. It is a second copy, so its faults are logged and stop nothing.
pub(super) struct Journal(PathBuf);

impl Journal {
    pub(super) fn new(directory: &Path) -> Self {
        Self(directory.to_owned())
    }

    /// Its entries up to the first damage, and whether it has none.
    pub(super) fn read(&self) -> (Vec<Entry>, bool) {
        let bytes = fs::read(self.0.join(FILE)).unwrap_or_else(|error| {
            if error.kind() != ErrorKind::NotFound {
                tracing::warn!(%error, "cannot read the copy of the suppression list beside the fence");
            }
            Vec::new()
        });
        let (mut decoder, mut entries) = (minicbor::Decoder::new(&bytes), Vec::new());
        while decoder.position() < bytes.len() {
            let Ok(entry) = decoder.decode() else {
                tracing::warn!("the copy of the suppression list beside the fence is cut short or damaged");
                return (entries, false);
            };
            entries.push(entry);
        }
        (entries, true)
    }

    pub(super) fn append(&self, entries: &[Entry]) {
        let append = || {
            create_private(&self.0).map_err(io::Error::other)?;
            let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(self.0.join(FILE))?;
            let length = file.metadata()?.len();
            // Half an entry would hide those that follow.
            file.write_all(&encode(entries)).inspect_err(|_| drop(file.set_len(length)))?;
            file.sync_all().and_then(|()| File::open(&self.0)?.sync_all())
        };
        append().unwrap_or_else(warn);
    }

    pub(super) fn replace(&self, entries: &[Entry]) {
        create_private(&self.0).and_then(|()| write(&self.0.join(FILE), &encode(entries))).unwrap_or_else(warn);
    }
}

fn encode(entries: &[Entry]) -> Vec<u8> {
    entries.iter().map(codec::encode).collect::<Vec<_>>().concat()
}

fn warn(error: impl std::fmt::Display) {
    tracing::warn!(%error, "cannot copy the suppression list; until the next start, a restore would lose its latest entries");
}
