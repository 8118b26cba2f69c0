//! File systems in files, mounted through loop devices; and one whose every write is recorded on its way to the disk.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};

use super::write_log;
use crate::eventually::poll_until_some;
use crate::process::{Daemon, command_killed_with_parent, run_expecting_exit_codes};

/// How long a file system may stay busy after its last user is gone.
const UNMOUNT_DEADLINE: Duration = Duration::from_secs(60);
const EXPORT_DEADLINE: Duration = Duration::from_secs(60);
/// The program that records: from `qemu-system-common` in Debian 12, from `qemu-utils` later.
pub(super) const RECORDER: &str = "qemu-storage-daemon";
/// Needed by everything here.
pub(super) const TOOLS: [&str; 3] = ["mkfs.ext4", "mount", "umount"];

/// Creates an empty ext4 image without lazy initialisation, which would cause background writes.
pub(super) fn make_file_system(image: &Path, bytes: u64) -> Result<()> {
    File::create(image).and_then(|file| file.set_len(bytes)).with_context(|| format!("{}", image.display()))?;
    let mut command = Command::new("mkfs.ext4");
    command.args(["-q", "-F", "-b", "4096", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=0,nodiscard"]);
    run_expecting_exit_codes(command.arg(image), &[0])?;
    Ok(())
}

/// A mounted file system. Dropping it unmounts.
pub(super) struct MountedImage {
    directory: PathBuf,
}

impl MountedImage {
    pub(super) fn mount(image: &Path, directory: &Path) -> Result<Self> {
        std::fs::create_dir_all(directory)?;
        // An interrupted run may have left a mount behind.
        while is_mounted(directory) {
            unmount(directory)?;
        }
        run_expecting_exit_codes(
            Command::new("mount").args(["-t", "ext4", "-o", "loop,noatime"]).arg(image).arg(directory),
            &[0],
        )?;
        Ok(Self { directory: directory.to_owned() })
    }

    pub(super) fn unmount(self) -> Result<()> {
        poll_until_some("the file system to be free", UNMOUNT_DEADLINE, || unmount(&self.directory).map(Some))?;
        std::mem::forget(self);
        Ok(())
    }
}

impl Drop for MountedImage {
    fn drop(&mut self) {
        // Best-effort cleanup; the next run tries again.
        let _ = Command::new("umount").arg("--lazy").arg(&self.directory).stderr(Stdio::null()).status();
    }
}

fn unmount(directory: &Path) -> Result<()> {
    run_expecting_exit_codes(Command::new("umount").arg(directory), &[0]).map(drop)
}

fn is_mounted(directory: &Path) -> bool {
    let mounts = std::fs::read_to_string("/proc/self/mounts").unwrap_or_default();
    let directory = directory.to_string_lossy();
    mounts.lines().any(|line| line.split(' ').nth(1) == Some(&directory))
}

/// A disk behind a daemon that writes down every write and flush, in the format of the kernel's dm-log-writes.
pub(super) struct Recorder {
    // Fields are dropped in this order: the file system goes before the disk under it.
    mounted: MountedImage,
    daemon: Daemon,
    log: PathBuf,
}

impl Recorder {
    /// Serves a disk's file as another file, and mounts that.
    pub(super) fn start(disk: &Path, log: &Path, directory: &Path) -> Result<Self> {
        let export = disk.with_extension("export");
        File::create(&export)?;
        File::create(log)?;

        let mut command = Self::build_command(disk, log, &export);
        let daemon = Daemon::start(&mut command, &disk.with_extension("recorder.log"))?;

        let bytes = disk.metadata()?.len();
        poll_until_some("the recorded disk to appear", EXPORT_DEADLINE, || {
            Ok((export.metadata()?.len() == bytes).then_some(()))
        })?;
        let mounted = MountedImage::mount(&export, directory)?;
        Ok(Self { mounted, daemon, log: log.to_owned() })
    }

    /// Builds the command that serves `disk` as the file `export`, and records its writes in `log`.
    fn build_command(disk: &Path, log: &Path, export: &Path) -> Command {
        // What counts is the order of writes, not that this recording itself survives a power cut.
        let file =
            |name, path: &Path| format!("driver=file,node-name={name},cache.no-flush=on,filename={}", path.display());
        let mut command = command_killed_with_parent(Path::new(RECORDER));
        command.args(["--blockdev", &file("disk", disk), "--blockdev", &file("log", log), "--blockdev"]);
        command.args(["driver=blklogwrites,node-name=recorded,file=disk,log=log,log-sector-size=512", "--export"]);
        command.arg(format!("type=fuse,id=export,node-name=recorded,writable=on,mountpoint={}", export.display()));
        command
    }

    /// Returns the number of writes and flushes recorded so far, at any time.
    pub(super) fn create_write_counter_clock(&self) -> Result<super::clients::Clock> {
        let log = File::open(&self.log)?;
        Ok(Box::new(move || {
            let mut title = [0; write_log::TITLE_BYTES];
            // If the log is unreadable, date the acknowledgement after every cut. The replay reports the error later.
            log.read_exact_at(&mut title, 0)
                .map_or(u64::MAX, |()| write_log::parse_entry_count(&title).unwrap_or(u64::MAX))
        }))
    }

    /// Unmounts in order and ends the recording.
    pub(super) fn stop(self) -> Result<()> {
        self.mounted.unmount()?;
        self.daemon.stop()
    }
}
