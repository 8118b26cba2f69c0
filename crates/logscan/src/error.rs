//! Why a log cannot be read to its end.

use std::io;

use thiserror::Error;

/// An error of the input. What was read before it still counts.
#[derive(Debug, Error)]
pub enum LogError {
    /// The input begins like a format in which the values are not text.
    #[error("it is {0}, and not a text log; unpack it, or export it as text")]
    NotText(&'static str),
    /// A compressed log ends early or is damaged.
    #[error("the archive is cut off or damaged ({0}); get a complete copy")]
    Archive(io::Error),
    /// Reading failed.
    #[error("it cannot be read: {0}")]
    Read(io::Error),
}
