//! Status of outgoing transfers.

use cresset_gateway::TargetStatus;
use serde::{Deserialize, Serialize};

/// The status of one outgoing transfer. It contains no object content.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExportStatus {
    /// Name, backlog (in object changes), last success and error.
    pub target: TargetStatus,
    /// The configured account whose visible data is sent.
    pub account: String,
    /// The output directory.
    pub directory: String,
    /// The roster's name for the partner, if it is a bridge; `None` for an air gap.
    pub partner: Option<String>,
    /// The strictest TLP label that is sent, such as `TLP:GREEN`. `None` while only withdrawals are sent.
    pub ceiling: Option<String>,
    /// Why only withdrawals are currently sent, such as an emergency stop.
    pub paused: Option<String>,
    /// The number of the newest file.
    pub last_file: Option<u64>,
    /// When the newest file was written, in POSIX seconds.
    pub last_written: Option<u64>,
    /// The number of sent objects that are not withdrawn.
    pub objects: u64,
    /// Files written, in total.
    pub files: u64,
    /// Bytes written, in total.
    pub bytes: u64,
    /// Versions of objects sent, in total.
    pub sent: u64,
    /// Withdrawals sent, in total and without repetitions.
    pub withdrawn: u64,
    /// The first file that a running resend replaces.
    pub resending_from: Option<u64>,
    /// When the transfer last found that a restore had lost the record of some files, in POSIX seconds.
    pub restored: Option<u64>,
}
