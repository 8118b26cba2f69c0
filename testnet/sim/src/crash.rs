//! Moments at which the power fails: around each command that the writer gives.

use std::fmt;

use cresset_protocol::log::writer::Output;

/// Commands with an effect that a crash can cut off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Command {
    /// The durable queue.
    Queue,
    /// Leaves and pending head.
    Persist,
    /// The fence.
    Fence,
    /// The token.
    Sign,
    /// The note.
    PersistNote,
}

/// Where within a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Boundary {
    /// Nothing is done.
    Before,
    /// Written and not synced; for a signature, made and not handed over.
    Torn,
    /// Durable, and the writer does not know it.
    After,
}

/// A moment of a writer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CrashPoint {
    /// Which command.
    pub(super) command: Command,
    /// Where in it.
    pub(super) boundary: Boundary,
}

impl CrashPoint {
    /// Every moment there is.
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

/// The command that an output of the writer is, if it is one that takes effect outside.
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
