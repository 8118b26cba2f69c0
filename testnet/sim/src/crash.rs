//! Points at which power can fail: before, during and after each command of the log writer.

use std::fmt;

use cresset_protocol::log::writer::LogWriterOutput;

/// Commands with an effect that a crash can cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CrashableCommand {
    Queue,
    /// Leaves and pending head.
    Persist,
    Fence,
    Sign,
    PersistNote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CrashTiming {
    /// Nothing is done.
    Before,
    /// Written and not synced; for a signature, made and not handed over.
    Torn,
    /// The effect is durable, but the writer has not been notified.
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CrashPoint {
    pub(super) command: CrashableCommand,
    pub(super) boundary: CrashTiming,
}

impl CrashPoint {
    pub(super) const ALL: [Self; 15] = {
        use CrashTiming::{After, Before, Torn};
        use CrashableCommand::{Fence, Persist, PersistNote, Queue, Sign};
        let mut all = [Self { command: Queue, boundary: Before }; 15];
        let commands = [Queue, Persist, Fence, Sign, PersistNote];
        let boundaries = [Before, Torn, After];
        let mut at = 0;
        while at < all.len() {
            all[at] = Self { command: commands[at / 3], boundary: boundaries[at % 3] };
            at += 1;
        }
        all
    };
}

impl fmt::Display for CrashPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let when = match self.boundary {
            CrashTiming::Before => "before",
            CrashTiming::Torn => "within",
            CrashTiming::After => "after",
        };
        write!(f, "{when} {:?}", self.command)
    }
}

/// Returns the command for a writer output that has an external effect.
pub(super) const fn to_crashable_command(output: &LogWriterOutput) -> Option<CrashableCommand> {
    match output {
        LogWriterOutput::Queue(_) => Some(CrashableCommand::Queue),
        LogWriterOutput::Persist(_) => Some(CrashableCommand::Persist),
        LogWriterOutput::Fence { .. } => Some(CrashableCommand::Fence),
        LogWriterOutput::Sign { .. } => Some(CrashableCommand::Sign),
        LogWriterOutput::PersistNote(_) => Some(CrashableCommand::PersistNote),
        _ => None,
    }
}
