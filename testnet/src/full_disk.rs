//! A disk that a test can fill without privileges: a preloaded library limits one directory of a hub.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::disk::measure_directory_bytes;
use crate::preload::build_library;
use crate::topology::HubSite;

const SOURCE: &str = include_str!("../shim/full_disk.c");
/// The capacity at which no write fails.
const UNLIMITED: u64 = 0;

/// The disk of a hub's data directory.
#[derive(Clone, Debug)]
pub(crate) struct FillableDisk {
    library: PathBuf,
    capacity_file: PathBuf,
    directory: PathBuf,
}

impl FillableDisk {
    /// Creates a disk that has room.
    pub(crate) fn create(site: &HubSite) -> Result<Self> {
        // The library compares the kernel's paths, which have no symbolic links.
        let site = HubSite { directory: site.directory.canonicalize()?, ..site.clone() };
        let library = build_library(&site.directory, "full_disk", SOURCE)?;
        let capacity_file = site.directory.join("disk-capacity");
        std::fs::write(&capacity_file, UNLIMITED.to_ne_bytes())?;
        Ok(Self { library, capacity_file, directory: site.data_directory() })
    }

    /// Takes all free space, as another program would. What the hub deletes afterwards is free again.
    pub(crate) fn fill(&self) -> Result<()> {
        self.leave_free(0)
    }

    pub(crate) fn leave_free(&self, bytes: u64) -> Result<()> {
        write_capacity(&self.capacity_file, measure_directory_bytes(&self.directory)? + bytes)
    }

    pub(crate) fn make_room(&self) -> Result<()> {
        write_capacity(&self.capacity_file, UNLIMITED)
    }

    /// Makes a command use this disk, beside the libraries that it preloads already.
    pub(crate) fn attach_to(&self, command: &mut Command) {
        let mut libraries = self.library.clone().into_os_string();
        if let Some((_, Some(others))) = command.get_envs().find(|(name, _)| *name == "LD_PRELOAD") {
            libraries.push(":");
            libraries.push(others);
        }
        command.env("LD_PRELOAD", libraries);
        command.env("FULL_DISK_BELOW", &self.directory).env("FULL_DISK_CAPACITY", &self.capacity_file);
    }
}

/// Writes in place, because the hub has mapped the file.
fn write_capacity(file: &Path, bytes: u64) -> Result<()> {
    Ok(File::options().write(true).open(file)?.write_all_at(&bytes.to_ne_bytes(), 0)?)
}
