//! The signal that all work is done: no thread of this process or its descendants can run.
//!
//! The kernel knows this for every task and queue of a hub, so the product needs no hook that a new task could forget.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::os::unix::fs::FileExt;

use anyhow::{Context, Result};

/// When more files than this are open, all are closed, because most belong to threads that have ended.
const OPEN_FILES_MAX: usize = 400;

pub(super) struct IdleDetector {
    /// The thread that asks, which is always running.
    own_thread: u32,
    /// A busy thread usually stays busy, so it is asked first.
    last_busy: Option<u32>,
    /// The file `stat` of each thread. Opening it costs more than reading it.
    states: BTreeMap<u32, File>,
}

impl IdleDetector {
    /// A detector for use on the calling thread.
    pub(super) fn new() -> Result<Self> {
        let directory = std::fs::canonicalize("/proc/thread-self")?;
        File::open(directory.join("children")).context("the model test needs a kernel with CONFIG_PROC_CHILDREN")?;
        let own_thread = directory.file_name().unwrap_or_default().to_string_lossy().parse()?;
        Ok(Self { own_thread, last_busy: None, states: BTreeMap::new() })
    }

    /// The ids of all descendants if everything is idle, else `None`.
    pub(super) fn list_descendants_if_idle(&mut self) -> Option<Vec<u32>> {
        if self.last_busy.and_then(|thread| self.states.get(&thread)).is_some_and(is_busy) {
            return None;
        }
        if self.states.len() > OPEN_FILES_MAX {
            self.states.clear();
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

        // A process or thread that has just ended wakes another, so an error counts as busy.
        for entry in std::fs::read_dir(format!("/proc/{process}/task")).ok()? {
            let thread: u32 = entry.ok()?.file_name().to_str()?.parse().ok()?;
            if thread == self.own_thread {
                continue;
            }

            let state = match self.states.entry(thread) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(File::open(format!("/proc/{process}/task/{thread}/stat")).ok()?),
            };
            if is_busy(state) {
                self.last_busy = Some(thread);
                return None;
            }

            // Among the descendants, only PostgreSQL starts processes, and it has one thread.
            if process == own_process || thread == process {
                children.extend(read_child_ids(process, thread)?);
            }
        }
        Some(children)
    }
}

fn read_child_ids(process: u32, thread: u32) -> Option<Vec<u32>> {
    let list = std::fs::read_to_string(format!("/proc/{process}/task/{thread}/children")).ok()?;
    list.split_whitespace().map(|id| id.parse().ok()).collect()
}

/// Whether a thread runs, or waits for a processor or the disk. Its file begins with `ID (NAME) STATE`.
fn is_busy(state: &File) -> bool {
    let mut start = [0; 40];
    if state.read_exact_at(&mut start, 0).is_err() {
        return false;
    }

    let name_end = start.iter().rposition(|byte| *byte == b')');
    matches!(name_end.and_then(|end| start.get(end + 2)), Some(b'R' | b'D'))
}
