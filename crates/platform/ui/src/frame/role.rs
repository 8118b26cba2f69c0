//! The roles of console users.

use cresset_gateway::accounts::Account;
use cresset_policy::ClientKind;

/// What an account may do in the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Sees the log, and no content.
    Auditor,
    /// A person of the hub's own organisation: sees every page, and the content that policy allows.
    Analyst,
    /// An analyst with permission to publish, who can also send and acknowledge alerts, and release and withdraw objects.
    Operator,
}

impl Role {
    /// `None` for systems, constituents and officers, who cannot sign in.
    pub fn of(account: &Account) -> Option<Self> {
        match account.kind {
            ClientKind::Person if account.publishes => Some(Self::Operator),
            ClientKind::Person => Some(Self::Analyst),
            ClientKind::Auditor => (!account.officer).then_some(Self::Auditor),
            ClientKind::Organisation | ClientKind::Constituent | ClientKind::Anyone => None,
        }
    }

    /// The display name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Auditor => "Auditor",
            Self::Analyst => "Analyst",
            Self::Operator => "Operator",
        }
    }
}
