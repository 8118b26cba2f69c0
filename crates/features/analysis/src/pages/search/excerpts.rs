//! Keeps the first lines of a log's hits in memory for a short time, because no part of a log may be stored.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

const LIFETIME: Duration = Duration::from_secs(30 * 60);
/// Logs whose lines are kept. Each has at most a few megabytes.
const LOGS_MAX: usize = 8;

/// By the id of the stored list, which only its account can open.
#[derive(Default)]
pub(super) struct ExcerptCache(Mutex<VecDeque<(String, Arc<[String]>)>>);

impl ExcerptCache {
    pub(super) fn insert(self: Arc<Self>, id: String, excerpts: Arc<[String]>) {
        {
            let mut logs = self.0.lock();
            logs.truncate(LOGS_MAX - 1);
            logs.push_front((id.clone(), excerpts));
        }

        cresset_tasks::spawn(async move {
            tokio::time::sleep(LIFETIME).await;
            self.0.lock().retain(|(kept, _)| *kept != id);
        });
    }

    /// Empty once the lines are forgotten.
    pub(super) fn get(&self, id: &str) -> Arc<[String]> {
        self.0.lock().iter().find(|(kept, _)| kept == id).map(|(_, excerpts)| excerpts.clone()).unwrap_or_default()
    }
}
