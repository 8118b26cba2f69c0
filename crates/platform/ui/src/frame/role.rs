//! The roles of console users.

use cresset_gateway::accounts::Account;
use cresset_policy::ClientKind;

cresset_protocol::states! {
    /// What an account may do in the console.
    Role {
        /// Sees the log, and no content.
        Auditor = "Auditor",
        /// A person of the hub's own organisation: sees every page, and the content that policy allows.
        Analyst = "Analyst",
        /// An analyst with permission to publish, who can also send and acknowledge alerts, and release and withdraw objects.
        Operator = "Operator",
    }
}

impl Role {
    /// `None` for systems, constituents and officers, who cannot sign in.
    pub fn from_account(account: &Account) -> Option<Self> {
        match account.kind {
            ClientKind::Person if account.publishes => Some(Self::Operator),
            ClientKind::Person => Some(Self::Analyst),
            ClientKind::Auditor => (!account.officer).then_some(Self::Auditor),
            ClientKind::Organisation | ClientKind::Constituent | ClientKind::Anyone => None,
        }
    }
}
