//! The entries of the navigation.

/// A section of the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant is the name of its page")]
pub enum Nav {
    Situation,
    Inbox,
    Alerts,
    Attachments,
    Report,
    /// Also for `/objects/{uuid}`.
    Search,
    Matching,
    Release,
    Withdrawals,
    Consortium,
    Sites,
    Transfers,
    Participation,
    Health,
    Connections,
    Accounts,
    Subscriptions,
    Policy,
    Log,
}

/// The entries under their headings.
pub(super) const GROUPS: [(&str, &[Nav]); 3] = [
    ("Watch", &[Nav::Situation, Nav::Inbox, Nav::Alerts, Nav::Attachments, Nav::Search, Nav::Matching, Nav::Report]),
    ("Share", &[Nav::Release, Nav::Withdrawals, Nav::Consortium, Nav::Sites, Nav::Transfers, Nav::Participation]),
    ("Operate", &[Nav::Health, Nav::Connections, Nav::Accounts, Nav::Subscriptions, Nav::Policy, Nav::Log]),
];

impl Nav {
    /// Its name.
    pub fn label(self) -> &'static str {
        self.entry().0
    }

    /// The path of its first page.
    pub fn path(self) -> &'static str {
        self.entry().1
    }

    /// The name of its icon.
    pub fn icon(self) -> &'static str {
        self.entry().2
    }

    fn entry(self) -> (&'static str, &'static str, &'static str) {
        match self {
            Self::Situation => ("Situation", "/", "map"),
            Self::Inbox => ("Inbox", "/inbox", "inbox"),
            Self::Alerts => ("Alerts", "/alerts", "siren"),
            Self::Attachments => ("Attachments", "/attachments", "download"),
            Self::Report => ("Report", "/report", "file-text"),
            Self::Search => ("Search", "/search", "search"),
            Self::Matching => ("Matching", "/matching", "lock"),
            Self::Release => ("Release", "/release", "send"),
            Self::Withdrawals => ("Withdrawals", "/withdrawals", "undo-2"),
            Self::Consortium => ("Consortium", "/consortium", "network"),
            Self::Sites => ("Declared sites", "/sites", "shield-check"),
            Self::Transfers => ("Transfers", "/transfers", "arrow-right"),
            Self::Participation => ("Participation", "/participation", "chart-column"),
            Self::Health => ("Health", "/health", "activity"),
            Self::Connections => ("Connections", "/connections", "plug"),
            Self::Accounts => ("Accounts", "/accounts", "users"),
            Self::Subscriptions => ("Subscriptions", "/subscriptions", "bell"),
            Self::Policy => ("Policy", "/policy", "scale"),
            Self::Log => ("Log", "/log", "scroll-text"),
        }
    }
}
