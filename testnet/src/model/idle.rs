//! The signal that all work is done: no thread of this process or its descendants can run.
//!
//! The kernel knows this for every task and queue of a hub, so the product needs no hook that a new task could forget.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

pub(super) struct IdleDetector {
    /// The thread that asks, which is always running.
    own_thread: PathBuf,
    /// A busy thread usually stays busy, so it is asked first.
    last_busy: Option<PathBuf>,
}

impl IdleDetector {
    /// A detector for use on the calling thread.
    pub(super) fn new() -> Result<Self> {
        let own_thread = std::fs::canonicalize("/proc/thread-self")?;
        File::open(own_thread.join("children")).context("the model test needs a kernel with CONFIG_PROC_CHILDREN")?;
        Ok(Self { own_thread, last_busy: None })
    }

    /// The ids of all descendants if everything is idle, else `None`.
    pub(super) fn list_descendants_if_idle(&mut self) -> Option<Vec<u32>> {
        if self.last_busy.as_deref().is_some_and(is_busy) {
            return None;
        }

        let own_process = std::process::id();
        let mut descendants = Vec::new();
        let mut pending = vec![own_process];
        while let Some(process) = pending.pop() {
            let children = self.list_children_if_idle(process, own_process)?;
            descendants.extend(&children);
            pending.extend(children);
        }
        Some(descendants)
    }

    /// The ids of the children of `process` if all its threads are idle, else `None`.
    fn list_children_if_idle(&mut self, process: u32, own_process: u32) -> Option<Vec<u32>> {
        let mut children = Vec::new();

        // A process that has just ended wakes its parent, so an error counts as busy.
        for (position, thread) in std::fs::read_dir(format!("/proc/{process}/task")).ok()?.enumerate() {
            let thread = thread.ok()?.path();
            if thread != self.own_thread && is_busy(&thread) {
                self.last_busy = Some(thread);
                return None;
            }

            // Among the descendants, only PostgreSQL starts processes, and it has one thread.
            if process == own_process || position == 0 {
                children.extend(read_child_ids(&thread)?);
            }
        }
        Some(children)
    }
}

fn read_child_ids(thread: &Path) -> Option<Vec<u32>> {
    let list = std::fs::read_to_string(thread.join("children")).ok()?;
    list.split_whitespace().map(|id| id.parse().ok()).collect()
}

/// Whether a thread runs, or waits for a processor or the disk. The file begins with `ID (NAME) STATE`.
fn is_busy(thread: &Path) -> bool {
    let mut start = [0; 40];
    if File::open(thread.join("stat")).and_then(|mut file| file.read_exact(&mut start)).is_err() {
        return false;
    }

    let name_end = start.iter().rposition(|byte| *byte == b')');
    matches!(name_end.and_then(|end| start.get(end + 2)), Some(b'R' | b'D'))
}
