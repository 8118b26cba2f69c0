//! Detects and reports stored data that this hub cannot decrypt.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use cresset_provenance::unreadable::UnreadableCounts;
use cresset_provenance::{Store, StoreError};
use tokio::sync::oneshot;

use crate::jobs::{Job, Next};
use crate::parallel::set_idle_priority;

/// Advice to the operator about unreadable data.
pub const REMEDY: &str = "stop the hub, move db/ and erase/ aside and `cresset hub restore` a backup from before the loss; without \
                                 one, `cresset log fsck --repair` gets back what other hubs keep (docs/guides/recovery.md)";
/// How often `erase/` is checked for a change.
const PERIOD: Duration = Duration::from_secs(2);
/// Unreadable objects are checked again after this time, since they may have been deleted.
const RECHECK_PERIOD: Duration = Duration::from_secs(60);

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
pub async fn watch_for_lost_data(store: Arc<Store>, keys: PathBuf, checked: oneshot::Sender<()>, mut job: Job<'_>) {
    let mut checked = Some(checked);
    loop {
        let files = list_key_files(&keys);
        let checks = check_periodically(&store, &mut checked, &mut job);
        // On a busy hub the check of the payloads takes long, so a loss restarts it instead of waiting for it.
        tokio::select! {
            () = checks => {}
            () = wait_for_lost_file(&keys, files) => {}
        }
    }
}

async fn wait_for_lost_file(keys: &Path, mut files: HashSet<PathBuf>) {
    let mut listed_change = None;
    loop {
        tokio::time::sleep(PERIOD).await;

        // A hub may have tens of thousands of files, so they are listed only after a change of the directory.
        let change = keys.metadata().and_then(|directory| directory.modified()).ok();
        if change.is_some() && change == listed_change {
            continue;
        }

        let before = std::mem::replace(&mut files, list_key_files(keys));
        if !before.is_subset(&files) {
            return;
        }
        // File times are coarse, so a further change may still get the same one.
        listed_change = change.filter(|time| SystemTime::now().duration_since(*time).is_ok_and(|age| age >= PERIOD));
    }
}

/// Checks all stored data until that succeeds once, and from then on only what was unreadable.
async fn check_periodically(store: &Arc<Store>, checked: &mut Option<oneshot::Sender<()>>, job: &mut Job<'_>) {
    loop {
        let outcome = count_unreadable(store).await.map(log_unreadable_data);
        let is_complete = outcome.is_ok();
        job.record(outcome);
        drop(checked.take());
        if is_complete {
            break;
        }
        job.wait(Next::After(RECHECK_PERIOD)).await;
    }

    job.wait(Next::After(PERIOD)).await;
    loop {
        job.record(cresset_tasks::block_in_place(|| store.recheck_unreadable()).map(drop));
        job.wait(Next::After(RECHECK_PERIOD)).await;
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

fn log_unreadable_data(unreadable: UnreadableCounts) {
    if let Some(summary) = describe_unreadable_counts(unreadable) {
        tracing::error!("{summary}: {REMEDY}");
    }
}

/// Lists the key files, skipping temporary files, which have an extension.
fn list_key_files(keys: &Path) -> HashSet<PathBuf> {
    let files = std::fs::read_dir(keys).into_iter().flatten().flatten().map(|entry| entry.path());
    files.filter(|path| path.extension().is_none()).collect()
}
