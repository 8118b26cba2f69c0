//! Events for auditors that cannot go into the database yet. They wait in files beside the fence, or else in memory.

use std::collections::VecDeque;
use std::error::Error;
use std::path::{Path, PathBuf};

use cresset_protocol::limits::SLOT_EVENTS_BYTES;
use cresset_protocol::log::events::DatedEvent;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use parking_lot::Mutex;

use crate::state::data_dir::DataDirError;
use crate::state::folder::{StateDirectory, create_private_directory};

const FILE_PREFIX: &str = "unlogged-";
/// Tells whole files from those that a failed write has left.
const FILE_SUFFIX: &str = ".event";
/// Maximum number of events in memory.
const UNSAVED_MAX: usize = 10_000;

/// The waiting events of one machine.
pub(crate) struct EventSpool {
    directory: PathBuf,
    /// The events that have no file yet. The lock is also held while files change.
    unsaved: Mutex<VecDeque<DatedEvent>>,
}

impl EventSpool {
    pub(crate) fn new(fence_dir: PathBuf) -> Self {
        Self { directory: fence_dir, unsaved: Mutex::default() }
    }

    /// Keeps an event, in a file if possible.
    pub(super) fn push(&self, event: DatedEvent) {
        self.unsaved.lock().push_back(event);
        self.save();
    }

    /// Moves the events from memory to files, as far as the disk allows.
    pub(crate) fn save(&self) {
        let mut unsaved = self.unsaved.lock();
        while let Some(event) = unsaved.front() {
            if let Err(error) = write_event_file(&self.directory, event) {
                let count = unsaved.len();
                tracing::error!(count, %error, "events for the auditors are only in memory; make room before a restart");
                break;
            }
            unsaved.pop_front();
        }

        if unsaved.len() > UNSAVED_MAX {
            let lost = unsaved.split_off(UNSAVED_MAX);
            tracing::error!(?lost, "too many events for the auditors wait in memory");
        }
    }

    /// Hands the saved events to `queue`, oldest first, and deletes those that it takes.
    pub(super) fn drain(
        &self,
        mut queue: impl FnMut(DatedEvent) -> Result<(), StoreError>,
    ) -> Result<(), Box<dyn Error>> {
        self.save();

        let _changing = self.unsaved.lock();
        let folder = StateDirectory::from(&self.directory);
        let mut names = folder.list_file_names()?;
        names.retain(|name| name.starts_with(FILE_PREFIX) && name.ends_with(FILE_SUFFIX));
        names.sort_unstable();

        for name in &names {
            match DatedEvent::from_bytes(&folder.read(name, SLOT_EVENTS_BYTES)?) {
                Some(event) => queue(event)?,
                None => tracing::error!(file = %name, "an event for the auditors is damaged, and is not logged"),
            }
            folder.remove(name)?;
        }
        Ok(())
    }
}

/// Leaves an event for [`EventSpool::drain`].
pub(super) fn write_event_file(fence_dir: &Path, event: &DatedEvent) -> Result<(), DataDirError> {
    create_private_directory(fence_dir)?;

    let encoded = codec::encode(event);
    let digest = HEXLOWER.encode(&domain::NATIVE.digest(&[encoded.as_slice()]));
    StateDirectory::from(fence_dir).write(&format!("{FILE_PREFIX}{:020}-{digest}{FILE_SUFFIX}", event.at.0), &encoded)
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::UnixSeconds;
    use cresset_protocol::log::events::HubEvent;

    use super::*;

    #[test]
    fn events_outlast_a_failing_disk_a_full_database_and_a_restart() {
        let root = tempfile::tempdir().unwrap();
        let directory = root.path().join("fence");
        let jump = |to| HubEvent::ClockJump { from: UnixSeconds(1), to: UnixSeconds(to) };
        let events = [2, 3].map(|to| DatedEvent::new(UnixSeconds(9), jump(to)));

        // A file in the directory's place makes every write fail.
        std::fs::write(&directory, b"").unwrap();
        let spool = EventSpool::new(directory.clone());
        for event in &events {
            spool.push(event.clone());
        }
        std::fs::remove_file(&directory).unwrap();

        let refused = spool.drain(|_| Err(StoreError::DiskFull { path: directory.clone() })).unwrap_err();
        assert!(matches!(refused.downcast_ref::<StoreError>(), Some(StoreError::DiskFull { .. })), "{refused}");

        let mut queued = Vec::new();
        for _ in 0..2 {
            let queue = |event: DatedEvent| {
                queued.push(event);
                Ok(())
            };
            EventSpool::new(directory.clone()).drain(queue).unwrap();
        }
        queued.sort();
        assert_eq!(queued, events);
    }
}
