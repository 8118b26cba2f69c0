//! The exit codes of all programs (`docs/reference/exit-codes.md`).

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum ExitCode {
    /// Done.
    Ok = 0,
    /// Failed.
    Failure = 1,
    /// Wrong use of the command line.
    Usage = 2,
    /// Stored durably, but it waits or is not signed yet.
    Pending = 3,
    /// Kept at this hub: no other gets it.
    NothingReleased = 4,
    /// The requested item does not exist.
    NotFound = 5,
    /// Try again later.
    Busy = 6,
    /// A problem with the token or its PIN.
    Token = 7,
    /// The daemon does not answer.
    Unreachable = 8,
    /// A verification failed.
    Integrity = 9,
    /// The token rejected the PIN, or may have. Do not retry automatically. EX_NOPERM of sysexits.h.
    PinRefused = 77,
}

impl From<ExitCode> for std::process::ExitCode {
    fn from(code: ExitCode) -> Self {
        Self::from(code as u8)
    }
}
