//! Arguments that several commands share.

use clap::ValueEnum;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LaneArgument {
    /// Signed at once.
    Urgent,
    /// Signed within about a second.
    Normal,
}
