//! What the writer does for the activity record at its start, while it runs, and when it stops.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use cresset_network::transport::Clock;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::StoreError;
use cresset_tasks::block_in_place;

use super::offline::FILE_SUFFIX;
use super::record::{ActivityRecord, GapCause};
use super::rows::{self, RECORDS};
use super::service::ActivityLog;
use crate::state::folder::StateDirectory;

/// Exists from a start until the buffer is written at the stop.
const RUNNING: &str = "activity/running";
const FLUSH_PERIOD: Duration = Duration::from_secs(1);
const EXPIRY_PERIOD: Duration = Duration::from_secs(60);
const OFFLINE_FILE_BYTES_MAX: usize = 64 << 10;

impl ActivityLog {
    /// Records the start, and what happened since the last run. Never fails, because a hub must start on a full disk.
    pub(crate) fn record_start(&self, was_restored: bool) {
        if let Err(error) = self.detect_interruption(was_restored) {
            tracing::warn!(%error, "the activity record may not show whether this run ends in order");
        }
        self.import_offline_actions();

        let text = format!("start version {}", env!("CARGO_PKG_VERSION"));
        self.write_or_enqueue(ActivityRecord::from_process_action(self.now(), ActionKind::Start, text));
    }

    /// Records a gap if the last run did not end in order, and marks this one as running.
    fn detect_interruption(&self, was_restored: bool) -> Result<(), StoreError> {
        let store = self.rows.store()?;
        let was_interrupted = was_restored || store.cursors.cursor(RUNNING)?.is_some();

        if was_interrupted && let Some(number) = rows::load_numbers_below(&store, RECORDS, u64::MAX, 1)?.pop() {
            let now = self.now();
            let newest = rows::load_record(&store, &rows::format_name(RECORDS, number))?;
            let since = newest.map(|record| record.last).unwrap_or_default().min(now);
            self.write_or_enqueue(ActivityRecord::from_gap(since, now, GapCause::Interruption));
        }
        store.cursors.set_cursor(RUNNING, &[])
    }

    /// Writes everything that is in memory, and marks the run as ended in order.
    pub(crate) fn close(&self) -> Result<(), StoreError> {
        self.flush()?;
        self.buffer.lock().queue_all_series();
        self.flush()?;
        self.rows.store()?.cursors.change_cursors([(RUNNING.to_owned(), None)])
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
    pub(crate) async fn flush_periodically(self: Arc<Self>) {
        let mut was_failing = false;
        loop {
            tokio::time::sleep(FLUSH_PERIOD).await;
            self.buffer.lock().queue_due_series(self.now());
            if self.buffer.lock().queued_count() == 0 {
                continue;
            }

            let flushed = block_in_place(|| self.flush());
            if !was_failing && let Err(error) = &flushed {
                tracing::error!(%error, "cannot write the activity record; new records wait in memory");
            }
            was_failing = flushed.is_err();
        }
    }

    /// Deletes the records whose time is over by the confirmed clock. Runs until dropped.
    pub(crate) async fn expire_periodically(self: Arc<Self>, confirmed_clock: Clock) {
        loop {
            match block_in_place(|| self.delete_expired_page(confirmed_clock())) {
                Ok(true) => {
                    tokio::task::yield_now().await;
                    continue;
                }
                Ok(false) => {}
                Err(error) => tracing::warn!(%error, "cannot delete expired activity records yet"),
            }
            tokio::time::sleep(EXPIRY_PERIOD).await;
        }
    }
}
