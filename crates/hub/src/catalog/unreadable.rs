//! Detects and reports stored data that this hub cannot decrypt.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cresset_provenance::unreadable::UnreadableCounts;
use cresset_provenance::{Store, StoreError};
use tokio::sync::oneshot;

use crate::parallel::set_idle_priority;

/// Advice to the operator about unreadable data.
pub const REMEDY: &str = "stop the hub, move db/ and erase/ aside and `cresset hub restore` a backup from before the loss; without \
                                 one, `cresset log fsck --repair` gets back what other hubs keep (docs/guides/recovery.md)";
/// How often the files of `erase/` are listed.
const PERIOD: Duration = Duration::from_secs(2);
/// Unreadable objects are checked again after this many periods, since they may have been deleted.
const RECHECK_PERIODS: u32 = 30;

/// Describes the loss; `None` if there is none.
pub fn describe_unreadable_counts(unreadable: UnreadableCounts) -> Option<String> {
    let count = |count: u64, one: &str, many: &str| match count {
        0 => None,
        1 => Some(format!("1 {one}")),
        count => Some(format!("{count} {many}")),
    };
    let objects = count(unreadable.objects, "stored object", "stored objects");
    let documents = count(unreadable.documents, "draft or waiting document", "drafts or waiting documents");
    let both: Vec<String> = objects.into_iter().chain(documents).collect();
    (!both.is_empty()).then(|| format!("{} cannot be read (data keys or contents are lost)", both.join(" and ")))
}

/// Checks everything at the start and whenever a file of `erase/` disappears. `checked` is dropped after the first check.
pub async fn watch_for_lost_data(store: Arc<Store>, keys: PathBuf, checked: oneshot::Sender<()>) {
    let mut checked = Some(checked);
    loop {
        let files = list_key_files(&keys);
        let checks = async {
            log_unreadable_data_check(count_unreadable(&store).await);
            drop(checked.take());
            recheck_unreadable_objects_periodically(&store).await;
        };
        // On a busy hub the check of the payloads takes long, so a loss restarts it instead of waiting for it.
        tokio::select! {
            () = checks => {}
            () = wait_for_lost_file(&keys, files) => {}
        }
    }
}

async fn wait_for_lost_file(keys: &Path, mut files: Vec<PathBuf>) {
    loop {
        tokio::time::sleep(PERIOD).await;
        let before = std::mem::replace(&mut files, list_key_files(keys));
        if before.iter().any(|file| !files.contains(file)) {
            return;
        }
    }
}

async fn recheck_unreadable_objects_periodically(store: &Store) {
    tokio::time::sleep(PERIOD).await;
    loop {
        if let Err(error) = cresset_tasks::block_in_place(|| store.recheck_unreadable()) {
            log_unreadable_data_check(Err(error));
        }
        tokio::time::sleep(PERIOD * RECHECK_PERIODS).await;
    }
}

async fn count_unreadable(store: &Arc<Store>) -> Result<UnreadableCounts, StoreError> {
    // Dropped with this task, so that a stopping node does not wait for the check.
    let running = Arc::new(());
    let store = store.clone();
    let task = Arc::downgrade(&running);

    // Start-up waits for the key check, which also reserves the keys' slots. The payload check must not slow down any read.
    let check = move || store.find_unreadable_in_passes(|| task.strong_count() > 0, set_idle_priority);
    // Use a dedicated thread, because a lowered priority cannot be raised again.
    let in_thread = move || std::thread::Builder::new().name("key-check".into()).spawn(check).ok()?.join().ok();
    let checked = cresset_tasks::spawn_blocking(in_thread).await.ok().flatten();
    checked.unwrap_or(Err(StoreError::Inconsistent { what: "data key check" }))
}

fn log_unreadable_data_check(checked: Result<UnreadableCounts, StoreError>) {
    match checked.map(describe_unreadable_counts) {
        Ok(None) => {}
        Ok(Some(summary)) => tracing::error!("{summary}: {REMEDY}"),
        Err(error) => tracing::error!(error = error.with_causes(), "cannot check the data keys"),
    }
}

/// Lists the key files, skipping temporary files, which have an extension.
fn list_key_files(keys: &Path) -> Vec<PathBuf> {
    let files = std::fs::read_dir(keys).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter(|path| path.extension().is_none()).collect()
}
