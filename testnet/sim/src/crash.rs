//! Points at which power can fail: before, during and after each command of the log writer.

use std::fmt;

use cresset_protocol::log::writer::Output;

/// Commands with an effect that a crash can cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Command {
    Queue,
    /// Leaves and pending head.
    Persist,
    Fence,
    Sign,
    PersistNote,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Boundary {
    /// Nothing is done.
    Before,
    /// Written and not synced; for a signature, made and not handed over.
    Torn,
    /// The effect is durable, but the writer has not been notified.
    After,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CrashPoint {
    pub(super) command: Command,
    pub(super) boundary: Boundary,
}

impl CrashPoint {
    pub(super) const ALL: [Self; 15] = {
        use Boundary::{After, Before, Torn};
        use Command::{Fence, Persist, PersistNote, Queue, Sign};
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
            Boundary::Before => "before",
            Boundary::Torn => "within",
            Boundary::After => "after",
        };
        write!(f, "{when} {:?}", self.command)
    }
}

/// Returns the command for a writer output that has an external effect.
pub(super) const fn command_of(output: &Output) -> Option<Command> {
    match output {
        Output::Queue(_) => Some(Command::Queue),
        Output::Persist(_) => Some(Command::Persist),
        Output::Fence { .. } => Some(Command::Fence),
        Output::Sign { .. } => Some(Command::Sign),
        Output::PersistNote(_) => Some(Command::PersistNote),
        _ => None,
    }
}
