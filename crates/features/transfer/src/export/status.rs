//! What operators see of an outgoing transfer.

use cresset_gateway::TargetStatus;
use serde::{Deserialize, Serialize};

/// How one outgoing transfer is doing. It holds no content.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExportStatus {
    /// Its name, backlog in changes of objects, last success and error.
    pub target: TargetStatus,
    /// Whose view it sends, as configured.
    pub account: String,
    /// Where its files go.
    pub directory: String,
    /// The roster's name for the partner, if it is a bridge; `None` for an air gap.
    pub partner: Option<String>,
    /// The strictest TLP that crosses, such as `TLP:GREEN`; `None` while only withdrawals do.
    pub ceiling: Option<String>,
    /// Why only withdrawals cross now, such as the emergency stop.
    pub paused: Option<String>,
    /// The number of the newest file.
    pub last_file: Option<u64>,
    /// When it was written, in POSIX seconds.
    pub last_written: Option<u64>,
    /// Objects of which the receiver was sent a version that is not withdrawn.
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
    #[serde(default)]
    pub restored: Option<u64>,
}
