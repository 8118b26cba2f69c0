//! Keeps bulk reads from delaying look-ups: each kind has its own permits, and bulk reads run at a lower priority.

use std::thread::{Builder, scope};

use tokio::runtime::Handle;

use crate::parallel::lower_priority;

/// Maximum number of concurrent reads in each [lane](ReadLane).
pub const READERS_MAX: usize = 4;

/// The queue in which a read waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ReadLane {
    /// Reads of a few objects, selected by name or value.
    Lookup,
    /// Reads whose cost grows with the pool: lists, manifests, exports and reports.
    Bulk,
}

impl ReadLane {
    /// Runs `work` at this lane's priority, and blocks until it ends.
    pub fn run_at_lane_priority<T: Send>(self, work: impl FnOnce() -> T + Send) -> T {
        if self == Self::Lookup {
            return work();
        }

        let runtime = Handle::try_current().ok();
        let mut pending = Some(cresset_tasks::bind_to_context(work));
        let lowered = || {
            let _runtime = runtime.as_ref().map(Handle::enter);
            lower_priority();
            pending.take().map(|work| work())
        };

        // Use a new thread, because a lowered priority cannot be raised again.
        let result = scope(|scope| {
            let thread = Builder::new().name("bulk-read".to_owned()).spawn_scoped(scope, lowered).ok()?;
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });

        // If no thread could be created, the caller does the work.
        result.or_else(|| pending.map(|work| work())).expect("the work has either run or is still pending")
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn only_bulk_reads_lose_priority() {
        let nice = || rustix::process::getpriority_process(None).unwrap();
        let before = nice();
        assert_eq!(ReadLane::Bulk.run_at_lane_priority(nice), (before + 10).min(19));
        assert_eq!(ReadLane::Lookup.run_at_lane_priority(nice), before);
    }
}
