//! Arguments that several commands share.

use clap::ValueEnum;
use cresset_hub::publish::request::Lane;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum LaneArgument {
    /// Signed at once.
    Urgent,
    /// Signed within about a second.
    Normal,
}

impl From<LaneArgument> for Lane {
    fn from(lane: LaneArgument) -> Self {
        match lane {
            LaneArgument::Urgent => Self::Urgent,
            LaneArgument::Normal => Self::Normal,
        }
    }
}
