//! Progress reporting for a replay.

use std::cell::Cell;

/// The current stage of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayStage {
    /// Comparing the files of one bundle with its manifest.
    Files,
    /// Replaying the leaves of all bundles.
    Leaves,
}

/// A progress callback. It receives the stage, the work done and the stage's total work.
pub type ProgressObserver<'o> = &'o dyn Fn(ReplayStage, u64, u64);

pub(crate) struct StageProgress<'o> {
    observer: Option<ProgressObserver<'o>>,
    stage: ReplayStage,
    done: Cell<u64>,
    total: u64,
}

impl<'o> StageProgress<'o> {
    pub(crate) fn new(observer: Option<ProgressObserver<'o>>, stage: ReplayStage, total: u64) -> Self {
        Self { observer, stage, done: Cell::new(0), total }
    }

    pub(crate) fn advance(&self, by: u64) {
        self.done.set(self.done.get().saturating_add(by));
        if let Some(observer) = self.observer {
            observer(self.stage, self.done.get(), self.total);
        }
    }
}
