//! What the writer does for the activity record at its start, while it runs, and when it stops.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;

use super::offline::FILE_SUFFIX;
use super::record::{ActivityRecord, GapCause};
use super::rows;
use super::service::ActivityLog;
use crate::jobs::{Job, Next};
use crate::state::folder::StateDirectory;
use crate::tables::Table;

/// A file that holds [`COMPLETE`] from a stop that wrote every record until the next start.
const STOP_MARKER: &str = "activity-complete";
const COMPLETE: &[u8] = b"yes";
const FLUSH_PERIOD: Duration = Duration::from_secs(1);
const EXPIRY_PERIOD: Duration = Duration::from_secs(60);
const OFFLINE_FILE_BYTES_MAX: usize = 64 << 10;

impl ActivityLog {
    /// Records the start, and what happened since the last run. Never fails, because a hub must start on a full disk.
    pub(crate) fn record_start(&self, fence: &StateDirectory, was_restored: bool) {
        let is_complete = !was_restored && fence.read(STOP_MARKER, COMPLETE.len()).is_ok_and(|mark| mark == COMPLETE);

        // Deleting works on a full disk. But in PostgreSQL, which has just stored the writer's lease, it would rewrite a table.
        let cleared = if fence.is_in_postgres() { fence.write(STOP_MARKER, &[]) } else { fence.remove(STOP_MARKER) };
        if let Err(error) = cleared {
            tracing::warn!(%error, "the activity record may not show whether this run ends in order");
        }

        // Record a gap from the newest record until now, unless the record only begins.
        // If that record cannot be read, the gap may have begun at any time.
        if !is_complete && let Some(since) = self.load_newest_record_time().unwrap_or(Some(UnixSeconds(0))) {
            let now = self.now();
            self.write_or_enqueue(ActivityRecord::from_gap(since.min(now), now, GapCause::Interruption));
        }
        self.import_offline_actions();

        let text = format!("start version {}", env!("CARGO_PKG_VERSION"));
        self.write_or_enqueue(ActivityRecord::from_process_action(self.now(), ActionKind::Start, text));
    }

    fn load_newest_record_time(&self) -> Result<Option<UnixSeconds>, StoreError> {
        let store = self.rows.store()?;
        let Some(number) = rows::load_numbers_below(&Table::Activity.open(&store), u64::MAX, 1)?.pop() else {
            return Ok(None);
        };
        let newest = rows::load_record(&store, number)?;
        Ok(Some(newest.map(|record| record.last).unwrap_or_default()))
    }

    /// Writes everything that is in memory, and marks the run as ended in order.
    pub(crate) fn close(&self, fence: &StateDirectory) -> Result<(), Box<dyn Error + Send + Sync>> {
        self.flush()?;
        self.buffer.lock().queue_all_series();
        self.flush()?;

        // This write is synced, and so makes the records durable before the marker is.
        self.rows.store()?.try_writing()?;
        Ok(fence.write(STOP_MARKER, COMPLETE)?)
    }

    /// Takes in the actions of commands that ran without the hub. After a failure, their files stay for the next call.
    pub fn import_offline_actions(&self) {
        if self.offline_directory.exists()
            && let Err(error) = self.move_offline_files_to_store()
        {
            tracing::warn!(%error, "cannot add the commands that ran without the hub to the activity record yet");
        }
    }

    fn move_offline_files_to_store(&self) -> Result<(), Box<dyn Error>> {
        let _maintaining = self.maintaining.lock();
        let folder = StateDirectory::from(&self.offline_directory);
        let mut names = folder.list_file_names()?;
        names.sort_unstable();

        for name in names.iter().filter(|name| name.ends_with(FILE_SUFFIX)) {
            match minicbor::decode::<ActivityRecord>(&folder.read(name, OFFLINE_FILE_BYTES_MAX)?) {
                Ok(record) => self.write(&[record])?,
                Err(error) => {
                    tracing::error!(file = %name, %error, "the record of a command is damaged, and is dropped")
                }
            }
            folder.remove(name)?;
        }
        Ok(())
    }

    /// Writes the buffer once a second. Runs until dropped.
    pub(crate) async fn flush_periodically(self: Arc<Self>, mut job: Job<'_>) {
        loop {
            job.wait(Next::After(FLUSH_PERIOD)).await;
            self.buffer.lock().queue_due_series(self.now());
            let is_empty = self.buffer.lock().queued_count() == 0;
            job.record(if is_empty { Ok(()) } else { block_in_place(|| self.flush()) });
        }
    }

    /// Deletes the records whose time is over by the confirmed clock. Runs until dropped.
    pub(crate) async fn expire_periodically(self: Arc<Self>, confirmed_clock: Clock, job: Job<'_>) {
        job.run(Next::After(EXPIRY_PERIOD), || {
            let has_more = self.delete_expired_page(confirmed_clock())?;
            Ok(if has_more { Next::Now } else { Next::After(EXPIRY_PERIOD) })
        })
        .await;
    }
}
